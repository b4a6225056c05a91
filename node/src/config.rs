//! The node's configuration: one TOML file, unknown keys refused, every key in the example.

mod given;
mod keys;
mod network;

use std::net::SocketAddr;

use serde::Deserialize;
use tracing_subscriber::filter::LevelFilter;

pub use keys::{KeysInMemory, KeysSection};
pub use network::{AdvertiseSection, ListenSection, PeersSection, TlsSection};

/// The commented example that `candor config example` prints; a test reads it back.
pub const EXAMPLE: &str = include_str!("config/example.toml");

/// Everything a node is told by its operator. Defaults are those of [`EXAMPLE`].
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Who this node is and where its files lie.
    pub node: NodeSection,
    /// Where it listens.
    pub listen: ListenSection,
    /// Where others reach it.
    #[serde(default)]
    pub advertise: AdvertiseSection,
    /// Where members are that have all moved at once.
    #[serde(default)]
    pub peers: PeersSection,
    /// How its connections are secured.
    pub tls: Option<TlsSection>,
    /// Files with secrets.
    pub keys: KeysSection,
    /// What it records about access.
    #[serde(default)]
    pub access: AccessSection,
    /// How long it keeps outputs.
    #[serde(default)]
    pub values: ValuesSection,
    /// When groups are closed and signed.
    #[serde(default)]
    pub sealing: SealingSection,
    /// What it accepts at most.
    #[serde(default)]
    pub limits: LimitsSection,
    /// Timers of consensus.
    #[serde(default)]
    pub raft: RaftSection,
    /// Where and in how much memory the fold of the ledger is held.
    #[serde(default)]
    pub state: StateSection,
    /// How it checks its own files.
    #[serde(default)]
    pub verifier: VerifierSection,
    /// How it writes its own log lines.
    #[serde(default)]
    pub log: LogSection,
}

/// `[node]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct NodeSection {
    /// Number of this node, unique for ever within the cluster.
    pub id: u64,
    /// The node's folder; relative paths count from the configuration file's folder.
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
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct ValuesSection {
    /// An output is removed from the disk this long after it expired; 0 keeps it for ever.
    pub remove_expired_after_s: u64,
}

/// `[sealing]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct SealingSection {
    /// Least time between two seals. One seal is 28 kB on every node, and all are kept for an hour: at one
    /// each 10 ms that is 10 GB, at 40 ms 2.5, at 250 ms 0.4. Ten a second take a tenth of a core from lookups.
    pub interval_ms: u64,
    /// The same while a set or another change waits for its seal. Half of it after a seal, the next
    /// group stays open for callers who ask again. When not given: 40, or `interval_ms` where that is
    /// neither 250 nor 100.
    pub awaited_ms: Option<u64>,
    /// A group of this many operations is closed at once; 1 gives every operation its own three
    /// signatures, about 150 a second per core.
    pub group_limit: u64,
    /// With nothing to seal, a seal this often shows that nothing is withheld; more often where the
    /// ledger's own number is smaller.
    pub max_silence_ms: u64,
}

/// `[limits]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSection {
    /// Operations waiting to be proposed; one more is refused with `queue_full`.
    pub queue_operations: usize,
    /// Bytes of values and requests waiting to be proposed.
    pub queue_bytes: u64,
    /// Operations in one command.
    pub command_operations: usize,
    /// Bytes in one command; always room for one value.
    pub command_bytes: u64,
    /// Commands proposed and not yet applied.
    pub commands_in_flight: usize,
    /// Longest deadline a client may ask for.
    pub deadline_max_ms: u64,
    /// Subjects never seen that one principal may bring within an hour; one more is refused with
    /// `SUBJECT_LIMIT`.
    pub subjects_per_hour: u64,
    /// With less than this free on the disk nothing new is proposed, with less than a quarter of it
    /// no entries are stored. What is on its way at the mark is written three times at most, as
    /// Raft log, entry and value: 128 MiB of queue and 36 MiB of commands make 492 MiB.
    pub disk_reserve_bytes: u64,
    /// A write of the Raft log that takes so long is slow; a leader with three of them among its
    /// last eight hands over.
    pub slow_write_ms: u64,
    /// A write that takes so long has stalled: nothing new is proposed until it ends.
    pub stalled_write_ms: u64,
    /// After a larger step of the wall clock, the node stamps no entry until the clock is back or an
    /// operator accepts it.
    pub clock_step_max_ms: u64,
}

