//! Derives the schedule of faults from the seed, before the run starts.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;

/// A class of faults that needs more than process control.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultClass {
    /// Clock skew, disk faults, file corruption, membership changes and lost directories. Needs
    /// `strace`, libfaketime and root.
    Machines,
    /// Network faults. Needs root and a private network namespace.
    Network,
    /// Power cuts: one of all nodes, and some of single nodes. Needs root.
    Power,
}

/// A kind of fault that has a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A node is killed, and restarted only after the log has been purged beyond it.
    Away,
    /// A node's wall clock is skewed, by under a second or by minutes.
    Clock,
    /// A byte in a file of a running node is corrupted.
    Corrupt,
    /// A sync fails, so the node exits and is restarted.
    DiskError,
    /// Every sync of a node is delayed.
    DiskSlow,
    /// A node is killed with SIGKILL.
    Kill,
    /// All packets either to or from one node are dropped.
    OneWay,
    /// The nodes are partitioned into two groups.
    Partition,
    /// A node is paused with SIGSTOP.
    Pause,
    /// All nodes lose power at once. The fault lasts until all are reachable again.
    Power,
    /// One node loses power.
    PowerOne,
    /// A node is stopped gracefully and restarted, as part of a rolling restart.
    Restart,
    /// Packets between all hosts are delayed, dropped and duplicated.
    Rough,
}

/// An action of the nemesis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    /// Begins the fault with this number.
    Begin(Kind, u32),
    /// Ends it.
    End(Kind, u32),
    /// Adds a new, empty node.
    Join,
    /// Removes that node again.
    Leave,
    /// Transfers leadership.
    Transfer,
    /// Wipes a node's directory and restarts it under its old ID.
    Wipe,
}

/// The interval and duration of a recurring fault, in milliseconds.
struct Recurrence {
    kind: Kind,
    every: std::ops::Range<u64>,
    lasts: std::ops::Range<u64>,
}

const NODE_FAULTS: [Recurrence; 2] = [
    Recurrence {
        kind: Kind::Kill,
        every: 4_000..9_000,
        lasts: 500..4_000,
    },
    Recurrence {
        kind: Kind::Pause,
        every: 5_000..10_000,
        lasts: 300..5_000,
    },
];
const NETWORK_FAULTS: [Recurrence; 3] = [
    Recurrence {
        kind: Kind::OneWay,
        every: 9_000..15_000,
        lasts: 1_000..6_000,
    },
    Recurrence {
        kind: Kind::Partition,
        every: 7_000..12_000,
        lasts: 1_000..7_000,
    },
    Recurrence {
        kind: Kind::Rough,
        every: 10_000..16_000,
        lasts: 3_000..8_000,
    },
];
const MACHINE_FAULTS: [Recurrence; 3] = [
    Recurrence {
        kind: Kind::Clock,
        every: 3_000..9_000,
        lasts: 2_000..8_000,
    },
    Recurrence {
        kind: Kind::DiskError,
        every: 8_000..18_000,
        lasts: 500..2_000,
    },
    Recurrence {
        kind: Kind::DiskSlow,
        every: 8_000..18_000,
        lasts: 1_000..4_000,
    },
];
/// The minimum interval between two nodes in a rolling restart.
const RESTART_EVERY_MS: u64 = 1_500;
/// The duration of a single node's power cut.
const OUTAGE_MS: u64 = 1_500;
const TRANSFER_EVERY_MS: std::ops::Range<u64> = 6_000..12_000;
/// The time before the first fault, so that there is data to lose.
const WARM_UP_MS: u64 = 3_000;

/// Returns the actions with their times, in order. Each kind is scheduled independently, so faults
/// overlap. All faults end within the schedule.
pub(super) fn schedule(
    length: Duration,
    nodes: u64,
    fault_classes: &BTreeSet<FaultClass>,
    rng: &mut Rng,
) -> Vec<(Duration, Action)> {
    let has = |class| fault_classes.contains(&class);
    let end_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);

    let mut recurrences = Vec::from(NODE_FAULTS);
    if has(FaultClass::Network) {
        recurrences.extend(NETWORK_FAULTS);
    }
    if has(FaultClass::Machines) {
        recurrences.extend(MACHINE_FAULTS);
    }

    let mut actions = Vec::new();
    for Recurrence { kind, every, lasts } in recurrences {
        let mut at = WARM_UP_MS;
        let mut number = 0;
        loop {
            at += rng.random_range(every.clone());
            let until = at + rng.random_range(lasts.clone());
            if until > end_ms {
                break;
            }
            actions.push((at, Action::Begin(kind, number)));
            actions.push((until, Action::End(kind, number)));
            number += 1;
            // Faults of one kind never overlap each other.
            at = at.max(until.saturating_sub(every.start));
        }
    }

    let mut at = WARM_UP_MS;
    loop {
        at += rng.random_range(TRANSFER_EVERY_MS);
        if at > end_ms {
            break;
        }
        actions.push((at, Action::Transfer));
    }

    actions.push((WARM_UP_MS, Action::Begin(Kind::Away, 0)));
    actions.push((end_ms * 45 / 100, Action::End(Kind::Away, 0)));

    let mut at_percent =
        |from: u64, to: u64| rng.random_range(end_ms * from / 100..end_ms * to / 100);
    if has(FaultClass::Machines) {
        actions.push((at_percent(5, 15), Action::Join));
        actions.push((at_percent(30, 40), Action::Leave));
        actions.push((at_percent(72, 78), Action::Wipe));
        actions.push((at_percent(10, 20), Action::Begin(Kind::Corrupt, 0)));
        actions.push((at_percent(82, 84), Action::Begin(Kind::Corrupt, 1)));

        // A rolling restart fills the rest of the schedule.
        let first = end_ms * 85 / 100;
        let interval_ms = (end_ms.saturating_sub(first) / nodes.max(1)).max(RESTART_EVERY_MS);
        for (number, at) in
            (0_u32..).zip((first..end_ms).step_by(usize::try_from(interval_ms).unwrap_or(1)))
        {
            actions.push((at, Action::Begin(Kind::Restart, number)));
            actions.push((at + interval_ms / 2, Action::End(Kind::Restart, number)));
        }
    }

    if has(FaultClass::Power) {
        actions.push((at_percent(60, 80), Action::Begin(Kind::Power, 0)));
        for (number, from) in [(0, 20), (1, 54)] {
            let at = at_percent(from, from + 8);
            actions.push((at, Action::Begin(Kind::PowerOne, number)));
            actions.push((at + OUTAGE_MS, Action::End(Kind::PowerOne, number)));
        }
    }

    actions.sort_unstable();
    actions
        .into_iter()
        .map(|(at, action)| (Duration::from_millis(at), action))
        .collect()
}

impl Kind {
    /// Returns the name used in histories.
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
