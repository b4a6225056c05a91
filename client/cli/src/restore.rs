//! `candor restore`: a ledger's directory from its backup and one key.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_local::serve::{self, RestoreOptions, Restored};
use candor_services::backup::keys::RecoveryKey;
use clap::Args;
use serde_json::json;

use crate::backup::{describe_missing_outputs, format_time, progress_callback};

use crate::common::output::{Count, Lines, Output};
use crate::common::session::{block_on, read_text};

/// Restore a ledger's directory from its backup, with its keys and settings.
///
/// The records are audited on the way. The directory is then ready for use, and is backed up to a new
/// branch in the same location. For a cluster, see `candor backup restore`.
#[derive(Args)]
#[command(
    override_usage = "candor restore [OPTIONS] <LOCATION> <DIR>\n       candor restore [OPTIONS] <DIR>",
    after_help = "\
Examples:
  candor restore /mnt/backups/candor ledger --key recovery.key
  candor restore s3://backups/candor practice --key recovery.key --drill
  candor restore ledger"
)]
pub(crate) struct Arguments {
    /// Backup directory or bucket. If a damaged ledger's directory is the only argument, it is rebuilt
    /// from all that its own files and its backup, if it has one, prove together.
    #[arg(value_name = "LOCATION")]
    location: String,
    /// A new directory, or the ledger's own if it has lost its records or is older than its backup.
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
    /// File with the recovery key. Default: use the keys that the directory has.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// The branch to restore, from `candor backup list`. Default: the one that was last in use.
    #[arg(long, value_name = "NAME")]
    branch: Option<String>,
    /// Restore for practice. The copy writes nothing to the backup or to witnesses. After a warning, the
    /// exit status is 1.
    #[arg(long)]
    drill: bool,
}

pub(crate) fn run(arguments: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let read_key = |path: PathBuf| {
        RecoveryKey::parse(&read_text(&path)?)
            .with_context(|| format!("`{}` is not a recovery key", path.display()))
    };
    // With clap's `allow_missing_positional`, no option could stand between the two arguments.
    let (location, directory) = match arguments.directory {
        Some(directory) => (arguments.location, directory),
        None => (String::new(), arguments.location.into()),
    };
    let options = RestoreOptions {
        location,
        directory,
        key: arguments.key.map(read_key).transpose()?,
        branch: arguments.branch,
        is_drill: arguments.drill,
    };
    let restored = block_on(Box::pin(serve::restore(&options, &progress_callback())))
        .with_context(|| format!("cannot restore `{}`", options.directory.display()))?;

    // The result says when the backup ends, and this command takes no other copies.
    let mut warnings = restored.backup.warnings.clone();
    warnings.retain(|warning| !warning.ends_with("`--reapply-from`"));
    warnings.extend(
        restored
            .backup_problem
            .as_ref()
            .map(|problem| format!("the ledger's backup has a problem: {problem}")),
    );
    for warning in &warnings {
        eprintln!("warning: {warning}");
    }

    let summary = restored.backup.backup;
    let fields = json!({
        "branch": restored.branch,
        "entries": summary.entries,
        "sealed": summary.sealed.map(|time| time.to_string()),
        "missing_outputs": summary.missing_outputs,
        "lost_entries": restored.backup.lost_entries,
        "lost_values": restored.backup.lost_values,
        "recovery": restored.recovery,
        "warnings": warnings,
    });
    let status = output.print(fields, || describe(&options, &restored))?;

    // After a loss, a partial ledger is the best result. A drill is there to find the damage before.
    if options.is_drill && !warnings.is_empty() {
        eprintln!("The drill has failed: a real restore would have the same problems.");
        return Ok(ExitCode::FAILURE);
    }
    Ok(status)
}

fn describe(options: &RestoreOptions, restored: &Restored) -> String {
    let directory = options.directory.display();
    let summary = restored.backup.backup;
    let mut text = Lines::default();
    text.push(format_args!(
        "Restored `{directory}` as of {}: {} entries, all proved.{}",
        format_time(summary.sealed, "an unknown time"),
        Count(summary.entries),
        describe_missing_outputs(summary.missing_outputs)
    ));

    if options.is_drill {
        text.push(
            "This is a drill. Delete the directory when you are done: no erasure reaches it.",
        );
    } else {
        if !restored.is_rebuilt {
            text.push("Later records are lost, and so are the calls that still waited in the gateway's journal.");
            text.push("Repeat any later erasure, legal hold, and revocation of a token or a role.");
            text.push("With its first change, this directory replaces the old one, which then records nothing after a start. Until then, it asks no witness.");
        }
        text.push(format_args!(
            "Auditors need the new `{directory}/policy` for new evidence. First copy it to each \
             application that has a configuration of its own, and restart that: its writes otherwise \
             seem to fail."
        ));
        if let (Some(location), None) = (&restored.location, &restored.backup_problem) {
            let given = Some(&options.location).filter(|given| !given.is_empty());
            text.push(format_args!(
                "It is backed up to {} again.",
                given.unwrap_or(location)
            ));
        }
    }
    if let Some(branches) = &restored.branches {
        text.push(format_args!("\n{branches}"));
    }
    text.into_text()
}
