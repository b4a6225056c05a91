//! The nemesis: injects faults according to a schedule, and heals them.

mod links;
mod schedule;
mod target;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use candor_jepsen::history::Step;
use candor_jepsen::recording::{JoinRole, MembershipChange, Recorder};
use candor_node::env::sim::{Crash, Tear};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use turmoil::Sim;

use self::links::Links;
use self::schedule::{Action, schedule};
use self::target::Effect;
use crate::calls::Calls;
use crate::cluster::Progress;
use crate::machine::Machine;
use crate::streams::stream;
use crate::swarm::{Kind, Swarm};

/// The delay before restarting a process that exited.
const RESTART_AFTER_MS: Range<u64> = 200..3_000;
/// The maximum small clock offset in microseconds. Two clocks differ by at most twice this, which a
/// cluster still tolerates.
const CLOCK_OFF_MAX: i64 = 900_000;
/// Clock offsets that no cluster tolerates in its leader.
const CLOCK_FAR: Range<i64> = 5_000_000..3_600_000_000;
/// The maximum clock drift in microseconds per second.
const CLOCK_RATE_MAX: i64 = 200_000;
/// After this long without process or network faults, every node knows of every other's latest
/// start.
const INFORMED_AFTER: Duration = Duration::from_secs(5);
/// A process may exit this long after the fault that caused it has ended, because it first
/// transfers leadership and drains requests.
const EXIT_GRACE: Duration = Duration::from_secs(10);
/// The simulated disk's messages for a failed sync and a full disk, which a node repeats when it
/// exits.
const SYNC_ERROR: &str = "simulated sync error";
const FULL_ERROR: &str = "no storage space";
/// A node's messages for corruption at startup that it cannot repair.
const DAMAGE_ERRORS: [&str; 2] = ["is damaged", "no marker can be read"];
/// The number of disk operations before a node's power is cut. Each command takes several.
const STEPS: Range<u64> = 0..40;
/// The free bytes on a full disk. The node's reserve is in the middle of this range.
const ROOM: Range<usize> = 0..400_000;
pub(crate) const RESERVE: u64 = 200_000;

/// Fault counts for the report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FaultCounts {
    /// Faults by kind.
    pub(crate) faults: BTreeMap<Kind, u64>,
    /// Power cuts, counted per node.
    pub(crate) power_cuts: u64,
    /// Processes that were killed or exited as expected.
    pub(crate) crashes: u64,
    /// Nodes that joined or left, plus leadership transfers.
    pub(crate) membership_changes: u64,
    /// Nodes that were removed because they lost their files or found them corrupted at startup.
    pub(crate) nodes_lost: u64,
    /// Silent corruptions of files.
    pub(crate) corruptions: u64,
}

/// The nemesis and the state of its faults.
pub(crate) struct Nemesis {
    pub(crate) machines: BTreeMap<u64, Machine>,
    pub(crate) tally: FaultCounts,
    actions: Vec<(Duration, Action)>,
    next: usize,
    now: Duration,
    /// The last time that a process exited or started, or a link changed.
    moved_at: Duration,
    healing: bool,
    initial_nodes: usize,
    /// The active faults, each with the nodes recorded at its start.
    active: BTreeMap<(Kind, u32), (Effect, Vec<u64>)>,
    /// The pending power cuts: the node whose disk operations trigger it, and all nodes that lose
    /// power with it.
    cuts: BTreeMap<(Kind, u32), (u64, Vec<u64>)>,
    links: Links,
    rng: Rng,
    recorder: Arc<Recorder>,
    progress: Arc<Progress>,
    calls: Option<Arc<Calls>>,
    make: MachineFactory,
}

