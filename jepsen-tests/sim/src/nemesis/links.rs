//! Applies the combined effect of all network faults to each pair of hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use turmoil::Sim;

use super::target::Effect;
use crate::cluster::{self, CLIENTS};
use crate::host::name;
use crate::swarm::Kind;

/// The current state of all links.
pub(super) struct Links {
    /// The maximum packet latency without faults.
    latency: Duration,
    /// Every pair that has ever had a fault, with the lower host first.
    pairs: BTreeMap<(u64, u64), Link>,
}

/// The state of a link. When faults combine, the later variant wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Link {
    #[default]
    Healthy,
    Held,
    /// Packets are dropped in one direction: from the first host to the second if `true`.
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

    /// Sets the links to exactly these faults.
    pub(super) fn apply<'a>(
        &mut self,
        sim: &Sim<'_>,
        faults: impl Iterator<Item = (Kind, &'a Effect)>,
    ) {
        let mut wanted: BTreeMap<(u64, u64), Link> = BTreeMap::new();
        let mut latency = self.latency;
        for (kind, effect) in faults {
            match effect {
                Effect::Packets(max) => latency = latency.max(*max),
                Effect::Nodes(_) => {}
                Effect::Directions(directions) => {
                    for &(from, to) in directions {
                        let link = wanted.entry((from.min(to), from.max(to))).or_default();
                        *link = link.combine(Link::OneWay(from < to));
                    }
                }
                Effect::Sides(senders, receivers) => {
                    for &from in senders {
                        for &to in receivers {
                            let link = wanted.entry((from.min(to), from.max(to))).or_default();
                            *link = link.combine(Link::from_fault(kind, from < to));
                        }
                    }
                }
            }
        }

        sim.set_max_message_latency(latency);
        let pairs: BTreeSet<(u64, u64)> = wanted.keys().chain(self.pairs.keys()).copied().collect();
        for pair in pairs {
            let link = wanted.get(&pair).copied().unwrap_or_default();
            if self.pairs.get(&pair).copied().unwrap_or_default() != link {
                link.apply(sim, &host_name(pair.0), &host_name(pair.1));
                self.pairs.insert(pair, link);
            }
        }
    }
}

impl Link {
    fn from_fault(kind: Kind, forward: bool) -> Self {
        match kind {
            Kind::OneWay => Self::OneWay(forward),
            Kind::Hold => Self::Held,
            _ => Self::Cut,
        }
    }

    fn combine(self, other: Self) -> Self {
        match (self, other) {
            (Self::OneWay(a), Self::OneWay(b)) if a != b => Self::Cut,
            (a, b) => a.max(b),
        }
    }

    fn apply(self, sim: &Sim<'_>, a: &str, b: &str) {
        sim.release(a, b);
        sim.repair(a, b);
        match self {
            Self::Healthy => {}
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
