//! The arguments of `candor-audit watch`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use candor_ledger::note::{KeyKind, VerifierKey};
use candor_runtime::duration;

const AFTER_HELP: &str = "\
Examples:
  candor-audit watch --state watcher --init auditor.example/watcher
  candor-audit watch grpcs://node-1:7401 grpcs://node-2:7401 --state watcher --trust policy \\
      --token-file auditor.token --ca ca.crt --listen 127.0.0.1:7391

Exit status:
  0  stopped by a signal; with --once, the ledger is verified up to its newest checkpoint
  1  with --once: the log misbehaved, now or earlier, or removed an entry without an expiry
  2  usage error
  3  the watcher's own files failed; with --once, also an unreachable or faulty source
  4  with --once: your trust policy does not accept the ledger";

/// Follow a ledger from outside, cosign what was verified, and report misbehaviour.
///
/// The watcher replays every entry against the rules, recomputes the index, and follows membership
/// changes and key rotations. Its state is on disk, so it resumes after a crash.
///
/// With --listen it is a C2SP witness. It cosigns the ledger's heads only as far as it has
/// replayed them, and the heads of other logs (--log, --logs) if they extend the earlier ones. It
/// also serves /metrics.
///
/// On a fork, a broken rule, a false index or a false expiry, it stops cosigning that log and writes
/// a file for `candor-audit misbehaviour`.
#[derive(Debug, clap::Args)]
#[command(after_long_help = AFTER_HELP)]
#[command(group = clap::ArgGroup::new("work").required(true).multiple(true))]
pub struct WatchArgs {
    /// The client ports of the ledger's nodes, as `grpcs://host:port`, or one ledger directory.
    #[arg(value_name = "URL|DIR", group = "work", requires = "trust")]
    pub(crate) sources: Vec<String>,

    /// The directory for the watcher's keys and state. It is created if missing.
    #[arg(long, value_name = "DIR")]
    pub(crate) state: PathBuf,

    /// Create the watcher's keys under this name, print the public keys, and exit. Existing keys
    /// are kept.
    #[arg(long, value_name = "NAME", group = "work")]
    #[arg(conflicts_with_all = ["sources", "listen", "log", "logs", "once"])]
    pub(crate) init: Option<String>,

    /// Your trust policy for the ledger. Its `head` lines name the keys whose heads are cosigned.
    #[arg(long, value_name = "POLICY", requires = "sources")]
    pub(crate) trust: Option<PathBuf>,

    /// The ledger to follow, if the policy describes several.
    #[arg(long, requires = "trust")]
    pub(crate) origin: Option<String>,

    /// A file containing a token with the `audit-all` right.
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,

    /// The CA certificate for `grpcs://` URLs. Default: `$CANDOR_CA_FILE`.
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,

    /// Serve the witness protocol and metrics over HTTP on this address.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen: Option<SocketAddr>,

    /// Allow a --listen address other than loopback, for a TLS proxy on another host.
    #[arg(long, requires = "listen")]
    pub(crate) allow_plaintext: bool,

    /// Also witness the log with this verifier key, without replaying it (repeatable). The key's
    /// name must be the log's origin.
    #[arg(long, value_name = "VKEY", group = "work", requires = "listen", value_parser = parse_key)]
    pub(crate) log: Vec<VerifierKey>,

    /// Also witness the logs in this file, in the witness network's `logs/v0` format (repeatable).
    #[arg(long, value_name = "FILE", group = "work", requires = "listen")]
    pub(crate) logs: Vec<PathBuf>,

    /// The pause between requests for new entries, such as `30s`. A bare number is seconds. A head to
    /// cosign ends the pause.
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = |text: &str| duration::parse_or_seconds(text).and_then(duration::positive))]
    pub(crate) interval: Duration,

    /// Cosign as a checker although the index before this entry cannot be recomputed, because entries
    /// expired before the watcher saw them. Every policy that names this checker then needs the
    /// `checked-after` line that it prints.
    #[arg(long, value_name = "SEQ", requires = "sources")]
    pub(crate) accept_expiries_before: Option<u64>,

    /// Verify the ledger up to its newest checkpoint, and exit.
    #[arg(long, requires = "sources", conflicts_with = "listen")]
    pub(crate) once: bool,

    /// Exit when standard input closes, so that the watcher never outlives its parent.
    #[arg(long, hide = true)]
    pub(crate) exit_with_stdin: bool,
}

/// Parses the verifier key with which a log signs.
pub(crate) fn parse_key(text: &str) -> Result<VerifierKey, String> {
    let key = VerifierKey::parse(text).map_err(|error| error.to_string())?;
    match key.kind() {
        KeyKind::Log(_) => Ok(key),
        _ => Err("this is a witness's key: expected a log's key, such as a head key".to_owned()),
    }
}
