//! Chooses the targets of faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

use super::Nemesis;
use crate::cluster::CLIENTS;
use crate::machine::Machine;
use crate::swarm::Kind;

/// The target of an active fault.
#[derive(Clone, Debug)]
pub(super) enum Effect {
    /// These nodes.
    Nodes(Vec<u64>),
    /// The packets between two groups of hosts; from the first to the second if the fault is
    /// one-way.
    Sides(BTreeSet<u64>, BTreeSet<u64>),
    /// The packets from the first host of each pair to the second.
    Directions(Vec<(u64, u64)>),
    /// All packets, which are delayed by up to this long.
    Packets(Duration),
}

impl Effect {
    pub(super) fn nodes(&self, machines: &BTreeMap<u64, Machine>) -> Vec<u64> {
        match self {
            Self::Nodes(nodes) => nodes.clone(),
            Self::Sides(first, second) => first
                .union(second)
                .copied()
                .filter(|host| *host != CLIENTS)
                .collect(),
            Self::Directions(_) | Self::Packets(_) => machines.keys().copied().collect(),
        }
    }
}

impl Nemesis {
    /// Chooses a target, or `None` if the cluster could not survive the fault now.
    pub(super) fn choose(&mut self, kind: Kind) -> Option<Effect> {
        let members: Vec<u64> = self
            .machines
            .iter()
            .filter(|(_, machine)| machine.is_member())
            .map(|(node, _)| *node)
            .collect();
        let hosts: BTreeSet<u64> = members.iter().copied().chain([CLIENTS]).collect();

        Some(match kind {
            // A node with corrupted files may fail to restart, so enough others must still have its
            // data.
            Kind::PowerAll | Kind::Corrupt | Kind::Rot | Kind::Wipe
                if !self.damaged().is_empty() =>
            {
                return None;
            }
            // Never lose a second node for good: clients that trust a majority of the initial
            // members need two of those three, not one plus a newcomer.
            Kind::Corrupt | Kind::Member | Kind::Rot | Kind::Wipe if self.tally.nodes_lost > 0 => {
                return None;
            }
            Kind::Corrupt | Kind::Rot | Kind::Wipe if members.len() > self.initial_nodes => {
                return None;
            }
            // Do not corrupt a node that is about to lose power.
            Kind::Corrupt | Kind::Rot | Kind::Wipe if !self.cuts.is_empty() => return None,
            Kind::Member if !self.damaged().is_empty() => return None,
            Kind::PowerAll => Effect::Nodes(members),
            Kind::Calls | Kind::HandOver => Effect::Nodes(Vec::new()),
            Kind::Member => Effect::Nodes(vec![self.machines.keys().last()? + 1]),
            Kind::Clock | Kind::ClockFar | Kind::ClockRate => {
                Effect::Nodes(vec![*members.choose(&mut self.rng)?])
            }
            Kind::Corrupt
            | Kind::Full
            | Kind::Key
            | Kind::Kill
            | Kind::Power
            | Kind::Rot
            | Kind::Sync
            | Kind::Wipe => {
                let healthy: Vec<u64> = self
                    .machines
                    .iter()
                    .filter(|(_, machine)| machine.is_member() && machine.is_healthy())
                    .map(|(node, _)| *node)
                    .collect();

                // Usually keep a majority healthy.
                let has_spare = healthy.len() > members.len() / 2 + 1;
                if !has_spare && self.rng.random_range(0..4) != 0 {
                    return None;
                }
                Effect::Nodes(vec![*healthy.choose(&mut self.rng)?])
            }
            Kind::Cut | Kind::Hold => {
                let side_len = self.rng.random_range(1..members.len());
                let first_side: BTreeSet<u64> = members
                    .iter()
                    .copied()
                    .sample(&mut self.rng, side_len)
                    .into_iter()
                    .collect();
                let mut second_side: BTreeSet<u64> =
                    hosts.difference(&first_side).copied().collect();
                if self.rng.random() {
                    // Clients can reach both sides.
                    second_side.remove(&CLIENTS);
                }
                Effect::Sides(first_side, second_side)
            }
            Kind::OneWay => {
                let pair: Vec<u64> = hosts.into_iter().sample(&mut self.rng, 2);
                let from = *pair.first()?;
                let to = *pair.last()?;
                let (from, to) = if self.rng.random() {
                    (from, to)
                } else {
                    (to, from)
                };
                Effect::Sides(BTreeSet::from([from]), BTreeSet::from([to]))
            }
            Kind::Partial => Effect::Directions(self.choose_broken_links(&members)),
            Kind::Slow => Effect::Packets(Duration::from_millis(self.rng.random_range(30..300))),
        })
    }

    /// Spares the links within one majority. The leader is outside it, because a leader that still
    /// reaches some followers keeps them from voting.
    fn choose_broken_links(&mut self, members: &[u64]) -> Vec<(u64, u64)> {
        let leader = self.progress.observations.leaders.last();
        let followers = members.iter().filter(|node| Some(**node) != leader);
        let majority = followers.sample(&mut self.rng, members.len() / 2 + 1);

        let mut broken = Vec::new();
        for a in members {
            for b in members.iter().filter(|b| a < *b) {
                if majority.contains(&a) && majority.contains(&b) {
                    continue;
                }
                match self.rng.random_range(0..5) {
                    0 => {}
                    1 => broken.push((*a, *b)),
                    2 => broken.push((*b, *a)),
                    _ => broken.extend([(*a, *b), (*b, *a)]),
                }
            }
        }
        broken
    }
}
