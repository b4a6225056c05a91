//! Swarm testing: each seed enables a random subset of the faults, because enabling all of them
//! hides bugs that need only one.

use std::collections::BTreeSet;
use std::time::Duration;

use candor_jepsen::check::Plan;
use clap::ValueEnum;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};

use crate::streams::stream;

/// A kind of fault, named as in histories and on the command line.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    ValueEnum,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Kind {
    /// Requests or responses are lost, or requests are duplicated.
    Calls,
    /// A node's wall clock is skewed within the cluster's tolerance.
    Clock,
    /// A node's wall clock is skewed by up to an hour.
    ClockFar,
    /// A node's wall clock runs fast or slow, or stops.
    ClockRate,
    /// A running node's files are silently corrupted.
    Corrupt,
    /// The hosts are partitioned into two groups.
    Cut,
    /// A node's disk is nearly or completely full.
    Full,
    /// Leadership is transferred.
    HandOver,
    /// Packets between two groups of hosts are held until the fault ends.
    Hold,
    /// A node starts with missing or wrong log keys.
    Key,
    /// A node's process is killed.
    Kill,
    /// A node joins, votes, and leaves again.
    Member,
    /// Packets from one host to another are dropped, in that direction only.
    OneWay,
    /// Links fail for most of a run, in one direction or both, but none within some majority.
    Partial,
    /// A node loses power.
    Power,
    /// All nodes lose power at once.
    PowerAll,
    /// A node's files are corrupted while it is down.
    Rot,
    /// Packets are delayed.
    Slow,
    /// A sync fails, and the disk discards the unsynced data.
    Sync,
    /// A node restarts with an empty data directory, or an older copy of its own.
    Wipe,
}

/// The parameters of one run.
#[derive(Clone, Debug)]
pub(crate) struct Swarm {
    pub(crate) seed: u64,
    pub(crate) nodes: u64,
    pub(crate) clients: u64,
    /// A client's pause between two operations.
    pub(crate) pause: Duration,
    /// The enabled faults.
    pub(crate) faults: BTreeSet<Kind>,
    /// The duration of the faults.
    pub(crate) length: Duration,
    /// The factor by which faults are more frequent and shorter than usual.
    pub(crate) pace: u64,
    /// The maximum packet latency without faults.
    pub(crate) latency: Duration,
    /// The round trip between nodes, in a run across regions. Such a run has the default timers and
    /// no fault but [`Kind::Partial`], and must make progress throughout.
    pub(crate) round_trip: Option<Duration>,
    /// The state budget of the linearizability search, per key.
    pub(crate) states: usize,
    /// This and the following fields go into the nodes' configuration.
    pub(crate) seal_every_ms: u64,
    pub(crate) heartbeat_ms: u64,
    pub(crate) purge_bytes: u64,
    /// The age at which values move to the archive; `None` in a run without an archive.
    pub(crate) values_after_s: Option<u64>,
    /// Whether a second tenant lets cases and results expire throughout the run.
    pub(crate) has_expiry: bool,
}

/// Overrides for the seed's choices.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub(crate) struct Overrides {
    /// Simulated seconds of faults.
    #[arg(long, default_value_t = 20)]
    pub(crate) seconds: u64,
    /// Faults to enable, regardless of the seed.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) with: Vec<Kind>,
    /// Faults to disable, regardless of the seed.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) without: Vec<Kind>,
    /// Make faults this many times as frequent. Default: chosen by the seed.
    #[arg(long)]
    pub(crate) pace: Option<u64>,
}

impl Overrides {
    /// Returns the command-line arguments that reproduce these overrides.
    pub(crate) fn to_arguments(&self) -> Vec<String> {
        let mut arguments = vec!["--seconds".to_owned(), self.seconds.to_string()];
        for (flag, kinds) in [("--with", &self.with), ("--without", &self.without)] {
            if !kinds.is_empty() {
                let names: Vec<_> = kinds.iter().map(|kind| kind.name()).collect();
                arguments.extend([flag.to_owned(), names.join(",")]);
            }
        }
        if let Some(pace) = self.pace {
            arguments.extend(["--pace".to_owned(), pace.to_string()]);
        }
        arguments
    }
}

impl Kind {
    /// Returns the chance, out of ten, that a seed enables this fault. Faults that remove a node
    /// permanently are rare, since each excludes the others.
    fn chance(self) -> u32 {
        match self {
            Self::Rot | Self::Wipe => 1,
            Self::Key => 3,
            _ => 5,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}

impl Swarm {
    /// Derives a run's parameters from a seed and overrides.
    pub(crate) fn from_seed(seed: u64, overrides: &Overrides) -> Self {
        let mut rng = stream(seed, "swarm");
        let nodes = *[3, 3, 3, 3, 3, 3, 5, 5, 5, 7]
            .choose(&mut rng)
            .unwrap_or(&3);

        let mut kinds = Kind::value_variants().to_vec();
        kinds.retain(|kind| *kind != Kind::Partial);
        let mut faults: BTreeSet<Kind> = kinds
            .iter()
            .copied()
            .filter(|kind| rng.random_range(0..10) < kind.chance())
            .collect();
        // One more, so that no seed draws an empty set.
        faults.extend(kinds.choose(&mut rng));

        let round_trip = draw_round_trip(seed);
        if round_trip.is_some() {
            faults = BTreeSet::from([Kind::Partial]);
        }
        faults.retain(|kind| !overrides.without.contains(kind));
        faults.extend(&overrides.with);

        let mut archive_rng = stream(seed, "archive");
        let archives: bool = archive_rng.random();
        let swarm = Self {
            seed,
            nodes,
            clients: rng.random_range(4..=10),
            pause: Duration::from_millis(rng.random_range(20..=120)),
            faults,
            length: Duration::from_secs(overrides.seconds),
            pace: *[1, 1, 2, 4].choose(&mut rng).unwrap_or(&1),
            latency: Duration::from_millis(rng.random_range(1..=10)),
            round_trip,
            states: Plan::STATES_MAX,
            seal_every_ms: rng.random_range(400..=2_000),
            heartbeat_ms: rng.random_range(50..=150),
            purge_bytes: 65_536 << rng.random_range(0..3),
            values_after_s: archives.then(|| archive_rng.random_range(1..=2)),
            has_expiry: stream(seed, "expiry").random(),
        };

        // The pace is drawn even if it is overridden, so that the later draws stay the same.
        let pace = if round_trip.is_some() { 1 } else { swarm.pace };
        Self {
            pace: overrides.pace.unwrap_or(pace).max(1),
            ..swarm
        }
    }
}

/// One seed in four runs across regions.
fn draw_round_trip(seed: u64) -> Option<Duration> {
    let mut rng = stream(seed, "regions");
    if rng.random_range(0..4) > 0 {
        return None;
    }
    let millis = [2, 80, 130, 200, 300, 300].choose(&mut rng)?;
    Some(Duration::from_millis(*millis))
}
