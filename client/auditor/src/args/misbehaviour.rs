//! The arguments of `candor-audit misbehaviour`.

use std::path::PathBuf;

use candor_ledger::note::VerifierKey;

const EXIT_STATUS: &str = "\
Exit status:
  1  the file proves that the log misbehaved
  2  usage error
  3  the file is unreadable or proves nothing, or only a full audit can confirm it
  4  your trust policy does not accept the signatures in the file";

/// Check a misbehaviour file that `candor-audit watch` wrote.
///
/// The file contains signed statements of a log. This command verifies them under your own keys, so
/// you need not trust the watcher. A fork is proved by the file alone. For a broken rule or a false
/// index, the file proves that the log signed the entry, and `candor-audit ledger` confirms the
/// fault, because it depends on the earlier entries.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
pub struct MisbehaviourArgs {
    /// The misbehaviour file, or `-` for standard input.
    pub(crate) file: PathBuf,

    /// Your trust policy file.
    #[arg(long, value_name = "POLICY", required_unless_present = "log")]
    pub(crate) trust: Option<PathBuf>,

    /// The verifier key of a log for which you have no trust policy.
    #[arg(long, value_name = "VKEY", conflicts_with = "trust", value_parser = VerifierKey::parse)]
    pub(crate) log: Option<VerifierKey>,

    /// Write the checkpoint that covers the faulty entry to this file, for `candor-audit ledger
    /// --since`.
    #[arg(long, value_name = "FILE")]
    pub(crate) save_checkpoint: Option<PathBuf>,
}
