//! Breaks the world by a schedule, and mends it.

mod links;
mod schedule;
mod target;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use candor_jepsen::history::Step;
use candor_jepsen::recording::{Order, Rank, Recorder};
use candor_node::env::sim::{Crash, Tear};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use turmoil::Sim;

use self::links::Links;
use self::schedule::{Act, schedule};
use self::target::Strike;
use crate::calls::Calls;
use crate::cluster::Progress;
use crate::machine::Machine;
use crate::streams::stream;
use crate::swarm::{Kind, Swarm};

/// A process that ended by itself is started again after so long.
const RESTART_AFTER_MS: Range<u64> = 200..3_000;
/// The clocks of two nodes differ by at most the sum of two of these, in microseconds: less than a cluster
/// takes for one that cannot be right.
const CLOCK_OFF_MAX: i64 = 900_000;
/// What no cluster bears in a leader.
const CLOCK_FAR: Range<i64> = 5_000_000..3_600_000_000;
/// Microseconds that a wall clock gains in a second, or loses.
const CLOCK_RATE_MAX: i64 = 200_000;
/// After so long without a fault of processes or links, every node has heard of the last start of every other.
const ACQUAINTED_AFTER: Duration = Duration::from_secs(5);
/// The fault that a process names may be over when it ends: behind an error it still hands over, and
/// waits some seconds for what is on its way.
const EXCUSED_FOR: Duration = Duration::from_secs(10);
/// What a simulated disk says when a sync fails, or a write finds no room; a node repeats it when it ends.
const SYNC_ERROR: &str = "simulated sync error";
const FULL_ERROR: &str = "no storage space";
/// What a node says that finds at a start what only another folder mends.
const DAMAGE_ERRORS: [&str; 2] = ["is damaged", "no marker can be read"];
/// Changes and syncs that a node makes before its power goes; each command takes some.
const STEPS: Range<u64> = 0..40;
/// A full disk takes so many more bytes; the reserve of a node is in the middle.
const ROOM: Range<usize> = 0..400_000;
pub(crate) const RESERVE: u64 = 200_000;

/// What was done, for reports.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// Faults by kind.
    pub(crate) faults: BTreeMap<Kind, u64>,
    /// Nodes whose power went.
    pub(crate) power_cuts: u64,
    /// Processes that were killed, or ended by themselves as they must.
    pub(crate) crashes: u64,
    /// Nodes that joined or left, and leaders that handed over.
    pub(crate) membership_changes: u64,
    /// Nodes that were removed from the cluster: those that found their files damaged at a start, or lost them.
    pub(crate) nodes_lost: u64,
    /// Places in files that were changed silently.
    pub(crate) corruptions: u64,
}

/// What breaks things.
pub(crate) struct Nemesis {
    pub(crate) machines: BTreeMap<u64, Machine>,
    pub(crate) tally: Tally,
    acts: Vec<(Duration, Act)>,
    next: usize,
    now: Duration,
    /// When a process last ended or started, or a link changed.
    moved_at: Duration,
    mending: bool,
    founders: usize,
    /// With the nodes that it named when it began.
    lasting: BTreeMap<(Kind, u32), (Strike, Vec<u64>)>,
    /// Whose power goes together, in the midst of what the first of them writes.
    cuts: BTreeMap<(Kind, u32), (u64, Vec<u64>)>,
    links: Links,
    rng: Rng,
    recorder: Arc<Recorder>,
    progress: Arc<Progress>,
    calls: Option<Arc<Calls>>,
    make: Make,
}

