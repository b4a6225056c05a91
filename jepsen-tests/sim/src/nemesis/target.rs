//! Whom a fault strikes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::Nemesis;
use crate::cluster::CLIENTS;
use crate::machine::Machine;
use crate::swarm::Kind;

/// What a fault that lasts does to whom.
#[derive(Clone, Debug)]
pub(super) enum Strike {
    /// To these nodes.
    Nodes(Vec<u64>),
    /// To the packets between one side and the other, from the first to the second if it is one-way.
    Sides(BTreeSet<u64>, BTreeSet<u64>),
    /// To all packets, which take up to so long.
    Packets(Duration),
}

impl Strike {
    pub(super) fn nodes(&self, all: &BTreeMap<u64, Machine>) -> Vec<u64> {
        match self {
            Self::Nodes(nodes) => nodes.clone(),
            Self::Sides(one, other) => {
                let both = one.union(other).copied();
                both.filter(|host| *host != CLIENTS).collect()
            }
            Self::Packets(_) => all.keys().copied().collect(),
        }
    }
}

impl Nemesis {
    /// Nobody, if the cluster could not bear it now.
    pub(super) fn choose(&mut self, kind: Kind) -> Option<Strike> {
        let stay = self.machines.iter().filter(|(_, machine)| machine.stays());
        let all: Vec<u64> = stay.map(|(node, _)| *node).collect();
        let hosts: BTreeSet<u64> = all.iter().copied().chain([CLIENTS]).collect();
        Some(match kind {
            // A node whose files are damaged may not start again. Enough of the others must hold what it held.
            Kind::PowerAll | Kind::Corrupt | Kind::Rot | Kind::Wipe
                if !self.damaged().is_empty() =>
            {
                return None;
            }
            // A cluster that has lost a node for ever is not asked to bear another; and clients that trust a
            // majority of its founders need two of three, not one and one who came later.
            Kind::Corrupt | Kind::Member | Kind::Rot | Kind::Wipe if self.tally.nodes_lost > 0 => {
                return None;
            }
            Kind::Corrupt | Kind::Rot | Kind::Wipe if all.len() > self.founders => return None,
            // Nor is a file damaged whose node is about to lose its power.
            Kind::Corrupt | Kind::Rot | Kind::Wipe if !self.cuts.is_empty() => return None,
            Kind::Member if !self.damaged().is_empty() => return None,
            Kind::PowerAll => Strike::Nodes(all),
            Kind::Calls | Kind::HandOver => Strike::Nodes(Vec::new()),
            Kind::Member => Strike::Nodes(vec![self.machines.keys().last()? + 1]),
            Kind::Clock | Kind::ClockFar | Kind::ClockRate => {
                Strike::Nodes(vec![*all.choose(&mut self.rng)?])
            }
            Kind::Corrupt
            | Kind::Full
            | Kind::Key
            | Kind::Kill
            | Kind::Power
            | Kind::Rot
            | Kind::Sync
            | Kind::Wipe => {
                let stay = self.machines.iter().filter(|(_, machine)| machine.stays());
                let whole = stay.filter(|(_, machine)| machine.is_whole());
                let whole: Vec<u64> = whole.map(|(node, _)| *node).collect();
                // A majority stays, mostly.
                let spare = whole.len() > all.len() / 2 + 1;
                if !spare && self.rng.random_range(0..4) != 0 {
                    return None;
                }
                Strike::Nodes(vec![*whole.choose(&mut self.rng)?])
            }
            Kind::Cut | Kind::Hold => {
                let many = self.rng.random_range(1..all.len());
                let one: BTreeSet<u64> = all
                    .iter()
                    .copied()
                    .sample(&mut self.rng, many)
                    .into_iter()
                    .collect();
                let mut other: BTreeSet<u64> = hosts.difference(&one).copied().collect();
                if self.rng.random() {
                    // Clients reach both sides.
                    other.remove(&CLIENTS);
                }
                Strike::Sides(one, other)
            }
            Kind::OneWay => {
                let two: Vec<u64> = hosts.into_iter().sample(&mut self.rng, 2);
                let (from, to) = (*two.first()?, *two.last()?);
                let (from, to) = if self.rng.random() {
                    (from, to)
                } else {
                    (to, from)
                };
                Strike::Sides(BTreeSet::from([from]), BTreeSet::from([to]))
            }
            Kind::Slow => Strike::Packets(Duration::from_millis(self.rng.random_range(30..300))),
        })
    }
}
