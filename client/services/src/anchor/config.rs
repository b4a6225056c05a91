//! The configuration file of `candor ops anchor`. `example.toml` describes every key.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_ledger::entry::CONTENTS_MAX;
use candor_ledger::note::{KeyKind, VerifierKey};
use candor_runtime::duration;
use reqwest::Url;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::backup::Retention;
use crate::files::read_text;

/// A configuration that documents every key.
pub const EXAMPLE: &str = include_str!("example.toml");

/// A file holds at most 64 heads, and the head key takes one of a note's 64 signature lines.
const WITNESSES_MAX: usize = 63;
const NAME_LEN_MAX: usize = 64;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Config {
    /// The file that it was read from, and that file's text.
    #[serde(skip)]
    pub(super) source: (PathBuf, String),
    pub(super) client: PathBuf,
    pub(super) state: PathBuf,
    pub(super) listen: Option<SocketAddr>,
    pub(super) metrics_token_file: Option<PathBuf>,
    pub(super) tls: Option<Tls>,
    #[serde(default = "seconds::<10>", deserialize_with = "interval")]
    pub(super) timeout: Duration,
    pub(super) heads: Option<Heads>,
    pub(super) timestamps: Option<Timestamps>,
    pub(super) daily: Option<Daily>,
    pub(super) index: Option<Index>,
    pub(super) backup: Option<Backup>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tls {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Heads {
    pub(super) key: PathBuf,
    #[serde(default = "seconds::<60>", deserialize_with = "interval")]
    pub(super) interval: Duration,
    #[serde(default = "seconds::<3_600>", deserialize_with = "interval")]
    pub(super) idle_interval: Duration,
    pub(super) quorum: Option<usize>,
    #[serde(default, rename = "witness")]
    pub(super) witnesses: Vec<Witness>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Witness {
    #[serde(deserialize_with = "name")]
    pub(super) name: String,
    #[serde(deserialize_with = "url")]
    pub(super) url: Url,
    #[serde(deserialize_with = "witness_key")]
    pub(super) key: VerifierKey,
    #[serde(default)]
    pub(super) checker: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Timestamps {
    #[serde(default = "seconds::<3_600>", deserialize_with = "interval")]
    pub(super) interval: Duration,
    #[serde(default = "default_enabled")]
    pub(super) on_export: bool,
    #[serde(default, rename = "authority")]
    pub(super) authorities: Vec<Authority>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Authority {
    #[serde(deserialize_with = "name")]
    pub(super) name: String,
    #[serde(deserialize_with = "url")]
    pub(super) url: Url,
    pub(super) certificate: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Daily {
    pub(super) to: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct Index {
    #[serde(default = "default_enabled")]
    pub(super) enabled: bool,
    #[serde(default = "seconds::<3_600>", deserialize_with = "interval")]
    pub(super) interval: Duration,
    /// The keys that the index builder reads. It rejects unknown ones.
    #[serde(flatten, deserialize_with = "index_settings")]
    pub(super) settings: crate::index::Settings,
}

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Backup {
    pub(super) to: String,
    pub(super) client: Option<PathBuf>,
    pub(super) archive: Option<String>,
    pub(super) scratch: Option<PathBuf>,
    #[serde(deserialize_with = "interval")]
    pub(super) interval: Duration,
    #[serde(deserialize_with = "interval")]
    pub(super) generation_interval: Duration,
    #[serde(deserialize_with = "interval")]
    pub(super) verify_every: Duration,
    #[serde(deserialize_with = "interval")]
    pub(super) rehearse_every: Duration,
    #[serde(deserialize_with = "interval")]
    pub(super) wait_max: Duration,
    pub(super) keep_last: usize,
    pub(super) keep_daily: usize,
    pub(super) keep_monthly: usize,
    pub(super) accept_retained: bool,
}

impl Default for Backup {
    fn default() -> Self {
        Self {
            to: String::new(),
            client: None,
            archive: None,
            scratch: None,
            interval: Duration::from_secs(2),
            generation_interval: Duration::from_hours(1),
            verify_every: Duration::from_hours(7 * 24),
            rehearse_every: Duration::from_hours(30 * 24),
            wait_max: Duration::from_mins(10),
            keep_last: Retention::DEFAULT.last,
            keep_daily: Retention::DEFAULT.daily,
            keep_monthly: Retention::DEFAULT.monthly,
            accept_retained: false,
        }
    }
}

impl Config {
    /// Reads and validates the file, and resolves its paths.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let invalid = || format!("invalid configuration `{}`", path.display());
        Self::in_file(path, read_text(path)?).with_context(invalid)
    }

    /// Like [`Self::read`], for a text that the file need not have yet.
    pub(super) fn in_file(path: &Path, text: String) -> anyhow::Result<Self> {
        let mut config = Self::parse(&text)?;
        config.source = (path.to_owned(), text);
        config.resolve_paths(path.parent().unwrap_or(Path::new("")));
        Ok(config)
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        // The parser's own rendering quotes the line, which may hold a URL with a password.
        let config: Self = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.unwrap_or_default().matches('\n').count() + 1;
            anyhow::anyhow!("line {line}: {}", error.message())
        })?;
        config.validate()?;
        Ok(config)
    }

    /// Returns whether there is a task that records in the ledger, or hands it to the outside.
    pub(super) fn anchors(&self) -> bool {
        let has_index = self.index.as_ref().is_some_and(|index| index.enabled);
        self.heads.is_some() || self.timestamps.is_some() || self.daily.is_some() || has_index
    }

    /// Only the server of a directory can take the backup's location from elsewhere.
    pub(super) fn require_backup_location(&self) -> anyhow::Result<()> {
        ensure!(
            self.backup
                .as_ref()
                .is_none_or(|backup| !backup.to.is_empty()),
            "`[backup]` needs `to`, a directory or a bucket"
        );
        Ok(())
    }

    fn validate(&self) -> anyhow::Result<()> {
        ensure!(
            self.anchors() || self.backup.is_some(),
            "there is nothing to do: add `[heads]`, `[timestamps]`, `[daily]`, `[index]` or \
             `[backup]`, as in `candor ops anchor example`"
        );

        if let Some(listen) = self.listen {
            ensure!(
                listen.ip().is_loopback()
                    || (self.tls.is_some() && self.metrics_token_file.is_some()),
                "`listen` is `{listen}`: set both `[tls]` and `metrics_token_file`, or use a loopback address"
            );
        }

        if let Some(heads) = &self.heads {
            let names = heads.witnesses.iter().map(|witness| &witness.name);
            check_list("heads.witness", names, WITNESSES_MAX)?;
            let keys = heads
                .witnesses
                .iter()
                .map(|witness| witness.key.to_string());
            let count = heads.witnesses.len();
            ensure!(
                keys.collect::<BTreeSet<_>>().len() == count,
                "two `[[heads.witness]]` tables have the same key"
            );

            let quorum = heads.quorum();
            ensure!(
                (1..=count).contains(&quorum),
                "`heads.quorum` is {quorum}: expected 1 to {count}, the number of witnesses"
            );
        }

        if let Some(timestamps) = &self.timestamps {
            let names = timestamps
                .authorities
                .iter()
                .map(|authority| &authority.name);
            // One content of the record is the checkpoint.
            check_list("timestamps.authority", names, CONTENTS_MAX - 1)?;
        }
        Ok(())
    }

    fn resolve_paths(&mut self, base: &Path) {
        let resolve = |path: &mut PathBuf| *path = base.join(&*path);
        resolve(&mut self.client);
        resolve(&mut self.state);
        if let Some(file) = &mut self.metrics_token_file {
            resolve(file);
        }
        if let Some(tls) = &mut self.tls {
            resolve(&mut tls.certificate);
            resolve(&mut tls.key);
        }

        if let Some(heads) = &mut self.heads {
            resolve(&mut heads.key);
        }
        if let Some(timestamps) = &mut self.timestamps {
            for authority in &mut timestamps.authorities {
                resolve(&mut authority.certificate);
            }
        }
        if let Some(index) = &mut self.index {
            index.settings.resolve_paths(base);
        }

        let resolve_location = |location: &mut String| {
            if !location.contains("://") {
                *location = base.join(&*location).to_string_lossy().into_owned();
            }
        };
        if let Some(daily) = &mut self.daily {
            resolve_location(&mut daily.to);
        }
        if let Some(backup) = &mut self.backup {
            if !backup.to.is_empty() {
                resolve_location(&mut backup.to);
            }
            backup.archive.iter_mut().for_each(resolve_location);
            backup.client.iter_mut().for_each(resolve);
            backup.scratch.iter_mut().for_each(resolve);
        }
    }
}

impl Heads {
    /// Returns how many witnesses an audit should require.
    pub(super) fn quorum(&self) -> usize {
        self.quorum.unwrap_or(self.witnesses.len() / 2 + 1)
    }
}

fn check_list<'a>(
    table: &str,
    names: impl Iterator<Item = &'a String>,
    count_max: usize,
) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for name in names {
        ensure!(
            seen.insert(name),
            "two `[[{table}]]` tables are named `{name}`"
        );
    }

    let count = seen.len();
    ensure!(
        (1..=count_max).contains(&count),
        "expected 1 to {count_max} `[[{table}]]` tables, found {count}"
    );
    Ok(())
}

/// Goes through a table, because a flattened struct would not see unknown keys.
fn index_settings<'de, D: Deserializer<'de>>(input: D) -> Result<crate::index::Settings, D::Error> {
    let settings = toml::Table::deserialize(input)?.try_into();
    settings.map_err(|error: toml::de::Error| D::Error::custom(error.message()))
}

fn seconds<const N: u64>() -> Duration {
    Duration::from_secs(N)
}

fn default_enabled() -> bool {
    true
}

fn interval<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
    duration::parse_positive(&String::deserialize(input)?).map_err(D::Error::custom)
}

/// Reads a name, which is also used in file names, policy lines and metrics.
fn name<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let name = String::deserialize(input)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=NAME_LEN_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(name);
    }
    Err(D::Error::custom(format!(
        "invalid name `{name}`: expected 1 to {NAME_LEN_MAX} letters, digits, `-`, `_` or `.`"
    )))
}