/// Makes the machine of a node that joins.
type Make = Box<dyn Fn(&mut Sim<'_>, u64) -> anyhow::Result<Machine>>;

impl Nemesis {
    pub(crate) fn new(
        swarm: &Swarm,
        machines: BTreeMap<u64, Machine>,
        (recorder, progress): (Arc<Recorder>, Arc<Progress>),
        calls: Option<Arc<Calls>>,
        make: Make,
    ) -> Self {
        let mut rng = stream(swarm.seed, "nemesis");
        Self {
            founders: machines.len(),
            machines,
            tally: Tally::default(),
            acts: schedule(swarm, &mut rng),
            next: 0,
            now: Duration::ZERO,
            moved_at: Duration::ZERO,
            mending: false,
            lasting: BTreeMap::new(),
            cuts: BTreeMap::new(),
            links: Links::new(swarm.latency),
            rng,
            recorder,
            progress,
            calls,
            make,
        }
    }

    /// Does what is due, this long after the faults began. Whether all of it is done.
    ///
    /// # Errors
    /// When a machine cannot be made.
    pub(crate) fn tick(&mut self, sim: &mut Sim<'_>, at: Duration) -> anyhow::Result<bool> {
        self.now = at;
        while let Some((due, act)) = self.acts.get(self.next).copied() {
            if due > at {
                return Ok(false);
            }
            self.next += 1;
            match act {
                Act::Begin(kind, number) => self.begin(sim, kind, number)?,
                Act::End(kind, number) => self.end(sim, kind, number)?,
            }
        }
        Ok(true)
    }

    /// Starts what ended by itself, when its time has come.
    ///
    /// # Errors
    /// When a process ended that no fault explains.
    pub(crate) fn look_after(&mut self, sim: &mut Sim<'_>, at: Duration) -> anyhow::Result<()> {
        self.now = at;
        self.finish_cuts(sim);
        let nodes: Vec<u64> = self.machines.keys().copied().collect();
        for node in nodes {
            let Some(machine) = self.machines.get_mut(&node) else {
                continue;
            };
            if machine.damaged && self.progress.seen.is_healed(node) {
                tracing::info!(node, "healed");
                machine.damaged = false;
                self.end_damage(sim, node)?;
            }
            let Some(machine) = self.machines.get_mut(&node) else {
                continue;
            };
            if let Some(why) = machine.host.take_end() {
                let again = machine.excuses(&why, at);
                let is_damage = DAMAGE_ERRORS.iter().any(|it| why.contains(it));
                let lost = machine.is_stranger() || machine.damaged && is_damage;
                anyhow::ensure!(
                    again || lost,
                    "node {node} ended by itself, and no fault explains it: {why}"
                );
                tracing::info!(node, why, again, "ended by itself");
                if again {
                    let after = self.rng.random_range(RESTART_AFTER_MS);
                    machine.restart_at = Some(at + Duration::from_millis(after));
                }
                self.stop(sim, node, None);
                if !again {
                    self.lose(node);
                    self.end_damage(sim, node)?;
                }
            } else if machine.restart_at.is_some_and(|due| due <= at) {
                self.start(sim, node);
            }
        }
        Ok(())
    }

    /// Members that have not healed yet.
    pub(crate) fn damaged(&self) -> Vec<u64> {
        let damaged = self
            .machines
            .iter()
            .filter(|(_, machine)| machine.damaged && machine.stays());
        damaged.map(|(node, _)| *node).collect()
    }

    /// Mends all that is left.
    ///
    /// # Errors
    /// When a key cannot be put back.
    pub(crate) fn mend_all(&mut self, sim: &mut Sim<'_>) -> anyhow::Result<()> {
        self.mending = true;
        let lasting: Vec<_> = self.lasting.keys().copied().collect();
        for (kind, number) in lasting {
            self.end(sim, kind, number)?;
        }
        let down: Vec<u64> = self.machines.keys().copied().collect();
        for node in down {
            self.start(sim, node);
        }
        Ok(())
    }

    /// The power of all members goes and comes back at once: of what was acknowledged, only what is on disks counts
    /// from here.
    pub(crate) fn cut_all(&mut self, sim: &mut Sim<'_>) {
        let staying = self.machines.iter().filter(|(_, machine)| machine.stays());
        let nodes: Vec<u64> = staying.map(|(node, _)| *node).collect();
        let kind = Kind::PowerAll.name();
        self.recorder.fault(kind, Step::Start, &nodes);
        for node in &nodes {
            self.stop(sim, *node, Some(&Crash::DropAll));
            self.start(sim, *node);
        }
        self.recorder.fault(kind, Step::Stop, &nodes);
    }

    fn begin(&mut self, sim: &mut Sim<'_>, kind: Kind, number: u32) -> anyhow::Result<()> {
        let Some(strike) = self.choose(kind) else {
            return Ok(());
        };
        tracing::info!(kind = kind.name(), ?strike, "begins");
        let nodes = strike.nodes(&self.machines);
        self.recorder.fault(kind.name(), Step::Start, &nodes);
        *self.tally.faults.entry(kind).or_default() += 1;
        if let Strike::Nodes(nodes) = &strike {
            for node in nodes {
                self.strike(sim, kind, *node)?;
            }
        }
        match kind {
            Kind::Power | Kind::PowerAll => self.begin_cut(sim, (kind, number), &nodes),
            Kind::HandOver => self.progress.membership.order(Order::HandOver),
            Kind::Calls => self.disturb_calls(true),
            _ => {}
        }
        self.lasting.insert((kind, number), (strike, nodes));
        self.disturb(sim);
        Ok(())
    }

    fn end(&mut self, sim: &mut Sim<'_>, kind: Kind, number: u32) -> anyhow::Result<()> {
        let Some((strike, nodes)) = self.lasting.remove(&(kind, number)) else {
            return Ok(());
        };
        tracing::info!(kind = kind.name(), ?strike, "ends");
        if let Some((_, nodes)) = self.cuts.remove(&(kind, number)) {
            // Nobody wrote so much meanwhile.
            self.cut_power(sim, &nodes);
        }
        if let Strike::Nodes(nodes) = &strike {
            for node in nodes {
                self.mend(sim, kind, *node)?;
            }
        }
        if kind == Kind::Calls {
            self.disturb_calls(false);
        }
        let damaged = self.damaged();
        if matches!(kind, Kind::Corrupt | Kind::Rot) && nodes.iter().any(|it| damaged.contains(it))
        {
            // It lasts until the node has healed.
            self.lasting.insert((kind, number), (strike, nodes));
            return Ok(());
        }
        self.disturb(sim);
        self.recorder.fault(kind.name(), Step::Stop, &nodes);
        Ok(())
    }

    /// A node has healed, or is no member any more: its damage is over.
    fn end_damage(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        let of_node = |((kind, _), (_, nodes)): &(&(Kind, u32), &(Strike, Vec<u64>))| {
            matches!(kind, Kind::Corrupt | Kind::Rot) && nodes.contains(&node)
        };
        let over: Vec<_> = self
            .lasting
            .iter()
            .filter(of_node)
            .map(|(at, _)| *at)
            .collect();
        for (kind, number) in over {
            self.end(sim, kind, number)?;
        }
        Ok(())
    }

    fn disturb_calls(&self, disturbed: bool) {
        if let Some(calls) = &self.calls {
            calls.disturb(disturbed);
        }
    }

    fn strike(&mut self, sim: &mut Sim<'_>, kind: Kind, node: u64) -> anyhow::Result<()> {
        match kind {
            Kind::Member => {
                let machine = (self.make)(sim, node)?;
                self.machines.insert(node, machine);
                let votes = self.rng.random_range(0..4) > 0;
                let rank = if votes { Rank::Voter } else { Rank::Learner };
                self.progress.membership.order(Order::Join(node, rank));
            }
            Kind::Kill => self.stop(sim, node, None),
            Kind::Clock => {
                let off = self.rng.random_range(-CLOCK_OFF_MAX..=CLOCK_OFF_MAX);
                if let Some(machine) = self.machines.get(&node) {
                    machine.host.set_offset(off);
                }
            }
            Kind::ClockFar => {
                let far = self.rng.random_range(CLOCK_FAR);
                let off = if self.rng.random() { far } else { -far };
                if let Some(machine) = self.machines.get(&node) {
                    machine.host.set_offset(off);
                }
            }
            Kind::ClockRate => {
                let stands = self.rng.random_range(0..3) == 0;
                let gained = self.rng.random_range(-CLOCK_RATE_MAX..=CLOCK_RATE_MAX);
                if let Some(machine) = self.machines.get(&node) {
                    machine
                        .host
                        .set_rate(if stands { -1_000_000 } else { gained });
                }
            }
            Kind::Corrupt => self.corrupt(node),
            Kind::Key => self.take_keys(sim, node)?,
            Kind::Rot => {
                self.stop(sim, node, None);
                self.corrupt(node);
            }
            Kind::Wipe => self.wipe(sim, node)?,
            Kind::Full => {
                let room = self.rng.random_range(ROOM);
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.excuse(FULL_ERROR, Duration::MAX);
                    machine.disk.limit_space(Some(room));
                }
            }
            Kind::Sync => {
                let after = self.rng.random_range(0..20);
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.excuse(SYNC_ERROR, Duration::MAX);
                    machine.disk.fail_sync_after(after);
                    machine.sync_fails = true;
                }
            }
            Kind::Calls
            | Kind::Cut
            | Kind::HandOver
            | Kind::Hold
            | Kind::OneWay
            | Kind::Power
            | Kind::PowerAll
            | Kind::Slow => {}
        }
        Ok(())
    }

    /// The power of these nodes is to go: now, or behind one of the next steps that one of them takes on its disk, so
    /// that it may go between a write and its sync.
    fn begin_cut(&mut self, sim: &mut Sim<'_>, fault: (Kind, u32), nodes: &[u64]) {
        let steps = self.rng.random_range(STEPS);
        let whose = nodes.choose(&mut self.rng).copied();
        match whose.and_then(|node| self.machines.get(&node)) {
            Some(machine) if steps > 0 && machine.runs() => {
                machine.disk.cut_power_after(steps);
                let cut = (whose.unwrap_or_default(), nodes.to_vec());
                self.cuts.insert(fault, cut);
            }
            _ => self.cut_power(sim, nodes),
        }
    }

    /// The machines whose disks have no power any more stop, and those whose power goes with it.
    fn finish_cuts(&mut self, sim: &mut Sim<'_>) {
        let machines = &self.machines;
        let is_gone = |whose: u64| {
            let machine = machines.get(&whose);
            machine.is_some_and(|machine| machine.disk.is_without_power())
        };
        let gone = self.cuts.extract_if(.., |_, (whose, _)| is_gone(*whose));
        let gone: Vec<Vec<u64>> = gone.map(|(_, (_, nodes))| nodes).collect();
        for nodes in gone {
            self.cut_power(sim, &nodes);
        }
    }

    fn cut_power(&mut self, sim: &mut Sim<'_>, nodes: &[u64]) {
        for node in nodes {
            let machine = self.machines.get(node);
            let last = machine.and_then(|it| it.disk.pending().len().checked_sub(1));
            let crash = match (self.rng.random_range(0..5), last) {
                (0, _) => Crash::DropAll,
                (1, _) => Crash::Prefix(self.rng.random_range(0..50)),
                (2, Some(kept)) => {
                    let tear = Tear::Sectors(self.rng.random());
                    Crash::Torn { kept, tear }
                }
                _ => Crash::Seeded(self.rng.random()),
            };
            self.stop(sim, *node, Some(&crash));
        }
    }

    fn mend(&mut self, sim: &mut Sim<'_>, kind: Kind, node: u64) -> anyhow::Result<()> {
        match kind {
            Kind::Kill | Kind::Power | Kind::PowerAll | Kind::Rot => self.start(sim, node),
            Kind::Clock | Kind::ClockFar => {
                if let Some(machine) = self.machines.get(&node) {
                    machine.host.set_offset(0);
                }
            }
            Kind::ClockRate => {
                if let Some(machine) = self.machines.get(&node) {
                    machine.host.set_rate(0);
                }
            }
            Kind::Full => {
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.excuse(FULL_ERROR, self.now + EXCUSED_FOR);
                    machine.disk.limit_space(None);
                }
            }
            Kind::Key => self.give_keys(sim, node)?,
            // Unless it came: then the process has ended, and is started again by itself.
            Kind::Sync => {
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.excuse(SYNC_ERROR, self.now + EXCUSED_FOR);
                    machine.disk.fail_sync_after(u64::MAX);
                    machine.sync_fails = false;
                }
            }
            // One that joined last may stay.
            Kind::Member if !self.mending => self.leave(node),
            // A node mends its files itself.
            Kind::Calls
            | Kind::Corrupt
            | Kind::Cut
            | Kind::HandOver
            | Kind::Hold
            | Kind::Member
            | Kind::OneWay
            | Kind::Slow
            | Kind::Wipe => {}
        }
        Ok(())
    }

    /// A node starts again with other keys in the place of the log's, or with none.
    fn take_keys(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        self.stop(sim, node, None);
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.take_keys(&mut self.rng)?;
        }
        self.start(sim, node);
        Ok(())
    }

    fn give_keys(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        if !self.machines.get(&node).is_some_and(Machine::lacks_keys) {
            return Ok(());
        }
        // First: a fault that waits for the next steps on its disk is meant for the process, not for who mends it.
        self.stop(sim, node, None);
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.give_keys()?;
        }
        self.start(sim, node);
        Ok(())
    }

    /// A node comes back under its old number, and not with the folder that had it. Others know an older copy by
    /// a start that it does not remember, so each must have heard of that.
    fn wipe(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        let acquainted = self.now > self.moved_at + ACQUAINTED_AFTER;
        self.stop(sim, node, None);
        if let Some(machine) = self.machines.get_mut(&node) {
            let older = machine.lose_folder(acquainted)?;
            tracing::info!(node, older, "lost its folder");
        }
        self.progress.seen.is_stranger(node);
        self.progress.membership.lose(node);
        self.tally.nodes_lost += 1;
        self.start(sim, node);
        Ok(())
    }

    /// Has a member leave for ever.
    fn leave(&mut self, node: u64) {
        if self.machines.get_mut(&node).is_some_and(Machine::leave) {
            self.progress.membership.order(Order::Leave(node));
        }
    }

    /// A node is of no use any more.
    fn lose(&mut self, node: u64) {
        if self.machines.get_mut(&node).is_some_and(Machine::lose) {
            self.progress.membership.lose(node);
            self.tally.nodes_lost += 1;
        }
    }

    /// Changes bytes of a running node, in one place or many.
    fn corrupt(&mut self, node: u64) {
        let Some(machine) = self.machines.get_mut(&node) else {
            return;
        };
        let changed = machine.spoil(&mut self.rng);
        self.tally.corruptions += changed;
        if changed > 0 {
            self.progress.seen.watch(node);
        }
    }

    /// Ends a process, and with a crash the machine under it.
    fn stop(&mut self, sim: &mut Sim<'_>, node: u64, crash: Option<&Crash>) {
        self.moved_at = self.now;
        let Some(machine) = self.machines.get_mut(&node) else {
            return;
        };
        self.tally.crashes += u64::from(machine.stop(sim, crash));
        self.tally.power_cuts += u64::from(crash.is_some());
        self.progress.seen.gone(node);
    }

    /// Starts a node whose process does not run, unless a fault still keeps it down.
    fn start(&mut self, sim: &mut Sim<'_>, node: u64) {
        let kept = self.lasting.iter().any(|((kind, _), (strike, _))| {
            let kind_keeps = matches!(kind, Kind::Kill | Kind::Power | Kind::PowerAll);
            kind_keeps && matches!(strike, Strike::Nodes(nodes) if nodes.contains(&node))
        });
        let Some(machine) = self.machines.get_mut(&node) else {
            return;
        };
        machine.restart_at = None;
        if !kept && machine.start(sim) {
            self.moved_at = self.now;
        }
    }

    /// Has the links bear what all lasting faults do to them.
    fn disturb(&mut self, sim: &Sim<'_>) {
        self.moved_at = self.now;
        let lasting = self.lasting.iter();
        let faults = lasting.map(|((kind, _), (strike, _))| (*kind, strike));
        self.links.bear(sim, faults);
    }
}
