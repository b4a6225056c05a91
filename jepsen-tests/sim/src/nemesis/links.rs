//! What all faults of links together do to each pair of hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use turmoil::Sim;

use super::target::Strike;
use crate::cluster::{self, CLIENTS};
use crate::host::name;
use crate::swarm::Kind;

/// The links as they are.
pub(super) struct Links {
    /// What a packet takes at most when nothing is wrong.
    latency: Duration,
    /// Pairs that were ever disturbed, the smaller host first.
    pairs: BTreeMap<(u64, u64), Link>,
}

/// What a pair of hosts bears; of several faults the later here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Link {
    #[default]
    Whole,
    Held,
    /// Packets from the first to the second are lost.
    OneWay(bool),
    Cut,
}

impl Links {
    pub(super) fn new(latency: Duration) -> Self {
        Self {
            latency,
            pairs: BTreeMap::new(),
        }
    }

    /// Has every pair of hosts bear these faults and no others.
    pub(super) fn bear<'a>(
        &mut self,
        sim: &Sim<'_>,
        faults: impl Iterator<Item = (Kind, &'a Strike)>,
    ) {
        let mut want: BTreeMap<(u64, u64), Link> = BTreeMap::new();
        let mut latency = self.latency;
        for (kind, strike) in faults {
            match strike {
                Strike::Packets(most) => latency = latency.max(*most),
                Strike::Nodes(_) => {}
                Strike::Sides(one, other) => {
                    for (from, to) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
                        let at = want.entry((from.min(to), from.max(to))).or_default();
                        *at = at.and(Link::of(kind, from < to));
                    }
                }
            }
        }
        sim.set_max_message_latency(latency);
        let pairs: BTreeSet<(u64, u64)> = want.keys().chain(self.pairs.keys()).copied().collect();
        for pair in pairs {
            let link = want.get(&pair).copied().unwrap_or_default();
            if self.pairs.get(&pair).copied().unwrap_or_default() != link {
                link.make(sim, &host_name(pair.0), &host_name(pair.1));
                self.pairs.insert(pair, link);
            }
        }
    }
}

impl Link {
    fn of(kind: Kind, forward: bool) -> Self {
        match kind {
            Kind::OneWay => Self::OneWay(forward),
            Kind::Hold => Self::Held,
            _ => Self::Cut,
        }
    }

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::OneWay(a), Self::OneWay(b)) if a != b => Self::Cut,
            (a, b) => a.max(b),
        }
    }

    fn make(self, sim: &Sim<'_>, a: &str, b: &str) {
        sim.release(a, b);
        sim.repair(a, b);
        match self {
            Self::Whole => {}
            Self::Held => sim.hold(a, b),
            Self::OneWay(true) => sim.partition_oneway(a, b),
            Self::OneWay(false) => sim.partition_oneway(b, a),
            Self::Cut => sim.partition(a, b),
        }
    }
}

fn host_name(host: u64) -> String {
    if host == CLIENTS {
        cluster::NAME.to_owned()
    } else {
        name(host)
    }
}
