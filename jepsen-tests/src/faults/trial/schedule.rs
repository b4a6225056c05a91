//! Which fault begins and ends when: chosen before the run, by its seed.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;

/// What it takes to break more than processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Means {
    /// Clocks go wrong, disks fail, files change, nodes join, leave and lose their folders. It takes `strace`,
    /// libfaketime, and root.
    Machines,
    /// Packets are disturbed, which takes root and a network of this process's own.
    Network,
    /// The power of all nodes is cut once, and that of single ones, which takes root.
    Power,
}

/// A kind of fault that lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A node is killed, and started much later: by then the log is purged beyond it.
    Away,
    /// The wall clock of a node is off, by a moment or by minutes.
    Clock,
    /// A byte in a file of a running node changes.
    Corrupt,
    /// A sync of a node's disk fails; its process ends, and is started again.
    DiskError,
    /// Each sync of a node's disk takes long.
    DiskSlow,
    /// A node is killed with SIGKILL.
    Kill,
    /// All packets of one direction to or from a node are lost.
    OneWay,
    /// Some nodes cannot reach the others, nor these them.
    Partition,
    /// A node stands still.
    Pause,
    /// The power of all nodes goes at one moment, and comes back; it lasts until all answer.
    Power,
    /// The power of one node goes.
    PowerOne,
    /// A node is stopped in good order, and started again; one after the other are, as for a new version.
    Restart,
    /// Packets between all hosts are late, lost and doubled.
    Rough,
}

/// Something that the nemesis does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Act {
    /// The fault of this number begins.
    Begin(Kind, u32),
    /// It ends.
    End(Kind, u32),
    /// A node that has nothing joins.
    Join,
    /// It leaves again.
    Leave,
    /// Another node is asked to lead.
    Transfer,
    /// A node loses its folder, and comes back under its old number.
    Wipe,
}

/// How often a kind comes and how long it lasts, in milliseconds.
struct Rhythm {
    kind: Kind,
    every: std::ops::Range<u64>,
    lasts: std::ops::Range<u64>,
}

const OF_NODES: [Rhythm; 2] = [
    Rhythm {
        kind: Kind::Kill,
        every: 4_000..9_000,
        lasts: 500..4_000,
    },
    Rhythm {
        kind: Kind::Pause,
        every: 5_000..10_000,
        lasts: 300..5_000,
    },
];
const OF_THE_NETWORK: [Rhythm; 3] = [
    Rhythm {
        kind: Kind::OneWay,
        every: 9_000..15_000,
        lasts: 1_000..6_000,
    },
    Rhythm {
        kind: Kind::Partition,
        every: 7_000..12_000,
        lasts: 1_000..7_000,
    },
    Rhythm {
        kind: Kind::Rough,
        every: 10_000..16_000,
        lasts: 3_000..8_000,
    },
];
const OF_MACHINES: [Rhythm; 3] = [
    Rhythm {
        kind: Kind::Clock,
        every: 3_000..9_000,
        lasts: 2_000..8_000,
    },
    Rhythm {
        kind: Kind::DiskError,
        every: 8_000..18_000,
        lasts: 500..2_000,
    },
    Rhythm {
        kind: Kind::DiskSlow,
        every: 8_000..18_000,
        lasts: 1_000..4_000,
    },
];
/// Between the starts of two nodes that are restarted in turn, at the least.
const RESTART_EVERY_MS: u64 = 1_500;
/// One node is without power for so long.
const DARK_MS: u64 = 1_500;
const TRANSFER_EVERY_MS: std::ops::Range<u64> = 6_000..12_000;
/// Before the first fault, so that there is something to lose.
const CALM_MS: u64 = 3_000;

/// Acts in their order, each with its time; each kind by itself, so that faults overlap. At the end nothing
/// lasts.
pub(super) fn schedule(
    length: Duration,
    nodes: u64,
    means: &BTreeSet<Means>,
    rng: &mut Rng,
) -> Vec<(Duration, Act)> {
    let has = |what| means.contains(&what);
    let end_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    let mut acts = Vec::new();
    let of_the_network = OF_THE_NETWORK.into_iter().filter(|_| has(Means::Network));
    let of_machines = OF_MACHINES.into_iter().filter(|_| has(Means::Machines));
    let rhythms = OF_NODES
        .into_iter()
        .chain(of_the_network)
        .chain(of_machines);
    for Rhythm { kind, every, lasts } in rhythms {
        let (mut at, mut number) = (CALM_MS, 0);
        loop {
            at += rng.random_range(every.clone());
            let until = at + rng.random_range(lasts.clone());
            if until > end_ms {
                break;
            }
            acts.push((at, Act::Begin(kind, number)));
            acts.push((until, Act::End(kind, number)));
            number += 1;
            // One of a kind at a time; kinds overlap.
            at = at.max(until.saturating_sub(every.start));
        }
    }
    let mut at = CALM_MS;
    loop {
        at += rng.random_range(TRANSFER_EVERY_MS);
        if at > end_ms {
            break;
        }
        acts.push((at, Act::Transfer));
    }
    acts.push((CALM_MS, Act::Begin(Kind::Away, 0)));
    acts.push((end_ms * 45 / 100, Act::End(Kind::Away, 0)));
    let mut at_percent =
        |from: u64, to: u64| rng.random_range(end_ms * from / 100..end_ms * to / 100);
    if has(Means::Machines) {
        acts.push((at_percent(5, 15), Act::Join));
        acts.push((at_percent(30, 40), Act::Leave));
        acts.push((at_percent(72, 78), Act::Wipe));
        acts.push((at_percent(10, 20), Act::Begin(Kind::Corrupt, 0)));
        acts.push((at_percent(82, 84), Act::Begin(Kind::Corrupt, 1)));
        let first = end_ms * 85 / 100;
        let each = (end_ms.saturating_sub(first) / nodes.max(1)).max(RESTART_EVERY_MS);
        for (number, at) in
            (0_u32..).zip((first..end_ms).step_by(usize::try_from(each).unwrap_or(1)))
        {
            acts.push((at, Act::Begin(Kind::Restart, number)));
            acts.push((at + each / 2, Act::End(Kind::Restart, number)));
        }
    }
    if has(Means::Power) {
        acts.push((at_percent(60, 80), Act::Begin(Kind::Power, 0)));
        for (number, from) in [(0, 20), (1, 54)] {
            let at = at_percent(from, from + 8);
            acts.push((at, Act::Begin(Kind::PowerOne, number)));
            acts.push((at + DARK_MS, Act::End(Kind::PowerOne, number)));
        }
    }
    acts.sort_unstable();
    let acts = acts.into_iter();
    acts.map(|(at, act)| (Duration::from_millis(at), act))
        .collect()
}

impl Kind {
    /// As in histories.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Away => "away",
            Self::Clock => "clock",
            Self::Corrupt => "corrupt",
            Self::DiskError => "disk-error",
            Self::DiskSlow => "disk-slow",
            Self::Kill => "kill",
            Self::OneWay => "one-way",
            Self::Partition => "partition",
            Self::Pause => "pause",
            Self::Power => "power",
            Self::PowerOne => "power-one",
            Self::Restart => "restart",
            Self::Rough => "rough",
        }
    }
}