/// `[raft]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct RaftSection {
    /// The leader shows it lives this often.
    pub heartbeat_ms: u64,
    /// A follower stands for election after a silence of `election_max_ms`, and of a time between
    /// these two more.
    pub election_min_ms: u64,
    /// See `election_min_ms`.
    pub election_max_ms: u64,
    /// The log is purged each time it has grown by this many bytes, so it holds between one and two
    /// times that and a segment of 64 MiB. A member that was away for longer fetches entries
    /// instead.
    pub purge_bytes: u64,
    /// While a member fetches entries, the log that it needs afterwards is kept, up to this length.
    pub hold_bytes: u64,
}

/// `[state]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct StateSection {
    /// What holds the fold on disk. After a change the next start folds the ledger again.
    pub engine: StateEngine,
    /// Memory for the fold: a quarter for changes on their way to disk, an eighth each for records
    /// lately asked for and for telling subjects that were never seen, a half for the engine.
    pub memory_bytes: usize,
}

/// What holds the fold on disk.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum StateEngine {
    /// fjall 3: memory within its bound at any size.
    #[default]
    Fjall,
    /// sled 0.34: takes about a gigabyte of memory for each million subjects.
    Sled,
}

/// `[verifier]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct VerifierSection {
    /// Bytes read a second while nothing is known to be damaged.
    pub bytes_per_second: u64,
    /// Rest between two passes.
    pub pause_s: u64,
    /// Whether damage is repaired from peers; else it is only found and named, and stays as it is
    /// for whoever looks into it.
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

/// What logs in this program, by the first part of its names. A filter takes any other word too, as
/// the name of something that never says anything.
const LOGGING: [&str; 15] = [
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
    /// Refuses what would silence the log by mistake: `inof` is a level to nobody.
    fn check(&self) -> Result<(), ConfigError> {
        for part in self.filter.split(',').map(str::trim) {
            // `[span{field=value}]=level` is for whoever knows why.
            let target = part.split(['=', '[']).next().unwrap_or_default();
            let is_level = !part.contains('=') && part.parse::<LevelFilter>().is_ok();
            let known = |name: &&str| {
                // A filter goes by how names begin.
                let rest = target.strip_prefix(*name);
                name.starts_with(target) || rest.is_some_and(|rest| rest.starts_with(['_', ':']))
            };
            if !target.is_empty() && !is_level && !LOGGING.iter().any(known) {
                let part = part.to_owned();
                return Err(ConfigError::Filter { part });
            }
        }
        Ok(())
    }
}

/// Shape of the node's own log lines.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One JSON object a line.
    Json,
    /// For people.
    #[default]
    Text,
}

/// `sealing.interval_ms` and `sealing.awaited_ms` of a cluster whose operator asks for nothing else.
const INTERVAL_MS: u64 = 250;
/// The same in older configurations.
const INTERVAL_MS_FORMER: u64 = 100;
const AWAITED_MS: u64 = 40;

impl SealingSection {
    /// `awaited_ms`, given or not.
    pub fn awaited_ms(&self) -> u64 {
        let usual = match self.interval_ms {
            INTERVAL_MS | INTERVAL_MS_FORMER => AWAITED_MS,
            // Whoever saves checkpoints, saves them for sets too.
            other => other,
        };
        self.awaited_ms.unwrap_or(usual)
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
            subjects_per_hour: 3_600_000,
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

/// Why a configuration is refused; the text says which key.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// Not TOML, an unknown key, a missing key or a wrong type.
    #[error("line {line}: {problem}")]
    Parse {
        /// Counted from 1.
        line: usize,
        /// The parser's word, on one line.
        problem: String,
    },
    /// As [`ConfigError::Parse`], with keys from the surroundings, which stand on no line.
    #[error("with `{}` from the environment: {problem}", names.join("`, `"))]
    Given {
        /// The variables.
        names: Vec<String>,
        /// The parser's word, on one line.
        problem: String,
    },
    /// Two listeners, or two nodes, would share an address.
    #[error("`{key}` is {address}, which `{other}` has already")]
    AddressTwice {
        /// Dotted path of the key.
        key: &'static str,
        /// What stands there.
        address: SocketAddr,
        /// Dotted path of the other key.
        other: &'static str,
    },
    /// A part of the filter that would let nothing through.
    #[error(
        "`log.filter` has `{part}`, which is neither a level (off, error, warn, info, debug, trace) \
         nor a part of the program, such as `candor_node`"
    )]
    Filter {
        /// As it stands there.
        part: String,
    },
    /// A value outside its range.
    #[error("`{key}` is {found}: {want}")]
    Range {
        /// Dotted path of the key.
        key: &'static str,
        /// What stands there.
        found: String,
        /// What would be accepted.
        want: &'static str,
    },
}

