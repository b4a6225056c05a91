//! The node's configuration: one TOML file. Unknown keys are rejected, and the example lists every
//! key.

mod archive;
mod commit;
mod data;
mod keys;
mod log;
mod network;
mod overrides;
mod ranges;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use serde::Deserialize;

pub use archive::ArchiveSection;
pub(crate) use commit::WAITING_INTERVAL_MS;
pub use commit::{LimitsSection, RaftSection, SealingSection};
pub use data::{StateEngine, StateSection, ValuesSection, VerifierSection};
pub use keys::{KeysInMemory, KeysSection};
pub use log::{LogFormat, LogSection};
pub use network::{AdvertiseSection, ListenSection, PeersSection, TlsSection};

/// The commented example that `candor ops config example` prints. The reference page is generated from
/// it.
pub const EXAMPLE: &str = include_str!("config/example.toml");

/// A node's configuration. The defaults are those of [`EXAMPLE`].
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The node's ID and data directory.
    pub node: NodeSection,
    /// Listen addresses.
    pub listen: ListenSection,
    /// The addresses at which others reach this node.
    #[serde(default)]
    pub advertise: AdvertiseSection,
    /// Peer address overrides, for members that all moved at the same time.
    #[serde(default)]
    pub peers: PeersSection,
    /// TLS certificates.
    pub tls: Option<TlsSection>,
    /// The token file and the signing keys.
    pub keys: KeysSection,
    /// The access trail.
    #[serde(default)]
    pub access: AccessSection,
    /// Retention of expired outputs.
    #[serde(default)]
    pub values: ValuesSection,
    /// The archive for old entry files.
    #[serde(default)]
    pub archive: ArchiveSection,
    /// Checkpoint intervals.
    #[serde(default)]
    pub sealing: SealingSection,
    /// Limits on requests, disk use and clock steps.
    #[serde(default)]
    pub limits: LimitsSection,
    /// Raft timeouts and log retention.
    #[serde(default)]
    pub raft: RaftSection,
    /// The state's storage engine and memory budget.
    #[serde(default)]
    pub state: StateSection,
    /// Background verification of the node's files.
    #[serde(default)]
    pub verifier: VerifierSection,
    /// Logging.
    #[serde(default)]
    pub log: LogSection,
}

/// `[node]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct NodeSection {
    /// The node's ID, which is never reused within a cluster.
    pub id: u64,
    /// The data directory. A relative path is resolved against the configuration file's directory.
    pub folder: String,
}

/// `[access]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct AccessSection {
    /// Whether token changes, bulk reads and denied requests are recorded in the ledger.
    pub trail: bool,
}

impl Default for AccessSection {
    fn default() -> Self {
        Self { trail: true }
    }
}

/// An invalid configuration. The message names the key.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// Invalid TOML, an unknown or missing key, or a value of the wrong type.
    #[error("line {line}: {problem}")]
    Parse {
        /// The line number, starting at 1.
        line: usize,
        /// The parser's message, on one line.
        problem: String,
    },
    /// Like [`ConfigError::Parse`], but with overrides from environment variables, which have no
    /// line number.
    #[error("with `{}` from the environment: {problem}", names.join("`, `"))]
    Given {
        /// The names of the variables.
        names: Vec<String>,
        /// The parser's message, on one line.
        problem: String,
    },
    /// Two listeners, or two nodes, use the same address.
    #[error("`{key}` is {address}, which `{other}` already uses")]
    AddressTwice {
        /// Dotted path of the key.
        key: &'static str,
        /// The duplicate address.
        address: SocketAddr,
        /// Dotted path of the other key.
        other: &'static str,
    },
    /// A filter directive that matches nothing.
    #[error(
        "`log.filter` contains `{part}`, which is neither a level (off, error, warn, info, \
             debug, trace) nor a log target such as `candor_node`"
    )]
    Filter {
        /// The directive as written.
        part: String,
    },
    /// A value outside its range.
    #[error("`{key}` is {found}: {want}")]
    Range {
        /// Dotted path of the key.
        key: &'static str,
        /// The configured value.
        found: String,
        /// A description of the valid values.
        want: &'static str,
    },
}

impl Config {
    /// Parses and validates the text of a configuration file.
    ///
    /// # Errors
    /// [`ConfigError`], naming the key.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        Self::parse_with_env(text, |_| None)
    }

    /// Like [`Config::parse`], but environment variables override keys: `CANDOR_NODE_ID` sets
    /// `node.id`. `variable` looks one up by name.
    ///
    /// # Errors
    /// [`ConfigError`], naming the key.
    pub(crate) fn parse_with_env(
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let overrides = overrides::find(variable);
        let config = if overrides.is_empty() {
            toml::from_str(text).map_err(|error| parse_error(text, &error))?
        } else {
            let names = overrides
                .iter()
                .map(|variable| variable.name.clone())
                .collect();
            let mut table: toml::Table = text.parse().map_err(|error| parse_error(text, &error))?;
            overrides::apply(overrides, &mut table);
            table.try_into().map_err(|error| ConfigError::Given {
                names,
                problem: single_line_message(&error),
            })?
        };

        Self::check(&config)?;
        Ok(config)
    }
}

fn parse_error(text: &str, error: &toml::de::Error) -> ConfigError {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.map_or(0, |before| before.matches('\n').count());
    let key = text
        .lines()
        .nth(line)
        .and_then(|line| line.split_once('='))
        .map(|(key, _)| format!("`{}`: ", key.trim()))
        .unwrap_or_default();
    ConfigError::Parse {
        line: line + 1,
        problem: key + &single_line_message(error),
    }
}

fn single_line_message(error: &toml::de::Error) -> String {
    error.message().trim().replace('\n', ", ")
}
