//! Environment variables that override keys of the configuration file: `CANDOR_NODE_ID` sets
//! `node.id`. They let all nodes on a container platform share one file.

use toml::{Table, Value};

use super::EXAMPLE;

/// The optional keys, which the example shows only in comments.
const OPTIONAL: [(&str, &str); 11] = [
    ("advertise", "client"),
    ("advertise", "peer"),
    ("archive", "location"),
    ("archive", "values_after_s"),
    ("keys", "log"),
    ("keys", "passphrase_file"),
    ("keys", "unwrap_command"),
    ("tls", "ca"),
    ("tls", "certificate"),
    ("tls", "client_ca"),
    ("tls", "key"),
];

/// The renamed keys, as section, current name and old name. Each has a matching serde alias.
pub(super) const RENAMED: [(&str, &str, &str); 3] = [
    ("raft", "catch_up_retention_bytes", "hold_bytes"),
    ("sealing", "interval_when_waiting_ms", "awaited_ms"),
    ("verifier", "repair", "heal"),
];

/// One key that an environment variable sets.
pub(super) struct Override {
    /// The name of the variable.
    pub(super) name: String,
    section: String,
    key: String,
    value: Value,
}

/// Looks up the variable of every key. An empty variable counts as unset, and the variable of a
/// key's current name takes precedence over that of its old name.
pub(super) fn find(variable: impl Fn(&str) -> Option<String>) -> Vec<Override> {
    let example: Table = EXAMPLE
        .parse()
        .expect("invariant: a test parses the example");
    let listed = example.into_iter().flat_map(|(section, keys)| {
        let keys = match keys {
            Value::Table(keys) => keys,
            _ => Table::new(),
        };
        keys.into_iter()
            .map(move |(key, default)| (section.clone(), key, default))
    });

    // An optional key has no default that shows its type, so its suffix decides.
    let placeholder = |key: &str| match key.rsplit('_').next() {
        Some("s") => Value::Integer(0),
        Some("command") => Value::Array(Vec::new()),
        _ => Value::String(String::new()),
    };
    let optional =
        OPTIONAL.map(|(section, key)| (section.to_owned(), key.to_owned(), placeholder(key)));

    listed
        .chain(optional)
        .filter_map(|(section, key, default)| {
            let look_up = |key: &str| {
                let name = variable_name(&section, key);
                let text = variable(&name).filter(|text| !text.is_empty())?;
                Some((name, text))
            };
            let (name, text) = look_up(&key).or_else(|| look_up(old_name(&section, &key)?))?;
            Some(Override {
                name,
                section,
                key,
                value: parse_like(&default, text),
            })
        })
        .collect()
}

/// Applies overrides to the table of a configuration file.
pub(super) fn apply(overrides: Vec<Override>, table: &mut Table) {
    for Override {
        section,
        key,
        value,
        ..
    } in overrides
    {
        let old_key = old_name(&section, &key);
        let section = table
            .entry(section)
            .or_insert_with(|| Value::Table(Table::new()));
        if let Value::Table(section) = section {
            if let Some(old_key) = old_key {
                section.remove(old_key);
            }
            section.insert(key, value);
        }
    }
}

pub(super) fn variable_name(section: &str, key: &str) -> String {
    format!("CANDOR_{section}_{key}").to_uppercase()
}

fn old_name(section: &str, key: &str) -> Option<&'static str> {
    RENAMED
        .into_iter()
        .find(|(renamed_in, current, _)| *renamed_in == section && *current == key)
        .map(|(_, _, old)| old)
}

/// Parses text as the type of `default`. Invalid text stays a string, which deserialization rejects.
fn parse_like(default: &Value, text: String) -> Value {
    let parsed = match default {
        Value::Integer(_) => text.trim().parse().map(Value::Integer).ok(),
        Value::Boolean(_) => text.trim().parse().map(Value::Boolean).ok(),
        Value::Array(_) => text.trim().parse().ok(),
        _ => None,
    };
    parsed.unwrap_or(Value::String(text))
}
