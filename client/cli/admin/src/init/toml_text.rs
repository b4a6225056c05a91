//! Reads TOML files, and changes their text so that comments survive.

use std::collections::BTreeSet;

use anyhow::anyhow;
use toml::Table;

pub(super) struct Updated {
    pub(super) text: String,
    pub(super) has_lost_comments: bool,
}

/// The error names the line without quoting it, because it may hold a password.
pub(super) fn parse(text: &str) -> anyhow::Result<Table> {
    text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        anyhow!("line {line}: {}", error.message())
    })
}

/// Rewrites the top-level tables that differ between `old`, which is what `text` says, and `new`.
/// Lines that are only a comment stay.
pub(super) fn update(text: &str, old: &Table, new: &Table) -> anyhow::Result<Updated> {
    let is_changed = |key: &str| old.get(key) != new.get(key);
    let section = |key: &str| {
        let table: Table = new
            .get_key_value(key)
            .map(|(key, value)| (key.clone(), value.clone()))
            .into_iter()
            .collect();
        toml::to_string(&table).map(|text| text + "\n")
    };

    let mut unwritten: BTreeSet<_> = new.keys().filter(|key| is_changed(key)).collect();
    let mut updated = String::new();
    let mut has_lost_comments = false;
    let mut is_replaced = false;
    for line in text.lines() {
        if let Some(key) = header_key(line) {
            is_replaced = is_changed(&key);
            if unwritten.remove(&key) {
                updated += &section(&key)?;
            }
        }

        if is_replaced && !line.trim_start().starts_with('#') {
            has_lost_comments |= line.contains('#');
        } else {
            updated.extend([line, "\n"]);
        }
    }

    for key in unwritten {
        if !updated.ends_with("\n\n") {
            updated.push('\n');
        }
        updated += &section(key)?;
    }

    // Dotted keys and multi-line strings are more than these rules understand.
    if !parse(&updated).is_ok_and(|table| table == *new) {
        updated = toml::to_string(new)?;
        has_lost_comments = text.contains('#');
    }
    Ok(Updated {
        text: format!("{}\n", updated.trim_end()),
        has_lost_comments,
    })
}

/// Returns the top-level key of a line such as `[hosts.a]`.
fn header_key(line: &str) -> Option<String> {
    if !line.trim_start().starts_with('[') {
        return None;
    }
    let (key, _) = line.parse::<Table>().ok()?.into_iter().next()?;
    Some(key)
}
