//! Keys that the surroundings give in place of the file: `CANDOR_NODE_ID` for `node.id`. One file then serves
//! all nodes of a container platform.

use toml::{Table, Value};

use super::EXAMPLE;

/// Keys that the example shows in comments, because a node needs none of them.
const OPTIONAL: [(&str, &str); 8] = [
    ("advertise", "client"),
    ("advertise", "peer"),
    ("keys", "log"),
    ("keys", "passphrase_file"),
    ("tls", "ca"),
    ("tls", "certificate"),
    ("tls", "client_ca"),
    ("tls", "key"),
];

/// One key, given.
pub(super) struct Given {
    /// Of the variable.
    pub(super) name: String,
    section: String,
    key: String,
    value: Value,
}

/// What `variable` says of any key; what is empty says nothing.
pub(super) fn find(variable: impl Fn(&str) -> Option<String>) -> Vec<Given> {
    let example: Table = EXAMPLE
        .parse()
        .expect("invariant: a test reads the example");
    let shown = example.into_iter().flat_map(|(section, keys)| {
        let keys = match keys {
            Value::Table(keys) => keys,
            _ => Table::new(),
        };
        keys.into_iter()
            .map(move |(key, default)| (section.clone(), key, default))
    });
    let text = || Value::String(String::new());
    let optional = OPTIONAL.map(|(section, key)| (section.to_owned(), key.to_owned(), text()));
    shown
        .chain(optional)
        .filter_map(|(section, key, default)| {
            let name = format!("CANDOR_{section}_{key}").to_uppercase();
            let text = variable(&name).filter(|text| !text.is_empty())?;
            let value = as_kind_of(&default, text);
            Some(Given {
                name,
                section,
                key,
                value,
            })
        })
        .collect()
}

/// Puts them into a file's table.
pub(super) fn put(given: Vec<Given>, table: &mut Table) {
    for Given {
        section,
        key,
        value,
        ..
    } in given
    {
        let section = table
            .entry(section)
            .or_insert_with(|| Value::Table(Table::new()));
        if let Value::Table(section) = section {
            section.insert(key, value);
        }
    }
}

/// What is no number where one belongs stays text, and is refused as such.
fn as_kind_of(default: &Value, text: String) -> Value {
    let parsed = match default {
        Value::Integer(_) => text.trim().parse().map(Value::Integer).ok(),
        Value::Boolean(_) => text.trim().parse().map(Value::Boolean).ok(),
        _ => None,
    };
    parsed.unwrap_or(Value::String(text))
}
