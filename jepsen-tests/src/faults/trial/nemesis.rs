//! Breaks nodes by a schedule, and mends them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use tokio::time::Instant;

use super::changes::{Change, Changes};
use super::observer::Observer;
use super::schedule::{Act, Kind};
use crate::harness::freeze::{self, Freezer};
use crate::harness::injectors::{Clocks, Syncs};
use crate::harness::loop_disk::LoopDisk;
use crate::harness::network::{CLIENTS, Link, Network};
use crate::harness::{Cluster, folders, http};
use crate::history::Step;
use crate::recording::Recorder;

/// How often it is looked whether a node that should run does.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Once nothing new begins, all that lasts has ended within this.
const ENDS_WITHIN: Duration = Duration::from_mins(1);
/// A node that leads or follows syncs something within this.
const SYNCS_WITHIN: Duration = Duration::from_secs(1);
/// Two clocks that are off by this are still those of one cluster; those that are off by more are not.
const CLOCK_NEAR_MS: i64 = 900;
const CLOCK_FAR_MS: i64 = 600_000;
/// A node that does not answer by then is asked again later.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// What the system says of a sync that fails.
const DISK_ERROR: &str = "Input/output error";
const NO_DISK: &str = "the power was to be cut, and the nodes are on no disk of their own";
const PASSES: &str = "candor_verifier_passes_total ";

/// What breaks things.
pub(super) struct Nemesis<'a> {
    pub(super) cluster: &'a mut Cluster,
    /// Where the nodes' folders lie, if the power can be cut.
    pub(super) disk: Option<&'a mut LoopDisk>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) observer: &'a mut Observer,
    pub(super) rng: Rng,
    /// What the nodes are on, if it can be disturbed.
    pub(super) network: Option<Arc<Network>>,
    /// What the nodes go by, if it can go wrong.
    pub(super) clocks: Option<Clocks>,
    pub(super) lasting: BTreeMap<(Kind, u32), Strike>,
    /// What could not be done when it was due, and is tried again.
    pub(super) late: Vec<Act>,
    pub(super) changes: Changes,
    /// The ledger of each node that left, as it was then.
    pub(super) left: BTreeMap<u64, Vec<Vec<u8>>>,
}

/// What a fault that lasts does to whom.
#[derive(Debug)]
pub(super) enum Strike {
    /// A node is down, or stands still.
    Node(u64),
    /// A node runs on with a changed byte, and nothing else strikes it. It had verified its files so often before.
    Damaged(u64, u64),
    /// A node runs on, with a clock of its own or with what happens to its disk.
    Beside(u64, Option<Syncs>),
    /// Nodes have started, and not all of them answer yet.
    Starts(Vec<u64>),
    /// To packets, by `(from, to)`; the nodes that it is about.
    Links(Vec<u64>, BTreeMap<(u64, u64), Link>),
}

