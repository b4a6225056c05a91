//! The nemesis: injects faults according to a schedule, and heals them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use tokio::time::Instant;

use super::changes::{Change, Changes};
use super::observer::Observer;
use super::schedule::{Action, Kind};
use crate::harness::freeze::{self, Freezer};
use crate::harness::injectors::{Clocks, Syncs};
use crate::harness::loop_disk::LoopDisk;
use crate::harness::network::{CLIENTS, Link, Network};
use crate::harness::{Cluster, directories, http};
use crate::history::Step;
use crate::recording::Recorder;

/// The interval for checking that nodes are still running.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for all faults to end after the schedule is finished.
const END_TIMEOUT: Duration = Duration::from_mins(1);
/// A leader or follower syncs something within this time.
const SYNCS_WITHIN: Duration = Duration::from_secs(1);
/// The cluster tolerates clock offsets up to this. `CLOCK_FAR_MS` is far beyond that.
const CLOCK_NEAR_MS: i64 = 900;
const CLOCK_FAR_MS: i64 = 600_000;
/// The timeout for polling a node; it is polled again later.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The operating system's message for a failed sync.
const DISK_ERROR: &str = "Input/output error";
const NO_DISK: &str = "cannot cut the power: the nodes are not on a loop device";
const PASSES: &str = "candor_verifier_passes_total ";

/// The nemesis and the state of its faults.
pub(super) struct Nemesis<'a> {
    pub(super) cluster: &'a mut Cluster,
    /// The disk with the nodes' directories, if the power can be cut.
    pub(super) disk: Option<&'a mut LoopDisk>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) observer: &'a mut Observer,
    pub(super) rng: Rng,
    /// The nodes' network, if it can have faults.
    pub(super) network: Option<Arc<Network>>,
    /// The nodes' clocks, if they can be skewed.
    pub(super) clocks: Option<Clocks>,
    pub(super) active: BTreeMap<(Kind, u32), Effect>,
    /// Actions that were not possible when due, and are retried.
    pub(super) deferred: Vec<Action>,
    pub(super) changes: Changes,
    /// The ledger of each removed node at the time of its removal.
    pub(super) left: BTreeMap<u64, Vec<Vec<u8>>>,
}

/// The effect and target of an active fault.
#[derive(Debug)]
pub(super) enum Effect {
    /// A node is down or paused.
    Node(u64),
    /// A node runs with a corrupted byte and is exempt from other faults. The second value is its
    /// number of verifier passes before the corruption.
    Damaged(u64, u64),
    /// A node runs with a skewed clock or a slow disk.
    Degraded(u64, Option<Syncs>),
    /// Nodes were restarted and are not all reachable yet.
    Starting(Vec<u64>),
    /// The affected nodes, and the faulty links by `(from, to)`.
    Links(Vec<u64>, BTreeMap<(u64, u64), Link>),
}