impl Config {
    /// Reads and checks a configuration file's text.
    ///
    /// # Errors
    /// [`ConfigError`], naming the key.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        Self::parse_given(text, |_| None)
    }

    /// The same, where `variable` may give a key instead: `CANDOR_NODE_ID` for `node.id`.
    ///
    /// # Errors
    /// [`ConfigError`], naming the key.
    pub fn parse_given(
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let given = given::find(variable);
        let config = if given.is_empty() {
            toml::from_str(text).map_err(|error| parse_error(text, &error))?
        } else {
            let names = given.iter().map(|given| given.name.clone()).collect();
            let mut table: toml::Table = text.parse().map_err(|error| parse_error(text, &error))?;
            given::put(given, &mut table);
            table.try_into().map_err(|error| {
                let problem = on_one_line(&error);
                ConfigError::Given { names, problem }
            })?
        };
        Self::check(&config)?;
        Ok(config)
    }

    #[expect(clippy::too_many_lines, reason = "a table of keys and their ranges")]
    fn check(&self) -> Result<(), ConfigError> {
        let need = |ok: bool, key, found: String, want| {
            if ok {
                Ok(())
            } else {
                Err(ConfigError::Range { key, found, want })
            }
        };
        network::check(self)?;
        self.log.check()?;
        let (sealing, limits, raft) = (&self.sealing, &self.limits, &self.raft);
        need(
            self.node.id > 0,
            "node.id",
            self.node.id.to_string(),
            "want 1 or more",
        )?;
        for (key, value, from, to, want) in [
            (
                "sealing.interval_ms",
                sealing.interval_ms,
                1,
                3_600_000,
                "want 1 to 3600000",
            ),
            (
                "sealing.awaited_ms",
                sealing.awaited_ms(),
                1,
                3_600_000,
                "want 1 to 3600000",
            ),
            (
                "sealing.group_limit",
                sealing.group_limit,
                1,
                100_000,
                "want 1 to 100000",
            ),
            (
                "sealing.max_silence_ms",
                sealing.max_silence_ms,
                1_000,
                86_400_000,
                "want 1000 to 86400000",
            ),
            (
                "limits.command_bytes",
                limits.command_bytes,
                9 << 20,
                15 << 20,
                "want 9 to 15 MiB: one value of 8 MiB must fit, and a peer message carries it",
            ),
            (
                "limits.queue_bytes",
                limits.queue_bytes,
                limits.command_bytes,
                1 << 40,
                "want at least limits.command_bytes",
            ),
            (
                "limits.deadline_max_ms",
                limits.deadline_max_ms,
                100,
                3_600_000,
                "want 100 to 3600000",
            ),
            (
                "raft.heartbeat_ms",
                raft.heartbeat_ms,
                10,
                10_000,
                "want 10 to 10000",
            ),
            (
                "raft.election_min_ms",
                raft.election_min_ms,
                raft.heartbeat_ms.saturating_mul(3),
                600_000,
                "want at least three heartbeats",
            ),
            (
                "raft.election_max_ms",
                raft.election_max_ms,
                raft.election_min_ms.saturating_add(1),
                600_000,
                "want more than raft.election_min_ms",
            ),
            (
                "limits.slow_write_ms",
                limits.slow_write_ms,
                1,
                600_000,
                "want 1 to 600000",
            ),
            (
                "limits.stalled_write_ms",
                limits.stalled_write_ms,
                limits.slow_write_ms,
                600_000,
                "want limits.slow_write_ms to 600000",
            ),
            (
                "limits.clock_step_max_ms",
                limits.clock_step_max_ms,
                5_000,
                86_400_000,
                "want 5000 to 86400000",
            ),
            (
                "raft.purge_bytes",
                raft.purge_bytes,
                1 << 16,
                1 << 40,
                "want 64 KiB to 1 TiB",
            ),
            (
                "raft.hold_bytes",
                raft.hold_bytes,
                raft.purge_bytes,
                1 << 50,
                "want at least raft.purge_bytes",
            ),
        ] {
            need((from..=to).contains(&value), key, value.to_string(), want)?;
        }
        for (key, value) in [
            ("limits.queue_operations", limits.queue_operations),
            ("limits.command_operations", limits.command_operations),
            ("limits.commands_in_flight", limits.commands_in_flight),
        ] {
            need(
                (1..=1 << 20).contains(&value),
                key,
                value.to_string(),
                "want 1 to 1048576",
            )?;
        }
        need(
            (16 << 20..=1 << 40).contains(&self.state.memory_bytes),
            "state.memory_bytes",
            self.state.memory_bytes.to_string(),
            "want 16 MiB or more",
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
        problem: key + &on_one_line(error),
    }
}

