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
use crate::calls::CallProxy;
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
/// The drift of a clock that has stopped.
const CLOCK_RATE_STOPPED: i64 = -1_000_000;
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
/// A node's message if a sync has failed in a background task. It exits at its next write.
const EARLIER_ERROR: &str = "an earlier write to the ledger failed";
/// A node's messages for corruption at startup that it cannot repair.
const DAMAGE_ERRORS: [&str; 2] = ["is damaged", "no marker can be read"];
/// The number of disk operations before a node's power is cut. Each command takes several.
const STEPS_BEFORE_POWER_CUT: Range<u64> = 0..40;
/// The free bytes on a full disk. The node's reserve is in the middle of this range.
const FULL_DISK_FREE_BYTES: Range<usize> = 0..400_000;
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
    changed_at: Duration,
    healing: bool,
    initial_nodes: usize,
    active: BTreeMap<FaultId, ActiveFault>,
    cuts: BTreeMap<FaultId, PendingPowerCut>,
    links: Links,
    rng: Rng,
    recorder: Arc<Recorder>,
    progress: Arc<Progress>,
    calls: Option<Arc<CallProxy>>,
    create_machine: MachineFactory,
}

/// A fault's kind, and its number among the faults of that kind.
type FaultId = (Kind, u32);

struct ActiveFault {
    effect: Effect,
    /// The nodes recorded at its start.
    nodes: Vec<u64>,
}

struct PendingPowerCut {
    /// The node whose disk operations trigger the cut.
    trigger_node: u64,
    /// All nodes that lose power with it.
    nodes: Vec<u64>,
}