impl Nemesis<'_> {
    /// Performs each action at its time, then heals all remaining faults.
    ///
    /// # Errors
    /// Fails if a node exits unexpectedly or does not recover.
    pub(super) async fn run(&mut self, schedule: &[(Duration, Action)]) -> anyhow::Result<()> {
        self.changes.set_initial_members(self.cluster)?;
        let start = Instant::now();
        for (at, action) in schedule {
            while start.elapsed() < *at {
                self.poll().await?;
                tokio::time::sleep(POLL_INTERVAL.min(at.saturating_sub(start.elapsed()))).await;
            }
            if !self.perform(*action).await? {
                self.deferred.push(*action);
            }
        }

        let until = Instant::now() + END_TIMEOUT;
        while !self.deferred.is_empty() || !self.active.is_empty() || self.changes.is_busy() {
            if self.deferred.is_empty() && self.heal_all()? {
                self.cluster.start_all().await?;
            }

            ensure!(
                Instant::now() < until,
                "faults did not end: {:?}, {:?}; last membership change: {}",
                self.deferred,
                self.active,
                self.changes.last_attempt.lock()
            );
            self.poll().await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        self.cluster.start_all().await?;
        if let Some(disk) = &self.disk {
            ensure!(disk.faults()? == 0, "the copied file system is broken");
        }
        Ok(())
    }

    /// Checks the nodes, records faults that have ended, and retries deferred actions.
    async fn poll(&mut self) -> anyhow::Result<()> {
        self.check_running()?;
        for (change, node) in self.changes.done() {
            if change == Change::Leave {
                self.left.insert(node, self.cluster.lines(node)?);
            }
            if change != Change::Join {
                self.cluster.forget(node);
            }
            self.recorder.fault(change.name(), Step::Stop, &[node]);
        }

        let damaged = self.active.iter().find_map(|(key, effect)| match effect {
            Effect::Damaged(node, passes) => Some((*key, *node, *passes)),
            _ => None,
        });
        if let Some((key, node, passes)) = damaged
            && verifier_passes(self.cluster, node)
                .await
                // One pass may already have been in progress.
                .is_some_and(|now| now >= passes + 2)
            && self
                .cluster
                .status(node)
                .await
                .is_ok_and(|status| status.damages.is_empty())
        {
            self.active.remove(&key);
            self.recorder.fault(key.0.name(), Step::Stop, &[node]);
        }

        let starting = self.active.iter().find_map(|(key, effect)| match effect {
            Effect::Starting(nodes) => Some((*key, nodes.clone())),
            _ => None,
        });
        if let Some((key, nodes)) = starting
            && self.all_reachable(&nodes).await
        {
            self.active.remove(&key);
            self.recorder.fault(key.0.name(), Step::Stop, &nodes);
        }

        for action in std::mem::take(&mut self.deferred) {
            if !self.perform(action).await? {
                self.deferred.push(action);
            }
        }
        Ok(())
    }

    /// Performs an action. Returns `false` if it must be deferred.
    async fn perform(&mut self, action: Action) -> anyhow::Result<bool> {
        match action {
            Action::Begin(kind, number) => return self.begin(kind, number).await,
            Action::End(kind, number) => return self.end(kind, number),
            Action::Transfer => self.transfer().await,
            Action::Join => {
                let node = self.cluster.create_node()?;
                self.recorder
                    .fault(Change::Join.name(), Step::Start, &[node]);
                self.cluster.spawn(node)?;
                self.observer.watch(self.cluster, node)?;
                self.changes
                    .join(node, self.cluster.operator_credentials(node)?);
            }
            Action::Leave => {
                let Some(node) = self.changes.leave() else {
                    return Ok(false);
                };
                self.recorder
                    .fault(Change::Leave.name(), Step::Start, &[node]);
            }
            Action::Wipe => {
                // The wiped node must be the only one that may be gone for good.
                let down = self
                    .active
                    .values()
                    .any(|effect| matches!(effect, Effect::Node(_)));
                if down || self.has_damage() || self.changes.is_busy() {
                    return Ok(false);
                }

                let Some(node) = self.choose() else {
                    return Ok(false);
                };
                self.recorder
                    .fault(Change::Wipe.name(), Step::Start, &[node]);
                self.end_slow_disk(node);
                self.cluster.kill(node)?;
                self.cluster.wipe(node)?;
                self.cluster.spawn(node)?;
                self.changes.lose(node);
            }
        }
        Ok(true)
    }

    async fn begin(&mut self, kind: Kind, number: u32) -> anyhow::Result<bool> {
        if matches!(kind, Kind::OneWay | Kind::Partition | Kind::Rough) {
            let (nodes, links) = self.choose_links(kind);
            let effect = Effect::Links(nodes.clone(), links);
            self.active.insert((kind, number), effect);
            if !self.has_majority() && self.should_skip() {
                self.active.remove(&(kind, number));
                return Ok(number > 0);
            }
            self.recorder.fault(kind.name(), Step::Start, &nodes);
            self.disturb();
            return Ok(true);
        }

        if matches!(kind, Kind::Corrupt | Kind::Power) && self.has_damage() {
            return Ok(false);
        }
        if kind == Kind::Power {
            let nodes = self.cut_all()?;
            self.active.insert((kind, number), Effect::Starting(nodes));
            return Ok(true);
        }

        let chosen = if kind == Kind::Restart {
            let at = usize::try_from(number)?;
            self.unaffected_nodes().get(at).copied()
        } else {
            self.choose()
        };
        let Some(node) = chosen else {
            // Defer a one-off fault; the others recur anyway.
            return Ok(kind != Kind::Corrupt);
        };

        // The first fault of a kind is deferred until it is possible; later ones are skipped.
        match kind {
            Kind::Kill | Kind::Pause if !self.can_spare_one() && self.should_skip() => {
                return Ok(number > 0);
            }
            Kind::PowerOne | Kind::Restart if !self.can_spare_one() => return Ok(false),
            // Record only faults that really happen. Without a majority, no node syncs.
            Kind::DiskError if !self.can_spare_one() || !self.fail_sync(node).await? => {
                return Ok(number > 0);
            }
            _ => {}
        }

        let mut passes = 0;
        if kind == Kind::Corrupt {
            match verifier_passes(self.cluster, node).await {
                Some(so_far) if self.corrupt_byte(node)? => passes = so_far,
                _ => return Ok(false),
            }
        }

        self.recorder.fault(kind.name(), Step::Start, &[node]);
        let effect = match kind {
            Kind::Corrupt => Effect::Damaged(node, passes),
            _ => self.inject(kind, node)?,
        };
        self.active.insert((kind, number), effect);
        Ok(true)
    }

    fn inject(&mut self, kind: Kind, node: u64) -> anyhow::Result<Effect> {
        if !matches!(kind, Kind::Clock | Kind::DiskSlow | Kind::Pause) {
            self.end_slow_disk(node);
        }

        Ok(match kind {
            Kind::Clock => {
                let is_far = self.rng.random();
                let max = if is_far { CLOCK_FAR_MS } else { CLOCK_NEAR_MS };
                let offset_ms = self.rng.random_range(-max..=max);
                if let Some(clocks) = &self.clocks {
                    clocks.set(node, offset_ms)?;
                }
                Effect::Degraded(node, None)
            }
            Kind::DiskSlow => {
                let delay = Duration::from_millis(self.rng.random_range(20..300));
                let pid = self.cluster.pid(node).context("the node is not running")?;
                Effect::Degraded(node, Some(Syncs::slow(pid, delay)?))
            }
            Kind::DiskError => Effect::Node(node),
            Kind::Pause => {
                freeze::pause(self.cluster, node)?;
                Effect::Node(node)
            }
            Kind::PowerOne => {
                self.cut_one(node)?;
                Effect::Node(node)
            }
            Kind::Restart => {
                self.cluster.request_stop(node)?;
                Effect::Node(node)
            }
            _ => {
                self.cluster.kill(node)?;
                Effect::Node(node)
            }
        })
    }

    /// Ends a fault. Returns `false` if that must be deferred.
    fn end(&mut self, kind: Kind, number: u32) -> anyhow::Result<bool> {
        let Some(effect) = self.active.remove(&(kind, number)) else {
            // A power cut may have ended it already, or it has not begun yet.
            return Ok(!self.deferred.contains(&Action::Begin(kind, number)));
        };
        if let (Kind::Restart, Effect::Node(node)) = (kind, &effect) {
            let Some((code, log)) = self.cluster.exit_status(*node)? else {
                // The node is still draining.
                self.active.insert((kind, number), effect);
                return Ok(false);
            };
            ensure!(code == Some(0), "node {node} did not stop cleanly: {log}");
        }

        let nodes = effect.nodes();
        match effect {
            Effect::Damaged(..) | Effect::Starting(_) => {
                // These end when the nodes have recovered.
                self.active.insert((kind, number), effect);
                return Ok(true);
            }
            Effect::Links(..) => self.disturb(),
            Effect::Degraded(_, Some(syncs)) => syncs.end()?,
            Effect::Degraded(node, None) => {
                if let Some(clocks) = &self.clocks {
                    clocks.set(node, 0)?;
                }
            }
            Effect::Node(node) if kind == Kind::Pause => freeze::resume(self.cluster, node)?,
            Effect::Node(node) => self.cluster.spawn(node)?,
        }
        self.recorder.fault(kind.name(), Step::Stop, &nodes);
        Ok(true)
    }

    /// Makes a sync fail and returns whether the node exited. An isolated node may not sync at all.
    async fn fail_sync(&mut self, node: u64) -> anyhow::Result<bool> {
        let pid = self.cluster.pid(node).context("the node is not running")?;
        let mut syncs = Some(Syncs::fail(pid)?);
        let until = Instant::now() + SYNCS_WITHIN;
        loop {
            if Instant::now() > until
                && let Some(syncs) = syncs.take()
            {
                syncs.end()?;
                // A sync that has just failed may still make it exit.
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            if let Some((code, log)) = self.cluster.exit_status(node)? {
                ensure!(
                    code != Some(0) && log.contains(DISK_ERROR),
                    "node {node} exited with {code:?} after a failed sync, without reporting it: {log}"
                );
                return Ok(true);
            }

            if syncs.is_none() {
                return Ok(false);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Corrupts one byte in a file that the node can repair. Returns whether there was such a file.
    fn corrupt_byte(&mut self, node: u64) -> anyhow::Result<bool> {
        let mut files = Vec::new();
        for folder in ["ledger", "values"] {
            let folder = self.cluster.folder(node).join(folder);
            files.extend(
                directories::list_files(&folder)?
                    .into_iter()
                    .map(|name| folder.join(name)),
            );
        }

        let at = self.rng.random_range(0..files.len().max(1));
        let Some(file) = files.get(at) else {
            return Ok(false);
        };
        let len = usize::try_from(file.metadata()?.len())?;
        if len == 0 {
            return Ok(false);
        }
        directories::flip_bit(file, self.rng.random_range(0..len))?;
        Ok(true)
    }

    fn has_damage(&self) -> bool {
        let mut effects = self.active.values();
        effects.any(|effect| matches!(effect, Effect::Damaged(..)))
    }

    /// Applies the combined effect of all active network faults.
    fn disturb(&self) {
        let Some(network) = &self.network else {
            return;
        };

        let mut all: BTreeMap<(u64, u64), Link> = BTreeMap::new();
        for effect in self.active.values() {
            if let Effect::Links(_, links) = effect {
                for (direction, link) in links {
                    let combined = all.entry(*direction).or_default();
                    *combined = combined.and(*link);
                }
            }
        }
        network.disturb(all);
    }

    /// Chooses the links for a network fault. Returns the affected nodes and the links.
    fn choose_links(&mut self, kind: Kind) -> (Vec<u64>, BTreeMap<(u64, u64), Link>) {
        let nodes: Vec<u64> = self.cluster.nodes().collect();
        let target = self.one_of(&nodes);
        let between = |hosts: &[u64]| {
            let pairs = hosts
                .iter()
                .flat_map(|from| hosts.iter().map(|to| (*from, *to)));
            pairs.filter(|(from, to)| from != to).collect::<Vec<_>>()
        };

        let (targets, affected, link): (Vec<u64>, Vec<(u64, u64)>, Link) = match kind {
            Kind::Rough => {
                let hosts: Vec<u64> = nodes.iter().copied().chain([CLIENTS]).collect();
                let link = Link {
                    delay: Duration::from_millis(self.rng.random_range(1..40)),
                    jitter: Duration::from_millis(self.rng.random_range(0..60)),
                    lost: self.rng.random_range(0..6),
                    twice: self.rng.random_range(0..20),
                    ..Link::default()
                };
                (nodes, between(&hosts), link)
            }
            Kind::OneWay => {
                let is_outgoing: bool = self.rng.random();
                let is_affected =
                    |(from, to): &(u64, u64)| *if is_outgoing { from } else { to } == target;
                let affected = between(&nodes).into_iter().filter(is_affected).collect();
                (vec![target], affected, Link::CUT)
            }
            _ => {
                let mut side: Vec<u64> = nodes.clone();
                side.retain(|_| self.rng.random());
                if side.is_empty() || side.len() == nodes.len() {
                    side = vec![target];
                }
                let crosses_partition =
                    |(from, to): &(u64, u64)| side.contains(from) != side.contains(to);
                let affected = between(&nodes)
                    .into_iter()
                    .filter(crosses_partition)
                    .collect();
                (side, affected, Link::CUT)
            }
        };
        let links = affected.into_iter().map(|direction| (direction, link));
        (targets, links.collect())
    }

    /// Cuts the power of all nodes at once, losing all unsynced data, and restarts them.
    fn cut_all(&mut self) -> anyhow::Result<Vec<u64>> {
        let disk = self.disk.as_deref_mut().context(NO_DISK)?;
        let nodes: Vec<u64> = self.cluster.nodes().collect();
        Freezer::of(self.cluster)?.freeze()?;
        self.recorder.fault(Kind::Power.name(), Step::Start, &nodes);

        let image = disk.copy()?;
        self.cluster.kill_all()?;
        disk.switch(image)?;
        for node in &nodes {
            self.cluster.spawn(*node)?;
        }
        self.end_with(|effect| matches!(effect, Effect::Node(_) | Effect::Degraded(_, Some(_))));
        Ok(nodes)
    }

    /// Ends a slow-disk fault before its process exits, since the next process is not affected.
    fn end_slow_disk(&mut self, node: u64) {
        self.end_with(
            |effect| matches!(effect, Effect::Degraded(affected, Some(_)) if *affected == node),
        );
    }

    /// Ends the faults whose processes are gone.
    fn end_with(&mut self, gone: impl Fn(&Effect) -> bool) {
        for ((kind, _), effect) in self.active.extract_if(.., |_, effect| gone(effect)) {
            self.recorder
                .fault(kind.name(), Step::Stop, &effect.nodes());
        }
    }

    /// Cuts the power of one node. The others are frozen briefly, because all share one disk.
    fn cut_one(&mut self, node: u64) -> anyhow::Result<()> {
        let disk = self.disk.as_deref_mut().context(NO_DISK)?;
        Freezer::of(self.cluster)?.freeze()?;
        let image = disk.copy()?;
        self.cluster.kill(node)?;

        let paused = |node: &u64| {
            let mut active = self.active.iter();
            active.any(|((kind, _), effect)| *kind == Kind::Pause && effect.nodes() == [*node])
        };
        for other in self.cluster.nodes().filter(|other| !paused(other)) {
            if self.cluster.pid(other).is_some() {
                freeze::resume(self.cluster, other)?;
            }
        }
        disk.put_back(image, &self.cluster.folder(node))
    }

    async fn all_reachable(&self, nodes: &[u64]) -> bool {
        for node in self.cluster.nodes().filter(|node| nodes.contains(node)) {
            if self.cluster.status(node).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Asks the leader to transfer leadership, which may fail during other faults.
    async fn transfer(&mut self) {
        let free = self.unaffected_nodes();
        let leader = self.observer.leader().filter(|node| free.contains(node));
        if let Some(operator) = leader.and_then(|node| self.cluster.operator(node).ok()) {
            let to = free.iter().copied().filter(|node| Some(*node) != leader);
            let to: Vec<u64> = to.collect();
            let to = to.get(self.rng.random_range(0..to.len().max(1))).copied();
            let transfer = operator.transfer_leadership(to);
            let _ = tokio::time::timeout(Duration::from_secs(2), transfer).await;
        }
    }

    /// Ends all active faults. Returns whether none had to be deferred.
    fn heal_all(&mut self) -> anyhow::Result<bool> {
        let active: Vec<_> = self.active.keys().copied().collect();
        let mut all_ended = true;
        for (kind, number) in active {
            all_ended &= self.end(kind, number)?;
        }
        Ok(all_ended)
    }

    /// Chooses a node that no fault affects yet.
    fn choose(&mut self) -> Option<u64> {
        let free = self.unaffected_nodes();
        (!free.is_empty()).then(|| self.one_of(&free))
    }

    /// Chooses one of `nodes`, preferring the leader half of the time. Returns 0 if there are none.
    fn one_of(&mut self, nodes: &[u64]) -> u64 {
        let leader = self.observer.leader();
        match leader.filter(|leader| nodes.contains(leader)) {
            Some(leader) if self.rng.random() => leader,
            _ => {
                let at = self.rng.random_range(0..nodes.len().max(1));
                nodes.get(at).copied().unwrap_or_default()
            }
        }
    }

    /// Returns the permanent members that are not down, paused or corrupted.
    fn unaffected_nodes(&self) -> Vec<u64> {
        let affected = |node: &u64| {
            let mut effects = self.active.values();
            effects.any(|effect| match effect {
                Effect::Node(affected) | Effect::Damaged(affected, _) => affected == node,
                Effect::Degraded(..) | Effect::Links(..) | Effect::Starting(_) => false,
            })
        };

        let nodes = self.cluster.nodes();
        let stay = nodes.filter(|node| !self.changes.is_about(*node));
        stay.filter(|node| !affected(node)).collect()
    }

    /// Whether a majority would remain with one more node down.
    fn can_spare_one(&self) -> bool {
        self.available_voters().count() > self.voters().count() / 2 + 1
    }

    fn has_majority(&self) -> bool {
        self.available_voters().count() > self.voters().count() / 2
    }

    /// Whether to skip a fault that would leave no majority. An unavailable cluster tests little,
    /// so three in four are skipped.
    fn should_skip(&mut self) -> bool {
        self.rng.random_range(0..4) > 0
    }

    /// Returns the running voters that are not partitioned from the majority.
    fn available_voters(&self) -> impl Iterator<Item = u64> {
        let mut unavailable = BTreeSet::new();
        for ((kind, _), effect) in &self.active {
            match effect {
                Effect::Node(node) => _ = unavailable.insert(*node),
                Effect::Links(side, _) if *kind != Kind::Rough => {
                    let is_small = side.len() <= self.cluster.nodes().count() / 2;
                    unavailable
                        .extend(self.voters().filter(|node| side.contains(node) == is_small));
                }
                _ => {}
            }
        }
        let is_up = move |node: &u64| !unavailable.contains(node) && !self.changes.may_end(*node);
        self.voters().filter(is_up)
    }

    fn voters(&self) -> impl Iterator<Item = u64> {
        let nodes = self.cluster.nodes();
        nodes.filter(|node| !self.changes.is_joining(*node))
    }

    /// Checks that no node has exited unexpectedly.
    fn check_running(&mut self) -> anyhow::Result<()> {
        let active = self.active.iter();
        let ended: Vec<u64> = active
            .filter(|((kind, _), effect)| matches!(effect, Effect::Node(_)) && *kind != Kind::Pause)
            .flat_map(|(_, effect)| effect.nodes())
            .collect();

        let may_have_exited = |node: &u64| ended.contains(node) || self.changes.may_end(*node);
        let healthy: Vec<u64> = self
            .cluster
            .nodes()
            .filter(|node| !may_have_exited(node))
            .collect();
        for node in healthy {
            let error = self.cluster.exit_status(node)?;
            ensure!(
                error.is_none(),
                "node {node} exited unexpectedly: {error:?}"
            );
        }
        Ok(())
    }
}

impl Effect {
    fn nodes(&self) -> Vec<u64> {
        match self {
            Self::Node(node) | Self::Damaged(node, _) | Self::Degraded(node, _) => vec![*node],
            Self::Links(nodes, _) | Self::Starting(nodes) => nodes.clone(),
        }
    }
}

/// Returns the number of verifier passes since the node started, or `None` if it is unreachable.
async fn verifier_passes(cluster: &Cluster, node: u64) -> Option<u64> {
    let address = cluster.http_address(node).to_owned();
    let fetch = move || http::get(&address, "/metrics", PROBE_TIMEOUT);
    let metrics = tokio::task::spawn_blocking(fetch).await.ok()?.ok()?;
    let line = metrics.lines().find_map(|line| line.strip_prefix(PASSES));
    line?.parse().ok()
}
