//! The node's configuration: one TOML file. Unknown keys are rejected, and the example lists every
//! key.

mod archive;
mod keys;
mod network;
mod overrides;
#[cfg(test)]
mod reference;

use std::net::SocketAddr;

use serde::Deserialize;
use tracing_subscriber::filter::LevelFilter;

pub use archive::ArchiveSection;
pub use keys::{KeysInMemory, KeysSection};
pub use network::{AdvertiseSection, ListenSection, PeersSection, TlsSection};

/// The commented example that `candor config example` prints. The reference page is generated from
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

/// `[values]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct ValuesSection {
    /// Seconds after its expiry at which an output is deleted from disk. 0 keeps outputs forever.
    pub remove_expired_after_s: u64,
    /// The number of values that are indexed in memory before they are written to an index file.
    pub index_pending_max: u64,
}

impl Default for ValuesSection {
    fn default() -> Self {
        Self {
            remove_expired_after_s: 0,
            index_pending_max: 65_536,
        }
    }
}

/// `[sealing]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct SealingSection {
    /// Minimum time between two seals. A seal takes 28 kB on every node, and all are kept for an
    /// hour: 10 GB at an interval of 10 ms, 2.5 GB at 40 ms, 0.4 GB at 250 ms. Ten seals per second
    /// use a tenth of a core.
    pub interval_ms: u64,
    /// Minimum time between two seals while a call is waiting for one. After a seal, the next
    /// group stays open for half of this time, for callers' follow-up requests. Defaults to 40, or
    /// to `interval_ms` if that is neither 250 nor 100. Unless it is above 40, the minimum is 16 ms
    /// while all callers are waiting.
    #[serde(rename = "interval_when_waiting_ms", alias = "awaited_ms")]
    pub awaited_ms: Option<u64>,
    /// A group is closed as soon as it has this many operations. With 1, every operation gets its
    /// own three signatures, at about 150 per second and core.
    pub group_limit: u64,
    /// Maximum time between two seals of an idle ledger, which prove that nothing is withheld. The
    /// ledger's own parameter applies if it is smaller.
    pub max_silence_ms: u64,
}

/// `[limits]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSection {
    /// Maximum number of operations waiting to be proposed. Further ones fail with `QUEUE_FULL`.
    pub queue_operations: usize,
    /// Maximum total size of the values and requests waiting to be proposed.
    pub queue_bytes: u64,
    /// Maximum number of operations in one command.
    pub command_operations: usize,
    /// Maximum size of one command. It always fits at least one value.
    pub command_bytes: u64,
    /// Maximum number of commands that are proposed but not yet applied.
    pub commands_in_flight: usize,
    /// Longest deadline that a client may request.
    pub deadline_max_ms: u64,
    /// Maximum number of new subjects per principal and hour. Further ones fail with
    /// `SUBJECT_LIMIT`.
    pub subjects_per_hour: u64,
    /// With less free disk space than this, nothing new is proposed. With less than a quarter of
    /// it, no entries are stored. Data in flight at that point is written at most three times (Raft
    /// log, entry, value), so 128 MiB of queue and 36 MiB of commands need 492 MiB.
    pub disk_reserve_bytes: u64,
    /// A Raft log write counts as slow after this long. A leader transfers leadership if three of
    /// its last eight writes were slow.
    pub slow_write_ms: u64,
    /// A write counts as stalled after this long. Nothing new is proposed until it completes.
    pub stalled_write_ms: u64,
    /// Largest tolerated step of the wall clock. After a larger one, the node timestamps no entries
    /// until the clock is corrected or an operator accepts the step.
    pub clock_step_max_ms: u64,
}

/// `[raft]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct RaftSection {
    /// Interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Lower bound of the random election timeout. A follower starts an election after the leader
    /// has been silent for `election_max_ms` plus that timeout.
    pub election_min_ms: u64,
    /// Upper bound of the random election timeout.
    pub election_max_ms: u64,
    /// The log is purged each time it has grown by this many bytes, so it holds one to two times
    /// this size plus a segment of 64 MiB. A member that is further behind catches up from a
    /// snapshot.
    pub purge_bytes: u64,
    /// Maximum size of the log while it is retained for a member that is catching up from a
    /// snapshot.
    #[serde(rename = "catch_up_retention_bytes", alias = "hold_bytes")]
    pub hold_bytes: u64,
}

