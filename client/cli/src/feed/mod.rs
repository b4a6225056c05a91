//! `candor feed`: sends sealed, verified entries to a log system.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use candor_ledger::time::Micros;
use clap::Args;

use crate::common::duration;
use crate::common::error::{self, Usage};
use crate::common::output::Output;
use crate::common::session::{self, Connection};

mod cursor;
mod delivery;
mod file;
mod follower;
mod line;
mod otlp;
mod outcome;
mod position;
mod retry;
mod sink;

use cursor::CursorFile;
use delivery::Rejected;
use file::LineFile;
use follower::Follower;
use otlp::{Exporter, OtlpArgs};
use position::Start;
use retry::{Shutdown, Stopped};
use sink::{ClosedPipe, Sink};

/// Exit status after a rejection, which a restart would only repeat.
const REJECTED: u8 = 4;

/// How long `--once` retries by default.
const ONCE_RETRY_FOR: Duration = Duration::from_mins(1);

/// Send sealed, verified entries to a log system, as JSON lines or OTLP logs.
///
/// Each entry is verified against a signed checkpoint, and then sent as the exact line of the
/// ledger. Checkpoints are sent too, so the receiver's copy can be verified. Contents and cached
/// outputs are never sent. The token needs the right `audit-all`, or `audit` with --allow-hidden.
///
/// The cursor advances only after the destination has acknowledged the entries. After a crash an
/// entry may arrive twice, but none is lost. The feed refuses a ledger that does not extend what
/// the cursor has delivered.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor feed --from now
  candor feed --cursor feed.cursor --out ledger.jsonl
  candor feed --cursor loki.cursor --otlp https://loki.example.com/otlp/v1/logs

Exit status 4 means that the receiver rejected records. Do not restart the feed automatically then.")]
pub(crate) struct Arguments {
    /// File that stores the feed's position. Required with --out and --otlp. Use one for each
    /// destination.
    #[arg(long, value_name = "FILE")]
    cursor: Option<PathBuf>,
    /// Append JSON lines to this file instead of printing them.
    #[arg(
        long,
        short = 'o',
        value_name = "FILE",
        requires = "cursor",
        conflicts_with = "otlp"
    )]
    out: Option<PathBuf>,
    /// Where a new cursor starts: a sequence number, a UTC time such as 2026-05-14, or `now`.
    /// Ignored if the cursor exists. Default: the genesis entry.
    #[arg(long, value_name = "SEQ|TIME|now", value_parser = Start::parse)]
    from: Option<Start>,
    /// Move the cursor forward to this position. The entries before it are never sent, and the gap
    /// is reported to the destination.
    #[arg(long, value_name = "SEQ|TIME|now", value_parser = Start::parse, requires = "cursor")]
    skip_to: Option<Start>,
    /// Exit after the latest checkpoint instead of following the ledger.
    #[arg(long)]
    once: bool,
    /// Send the leaf hash of each entry that the token may not read, instead of stopping there.
    #[arg(long)]
    allow_hidden: bool,
    /// Maximum lines in one request or write. A batch also ends at 512 KiB.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 500,
        value_parser = clap::value_parser!(u16).range(1..=1_000)
    )]
    batch_size: u16,
    /// Time between requests for new entries.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration::parse_positive)]
    poll_interval: Duration,
    /// Minimum time between two checkpoints in the feed. Each has about 28 KB.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration::parse)]
    checkpoint_interval: Duration,
    /// Send no checkpoints, for a destination that cannot store lines of their size.
    #[arg(long, conflicts_with = "checkpoint_interval")]
    no_checkpoints: bool,
    /// Fail if the cluster or the receiver is unavailable for this long. Default: 1m with --once,
    /// otherwise never.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    retry_for: Option<Duration>,
    #[command(flatten)]
    otlp: OtlpArgs,
    #[command(flatten)]
    connection: Connection,
}

impl Arguments {
    fn retry_limit(&self) -> Option<Duration> {
        self.retry_for.or(self.once.then_some(ONCE_RETRY_FOR))
    }
}

/// Runs `candor feed`.
pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    match session::block_on(feed(args)) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) if error.is::<Stopped>() && !args.once => Ok(ExitCode::SUCCESS),
        // As in `candor feed | head`.
        Err(error) if error.is::<ClosedPipe>() && args.cursor.is_none() => Ok(ExitCode::SUCCESS),
        Err(error) if error.is::<Rejected>() => {
            error::report(&error, output, false);
            Ok(ExitCode::from(REJECTED))
        }
        Err(error) => Err(error),
    }
}

async fn feed(args: &Arguments) -> anyhow::Result<()> {
    let client = args.connection.client()?;
    let exporter = Exporter::from_args(&args.otlp, client.origin())?;
    let file = args.cursor.as_deref().map(CursorFile::lock).transpose()?;
    let stored = match &file {
        Some(file) => file.load(client.origin())?,
        None => None,
    };
    let sink = match (exporter, &args.out) {
        (Some(exporter), _) => Sink::Otlp(Box::new(exporter)),
        (None, Some(out)) if file.as_ref().is_some_and(|file| file.uses(out)) => {
            return Err(Usage("--out and --cursor must be different files".to_owned()).into());
        }
        // A mistyped cursor would otherwise append the whole ledger a second time.
        (None, Some(out)) if stored.is_none() && has_data(out) => {
            let problem = format!(
                "the cursor is new, but `{}` is not empty: name the cursor that wrote it, or \
                 another file",
                out.display()
            );
            return Err(Usage(problem).into());
        }
        (None, Some(out)) => {
            let confirmed = stored.as_ref().and_then(|cursor| cursor.file_len);
            Sink::File(LineFile::open(out, confirmed)?)
        }
        (None, None) => Sink::Stdout,
    };
    let follower = Follower::new(&client, args, Shutdown::listen()?);
    follower.run(sink, file, stored).await
}

fn has_data(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.is_file() && it.len() > 0)
}

/// Returns the local time.
fn now() -> Micros {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    Micros(u64::try_from(since.unwrap_or_default().as_micros()).unwrap_or(u64::MAX))
}
