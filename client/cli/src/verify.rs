//! `candor verify`.

use std::path::Path;
use std::process::ExitCode;

use candor_audit::file::FileArgs;
use candor_ledger::escape::escaped;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_ledger::verify::Finding;
use candor_services::backup;
use clap::Args;

use crate::common::output::Output;
use crate::common::session::block_on;

/// Verify any file that Candor hands out, offline and with public keys alone.
///
/// The kind of file is recognised by its content: a receipt, a tlog-proof, an evidence file, a
/// timeline page, a complete answer, a report, a checkpoint, a witnessed head, a time-stamp token, a
/// feed or a proof of misbehaviour. A directory may be an export, a backup, a ledger or a set of
/// daily anchors.
///
/// The verdict has at most eight lines; --verbose prints every check.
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
    candor_audit::file::run(args.file, verify_backup, output.into())
}

/// Verifies a backup. Returns a description of what it holds, and the time of its checkpoint.
fn verify_backup(dir: &Path, policy: &Policy) -> Result<(String, Option<Micros>), Box<Finding>> {
    let verified = block_on(async {
        let location = backup::Location::open(&dir.to_string_lossy(), None, false)?;
        Box::pin(backup::verify(&location, policy, &|_, _| ())).await
    })
    .map_err(|error| {
        let problem = escaped(&format!("{error:#}")).to_string();
        Finding::new(
            backup::classify_failure(&error),
            "backup-not-proved",
            "backup",
            problem,
        )
    })?;

    let entries = verified.backup.entries;
    let outputs = verified.outputs;
    let missing = verified.backup.missing_outputs;
    let contents =
        format!("entries: {entries}; outputs: {outputs}; outputs that no node had: {missing}");
    Ok((contents, verified.backup.sealed))
}
