//! Reads the configuration files of every release.

use std::sync::Once;

use serde::de::{DeserializeOwned, Error as _};
use toml::de::{DeTable, Deserializer, Error};

/// The value of `version` in generated files. They spell out no default, and programs that have
/// other defaults refuse this key.
pub const VERSION: u64 = 2;

/// The switches whose behaviour is now always on. Stored files have them.
const RETIRED_KEYS: [(FileKind, &str); 7] = [
    (FileKind::Client, "join_chats"),
    (FileKind::Client, "keep_digests"),
    (FileKind::Client, "output_keys"),
    (FileKind::Gateway, "cache_classifiers"),
    (FileKind::Gateway, "ingest_lines_as_calls"),
    (FileKind::Gateway, "number_records"),
    (FileKind::Gateway, "record_parameters"),
];

/// A kind of configuration file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// `client.toml`.
    Client,
    /// `gateway.toml`.
    Gateway,
}

/// A parsed configuration file.
pub struct Parsed<T> {
    /// Its settings.
    pub settings: T,
    /// Whether it shows that it was written for an earlier release.
    pub has_retired_keys: bool,
}

/// Returns whether a key of any file is retired.
pub fn is_retired_key(key: &str) -> bool {
    RETIRED_KEYS.iter().any(|(_, retired)| *retired == key)
}

/// Parses a file without its retired keys.
pub fn parse<T: DeserializeOwned>(kind: FileKind, text: &str) -> Result<Parsed<T>, Error> {
    let mut table = DeTable::parse(text)?;

    let version = table.get_ref().get("version");
    let version = version.and_then(|version| version.get_ref().as_integer());
    if let Some(version) = version.filter(|version| version.as_str().parse() != Ok(VERSION)) {
        return Err(Error::custom(format!(
            "`version` is {version}, but this program reads only version {VERSION}"
        )));
    }

    let mut has_retired_keys = false;
    let mut switched_off = Vec::new();
    for (_, key) in RETIRED_KEYS.iter().filter(|(of, _)| *of == kind) {
        let Some(value) = table.get_mut().remove(*key) else {
            continue;
        };
        has_retired_keys = true;
        if value.get_ref().as_bool() == Some(false) {
            switched_off.push(*key);
        }
    }
    warn_of_ignored(kind, &switched_off);

    let settings = T::deserialize(Deserializer::from(table)).map_err(|mut error| {
        error.set_input(Some(text));
        error
    })?;
    Ok(Parsed {
        settings,
        has_retired_keys,
    })
}

/// Warns only once, because a running client reads its file again and again.
fn warn_of_ignored(kind: FileKind, keys: &[&str]) {
    static CLIENT: Once = Once::new();
    static GATEWAY: Once = Once::new();

    if keys.is_empty() {
        return;
    }
    let once = match kind {
        FileKind::Client => &CLIENT,
        FileKind::Gateway => &GATEWAY,
    };
    once.call_once(|| {
        let keys = keys.join("`, `");
        tracing::warn!("`{keys}` can no longer be `false`: delete that from the configuration");
    });
}
