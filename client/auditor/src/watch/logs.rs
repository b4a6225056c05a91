//! The logs that the watcher witnesses without replaying them.

use std::collections::BTreeMap;

use candor_ledger::note::VerifierKey;

use crate::args::watch::parse_key;

/// The trusted keys of each log, by origin.
pub(super) type LogKeys = BTreeMap<String, Vec<VerifierKey>>;

/// The first line of the witness network's format for lists of logs.
const HEADER: &str = "logs/v0";

/// Parses a list of logs into origins and keys.
pub(super) fn parse_list(text: &str) -> Result<Vec<(String, VerifierKey)>, String> {
    let mut lines = (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    if lines.next().map(|(_, line)| line) != Some(HEADER) {
        return Err(format!("expected `{HEADER}` as the first line"));
    }

    let mut logs: Vec<(String, VerifierKey)> = Vec::new();
    for (number, line) in lines {
        match (line.split_once(' '), logs.last_mut()) {
            (Some(("vkey", key)), _) => {
                let key = parse_key(key).map_err(|error| format!("line {number}: {error}"))?;
                logs.push((key.name().to_owned(), key));
            }
            (Some(("origin", name)), Some((origin, _))) => name.clone_into(origin),
            (Some(("qpd" | "contact", _)), Some(_)) => (),
            _ => {
                return Err(format!(
                    "line {number}: expected `vkey`, and after it `origin`, `qpd` or `contact`"
                ));
            }
        }
    }
    Ok(logs)
}