/// `[state]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct StateSection {
    /// The storage engine. After a change, the next start rebuilds the state from the ledger.
    pub engine: StateEngine,
    /// Memory budget: half for the engine, a quarter for pending writes, an eighth for the record
    /// cache, and an eighth for the filter that detects new subjects.
    pub memory_bytes: usize,
}

/// The storage engine of the state.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum StateEngine {
    /// fjall 3, which stays within the memory budget at any size.
    #[default]
    Fjall,
    /// sled 0.34, which needs about a gigabyte of memory per million subjects.
    Sled,
}

/// `[verifier]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct VerifierSection {
    /// Maximum read rate while no damage is known.
    pub bytes_per_second: u64,
    /// Pause between two passes.
    pub pause_s: u64,
    /// Whether damage is repaired from peers. If not, it is only reported and is left in place for
    /// investigation.
    #[serde(rename = "repair", alias = "heal")]
    pub heal: bool,
}

impl Default for VerifierSection {
    fn default() -> Self {
        Self {
            bytes_per_second: 16 * 1024 * 1024,
            pause_s: 600,
            heal: true,
        }
    }
}

/// `[log]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct LogSection {
    /// A filter such as `info` or `candor_node=debug,warn`.
    pub filter: String,
    /// `text` or `json`.
    pub format: LogFormat,
}

/// The crates that log in this program. The filter syntax accepts any other word too, as a target
/// that never logs anything.
const LOG_TARGETS: [&str; 15] = [
    "candor_client",
    "candor_node",
    "fjall",
    "h2",
    "hyper",
    "lsm_tree",
    "openraft",
    "sfa",
    "sled",
    "tokio",
    "tonic",
    "tower",
    "tracing",
    "axum",
    "log",
];

impl LogSection {
    /// Rejects a filter that would silence the log by mistake, such as the typo `inof`.
    fn check(&self) -> Result<(), ConfigError> {
        for part in self.filter.split(',').map(str::trim) {
            // Span filters (`[span{field=value}]=level`) are not checked.
            let target = part.split(['=', '[']).next().unwrap_or_default();
            let is_level = !part.contains('=') && part.parse::<LevelFilter>().is_ok();
            let known = |name: &&str| {
                // Filters match targets by prefix.
                let rest = target.strip_prefix(*name);
                name.starts_with(target) || rest.is_some_and(|rest| rest.starts_with(['_', ':']))
            };
            if !target.is_empty() && !is_level && !LOG_TARGETS.iter().any(known) {
                let part = part.to_owned();
                return Err(ConfigError::Filter { part });
            }
        }
        Ok(())
    }
}

/// The format of the node's log output.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    #[default]
    Text,
}

/// The default of `sealing.interval_ms`.
const INTERVAL_MS: u64 = 250;
/// The default that older configuration files spell out.
const OLD_INTERVAL_MS: u64 = 100;
/// The default of `sealing.interval_when_waiting_ms`.
pub(crate) const WAITING_INTERVAL_MS: u64 = 40;

impl SealingSection {
    /// Returns `sealing.interval_when_waiting_ms`, or its default.
    pub fn awaited_ms(&self) -> u64 {
        let default = match self.interval_ms {
            INTERVAL_MS | OLD_INTERVAL_MS => WAITING_INTERVAL_MS,
            // A custom interval also applies while writes are waiting.
            other => other,
        };
        self.awaited_ms.unwrap_or(default)
    }
}

impl Default for SealingSection {
    fn default() -> Self {
        Self {
            interval_ms: INTERVAL_MS,
            awaited_ms: None,
            group_limit: 16_384,
            max_silence_ms: 60_000,
        }
    }
}

impl Default for LimitsSection {
    fn default() -> Self {
        Self {
            queue_operations: 16_384,
            queue_bytes: 128 << 20,
            command_operations: 1_024,
            command_bytes: 9 << 20,
            commands_in_flight: 2,
            deadline_max_ms: 60_000,
            subjects_per_hour: 100_000_000,
            disk_reserve_bytes: 512 << 20,
            slow_write_ms: 500,
            stalled_write_ms: 5_000,
            clock_step_max_ms: 60_000,
        }
    }
}

