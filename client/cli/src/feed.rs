//! `candor ops feed`: sends sealed, verified entries to a log system.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use candor_ledger::escape::escaped;
use candor_services::feed::{
    self, ClosedPipe, Event, Options, OtlpOptions, Rejected, Start, Stopped,
};
use clap::{Args, ValueEnum};

use crate::common::output::Output;
use crate::common::session::{self, Connection};
use crate::common::{duration, error};

/// Exit status after a rejection, which a restart would only repeat.
const REJECTED: u8 = 4;

/// Time for the batch in flight to finish after a signal.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Send sealed, verified entries to a log system, as JSON lines or OTLP logs.
///
/// Each entry is verified against a signed checkpoint, and then sent as the exact line of the
/// ledger. Checkpoints are sent too, so the receiver's copy can be verified. Contents and cached
/// outputs are never sent. The token needs the right `audit-all`, or `audit` or `entries` with --allow-hidden.
///
/// The cursor advances only after the destination has acknowledged the entries. After a crash an
/// entry may arrive twice, but none is lost. The feed refuses a ledger that does not extend what
/// the cursor has delivered.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor ops feed --from now
  candor ops feed --cursor feed.cursor --out ledger.jsonl
  candor ops feed --cursor loki.cursor --otlp https://loki.example.com/otlp/v1/logs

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

#[derive(Args)]
#[command(next_help_heading = "OTLP")]
struct OtlpArgs {
    /// Send OTLP/HTTP logs to this URL. A URL without a path gets `/v1/logs`. Without a value:
    /// `$OTEL_EXPORTER_OTLP_LOGS_ENDPOINT`, then `$OTEL_EXPORTER_OTLP_ENDPOINT`.
    #[arg(
        id = "otlp",
        long = "otlp",
        value_name = "URL",
        num_args = 0..=1,
        default_missing_value = "",
        requires = "cursor"
    )]
    url: Option<String>,
    /// File with one `Name: value` header on each line, read before each request. It overrides
    /// `$OTEL_EXPORTER_OTLP_HEADERS`.
    #[arg(long = "otlp-headers-file", value_name = "FILE", requires = "otlp")]
    headers_file: Option<PathBuf>,
    /// CA certificates for verifying the receiver. Default: `$OTEL_EXPORTER_OTLP_CERTIFICATE`, then
    /// the system's.
    #[arg(long = "otlp-ca", value_name = "FILE", requires = "otlp")]
    ca_file: Option<PathBuf>,
    /// Allow an unencrypted http:// URL of another machine.
    #[arg(long = "otlp-insecure", requires = "otlp")]
    insecure: bool,
    /// The timestamp of each log record.
    #[arg(
        long = "otlp-time",
        value_name = "TIME",
        value_enum,
        default_value_t = Timestamp::Entry,
        requires = "otlp"
    )]
    timestamp: Timestamp,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Timestamp {
    /// The time of the entry.
    Entry,
    /// The time of sending, for a receiver that rejects old records.
    Sent,
}

impl Arguments {
    fn options(&self) -> Options {
        let mut options = Options::default();
        options.cursor.clone_from(&self.cursor);
        options.out.clone_from(&self.out);
        options.from = self.from;
        options.skip_to = self.skip_to;
        options.once = self.once;
        options.allow_hidden = self.allow_hidden;
        options.otlp = self.otlp.options();

        options.batch_size = self.batch_size.into();
        options.poll_interval = self.poll_interval;
        options.checkpoint_interval = if self.no_checkpoints {
            None
        } else {
            Some(self.checkpoint_interval)
        };
        options.retry_for = self.retry_for;
        options
    }
}

impl OtlpArgs {
    fn options(&self) -> Option<OtlpOptions> {
        let mut options = OtlpOptions::default();
        options.url = self.url.clone()?;
        options.headers_file.clone_from(&self.headers_file);
        options.ca_file.clone_from(&self.ca_file);
        options.insecure = self.insecure;
        options.timestamp = match self.timestamp {
            Timestamp::Entry => feed::Timestamp::Entry,
            Timestamp::Sent => feed::Timestamp::Sent,
        };
        Some(options)
    }
}

/// Runs `candor ops feed`.
pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    match session::block_on(feed(args)) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) if error.is::<Stopped>() && !args.once => Ok(ExitCode::SUCCESS),
        // As in `candor ops feed | head`.
        Err(error) if error.is::<ClosedPipe>() && args.cursor.is_none() => Ok(ExitCode::SUCCESS),
        Err(error) if error.is::<Rejected>() => {
            let reports_misses = false;
            error::report(&error, output, reports_misses);
            Ok(ExitCode::from(REJECTED))
        }
        Err(error) => Err(error),
    }
}

async fn feed(args: &Arguments) -> anyhow::Result<()> {
    let client = args.connection.client()?;
    let signal = candor_runtime::stop_signal()?;
    let stop = async {
        signal.await;
        tokio::spawn(exit_after_grace());
    };
    feed::run(
        &client,
        &args.options(),
        std::io::stdout(),
        stop,
        print_event,
    )
    .await
}

/// Ends the process if the feed has not stopped by itself within `SHUTDOWN_GRACE`.
///
/// A write to a full pipe cannot be cancelled. The cursor is safe at any moment.
async fn exit_after_grace() {
    tokio::time::sleep(SHUTDOWN_GRACE).await;
    eprintln!("candor: stopped without an acknowledgement: the last batch will be sent again");
    std::process::exit(1);
}

fn print_event(event: Event) {
    let line = match event {
        Event::Started {
            origin,
            first,
            ignores_from,
        } => {
            let note = if ignores_from {
                " (the cursor exists, so --from is ignored)"
            } else {
                ""
            };
            format!("feeding `{origin}` from entry {first}{note}")
        }
        Event::Finished { first, next } => {
            format!(
                "sent {} entries; the next is entry {next}",
                next.0 - first.0
            )
        }
        Event::Warning(warning) => format!("warning: {warning}"),
        Event::ReceiverWarning(warning) => format!("warning from the receiver: {warning}"),
        _ => return,
    };
    eprintln!("{}", escaped(&line));
}