impl Nemesis<'_> {
    /// Does all of it at its times, and then mends what is left.
    ///
    /// # Errors
    /// When a node ends that nobody ended, or does not heal.
    pub(super) async fn run(&mut self, schedule: &[(Duration, Act)]) -> anyhow::Result<()> {
        self.changes.found(self.cluster)?;
        let start = Instant::now();
        for (at, act) in schedule {
            while start.elapsed() < *at {
                self.look().await?;
                tokio::time::sleep(LOOK_EVERY.min(at.saturating_sub(start.elapsed()))).await;
            }
            if !self.act(*act).await? {
                self.late.push(*act);
            }
        }
        let until = Instant::now() + ENDS_WITHIN;
        while !self.late.is_empty() || !self.lasting.is_empty() || self.changes.is_busy() {
            if self.late.is_empty() && self.mend_all()? {
                self.cluster.start_all().await?;
            }
            ensure!(
                Instant::now() < until,
                "not to be ended: {:?}, {:?}; members still change: {}",
                self.late,
                self.lasting,
                self.changes.is_busy()
            );
            self.look().await?;
            tokio::time::sleep(LOOK_EVERY).await;
        }
        self.cluster.start_all().await?;
        if let Some(disk) = &self.disk {
            ensure!(disk.faults()? == 0, "the copied file system is broken");
        }
        Ok(())
    }

    /// Looks whether all is as it should be, and does what had to wait.
    async fn look(&mut self) -> anyhow::Result<()> {
        self.all_run()?;
        for (name, node) in self.changes.done() {
            if name == Change::Leave {
                self.left.insert(node, self.cluster.lines(node)?);
            }
            if name != Change::Join {
                self.cluster.forget(node);
            }
            self.recorder.fault(name.name(), Step::Stop, &[node]);
        }
        let damaged = self.lasting.iter().find_map(|(at, strike)| match strike {
            Strike::Damaged(node, passes) => Some((*at, *node, *passes)),
            _ => None,
        });
        if let Some((at, node, passes)) = damaged
            && passes_of(self.cluster, node)
                .await
                // One may have been on its way.
                .is_some_and(|now| now >= passes + 2)
            && self
                .cluster
                .status(node)
                .await
                .is_ok_and(|it| it.damages.is_empty())
        {
            self.lasting.remove(&at);
            self.recorder.fault(at.0.name(), Step::Stop, &[node]);
        }
        let starting = self.lasting.iter().find_map(|(at, strike)| match strike {
            Strike::Starts(nodes) => Some((*at, nodes.clone())),
            _ => None,
        });
        if let Some((at, nodes)) = starting
            && self.all_answer(&nodes).await
        {
            self.lasting.remove(&at);
            self.recorder.fault(at.0.name(), Step::Stop, &nodes);
        }
        for act in std::mem::take(&mut self.late) {
            if !self.act(act).await? {
                self.late.push(act);
            }
        }
        Ok(())
    }

    /// Whether it is done; what is not has to wait.
    async fn act(&mut self, act: Act) -> anyhow::Result<bool> {
        match act {
            Act::Begin(kind, number) => return self.begin(kind, number).await,
            Act::End(kind, number) => return self.end(kind, number),
            Act::Transfer => self.transfer().await,
            Act::Join => {
                let node = self.cluster.make_node()?;
                self.recorder
                    .fault(Change::Join.name(), Step::Start, &[node]);
                self.cluster.spawn(node)?;
                self.observer.look_at(self.cluster, node)?;
                self.changes.join(node, self.cluster.operator_of(node)?);
            }
            Act::Leave => {
                let Some(node) = self.changes.leave() else {
                    return Ok(false);
                };
                self.recorder
                    .fault(Change::Leave.name(), Step::Start, &[node]);
            }
            Act::Wipe => {
                // It is the one of them that may be gone for good.
                let down = self
                    .lasting
                    .values()
                    .any(|one| matches!(one, Strike::Node(_)));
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
            let strike = Strike::Links(nodes.clone(), links);
            self.lasting.insert((kind, number), strike);
            if !self.has_majority() && self.shows_little() {
                self.lasting.remove(&(kind, number));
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
            self.lasting.insert((kind, number), Strike::Starts(nodes));
            return Ok(true);
        }
        let chosen = if kind == Kind::Restart {
            let at = usize::try_from(number)?;
            self.free().get(at).copied()
        } else {
            self.choose()
        };
        let Some(node) = chosen else {
            // What comes once has to wait; all else comes again.
            return Ok(kind != Kind::Corrupt);
        };
        // The first of a kind waits until it can; others are left out.
        match kind {
            Kind::Kill | Kind::Pause if !self.can_spare_one() && self.shows_little() => {
                return Ok(number > 0);
            }
            Kind::PowerOne | Kind::Restart if !self.can_spare_one() => return Ok(false),
            // What does not come about has no place in the history. Without a majority nobody syncs.
            Kind::DiskError if !self.can_spare_one() || !self.fail_sync(node).await? => {
                return Ok(number > 0);
            }
            _ => {}
        }
        let mut passes = 0;
        if kind == Kind::Corrupt {
            match passes_of(self.cluster, node).await {
                Some(so_far) if self.spoil(node)? => passes = so_far,
                _ => return Ok(false),
            }
        }
        self.recorder.fault(kind.name(), Step::Start, &[node]);
        let strike = match kind {
            Kind::Corrupt => Strike::Damaged(node, passes),
            _ => self.strike(kind, node)?,
        };
        self.lasting.insert((kind, number), strike);
        Ok(true)
    }

    fn strike(&mut self, kind: Kind, node: u64) -> anyhow::Result<Strike> {
        if !matches!(kind, Kind::Clock | Kind::DiskSlow | Kind::Pause) {
            self.end_slow_disk(node);
        }
        Ok(match kind {
            Kind::Clock => {
                let far = self.rng.random();
                let most = if far { CLOCK_FAR_MS } else { CLOCK_NEAR_MS };
                let off = self.rng.random_range(-most..=most);
                if let Some(clocks) = &self.clocks {
                    clocks.set(node, off)?;
                }
                Strike::Beside(node, None)
            }
            Kind::DiskSlow => {
                let by = Duration::from_millis(self.rng.random_range(20..300));
                let pid = self.cluster.pid(node).context("it runs")?;
                Strike::Beside(node, Some(Syncs::slow(pid, by)?))
            }
            Kind::DiskError => Strike::Node(node),
            Kind::Pause => {
                freeze::pause(self.cluster, node)?;
                Strike::Node(node)
            }
            Kind::PowerOne => {
                self.cut_one(node)?;
                Strike::Node(node)
            }
            Kind::Restart => {
                self.cluster.ask_to_stop(node)?;
                Strike::Node(node)
            }
            _ => {
                self.cluster.kill(node)?;
                Strike::Node(node)
            }
        })
    }

    /// Whether it is over; what is not has to wait.
    fn end(&mut self, kind: Kind, number: u32) -> anyhow::Result<bool> {
        let Some(strike) = self.lasting.remove(&(kind, number)) else {
            // The power may have ended it before; or it has yet to begin.
            return Ok(!self.late.contains(&Act::Begin(kind, number)));
        };
        if let (Kind::Restart, Strike::Node(node)) = (kind, &strike) {
            let Some((code, log)) = self.cluster.ended(*node)? else {
                // It still hands over what it has.
                self.lasting.insert((kind, number), strike);
                return Ok(false);
            };
            ensure!(code == Some(0), "node {node} stopped badly: {log}");
        }
        let nodes = strike.nodes();
        match strike {
            Strike::Damaged(..) | Strike::Starts(_) => {
                // The nodes end it.
                self.lasting.insert((kind, number), strike);
                return Ok(true);
            }
            Strike::Links(..) => self.disturb(),
            Strike::Beside(_, Some(syncs)) => syncs.end()?,
            Strike::Beside(node, None) => {
                if let Some(clocks) = &self.clocks {
                    clocks.set(node, 0)?;
                }
            }
            Strike::Node(node) if kind == Kind::Pause => freeze::resume(self.cluster, node)?,
            Strike::Node(node) => self.cluster.spawn(node)?,
        }
        self.recorder.fault(kind.name(), Step::Stop, &nodes);
        Ok(true)
    }

    /// A sync fails, and the node ends by itself; whether it did. One that nobody reaches syncs nothing.
    async fn fail_sync(&mut self, node: u64) -> anyhow::Result<bool> {
        let pid = self.cluster.pid(node).context("it runs")?;
        let mut syncs = Some(Syncs::fail(pid)?);
        let until = Instant::now() + SYNCS_WITHIN;
        loop {
            if Instant::now() > until
                && let Some(syncs) = syncs.take()
            {
                syncs.end()?;
                // What failed just now may still end it.
                tokio::time::sleep(LOOK_EVERY).await;
            }
            if let Some((code, log)) = self.cluster.ended(node)? {
                ensure!(
                    code != Some(0) && log.contains(DISK_ERROR),
                    "node {node} ended with {code:?} after a failed sync, and does not name it: {log}"
                );
                return Ok(true);
            }
            if syncs.is_none() {
                return Ok(false);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Changes a byte in one of the files that a node can get back; whether there is one.
    fn spoil(&mut self, node: u64) -> anyhow::Result<bool> {
        let mut files = Vec::new();
        for folder in ["ledger", "values"] {
            let folder = self.cluster.folder(node).join(folder);
            files.extend(
                folders::files_below(&folder)?
                    .into_iter()
                    .map(|it| folder.join(it)),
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
        folders::flip(file, self.rng.random_range(0..len))?;
        Ok(true)
    }

    fn has_damage(&self) -> bool {
        let mut strikes = self.lasting.values();
        strikes.any(|one| matches!(one, Strike::Damaged(..)))
    }

    /// Has the network do what all lasting faults together do to packets.
    fn disturb(&self) {
        let Some(network) = &self.network else {
            return;
        };
        let mut all: BTreeMap<(u64, u64), Link> = BTreeMap::new();
        for strike in self.lasting.values() {
            if let Strike::Links(_, links) = strike {
                for (direction, link) in links {
                    let both = all.entry(*direction).or_default();
                    *both = both.and(*link);
                }
            }
        }
        network.disturb(all);
    }

    /// Packets to strike, and the nodes that this is about.
    fn choose_links(&mut self, kind: Kind) -> (Vec<u64>, BTreeMap<(u64, u64), Link>) {
        let nodes: Vec<u64> = self.cluster.nodes().collect();
        let one = self.one_of(&nodes);
        let between = |hosts: &[u64]| {
            let pairs = hosts
                .iter()
                .flat_map(|from| hosts.iter().map(|to| (*from, *to)));
            pairs.filter(|(from, to)| from != to).collect::<Vec<_>>()
        };
        let (about, struck, link): (Vec<u64>, Vec<(u64, u64)>, Link) = match kind {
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
                let away: bool = self.rng.random();
                let is_struck = |(from, to): &(u64, u64)| *if away { from } else { to } == one;
                let struck = between(&nodes).into_iter().filter(is_struck).collect();
                (vec![one], struck, Link::CUT)
            }
            _ => {
                let mut side: Vec<u64> = nodes.clone();
                side.retain(|_| self.rng.random());
                if side.is_empty() || side.len() == nodes.len() {
                    side = vec![one];
                }
                let parts = |(from, to): &(u64, u64)| side.contains(from) != side.contains(to);
                let struck = between(&nodes).into_iter().filter(parts).collect();
                (side, struck, Link::CUT)
            }
        };
        let links = struck.into_iter().map(|direction| (direction, link));
        (about, links.collect())
    }

    /// All at one moment: what is not synced is lost, on every node. All of them start again.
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
        self.end_with(|strike| matches!(strike, Strike::Node(_) | Strike::Beside(_, Some(_))));
        Ok(nodes)
    }

    /// The process that was slow is about to end, and the next one is not.
    fn end_slow_disk(&mut self, node: u64) {
        self.end_with(
            |strike| matches!(strike, Strike::Beside(struck, Some(_)) if *struck == node),
        );
    }

    /// These faults end with the processes that they were about.
    fn end_with(&mut self, gone: impl Fn(&Strike) -> bool) {
        for ((kind, _), strike) in self.lasting.extract_if(.., |_, strike| gone(strike)) {
            self.recorder
                .fault(kind.name(), Step::Stop, &strike.nodes());
        }
    }

    /// The same on one node. The others stand still for a moment, as all are on one disk, and go on.
    fn cut_one(&mut self, node: u64) -> anyhow::Result<()> {
        let disk = self.disk.as_deref_mut().context(NO_DISK)?;
        Freezer::of(self.cluster)?.freeze()?;
        let image = disk.copy()?;
        self.cluster.kill(node)?;
        let paused = |node: &u64| {
            let mut lasting = self.lasting.iter();
            lasting.any(|((kind, _), strike)| *kind == Kind::Pause && strike.nodes() == [*node])
        };
        for other in self.cluster.nodes().filter(|other| !paused(other)) {
            if self.cluster.pid(other).is_some() {
                freeze::resume(self.cluster, other)?;
            }
        }
        disk.put_back(image, &self.cluster.folder(node))
    }

    async fn all_answer(&self, nodes: &[u64]) -> bool {
        for node in self.cluster.nodes().filter(|node| nodes.contains(node)) {
            if self.cluster.status(node).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Whoever leads is asked to have another lead; in trouble it may not.
    async fn transfer(&mut self) {
        let free = self.free();
        let leader = self.observer.leader().filter(|node| free.contains(node));
        if let Some(operator) = leader.and_then(|node| self.cluster.operator(node).ok()) {
            let to = free.iter().copied().filter(|node| Some(*node) != leader);
            let to: Vec<u64> = to.collect();
            let to = to.get(self.rng.random_range(0..to.len().max(1))).copied();
            let asked = operator.transfer_leadership(to);
            let _ = tokio::time::timeout(Duration::from_secs(2), asked).await;
        }
    }

    /// Whether all is over that this can end.
    fn mend_all(&mut self) -> anyhow::Result<bool> {
        let lasting: Vec<_> = self.lasting.keys().copied().collect();
        let mut over = true;
        for (kind, number) in lasting {
            over &= self.end(kind, number)?;
        }
        Ok(over)
    }

    /// A node to strike that nothing strikes yet.
    fn choose(&mut self) -> Option<u64> {
        let free = self.free();
        (!free.is_empty()).then(|| self.one_of(&free))
    }

    /// One of these nodes: the leader as often as not. 0 when there is none.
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

    /// Nodes that are neither down nor still.
    fn free(&self) -> Vec<u64> {
        let struck = |node: &u64| {
            let mut strikes = self.lasting.values();
            strikes.any(|strike| match strike {
                Strike::Node(struck) | Strike::Damaged(struck, _) => struck == node,
                Strike::Beside(..) | Strike::Links(..) | Strike::Starts(_) => false,
            })
        };
        let nodes = self.cluster.nodes();
        let stay = nodes.filter(|node| !self.changes.is_about(*node));
        stay.filter(|node| !struck(node)).collect()
    }

    /// Whether a majority is left without one more.
    fn can_spare_one(&self) -> bool {
        self.up().count() > self.voters().count() / 2 + 1
    }

    fn has_majority(&self) -> bool {
        self.up().count() > self.voters().count() / 2
    }

    /// A cluster that answers nobody shows little, but not nothing: the fault comes all the same now and then.
    fn shows_little(&mut self) -> bool {
        self.rng.random_range(0..4) > 0
    }

    /// Voters that run, and that no cut keeps from most others.
    fn up(&self) -> impl Iterator<Item = u64> {
        let mut apart = BTreeSet::new();
        for ((kind, _), strike) in &self.lasting {
            match strike {
                Strike::Node(node) => _ = apart.insert(*node),
                Strike::Links(side, _) if *kind != Kind::Rough => {
                    let is_small = side.len() <= self.cluster.nodes().count() / 2;
                    apart.extend(self.voters().filter(|node| side.contains(node) == is_small));
                }
                _ => {}
            }
        }
        let lives = move |node: &u64| !apart.contains(node) && !self.changes.may_end(*node);
        self.voters().filter(lives)
    }

    fn voters(&self) -> impl Iterator<Item = u64> {
        let nodes = self.cluster.nodes();
        nodes.filter(|node| !self.changes.is_joining(*node))
    }

    /// No node ends by itself, whatever happens to it.
    fn all_run(&mut self) -> anyhow::Result<()> {
        let lasting = self.lasting.iter();
        let ended: Vec<u64> = lasting
            .filter(|((kind, _), strike)| matches!(strike, Strike::Node(_)) && *kind != Kind::Pause)
            .flat_map(|(_, strike)| strike.nodes())
            .collect();
        let apart = |node: &u64| ended.contains(node) || self.changes.may_end(*node);
        let whole: Vec<u64> = self.cluster.nodes().filter(|node| !apart(node)).collect();
        for node in whole {
            let problem = self.cluster.ended(node)?;
            ensure!(
                problem.is_none(),
                "node {node} ended by itself: {problem:?}"
            );
        }
        Ok(())
    }
}

impl Strike {
    fn nodes(&self) -> Vec<u64> {
        match self {
            Self::Node(node) | Self::Damaged(node, _) | Self::Beside(node, _) => vec![*node],
            Self::Links(nodes, _) | Self::Starts(nodes) => nodes.clone(),
        }
    }
}

/// How often a node has verified all of its files since it started, if it answers.
async fn passes_of(cluster: &Cluster, node: u64) -> Option<u64> {
    let address = cluster.http_address(node).to_owned();
    let ask = move || http::get(&address, "/metrics", LOOK_TIMEOUT);
    let metrics = tokio::task::spawn_blocking(ask).await.ok()?.ok()?;
    let line = metrics.lines().find_map(|line| line.strip_prefix(PASSES));
    line?.parse().ok()
}
