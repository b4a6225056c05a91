//! Continuously checks Raft's invariants against the logs and status of all nodes.
//!
//! | invariant | source |
//! | --- | --- |
//! | a node's vote never decreases, even across crashes | election safety, 5.2 |
//! | an entry, and its predecessor, are the same in every log | log matching, 5.3 |
//! | a new leader has everything committed under earlier leaders | leader completeness, 5.4 |
//! | all nodes commit the same entry at an index | state machine safety, 5.4.3 |
//! | everything that the Raft log reports as durable is on disk (L7) | ours |
//! | every committed entry is on a majority's disks (L7) | ours |
//! | purged <= applied <= committed <= last index | ours |
//! | the first three never decrease while a process runs | ours |

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use candor_node::commit::consensus::{Inspection, LogPos, Role};

use crate::host::{Host, RaftObservation};

/// A term and its leader. Openraft lets a higher node ID take over within a term.
type Leader = (u64, u64);

/// Everything observed on all nodes.
#[derive(Default)]
pub(crate) struct RaftChecker {
    nodes: BTreeMap<u64, Node>,
    /// Every entry observed in any log.
    entries: BTreeMap<LogPos, ObservedEntry>,
    /// The committed entries, each with the leader at the time.
    committed: BTreeMap<u64, (LogPos, Leader)>,
    /// All leaders so far.
    leaders: BTreeSet<Leader>,
    /// The last state of members that lost their files. Others may only learn later of commits that
    /// counted them.
    lost: BTreeMap<u64, Node>,
    /// The last log index that each of them came back with.
    rejoined_at: BTreeMap<u64, Option<u64>>,
}

struct ObservedEntry {
    digest: [u8; 32],
    /// The preceding entry, once observed in some log.
    before: Option<LogPos>,
}

/// The observed state of one node.
#[derive(Default)]
struct Node {
    vote: Leader,
    log: BTreeMap<u64, LogPos>,
    durable: Option<u64>,
    voters: BTreeSet<u64>,
    start: u64,
    // These are reset when the process restarts.
    committed: Option<LogPos>,
    applied: Option<LogPos>,
    purged: Option<LogPos>,
}

impl RaftChecker {
    /// Checks all nodes.
    ///
    /// # Errors
    /// Reports the violated invariant.
    pub(crate) fn check<'a>(
        &mut self,
        hosts: impl Iterator<Item = (u64, &'a Host)>,
    ) -> anyhow::Result<()> {
        let mut snapshots = Vec::new();
        for (node, host) in hosts {
            ensure!(
                !host.has_unsynced_log(),
                "node {node} continued with unsynced bytes in its Raft log"
            );

            let known = self.nodes.entry(node).or_default();
            // The committed part of a log is read only once for each start.
            let first_index = |start| match known.committed {
                Some(committed) if known.start == start => committed.index + 1,
                _ => 0,
            };
            if let Some(observation) = host.inspect(first_index) {
                let before = self.observe(node, &observation)?;
                snapshots.push((node, before, observation.snapshot));
            }
        }

        // Only now are the contents of all disks known.
        for (node, before, snapshot) in &snapshots {
            self.check_commits(*node, *before, snapshot)?;
        }
        for (node, _, snapshot) in &snapshots {
            self.check_new_leader(*node, snapshot)?;
        }

        for (node, _, snapshot) in snapshots {
            let known = self.nodes.entry(node).or_default();
            known.voters = snapshot.status.voters;
        }
        Ok(())
    }

    /// Checks a node that lost its files and came back under its old ID; the first call precedes
    /// its restart. No member may treat it as the original node (L16).
    ///
    /// # Errors
    /// Fails if it has received entries.
    pub(crate) fn check_impostor(&mut self, node: u64, host: &Host) -> anyhow::Result<()> {
        let observation = host.inspect(|_| 0);
        if self.nodes.contains_key(&node) {
            if let Some(observation) = observation {
                self.observe(node, &observation)?;
            }
            self.lost.extend(self.nodes.remove_entry(&node));
        } else if let Some(observation) = observation {
            let last = observation.snapshot.status.last_log;
            let initial = *self.rejoined_at.entry(node).or_insert(last);
            ensure!(
                last <= initial,
                "node {node} lost its files, but members sent it entries: {last:?} after {initial:?}"
            );
        }
        Ok(())
    }

