//! Reads the settings that earlier releases kept in files of the console's directory.
//!
//! Nothing writes these files. A console imports them into the ledger at its start. One whose token
//! may not do so obeys them until an administrator has, because they may list the only approvers,
//! or keep contents from an erasure.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use candor_ledger::text;

pub(crate) const ALERTS: &str = "alerts.toml";
pub(crate) const FAIRNESS: &str = "fairness.toml";
pub(crate) const RETENTION: &str = "retention.toml";

/// Parses one of the files. A missing one counts as empty.
pub(crate) fn read<T>(
    folder: &Path,
    name: &str,
    parse: impl FnOnce(&str) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let path = folder.join(name);
    let read = || match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => parse(""),
        bytes => parse(&text::read(&bytes?)?),
    };
    read().with_context(|| format!("cannot use `{}`", path.display()))
}

/// Returns the actors in the file `approvers`, which has one on each line.
pub(crate) fn approvers(folder: &Path) -> anyhow::Result<Vec<String>> {
    read(folder, "approvers", |text| {
        let lines = text.lines().map(str::trim);
        let actors = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        Ok(actors.map(str::to_owned).collect())
    })
}
