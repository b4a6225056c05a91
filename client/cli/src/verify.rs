//! `candor verify`.

use std::process::ExitCode;

use candor_audit::file::FileArgs;
use clap::Args;

use crate::common::output::Output;

/// Verify any file that Candor hands out, offline and with public keys alone.
///
/// The kind of file is recognised by its content: a receipt, a tlog-proof, an evidence file, a
/// timeline page, a complete answer, a report, a checkpoint, a witnessed head, a time-stamp token, a
/// feed or a proof of misbehaviour. A directory may be an export, a backup, a ledger or a set of
/// daily anchors.
///
/// The first three lines say whether the file is genuine, what happened, and whether the rules were
/// kept. --verbose prints every check.
///
/// Keys in the file are never trusted. Pass --subject, --tenant and --origin to reject a file that
/// is authentic but not the one you requested. `candor audit` has further options for exports and
/// ledgers.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
#[command(after_long_help = format!("{EXAMPLES}\n\n{}", candor_audit::EXIT_STATUS))]
pub(crate) struct Arguments {
    #[command(flatten)]
    file: FileArgs,
}

const EXAMPLES: &str = "\
Examples:
  candor verify loan-17.receipt --trust policy --subject decision:loan-17
  candor verify report.html --trust policy --max-age 7d --verbose
  candor verify export --trust policy --output json";

/// Runs `candor verify`.
pub(crate) fn run(args: Arguments, output: Output) -> ExitCode {
    candor_audit::file::run(args.file, output.into())
}