impl Default for RaftSection {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 600,
            purge_bytes: 256 << 20,
            hold_bytes: 8 << 30,
        }
    }
}

impl Default for StateSection {
    fn default() -> Self {
        Self {
            engine: StateEngine::default(),
            memory_bytes: 256 << 20,
        }
    }
}

impl Default for LogSection {
    fn default() -> Self {
        Self {
            filter: "info".to_owned(),
            format: LogFormat::Text,
        }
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
    pub fn parse_with_env(
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let overrides = overrides::find(variable);
        let config = if overrides.is_empty() {
            toml::from_str(text).map_err(|error| parse_error(text, &error))?
        } else {
            let names = overrides.iter().map(|it| it.name.clone()).collect();
            let mut table: toml::Table = text.parse().map_err(|error| parse_error(text, &error))?;
            overrides::apply(overrides, &mut table);
            table.try_into().map_err(|error| {
                let message = single_line_message(&error);
                ConfigError::Given {
                    names,
                    problem: message,
                }
            })?
        };
        Self::check(&config)?;
        Ok(config)
    }

    #[expect(clippy::too_many_lines, reason = "a table of keys and their ranges")]
    fn check(&self) -> Result<(), ConfigError> {
        let require = |ok: bool, key, found: String, want| {
            if ok {
                Ok(())
            } else {
                Err(ConfigError::Range { key, found, want })
            }
        };
        network::check(self)?;
        self.log.check()?;
        self.archive.check()?;
        let (sealing, limits, raft) = (&self.sealing, &self.limits, &self.raft);
        require(
            self.node.id > 0,
            "node.id",
            self.node.id.to_string(),
            "expected 1 or more",
        )?;
        for (key, value, from, to, want) in [
            (
                "sealing.interval_ms",
                sealing.interval_ms,
                1,
                3_600_000,
                "expected 1 to 3600000",
            ),
            (
                "sealing.interval_when_waiting_ms",
                sealing.awaited_ms(),
                1,
                3_600_000,
                "expected 1 to 3600000",
            ),
            (
                "sealing.group_limit",
                sealing.group_limit,
                1,
                100_000,
                "expected 1 to 100000",
            ),
            (
                "sealing.max_silence_ms",
                sealing.max_silence_ms,
                1_000,
                86_400_000,
                "expected 1000 to 86400000",
            ),
            (
                "limits.command_bytes",
                limits.command_bytes,
                9 << 20,
                15 << 20,
                "expected 9 to 15 MiB, to fit one value of 8 MiB and to fit in a peer message",
            ),
            (
                "limits.queue_bytes",
                limits.queue_bytes,
                limits.command_bytes,
                1 << 40,
                "expected at least `limits.command_bytes`",
            ),
            (
                "limits.deadline_max_ms",
                limits.deadline_max_ms,
                100,
                3_600_000,
                "expected 100 to 3600000",
            ),
            (
                "raft.heartbeat_ms",
                raft.heartbeat_ms,
                10,
                10_000,
                "expected 10 to 10000",
            ),
            (
                "raft.election_min_ms",
                raft.election_min_ms,
                raft.heartbeat_ms.saturating_mul(3),
                600_000,
                "expected at least three times `raft.heartbeat_ms`",
            ),
            (
                "raft.election_max_ms",
                raft.election_max_ms,
                raft.election_min_ms.saturating_add(1),
                600_000,
                "expected more than `raft.election_min_ms`",
            ),
            (
                "limits.slow_write_ms",
                limits.slow_write_ms,
                1,
                600_000,
                "expected 1 to 600000",
            ),
            (
                "limits.stalled_write_ms",
                limits.stalled_write_ms,
                limits.slow_write_ms,
                600_000,
                "expected `limits.slow_write_ms` to 600000",
            ),
            (
                "limits.clock_step_max_ms",
                limits.clock_step_max_ms,
                5_000,
                86_400_000,
                "expected 5000 to 86400000",
            ),
            (
                "raft.purge_bytes",
                raft.purge_bytes,
                1 << 16,
                1 << 40,
                "expected 64 KiB to 1 TiB",
            ),
            (
                "raft.catch_up_retention_bytes",
                raft.hold_bytes,
                raft.purge_bytes,
                1 << 50,
                "expected at least `raft.purge_bytes`",
            ),
        ] {
            require((from..=to).contains(&value), key, value.to_string(), want)?;
        }
        for (key, value) in [
            ("limits.queue_operations", limits.queue_operations),
            ("limits.command_operations", limits.command_operations),
            ("limits.commands_in_flight", limits.commands_in_flight),
        ] {
            require(
                (1..=1 << 20).contains(&value),
                key,
                value.to_string(),
                "expected 1 to 1048576",
            )?;
        }
        require(
            (16 << 20..=1 << 40).contains(&self.state.memory_bytes),
            "state.memory_bytes",
            self.state.memory_bytes.to_string(),
            "expected 16 MiB or more",
        )
    }
}

fn parse_error(text: &str, error: &toml::de::Error) -> ConfigError {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = before.map_or(0, |before| before.matches('\n').count());
    let key = text.lines().nth(line).and_then(|line| line.split_once('='));
    let key = key.map_or(String::new(), |(key, _)| format!("`{}`: ", key.trim()));
    ConfigError::Parse {
        line: line + 1,
        problem: key + &single_line_message(error),
    }
}

fn single_line_message(error: &toml::de::Error) -> String {
    error.message().trim().replace('\n', ", ")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn the_example_lists_every_key_with_its_default() {
        let config = Config::parse(EXAMPLE).unwrap();
        let (sealing, default) = (config.sealing.clone(), SealingSection::default());
        assert_eq!(sealing.awaited_ms(), default.awaited_ms());
        let awaited_ms = default.awaited_ms;
        assert_eq!(
            SealingSection {
                awaited_ms,
                ..sealing
            },
            default
        );
        assert_eq!(config.limits, LimitsSection::default());
        assert_eq!(config.access, AccessSection::default());
        assert_eq!(config.archive, ArchiveSection::default());
        assert_eq!(config.values, ValuesSection::default());
        assert_eq!(config.raft, RaftSection::default());
        assert_eq!(config.state, StateSection::default());
        assert_eq!(config.verifier, VerifierSection::default());
        assert_eq!(config.log, LogSection::default());
        let table: toml::Table = EXAMPLE.parse().unwrap();
        let keys: Vec<String> = table
            .iter()
            .flat_map(|(section, keys)| {
                keys.as_table()
                    .unwrap()
                    .keys()
                    .map(move |key| format!("{section}.{key}"))
            })
            .collect();
        assert_eq!(
            keys.len(),
            40,
            "a key is missing from the example: {keys:?}"
        );
    }

    #[test]
    fn rejects_unknown_keys_invalid_addresses_and_values_out_of_range() {
        for (from, to, named) in [
            ("id = 1", "id = 1\ncolour = 3", "colour"),
            ("id = 1", "id = 0", "node.id"),
            (
                "client = \"127.0.0.1:7401\"",
                "client = \"0.0.0.0:7401\"",
                "listen.client",
            ),
            (
                "interval_ms = 250",
                "interval_ms = 0",
                "sealing.interval_ms",
            ),
            (
                "election_max_ms = 600",
                "election_max_ms = 300",
                "raft.election_max_ms",
            ),
            ("filter = \"info\"", "filter = 3", "filter"),
            ("filter = \"info\"", "filter = \"inof\"", "`inof`"),
            (
                "filter = \"info\"",
                "filter = \"warn,candor_npde=debug,openraft\"",
                "`candor_npde=debug`",
            ),
            (
                "peer = \"127.0.0.1:7402\"",
                "peer = \"127.0.0.1:7401\"",
                "`listen.client` already uses",
            ),
            (
                "id = 1",
                "id = 1\nmodell = \"模型\"",
                "line 6: `modell`: unknown field",
            ),
        ] {
            let text = EXAMPLE.replace(from, to);
            assert_ne!(text, EXAMPLE, "the example does not contain {from}");
            let error = Config::parse(&text).unwrap_err().to_string();
            assert!(error.contains(named), "{error} does not name {named}");
            assert!(!error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn listening_on_all_interfaces_requires_tls_and_advertised_addresses() {
        let tls = "[tls]\ncertificate = \"a\"\nkey = \"b\"\nca = \"c\"\n";
        let open = EXAMPLE.replace("\"127.0.0.1:", "\"0.0.0.0:");
        let error = |text: &str| Config::parse(text).unwrap_err().to_string();
        assert!(error(&open).contains("`listen.client` is 0.0.0.0:7401"));
        let open = format!("{open}{tls}");
        assert!(error(&open).contains("`advertise.client` is missing"));
        let with_host =
            |host: &str| format!("{open}[advertise]\nclient = \"{host}:1\"\npeer = \"[::1]:2\"\n");
        let config = Config::parse(&with_host("node-1")).unwrap();
        assert_eq!(
            config.advertised(),
            ("[::1]:2".to_owned(), "node-1:1".to_owned())
        );
        assert_eq!(config.hosts(), ["::1", "node-1"]);
        assert!(error(&with_host("https://node-1")).contains("expected `host:port`"));
    }

    #[test]
    fn environment_variables_override_keys() {
        let variables = |name: &str| {
            let value = match name {
                "CANDOR_NODE_ID" => "7",
                "CANDOR_VERIFIER_REPAIR" => "false",
                "CANDOR_ADVERTISE_PEER" => "node-7:7402",
                "CANDOR_LOG_FILTER" => "",
                _ => return None,
            };
            Some(value.to_owned())
        };
        let config = Config::parse_with_env(EXAMPLE, variables).unwrap();
        assert_eq!((config.node.id, config.verifier.heal), (7, false));
        assert_eq!(config.advertise.peer.as_deref(), Some("node-7:7402"));
        assert_eq!(config.log.filter, "info");
        let invalid = |name: &str| (name == "CANDOR_NODE_ID").then(|| "seven".to_owned());
        let error = Config::parse_with_env(EXAMPLE, invalid)
            .unwrap_err()
            .to_string();
        assert!(error.contains("`CANDOR_NODE_ID`"), "{error}");
    }

    #[test]
    fn renamed_keys_and_their_variables_work_under_both_names() {
        let minimal = "[node]\nid = 1\nfolder = \"a\"\n[keys]\ntokens = \"b\"\n[listen]\n\
                       client = \"127.0.0.1:1\"\npeer = \"127.0.0.1:2\"\nhttp = \"127.0.0.1:3\"\n";
        let values = [
            ("9000000000", "7000000000"),
            ("70", "90"),
            ("false", "true"),
        ];
        for ((section, current, old), (value, other)) in overrides::RENAMED.into_iter().zip(values)
        {
            let file = |key, value| format!("{minimal}[{section}]\n{key} = {value}\n");
            let parse = |text: &str, variables: &[(&str, &str)]| {
                let variable = |name: &str| {
                    let is_requested = |key: &str| overrides::variable_name(section, key) == name;
                    let entry = variables.iter().find(|(key, _)| is_requested(key));
                    entry.map(|(_, value)| (*value).to_owned())
                };
                Config::parse_with_env(text, variable).unwrap()
            };
            let expected = parse(&file(current, value), &[]);
            assert_ne!(expected, parse(minimal, &[]), "{current}");
            assert_eq!(parse(&file(old, value), &[]), expected, "{old}");
            for in_file in [current, old] {
                for in_variable in [current, old] {
                    let config = parse(&file(in_file, other), &[(in_variable, value)]);
                    assert_eq!(config, expected, "{in_variable} overrides {in_file}");
                }
            }
            assert_eq!(parse(minimal, &[(current, value), (old, other)]), expected);
            let both = format!("{}{old} = {value}\n", file(current, value));
            assert!(Config::parse(&both).is_err(), "{both}");
        }
    }

    #[test]
    fn valid_log_filters_are_accepted() {
        for filter in [
            "off",
            "WARN",
            "candor=trace",
            "candor_node",
            "candor_node::cluster=debug, info",
            "[call{tenant=acme}]=trace,openraft=off",
        ] {
            let text = EXAMPLE.replace("\"info\"", &format!("\"{filter}\""));
            assert!(Config::parse(&text).is_ok(), "{filter}");
        }
    }
}