/// Creates the machine for a joining node.
type MachineFactory = Box<dyn Fn(&mut Sim<'_>, u64) -> anyhow::Result<Machine>>;

impl Nemesis {
    pub(crate) fn new(
        swarm: &Swarm,
        machines: BTreeMap<u64, Machine>,
        recorder: Arc<Recorder>,
        progress: Arc<Progress>,
        calls: Option<Arc<CallProxy>>,
        create_machine: MachineFactory,
    ) -> Self {
        let mut rng = stream(swarm.seed, "nemesis");
        Self {
            initial_nodes: machines.len(),
            machines,
            tally: FaultCounts::default(),
            actions: schedule(swarm, &mut rng),
            next: 0,
            now: Duration::ZERO,
            changed_at: Duration::ZERO,
            healing: false,
            active: BTreeMap::new(),
            cuts: BTreeMap::new(),
            links: Links::new(swarm.latency),
            rng,
            recorder,
            progress,
            calls,
            create_machine,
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
            if let Some(why) = machine.host.take_exit_reason() {
                let may_restart = machine.explains_exit(&why, at);
                let is_damage = DAMAGE_ERRORS.iter().any(|message| why.contains(message));
                let lost = machine.is_impostor() || machine.damaged && is_damage;
                anyhow::ensure!(
                    may_restart || lost,
                    "node {node} exited, and no fault explains it: {why}"
                );

                tracing::info!(node, why, again = may_restart, "exited unprompted");
                if may_restart {
                    let after = self.rng.random_range(RESTART_AFTER_MS);
                    machine.restart_at = Some(at + Duration::from_millis(after));
                }

                self.stop(sim, node, None);
                if !may_restart {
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
        self.machines
            .iter()
            .filter(|(_, machine)| machine.damaged && machine.is_member())
            .map(|(node, _)| *node)
            .collect()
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

        let nodes: Vec<u64> = self.machines.keys().copied().collect();
        for node in nodes {
            self.start(sim, node);
        }
        Ok(())
    }

    /// Cuts and restores the power of all members at once, so that only durable data survives.
    pub(crate) fn cut_all(&mut self, sim: &mut Sim<'_>) {
        let staying = self
            .machines
            .iter()
            .filter(|(_, machine)| machine.is_member());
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
            Kind::Calls => self.set_call_faults(true),
            _ => {}
        }

        self.active
            .insert((kind, number), ActiveFault { effect, nodes });
        self.update_links(sim);
        Ok(())
    }

    fn end(&mut self, sim: &mut Sim<'_>, kind: Kind, number: u32) -> anyhow::Result<()> {
        let Some(ActiveFault { effect, nodes }) = self.active.remove(&(kind, number)) else {
            return Ok(());
        };

        tracing::info!(kind = kind.name(), strike = ?effect, "ends");
        if let Some(cut) = self.cuts.remove(&(kind, number)) {
            // The node did not write enough to trigger the cut, so cut now.
            self.cut_power(sim, &cut.nodes);
        }
        if let Effect::Nodes(nodes) = &effect {
            for node in nodes {
                self.heal(sim, kind, *node)?;
            }
        }

        if kind == Kind::Calls {
            self.set_call_faults(false);
        }

        let damaged = self.damaged();
        if matches!(kind, Kind::Corrupt | Kind::Rot)
            && nodes.iter().any(|node| damaged.contains(node))
        {
            // The fault lasts until the node has repaired its files.
            self.active
                .insert((kind, number), ActiveFault { effect, nodes });
            return Ok(());
        }

        self.update_links(sim);
        self.recorder.fault(kind.name(), Step::Stop, &nodes);
        Ok(())
    }

    /// Ends the corruption faults of a node that is repaired or no longer a member.
    fn end_damage(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        let finished: Vec<FaultId> = self
            .active
            .iter()
            .filter(|((kind, _), fault)| {
                matches!(kind, Kind::Corrupt | Kind::Rot) && fault.nodes.contains(&node)
            })
            .map(|(id, _)| *id)
            .collect();

        for (kind, number) in finished {
            self.end(sim, kind, number)?;
        }
        Ok(())
    }

    fn set_call_faults(&self, faults_enabled: bool) {
        if let Some(calls) = &self.calls {
            calls.set_faults_enabled(faults_enabled);
        }
    }

    fn inject(&mut self, sim: &mut Sim<'_>, kind: Kind, node: u64) -> anyhow::Result<()> {
        match kind {
            Kind::Member => {
                let machine = (self.create_machine)(sim, node)?;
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
                let offset = self.rng.random_range(-CLOCK_OFF_MAX..=CLOCK_OFF_MAX);
                if let Some(machine) = self.machines.get(&node) {
                    machine.host.set_offset(offset);
                }
            }
            Kind::ClockFar => {
                let far = self.rng.random_range(CLOCK_FAR);
                let offset = if self.rng.random() { far } else { -far };
                if let Some(machine) = self.machines.get(&node) {
                    machine.host.set_offset(offset);
                }
            }
            Kind::ClockRate => {
                let is_stopped = self.rng.random_range(0..3) == 0;
                let drift = self.rng.random_range(-CLOCK_RATE_MAX..=CLOCK_RATE_MAX);
                if let Some(machine) = self.machines.get(&node) {
                    machine.host.set_rate(if is_stopped {
                        CLOCK_RATE_STOPPED
                    } else {
                        drift
                    });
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
                let free_bytes = self.rng.random_range(FULL_DISK_FREE_BYTES);
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.allow_exit(FULL_ERROR, Duration::MAX);
                    machine.disk.limit_space(Some(free_bytes));
                }
            }
            Kind::Sync => {
                let after = self.rng.random_range(0..20);
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.allow_exit(SYNC_ERROR, Duration::MAX);
                    machine.allow_exit(EARLIER_ERROR, Duration::MAX);
                    machine.disk.fail_sync_after(after);
                    machine.sync_fails = true;
                }
            }
            Kind::Calls
            | Kind::Cut
            | Kind::HandOver
            | Kind::Hold
            | Kind::OneWay
            | Kind::Partial
            | Kind::Power
            | Kind::PowerAll
            | Kind::Slow => {}
        }
        Ok(())
    }

    /// Cuts the power of these nodes, either now or after a few more disk operations by one of
    /// them, so that the cut can fall between a write and its sync.
    fn begin_cut(&mut self, sim: &mut Sim<'_>, fault: FaultId, nodes: &[u64]) {
        let steps = self.rng.random_range(STEPS_BEFORE_POWER_CUT);
        if let Some(&trigger_node) = nodes.choose(&mut self.rng)
            && let Some(machine) = self.machines.get(&trigger_node)
            && steps > 0
            && machine.is_running()
        {
            machine.disk.cut_power_after(steps);
            let cut = PendingPowerCut {
                trigger_node,
                nodes: nodes.to_vec(),
            };
            self.cuts.insert(fault, cut);
        } else {
            self.cut_power(sim, nodes);
        }
    }

    /// Stops the machines whose disks have lost power, together with those that share the cut.
    fn finish_cuts(&mut self, sim: &mut Sim<'_>) {
        let machines = &self.machines;
        let has_lost_power = |trigger_node: u64| {
            let machine = machines.get(&trigger_node);
            machine.is_some_and(|machine| machine.disk.is_without_power())
        };
        let triggered: Vec<_> = self
            .cuts
            .extract_if(.., |_, cut| has_lost_power(cut.trigger_node))
            .collect();

        for (_, cut) in triggered {
            self.cut_power(sim, &cut.nodes);
        }
    }

    fn cut_power(&mut self, sim: &mut Sim<'_>, nodes: &[u64]) {
        for node in nodes {
            let machine = self.machines.get(node);
            let last_pending =
                machine.and_then(|machine| machine.disk.pending().len().checked_sub(1));
            let crash = match (self.rng.random_range(0..5), last_pending) {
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
            Kind::Key => self.restore_keys(sim, node)?,
            // If the sync did fail, the process has exited and is restarted automatically.
            Kind::Sync => {
                if let Some(machine) = self.machines.get_mut(&node) {
                    machine.allow_exit(SYNC_ERROR, self.now + EXIT_GRACE);
                    machine.allow_exit(EARLIER_ERROR, self.now + EXIT_GRACE);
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
            | Kind::Partial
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

    fn restore_keys(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        if !self.machines.get(&node).is_some_and(Machine::lacks_keys) {
            return Ok(());
        }

        // Stop first, so that a pending disk fault does not hit the write that restores the keys.
        self.stop(sim, node, None);
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.restore_keys()?;
        }
        self.start(sim, node);
        Ok(())
    }

    /// Restarts a node under its old ID with a different data directory. Peers recognize an older
    /// copy by a start that it does not remember, so one is only used if all have heard of that
    /// start.
    fn wipe(&mut self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<()> {
        let peers_informed = self.now > self.changed_at + INFORMED_AFTER;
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
        self.changed_at = self.now;
        let Some(machine) = self.machines.get_mut(&node) else {
            return;
        };

        if machine.stop(sim, crash) {
            self.tally.crashes += 1;
        }
        if crash.is_some() {
            self.tally.power_cuts += 1;
        }
        self.progress.observations.record_exit(node);
    }

    /// Starts a stopped node, unless a fault still keeps it down.
    fn start(&mut self, sim: &mut Sim<'_>, node: u64) {
        let held_down = self.active.iter().any(|((kind, _), fault)| {
            matches!(kind, Kind::Kill | Kind::Power | Kind::PowerAll)
                && matches!(&fault.effect, Effect::Nodes(nodes) if nodes.contains(&node))
        });
        let Some(machine) = self.machines.get_mut(&node) else {
            return;
        };

        machine.restart_at = None;
        if !held_down && machine.start(sim) {
            self.changed_at = self.now;
        }
    }

    /// Applies all active network faults to the links.
    fn update_links(&mut self, sim: &Sim<'_>) {
        self.changed_at = self.now;
        let faults = self
            .active
            .iter()
            .map(|((kind, _), fault)| (*kind, &fault.effect));
        self.links.apply(sim, faults);
    }
}