/// Creates the machine for a joining node.
type MachineFactory = Box<dyn Fn(&mut Sim<'_>, u64) -> anyhow::Result<Machine>>;

impl Nemesis {
    pub(crate) fn new(
        swarm: &Swarm,
        machines: BTreeMap<u64, Machine>,
        (recorder, progress): (Arc<Recorder>, Arc<Progress>),
        calls: Option<Arc<Calls>>,
        make: MachineFactory,
    ) -> Self {
        let mut rng = stream(swarm.seed, "nemesis");
        Self {
            initial_nodes: machines.len(),
            machines,
            tally: FaultCounts::default(),
            actions: schedule(swarm, &mut rng),
            next: 0,
            now: Duration::ZERO,
            moved_at: Duration::ZERO,
            healing: false,
            active: BTreeMap::new(),
            cuts: BTreeMap::new(),
            links: Links::new(swarm.latency),
            rng,
            recorder,
            progress,
            calls,
            make,
        }
    }

    /// Performs the actions that are due at `at` since the faults began. Returns whether the
    /// schedule is finished.
    ///
    /// # Errors
    /// Fails if a machine cannot be created.
    pub(crate) fn tick(&mut self, sim: &mut Sim<'_>, at: Duration) -> anyhow::Result<bool> {
        self.now = at;
        while let Some((due, action)) = self.actions.get(self.next).copied() {
            if due > at {
                return Ok(false);
            }
            self.next += 1;
            match action {
                Action::Begin(kind, number) => self.begin(sim, kind, number)?,
                Action::End(kind, number) => self.end(sim, kind, number)?,
            }
        }
        Ok(true)
    }

    /// Handles process exits and repairs, and restarts the processes that are due.
    ///
    /// # Errors
    /// Fails if a process exited and no fault explains it.
    pub(crate) fn supervise(&mut self, sim: &mut Sim<'_>, at: Duration) -> anyhow::Result<()> {
        self.now = at;
        self.finish_cuts(sim);
        let nodes: Vec<u64> = self.machines.keys().copied().collect();
        for node in nodes {
            let Some(machine) = self.machines.get_mut(&node) else {
                continue;
            };
            if machine.damaged && self.progress.observations.is_healed(node) {
                tracing::info!(node, "healed");
                machine.damaged = false;
                self.end_damage(sim, node)?;
            }

            let Some(machine) = self.machines.get_mut(&node) else {
                continue;
            };
            if let Some(why) = machine.host.take_end() {
                let again = machine.explains_exit(&why, at);
                let is_damage = DAMAGE_ERRORS.iter().any(|it| why.contains(it));
                let lost = machine.is_impostor() || machine.damaged && is_damage;
                anyhow::ensure!(
                    again || lost,
                    "node {node} exited, and no fault explains it: {why}"
                );
                tracing::info!(node, why, again, "exited unprompted");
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

    /// Returns the members with unrepaired corruption.
    pub(crate) fn damaged(&self) -> Vec<u64> {
        let damaged = self
            .machines
            .iter()
            .filter(|(_, machine)| machine.damaged && machine.stays());
        damaged.map(|(node, _)| *node).collect()
    }

    /// Heals all remaining faults.
    ///
    /// # Errors
    /// Fails if a key cannot be restored.
    pub(crate) fn heal_all(&mut self, sim: &mut Sim<'_>) -> anyhow::Result<()> {
        self.healing = true;
        let active: Vec<_> = self.active.keys().copied().collect();
        for (kind, number) in active {
            self.end(sim, kind, number)?;
        }
        let down: Vec<u64> = self.machines.keys().copied().collect();
        for node in down {
            self.start(sim, node);
        }
        Ok(())
    }

    /// Cuts and restores the power of all members at once, so that only durable data survives.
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
        let Some(effect) = self.choose(kind) else {
            return Ok(());
        };

        tracing::info!(kind = kind.name(), strike = ?effect, "begins");
        let nodes = effect.nodes(&self.machines);
        self.recorder.fault(kind.name(), Step::Start, &nodes);
        *self.tally.faults.entry(kind).or_default() += 1;
        if let Effect::Nodes(nodes) = &effect {
            for node in nodes {
                self.inject(sim, kind, *node)?;
            }
        }

        match kind {
            Kind::Power | Kind::PowerAll => self.begin_cut(sim, (kind, number), &nodes),
            Kind::HandOver => self
                .progress
                .membership
                .request(MembershipChange::TransferLeadership),
            Kind::Calls => self.disturb_calls(true),
            _ => {}
        }

        self.active.insert((kind, number), (effect, nodes));
        self.disturb(sim);
        Ok(())
    }

    fn end(&mut self, sim: &mut Sim<'_>, kind: Kind, number: u32) -> anyhow::Result<()> {
        let Some((effect, nodes)) = self.active.remove(&(kind, number)) else {
            return Ok(());
        };

        tracing::info!(kind = kind.name(), strike = ?effect, "ends");
        if let Some((_, nodes)) = self.cuts.remove(&(kind, number)) {
            // The node did not write enough to trigger the cut, so cut now.
            self.cut_power(sim, &nodes);
        }
        if let Effect::Nodes(nodes) = &effect {
            for node in nodes {
                self.heal(sim, kind, *node)?;
            }
        }

        if kind == Kind::Calls {
            self.disturb_calls(false);
        }
        let damaged = self.damaged();
        if matches!(kind, Kind::Corrupt | Kind::Rot) && nodes.iter().any(|it| damaged.contains(it))
        {
            // The fault lasts until the node has repaired its files.
            self.active.insert((kind, number), (effect, nodes));
            return Ok(());
        }

        self.disturb(sim);
        self.recorder.fault(kind.name(), Step::Stop, &nodes);
        Ok(())
    }

    /// Ends the corruption faults of a node that is repaired or no longer a member.
    fn end_damage(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        let of_node = |((kind, _), (_, nodes)): &(&(Kind, u32), &(Effect, Vec<u64>))| {
            matches!(kind, Kind::Corrupt | Kind::Rot) && nodes.contains(&node)
        };
        let over: Vec<_> = self
            .active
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

    fn inject(&mut self, sim: &mut Sim<'_>, kind: Kind, node: u64) -> anyhow::Result<()> {
        match kind {
            Kind::Member => {
                let machine = (self.make)(sim, node)?;
                self.machines.insert(node, machine);
                let votes = self.rng.random_range(0..4) > 0;
                let role = if votes {
                    JoinRole::Voter
                } else {
                    JoinRole::Learner
                };
                self.progress
                    .membership
                    .request(MembershipChange::Join(node, role));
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
                    machine.allow_exit(FULL_ERROR, Duration::MAX);
                    machine.disk.limit_space(Some(room));
                }
            }
            Kind::Sync => {
                let after = self.rng.random_range(0..20);
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.allow_exit(SYNC_ERROR, Duration::MAX);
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

    /// Cuts the power of these nodes, either now or after a few more disk operations by one of
    /// them, so that the cut can fall between a write and its sync.
    fn begin_cut(&mut self, sim: &mut Sim<'_>, fault: (Kind, u32), nodes: &[u64]) {
        let steps = self.rng.random_range(STEPS);
        let trigger_node = nodes.choose(&mut self.rng).copied();
        match trigger_node.and_then(|node| self.machines.get(&node)) {
            Some(machine) if steps > 0 && machine.runs() => {
                machine.disk.cut_power_after(steps);
                let cut = (trigger_node.unwrap_or_default(), nodes.to_vec());
                self.cuts.insert(fault, cut);
            }
            _ => self.cut_power(sim, nodes),
        }
    }

    /// Stops the machines whose disks have lost power, together with those that share the cut.
    fn finish_cuts(&mut self, sim: &mut Sim<'_>) {
        let machines = &self.machines;
        let is_gone = |trigger_node: u64| {
            let machine = machines.get(&trigger_node);
            machine.is_some_and(|machine| machine.disk.is_without_power())
        };
        let gone = self
            .cuts
            .extract_if(.., |_, (trigger_node, _)| is_gone(*trigger_node));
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

    fn heal(&mut self, sim: &mut Sim<'_>, kind: Kind, node: u64) -> anyhow::Result<()> {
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
                    machine.allow_exit(FULL_ERROR, self.now + EXIT_GRACE);
                    machine.disk.limit_space(None);
                }
            }
            Kind::Key => self.give_keys(sim, node)?,
            // If the sync did fail, the process has exited and is restarted automatically.
            Kind::Sync => {
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.allow_exit(SYNC_ERROR, self.now + EXIT_GRACE);
                    machine.disk.fail_sync_after(u64::MAX);
                    machine.sync_fails = false;
                }
            }
            // At the end of the run, the last node to join may stay.
            Kind::Member if !self.healing => self.leave(node),
            // A node repairs its own files.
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

    /// Restarts a node with wrong log keys, or none.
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
        // Stop first, so that a pending disk fault does not hit the write that restores the keys.
        self.stop(sim, node, None);
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.give_keys()?;
        }
        self.start(sim, node);
        Ok(())
    }

    /// Restarts a node under its old ID with a different data directory. Peers recognize an older
    /// copy by a start that it does not remember, so one is only used if all have heard of that
    /// start.
    fn wipe(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        let peers_informed = self.now > self.moved_at + INFORMED_AFTER;
        self.stop(sim, node, None);
        if let Some(machine) = self.machines.get_mut(&node) {
            let older = machine.lose_folder(peers_informed)?;
            tracing::info!(node, older, "lost its directory");
        }

        self.progress.observations.mark_impostor(node);
        self.progress.membership.lose(node);
        self.tally.nodes_lost += 1;
        self.start(sim, node);
        Ok(())
    }

    /// Removes a member permanently.
    fn leave(&mut self, node: u64) {
        if self.machines.get_mut(&node).is_some_and(Machine::leave) {
            self.progress
                .membership
                .request(MembershipChange::Leave(node));
        }
    }

    /// Removes a node that can never run again.
    fn lose(&mut self, node: u64) {
        if self.machines.get_mut(&node).is_some_and(Machine::lose) {
            self.progress.membership.lose(node);
            self.tally.nodes_lost += 1;
        }
    }

    /// Corrupts a node's files in one or more places.
    fn corrupt(&mut self, node: u64) {
        let Some(machine) = self.machines.get_mut(&node) else {
            return;
        };
        let changed = machine.corrupt(&mut self.rng);
        self.tally.corruptions += changed;
        if changed > 0 {
            self.progress.observations.watch(node);
        }
    }

    /// Kills a process and, with `crash`, cuts its machine's power.
    fn stop(&mut self, sim: &mut Sim<'_>, node: u64, crash: Option<&Crash>) {
        self.moved_at = self.now;
        let Some(machine) = self.machines.get_mut(&node) else {
            return;
        };
        self.tally.crashes += u64::from(machine.stop(sim, crash));
        self.tally.power_cuts += u64::from(crash.is_some());
        self.progress.observations.gone(node);
    }

    /// Starts a stopped node, unless a fault still keeps it down.
    fn start(&mut self, sim: &mut Sim<'_>, node: u64) {
        let held_down = self.active.iter().any(|((kind, _), (effect, _))| {
            let kind_keeps = matches!(kind, Kind::Kill | Kind::Power | Kind::PowerAll);
            kind_keeps && matches!(effect, Effect::Nodes(nodes) if nodes.contains(&node))
        });
        let Some(machine) = self.machines.get_mut(&node) else {
            return;
        };

        machine.restart_at = None;
        if !held_down && machine.start(sim) {
            self.moved_at = self.now;
        }
    }

    /// Applies all active network faults to the links.
    fn disturb(&mut self, sim: &Sim<'_>) {
        self.moved_at = self.now;
        let active = self.active.iter();
        let faults = active.map(|((kind, _), (effect, _))| (*kind, effect));
        self.links.apply(sim, faults);
    }
}