fn on_one_line(error: &toml::de::Error) -> String {
    error.message().trim().replace('\n', ", ")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn the_example_holds_every_key_with_its_default() {
        let config = Config::parse(EXAMPLE).unwrap();
        let (sealing, usual) = (config.sealing.clone(), SealingSection::default());
        assert_eq!(sealing.awaited_ms(), usual.awaited_ms());
        let awaited_ms = usual.awaited_ms;
        assert_eq!(
            SealingSection {
                awaited_ms,
                ..sealing
            },
            usual
        );
        assert_eq!(config.limits, LimitsSection::default());
        assert_eq!(config.access, AccessSection::default());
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
            36,
            "a key was added without its line in the example: {keys:?}"
        );
    }

    #[test]
    fn refuses_unknown_keys_foreign_addresses_and_values_out_of_range() {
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
                "`listen.client` has already",
            ),
            (
                "id = 1",
                "id = 1\nmodell = \"模型\"",
                "line 7: `modell`: unknown field",
            ),
        ] {
            let text = EXAMPLE.replace(from, to);
            assert_ne!(text, EXAMPLE, "{from} does not stand in the example");
            let error = Config::parse(&text).unwrap_err().to_string();
            assert!(error.contains(named), "{error} does not name {named}");
            assert!(!error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn a_node_listens_off_loopback_with_tls_and_says_where_it_is_reached() {
        let tls = "[tls]\ncertificate = \"a\"\nkey = \"b\"\nca = \"c\"\n";
        let open = EXAMPLE.replace("\"127.0.0.1:", "\"0.0.0.0:");
        let refused = |text: &str| Config::parse(text).unwrap_err().to_string();
        assert!(refused(&open).contains("`listen.client` is 0.0.0.0:7401"));
        let open = format!("{open}{tls}");
        assert!(refused(&open).contains("`advertise.client` is missing"));
        let said =
            |host: &str| format!("{open}[advertise]\nclient = \"{host}:1\"\npeer = \"[::1]:2\"\n");
        let config = Config::parse(&said("node-1")).unwrap();
        assert_eq!(
            config.advertised(),
            ("[::1]:2".to_owned(), "node-1:1".to_owned())
        );
        assert_eq!(config.hosts(), ["::1", "node-1"]);
        assert!(refused(&said("https://node-1")).contains("want `host:port`"));
    }

    #[test]
    fn a_variable_stands_for_any_key_of_the_file() {
        let given = |name: &str| {
            let value = match name {
                "CANDOR_NODE_ID" => "7",
                "CANDOR_VERIFIER_HEAL" => "false",
                "CANDOR_ADVERTISE_PEER" => "node-7:7402",
                "CANDOR_LOG_FILTER" => "",
                _ => return None,
            };
            Some(value.to_owned())
        };
        let config = Config::parse_given(EXAMPLE, given).unwrap();
        assert_eq!((config.node.id, config.verifier.heal), (7, false));
        assert_eq!(config.advertise.peer.as_deref(), Some("node-7:7402"));
        assert_eq!(config.log.filter, "info");
        let wrong = |name: &str| (name == "CANDOR_NODE_ID").then(|| "seven".to_owned());
        let refused = Config::parse_given(EXAMPLE, wrong).unwrap_err().to_string();
        assert!(refused.contains("`CANDOR_NODE_ID`"), "{refused}");
    }

    #[test]
    fn a_log_filter_is_taken_as_the_logger_takes_it() {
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