fn url<'de, D: Deserializer<'de>>(input: D) -> Result<Url, D::Error> {
    let url = Url::parse(&String::deserialize(input)?).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| D::Error::custom("expected a URL that starts with `https://` or `http://`"))
}

fn witness_key<'de, D: Deserializer<'de>>(input: D) -> Result<VerifierKey, D::Error> {
    let key = VerifierKey::parse(String::deserialize(input)?.trim());
    let key = key.map_err(|error| D::Error::custom(format!("invalid witness key: {error}")))?;
    if matches!(key.kind(), KeyKind::Log(_)) {
        return Err(D::Error::custom(format!(
            "the key of `{}` is a log's: ask the witness for its cosignature key (type 0x04 or 0x06)",
            key.name()
        )));
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::signing::WitnessKey;

    use super::*;

    #[test]
    fn the_example_is_valid_and_mistakes_are_named() {
        let key = WitnessKey::generate("w.example", &mut |bytes| bytes.fill(7)).unwrap();
        let key = key.verifier_key().to_string();
        let example = EXAMPLE.replace("witness.example.org+KEY_ID+BASE64", &key);
        assert!(Config::parse(&example).unwrap().index.unwrap().enabled);

        let exposed = example.replace("127.0.0.1:7390", "0.0.0.0:7390");
        let with_token = |text: &str| text.replace("# metrics_token_file", "metrics_token_file");
        let with_tls = format!("{exposed}[tls]\ncertificate = \"c\"\nkey = \"k\"\n");
        assert!(Config::parse(&with_token(&exposed)).is_err());
        assert!(Config::parse(&with_tls).is_err());
        Config::parse(&with_token(&with_tls)).unwrap();

        for (old, new, expected) in [
            ("\"1m\"", "\"0s\"", "line 24: the duration"),
            ("quorum = 1", "quorum = 2", "`heads.quorum` is 2"),
            ("quorum = 1", "qourum = 1", "unknown field `qourum`"),
            ("127.0.0.1", "0.0.0.0", "loopback"),
            ("# ca_file", "ca", "unknown field `ca`"),
            ("\"notary\"", "\"../x\"", "invalid name `../x`"),
            ("https://tsa.", "ftp://me:secret@tsa.", "expected a URL"),
            (&key, "w+00+AA", "invalid witness key"),
        ] {
            let error = Config::parse(&example.replace(old, new))
                .unwrap_err()
                .to_string();
            assert!(
                error.contains(expected) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
