//! The feed: sends sealed, verified entries to a log system, as JSON lines or OTLP logs.
//!
//! The cursor advances only after the destination has acknowledged the entries. After a crash an
//! entry may arrive twice, but none is lost.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use candor_client::Client;
use candor_ledger::ids::Seq;

use crate::Usage;

mod cursor;
mod delivery;
mod file;
mod follower;
mod line;
mod otlp;
mod outcome;
mod position;
mod retry;
mod rewind;
mod sink;
mod stubs;

use cursor::CursorFile;
pub use delivery::Rejected;
use file::LineFile;
use follower::FeedRunner;
use otlp::Exporter;
pub use otlp::{OtlpOptions, Timestamp};
pub use position::Start;
use retry::Shutdown;
pub use retry::Stopped;
pub use sink::ClosedPipe;
use sink::Sink;

/// How long a single run retries by default.
const ONCE_RETRY_FOR: Duration = Duration::from_mins(1);

/// The options of a feed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The file that stores the feed's position.
    pub cursor: Option<PathBuf>,
    /// The file to which JSON lines are appended.
    pub out: Option<PathBuf>,
    /// The receiver of OTLP logs. It takes precedence over `out`.
    pub otlp: Option<OtlpOptions>,
    /// The position of a new cursor. Default: the genesis entry.
    pub from: Option<Start>,
    /// Moves the cursor forward, and reports the gap to the destination.
    pub skip_to: Option<Start>,
    /// Ends after the latest checkpoint instead of following the ledger.
    pub once: bool,
    /// Sends the leaf hash of each entry that the token may not read, instead of failing there.
    pub allow_hidden: bool,
    /// The maximum number of lines in one request or write.
    pub batch_size: usize,
    /// The time between requests for new entries.
    pub poll_interval: Duration,
    /// The minimum time between two checkpoints in the feed. `None` sends no checkpoints.
    pub checkpoint_interval: Option<Duration>,
    /// The longest outage of the cluster or the receiver. Default: a minute with `once`, otherwise
    /// no limit.
    pub retry_for: Option<Duration>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            cursor: None,
            out: None,
            otlp: None,
            from: None,
            skip_to: None,
            once: false,
            allow_hidden: false,
            batch_size: 500,
            poll_interval: Duration::from_secs(1),
            checkpoint_interval: Some(Duration::from_mins(1)),
            retry_for: None,
        }
    }
}

impl Options {
    fn retry_limit(&self) -> Option<Duration> {
        match self.retry_for {
            None if self.once => Some(ONCE_RETRY_FOR),
            limit => limit,
        }
    }
}

/// An event that the operator should see. Its texts come from other programs, and are not escaped.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// The cursor matches the ledger, and delivery begins.
    Started {
        /// The ledger's name.
        origin: String,
        /// The first entry to send.
        first: Seq,
        /// Whether [`Options::from`] is ignored, because the cursor exists.
        ignores_from: bool,
    },
    /// A single run has reached the latest checkpoint.
    Finished {
        /// The first entry of this run.
        first: Seq,
        /// The first entry of the next run.
        next: Seq,
    },
    /// The feed goes on despite this problem.
    Warning(String),
    /// The receiver accepted a batch with this warning.
    ReceiverWarning(String),
}

type Report<'a> = &'a (dyn Fn(Event) + Sync);

/// Runs the feed. Lines go to `stdout` unless the options name another destination.
///
/// # Errors
/// Fails with [`Stopped`] once `stop` completes, with [`Rejected`] if the receiver refuses records,
/// with [`ClosedPipe`] if `stdout` is closed, and with [`Usage`] for invalid options.
pub async fn run(
    client: &Client,
    options: &Options,
    stdout: impl Write + Send + 'static,
    stop: impl Future<Output = ()> + Send + 'static,
    report: impl Fn(Event) + Sync,
) -> anyhow::Result<()> {
    let exporter = options
        .otlp
        .as_ref()
        .map(|otlp| Exporter::new(otlp, client.origin()))
        .transpose()?;
    let file = options
        .cursor
        .as_deref()
        .map(CursorFile::lock)
        .transpose()?;
    let stored = match &file {
        Some(file) => file.load(client.origin())?,
        None => None,
    };

    let sink = match (exporter, &options.out) {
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
        (None, None) => Sink::Stdout(Box::new(stdout)),
    };

    let mut runner = FeedRunner::new(client, options, Shutdown::after(stop), &report);
    runner.run(sink, file, stored).await
}

fn has_data(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|metadata| metadata.is_file() && metadata.len() > 0)
}