    /// Records and checks a node's current state. Returns its previous commit position.
    fn observe(
        &mut self,
        node: u64,
        observation: &RaftObservation,
    ) -> anyhow::Result<Option<LogPos>> {
        let snapshot = &observation.snapshot;
        let status = &snapshot.status;
        let known = self.nodes.entry(node).or_default();
        if known.start != observation.start {
            known.start = observation.start;
            known.committed = None;
            known.applied = None;
            known.purged = None;
        }

        ensure!(
            snapshot.vote >= known.vote,
            "node {node} votes for {:?} after voting for {:?}",
            snapshot.vote,
            known.vote
        );

        let index = |at: Option<LogPos>| at.map(|at| at.index);
        let order = [
            index(status.purged),
            index(status.applied),
            index(status.committed),
            status.last_log,
        ];
        ensure!(
            order.is_sorted(),
            "node {node}: purged, applied, committed and last entry are {order:?}"
        );

        for (name, previous, current) in [
            ("purged", &mut known.purged, status.purged),
            ("applied", &mut known.applied, status.applied),
        ] {
            ensure!(
                current >= *previous,
                "node {node}: {name} goes back from {previous:?} to {current:?}"
            );
            *previous = current;
        }

        let before = known.committed;
        ensure!(
            status.committed >= before,
            "node {node}: committed goes back from {before:?} to {:?}",
            status.committed
        );
        known.vote = snapshot.vote;
        known.committed = status.committed;
        known.durable = snapshot.durable;

        known.log.split_off(&observation.from);
        // A corrupted log cannot be read. The node either repairs it or exits.
        for (at, digest) in snapshot.log.as_ref().into_iter().flatten() {
            let predecessor = at
                .index
                .checked_sub(1)
                .and_then(|index| known.log.get(&index).copied());
            known.log.insert(at.index, *at);

            let observed = self.entries.entry(*at).or_insert(ObservedEntry {
                digest: *digest,
                before: predecessor,
            });
            let is_same_predecessor = predecessor.is_none()
                || observed.before.is_none()
                || observed.before == predecessor;
            ensure!(
                observed.digest == *digest && is_same_predecessor,
                "logs do not match: node {node} has a different entry {at}, or a different \
                     predecessor"
            );
            observed.before = observed.before.or(predecessor);
        }
        Ok(before)
    }

    /// Checks the entries that a node has committed since the last check.
    fn check_commits(
        &mut self,
        node: u64,
        before: Option<LogPos>,
        snapshot: &Inspection,
    ) -> anyhow::Result<()> {
        if snapshot.status.committed == before {
            return Ok(());
        }
        let Some(upto) = snapshot.status.committed else {
            return Ok(());
        };
        let Some(known) = self.nodes.get(&node) else {
            return Ok(());
        };

        let from = before.map_or(0, |at| at.index + 1).min(upto.index);
        let mut new: Vec<LogPos> = known
            .log
            .range(from..upto.index)
            .map(|(_, at)| *at)
            .collect();
        new.push(upto);

        let steady = !snapshot.status.changing && snapshot.status.voters == known.voters;
        for at in new {
            let is_new = !self.committed.contains_key(&at.index);
            let (first, _) = *self
                .committed
                .entry(at.index)
                .or_insert((at, snapshot.vote));
            ensure!(
                first == at,
                "node {node} committed {at}, but {first} was committed at that index"
            );

            // Check only new commits, since some disks may be lost later.
            if steady && is_new {
                let voters = &snapshot.status.voters;
                let copies = voters
                    .iter()
                    .filter(|voter| self.has_on_disk(**voter, at))
                    .count();
                let voter_count = voters.len();
                ensure!(
                    copies > voter_count / 2,
                    "node {node} committed {at}, which is on only {copies} of {voter_count} disks"
                );
            }
        }
        Ok(())
    }

    /// Whether a node has, or had before losing its files, this entry on disk.
    fn has_on_disk(&self, node: u64, at: LogPos) -> bool {
        let known = self.nodes.get(&node).or_else(|| self.lost.get(&node));
        known.is_some_and(|known| {
            let in_log = || known.log.get(&at.index).is_none_or(|stored| *stored == at);
            known.purged.is_some_and(|purged| purged.index >= at.index)
                || known.durable >= Some(at.index) && in_log()
        })
    }

    /// Checks leader completeness for a new leader.
    fn check_new_leader(&mut self, node: u64, snapshot: &Inspection) -> anyhow::Result<()> {
        let leader = (snapshot.status.term, node);
        let leads = snapshot.status.role == Role::Leader && snapshot.vote == leader;
        if !leads || !self.leaders.insert(leader) {
            return Ok(());
        }

        let mut earlier = self.committed.values().rev();
        let Some((last, _)) = earlier.find(|(_, committed_by)| *committed_by < leader) else {
            return Ok(());
        };
        let Some(known) = self.nodes.get(&node) else {
            return Ok(());
        };

        let purged = known
            .purged
            .is_some_and(|purged| purged.index >= last.index);
        ensure!(
            purged
                || known
                    .log
                    .get(&last.index)
                    .is_none_or(|stored| stored == last),
            "node {node} leads term {} without {last}, which was committed before",
            snapshot.status.term
        );
        ensure!(
            snapshot.status.last_log >= Some(last.index),
            "node {node} leads term {} with a log that ends before {last}, which was committed before",
            snapshot.status.term
        );
        Ok(())
    }
}
