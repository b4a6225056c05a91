//! Runs one seed from start to verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, ensure};
use candor_jepsen::check::{self, CheckResult, Coverage, Requirements, Run, Verdict};
use candor_jepsen::expiry::EXPIRING;
use candor_jepsen::history::EventKind;
use candor_jepsen::recording::{Recorder, Recording, RunFiles, TIMEOUT, complete_lines};
use candor_ledger::signature::SigningKeys;
use candor_node::api::tokens::Tokens;
use candor_node::config::Config;
use candor_node::env::Disk as _;
use candor_node::env::sim::{MemoryObjects, SimDisk};
use candor_node::node::run_with_inspector;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use serde::{Deserialize, Serialize};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use turmoil::Sim;

use crate::agreement::{self, LedgerAgreement};
use crate::archive::Archive;
use crate::calls::CallProxy;
use crate::clock::{Clock, EPOCH};
use crate::cluster::{self, ACTOR, CLIENT_PORT, ClientHost, HTTP_PORT, NAME, PEER_PORT, Progress};
use crate::host::{Host, address, name};
use crate::machine::{Machine, ORIGIN};
use crate::nemesis::{FaultCounts, Nemesis, RESERVE};
use crate::raft::RaftChecker;
use crate::regions;
use crate::streams::stream;
use crate::swarm::{Kind, Overrides, Swarm};

const TICK: Duration = Duration::from_millis(1);
/// The continuous invariants are checked once in this many ticks.
const CHECK_EVERY_TICKS: u32 = 50;
/// The fault-free period at the end, during which the clients keep running.
const QUIET_PERIOD: Duration = Duration::from_secs(20);
/// The timeout for all corruption to be repaired after the last fault.
const REPAIR_TIMEOUT: Duration = Duration::from_mins(1);
/// The maximum duration of a run beyond its faults.
const EXTRA_TIME_MAX: Duration = Duration::from_mins(4);
/// The recovery bound. In the simulation a lost packet is not retransmitted and breaks its
/// connection, so a healed link carries nothing until both ends have noticed.
const RECOVERY: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RunArguments {
    /// The seed that determines the entire run.
    #[arg(required = true)]
    pub(crate) seed: Option<u64>,
    #[command(flatten)]
    pub(crate) overrides: Overrides,
    /// Enable only the faults given with `--with`.
    #[arg(long)]
    pub(crate) only_listed: bool,
    /// State budget of the linearizability search, per key.
    #[arg(long, default_value_t = check::Plan::STATES_MAX)]
    pub(crate) states: usize,
    /// Log filter for the nodes and harness, such as `info` or `trace,turmoil=info`. Times are
    /// simulated.
    #[arg(long, default_value = "off")]
    pub(crate) log: String,
    /// Store the run in this directory, for `candor-jepsen check`.
    #[arg(long)]
    pub(crate) store: Option<PathBuf>,
}

/// The JSON report of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) nodes: u64,
    pub(crate) clients: u64,
    /// The enabled faults.
    pub(crate) kinds: Vec<Kind>,
    pub(crate) simulated_ms: u64,
    pub(crate) operations: u64,
    pub(crate) answered: u64,
    pub(crate) entries: u64,
    pub(crate) expiries: u64,
    pub(crate) archived_objects: u64,
    pub(crate) leader_changes: u64,
    pub(crate) tally: FaultCounts,
    /// Digest of the history and the ledger.
    pub(crate) digest: String,
    pub(crate) covered: Coverage,
    /// The violations; empty in a valid run.
    pub(crate) wrong: Vec<String>,
}

/// Runs a seed and prints its report as one line of JSON. Returns whether the run is valid.
///
/// # Errors
/// Fails if the harness fails.
pub(crate) fn run(arguments: &RunArguments) -> anyhow::Result<bool> {
    let seed = arguments.seed.context("a seed is required")?;
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    let clock = Clock::default();

    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::try_new(&arguments.log)?)
        .with_timer(SimulatedTime(clock.clone()))
        .with_ansi(false)
        .with_writer(std::io::stdout)
        .init();

    let mut swarm = Swarm::from_seed(seed, &arguments.overrides);
    swarm.states = arguments.states;
    if arguments.only_listed {
        let named = &arguments.overrides.with;
        swarm.faults.retain(|kind| named.contains(kind));
    }

    tracing::info!(?swarm, "begins");
    let (report, stored) = simulate(&swarm, &clock, arguments.store.clone())?;
    println!("{}", serde_json::to_string(&report)?);
    if let Some(folder) = stored {
        // Use standard error, because the path varies and standard output must be deterministic.
        eprintln!("stored in {}", folder.display());
    }
    Ok(report.wrong.is_empty())
}

fn simulate(
    swarm: &Swarm,
    clock: &Clock,
    store: Option<PathBuf>,
) -> anyhow::Result<(Report, Option<PathBuf>)> {
    let archive = Archive::new(swarm);
    let world = World::new(swarm, clock, &archive)?;
    let calls = world.calls.clone();
    let progress = Arc::new(Progress::default());
    let recorder = {
        let clock = clock.clone();
        Arc::new(Recorder::new(move || clock.now()))
    };

    let mut sim = network(swarm);
    let mut machines = BTreeMap::new();
    for node in 1..=swarm.nodes {
        machines.insert(node, world.machine(&mut sim, node)?);
    }

    regions::spread(&sim, swarm);

    let client_host = ClientHost {
        swarm: swarm.clone(),
        clock: clock.clone(),
        calls: calls.clone(),
        keys: world.keys.key_set().clone(),
        recorder: Arc::clone(&recorder),
        progress: Arc::clone(&progress),
    };
    sim.client(NAME, async move { Ok(client_host.run().await?) });

    let create_machine = Box::new(move |sim: &mut Sim<'_>, node| world.machine(sim, node));
    let mut nemesis = Nemesis::new(
        swarm,
        machines,
        Arc::clone(&recorder),
        Arc::clone(&progress),
        calls,
        create_machine,
    );
    let mut invariants = Invariants::default();
    let result = drive(
        &mut sim,
        swarm,
        clock,
        &progress,
        &archive,
        &mut nemesis,
        &mut invariants,
    );

    let recording = recorder.finish();
    let store_requested = store.is_some();
    let folder = store.unwrap_or_else(|| {
        std::env::temp_dir().join(format!("candor-sim-{}-{}", swarm.seed, std::process::id()))
    });
    let run = store_run(swarm, &progress, &nemesis, &recording, &folder)?;
    let (covered, violations) = match result {
        Ok(()) => run_checkers(swarm, &run),
        Err(error) => (Coverage::default(), vec![format!("{error:#}")]),
    };

    let keep = store_requested || !violations.is_empty();
    if !keep {
        std::fs::remove_dir_all(&folder).ok();
    }

    let report = Report {
        seed: swarm.seed,
        nodes: swarm.nodes,
        clients: swarm.clients,
        kinds: swarm.faults.iter().copied().collect(),
        simulated_ms: u64::try_from(sim.elapsed().as_millis())?,
        operations: count_invocations(&recording),
        answered: count_responses(&recording),
        entries: u64::try_from(invariants.ledger.len())?,
        expiries: u64::try_from(progress.expiries.load(Ordering::SeqCst))?,
        archived_objects: u64::try_from(archive.objects.names().len())?,
        leader_changes: u64::try_from(progress.observations.leaders.changes())?,
        tally: FaultCounts {
            membership_changes: progress.membership.done(),
            ..nemesis.tally.clone()
        },
        digest: digest(&recording, &run),
        covered,
        wrong: violations,
    };
    Ok((report, keep.then_some(folder)))
}

/// Builds the simulated network, without any hosts.
fn network(swarm: &Swarm) -> Sim<'static> {
    turmoil::Builder::new()
        .rng_seed(swarm.seed)
        .epoch(UNIX_EPOCH + EPOCH)
        .tick_duration(TICK)
        .simulation_duration(swarm.length + EXTRA_TIME_MAX + EXTRA_TIME_MAX)
        .min_message_latency(Duration::ZERO)
        .max_message_latency(swarm.latency)
        .tcp_capacity(1 << 16)
        .enable_random_order()
        .build()
}

/// Runs the checkers. Returns the coverage and the findings of those that did not pass.
fn run_checkers(swarm: &Swarm, run: &Run) -> (Coverage, Vec<String>) {
    let check_results = check::check_all(run);
    let failed = check_results
        .iter()
        .filter(|check_result| check_result.verdict != Verdict::True);
    let findings = failed
        .map(format_result)
        .chain(regions::find_stall(swarm, run));
    (Coverage::of(run, &check_results), findings.collect())
}

/// The invariants that are checked continuously.
#[derive(Default)]
struct Invariants {
    ledger: LedgerAgreement,
    raft: RaftChecker,
}

/// Steps the simulation until the client host is done.
fn drive(
    sim: &mut Sim<'_>,
    swarm: &Swarm,
    clock: &Clock,
    progress: &Progress,
    archive: &Archive,
    nemesis: &mut Nemesis,
    invariants: &mut Invariants,
) -> anyhow::Result<()> {
    let mut initialized_at = None;
    let mut recovery: Option<Recovery> = None;
    for tick in 0_u32.. {
        let finished = sim.step().map_err(|error| anyhow!("{error}"))?;
        let now = sim.elapsed();
        clock.advance(now);
        if finished {
            return check_names_are_gone(swarm, nemesis, progress);
        }

        ensure!(now < swarm.length + EXTRA_TIME_MAX, "the run did not end");
        if initialized_at.is_none() && progress.initialized.load(Ordering::SeqCst) {
            initialized_at = Some(now);
            if swarm.faults.contains(&Kind::Wipe) {
                // Restart all nodes, so that each has an older copy of its directory that peers can
                // recognize as stale.
                nemesis.cut_all(sim);
            }
        }

        let since = now.saturating_sub(initialized_at.unwrap_or(now));
        archive.tick(since);
        nemesis.supervise(sim, since)?;
        if let Some(recovery) = &mut recovery {
            if recovery.is_complete(sim, nemesis)? {
                progress.may_stop.store(true, Ordering::SeqCst);
            }
        } else if initialized_at.is_some() {
            let lost = nemesis.tally.nodes_lost;
            let done = nemesis.tick(sim, since)?;
            if done && since >= swarm.length {
                nemesis.heal_all(sim)?;
                recovery = Some(Recovery {
                    healed_at: now,
                    cut_at: None,
                });
            }
            if nemesis.tally.nodes_lost > lost {
                // Inspect the wiped nodes now; their old state is only visible until they restart.
                check_invariants(nemesis, progress, invariants)?;
            }
        }

        if tick % CHECK_EVERY_TICKS == 0 {
            check_invariants(nemesis, progress, invariants)?;
        }
    }
    Ok(())
}

/// The phase after all faults.
struct Recovery {
    healed_at: Duration,
    /// The time of the final power cut of all nodes, which discards everything that is not durable.
    cut_at: Option<Duration>,
}

impl Recovery {
    /// Whether the cluster has been healthy for long enough.
    fn is_complete(&mut self, sim: &mut Sim<'_>, nemesis: &mut Nemesis) -> anyhow::Result<bool> {
        let now = sim.elapsed();
        let damaged = nemesis.damaged();
        ensure!(
            damaged.is_empty() || now < self.healed_at + REPAIR_TIMEOUT,
            "node {damaged:?} did not repair its files"
        );

        if self.cut_at.is_none() && damaged.is_empty() {
            nemesis.cut_all(sim);
            self.cut_at = Some(now);
        }
        Ok(self.cut_at.is_some_and(|at| now >= at + QUIET_PERIOD))
    }
}

fn check_invariants(
    nemesis: &Nemesis,
    progress: &Progress,
    invariants: &mut Invariants,
) -> anyhow::Result<()> {
    let serving = progress.observations.serving();
    let Invariants { ledger, raft } = invariants;
    for (node, machine) in &nemesis.machines {
        if machine.is_impostor() {
            raft.check_impostor(*node, &machine.host)?;
        }
        if serving.contains(node) && !machine.damaged {
            ledger.check(*node, &machine.disk)?;
        } else {
            ledger.forget(*node);
        }
    }

    let members = nemesis
        .machines
        .iter()
        .filter(|(_, machine)| !machine.is_impostor());
    raft.check(members.map(|(node, machine)| (*node, &machine.host)))?;
    if let Some(violation) = progress.observations.violation() {
        return Err(anyhow!(violation));
    }

    if progress.settled.load(Ordering::SeqCst) > 0 {
        let members = progress.membership.members();
        let disks = nemesis
            .machines
            .iter()
            .filter(|(node, _)| members.contains(node))
            .map(|(node, machine)| (*node, &machine.disk));
        *progress.compared.lock() = Some(agreement::compare(disks));
    }
    Ok(())
}

/// Checks that no member's file has a name or a value that has expired.
fn check_names_are_gone(
    swarm: &Swarm,
    nemesis: &Nemesis,
    progress: &Progress,
) -> anyhow::Result<()> {
    // A misdirected write can copy a name to a place that no node ever reads.
    let corrupts = [Kind::Corrupt, Kind::Rot];
    if !swarm.has_expiry || corrupts.iter().any(|kind| swarm.faults.contains(kind)) {
        return Ok(());
    }

    let members = progress.membership.members();
    for (node, machine) in &nemesis.machines {
        if members.contains(node)
            && let Some(file) = agreement::file_with(&machine.disk, EXPIRING)?
        {
            return Err(anyhow!(
                "`{file}` of node {node} has something that has expired"
            ));
        }
    }
    Ok(())
}

/// The state shared by all machines of a run.
struct World {
    swarm: Swarm,
    clock: Clock,
    /// The proxy for calls, if the run has request-level faults.
    calls: Option<Arc<CallProxy>>,
    archive: Arc<MemoryObjects>,
    keys: SigningKeys,
}

impl World {
    fn new(swarm: &Swarm, clock: &Clock, archive: &Archive) -> anyhow::Result<Self> {
        let calls = if swarm.faults.contains(&Kind::Calls) {
            Some(Arc::new(CallProxy::new(stream(swarm.seed, "calls"))))
        } else {
            None
        };

        let mut rng = stream(swarm.seed, "log keys");
        let fill = &mut |bytes: &mut [u8]| rng.fill_bytes(bytes);
        Ok(Self {
            swarm: swarm.clone(),
            clock: clock.clone(),
            calls,
            archive: Arc::clone(&archive.objects),
            keys: SigningKeys::generate(ORIGIN, fill)?,
        })
    }

    /// Creates a machine whose node starts on the next tick.
    fn machine(&self, sim: &mut Sim<'_>, node: u64) -> anyhow::Result<Machine> {
        let disk = SimDisk::new();
        let random = stream(self.swarm.seed, &name(node));
        let clock = self.clock.clone();
        let calls = self.calls.clone();
        let host = Host::new(disk.clone(), clock, calls, self.archive.clone(), random);
        let config = config(&self.swarm, node)?;
        let tokens = Tokens::parse(&cluster::tokens())?;
        let machine = Machine::new(node, host.clone(), disk);
        machine.put_keys(self.keys.to_secret_text().as_bytes())?;

        sim.host(name(node), move || {
            let host = host.clone();
            let config = config.clone();
            let tokens = tokens.clone();
            async move {
                let inspected = host.clone();
                let on_start = move |inspector| inspected.set_inspector(inspector);
                let stop = std::future::pending();
                let run = run_with_inspector(host.clone(), config, tokens, stop, on_start);
                let why = match run.await {
                    Ok(()) => "it stopped".to_owned(),
                    Err(error) => format!("{error:#}"),
                };
                host.end(why);

                // The driver removes the process at the end of the tick.
                std::future::pending().await
            }
        });
        Ok(machine)
    }
}

fn config(swarm: &Swarm, node: u64) -> anyhow::Result<Config> {
    let client = address(node, CLIENT_PORT);
    let peer = address(node, PEER_PORT);
    let http = address(node, HTTP_PORT);
    let Swarm {
        seal_every_ms,
        heartbeat_ms,
        purge_bytes,
        ..
    } = swarm;
    let timers = if swarm.round_trip.is_some() {
        String::new()
    } else {
        let min = heartbeat_ms * 5;
        let max = heartbeat_ms * 10;
        format!("heartbeat_ms = {heartbeat_ms}\nelection_min_ms = {min}\nelection_max_ms = {max}\n")
    };

    // No entry file of a run is ever complete, so only values move.
    let archive = swarm.values_after_s.map_or(String::new(), |after_s| {
        format!(
            "[archive]\nlocation = \"simulated\"\nvalues_after_s = {after_s}\n\
             [values]\nindex_pending_max = 4\n"
        )
    });

    let text = format!(
        "[node]\nid = {node}\nfolder = \"simulated\"\n\
         [listen]\nclient = \"{client}\"\npeer = \"{peer}\"\nhttp = \"{http}\"\n\
         [keys]\ntokens = \"simulated\"\n\
         [sealing]\ninterval_ms = {seal_every_ms}\nmax_silence_ms = 5000\n\
         [raft]\n{timers}purge_bytes = {purge_bytes}\n\
         [verifier]\npause_s = 2\n\
         [access]\ntrail = false\n\
         [limits]\ndisk_reserve_bytes = {RESERVE}\n\
         {archive}"
    );
    Config::parse(&text).with_context(|| text.clone())
}

/// Stores the run and reads it back, as `candor-jepsen check` would.
fn store_run(
    swarm: &Swarm,
    progress: &Progress,
    nemesis: &Nemesis,
    recording: &Recording,
    folder: &std::path::Path,
) -> anyhow::Result<Run> {
    let members = progress.membership.members();
    let policy = progress.policy.lock().clone();

    // Store a run that failed before settling without truncating it.
    let settled = match progress.settled.load(Ordering::SeqCst) {
        0 => usize::MAX,
        size => size,
    };

    let mut chains = BTreeMap::new();
    for node in &members {
        if let Some(machine) = nemesis.machines.get(node) {
            let mut chain = chain(&machine.disk)?;
            chain.truncate(settled);
            chains.insert(*node, chain);
        }
    }

    let stored = RunFiles {
        plan: &plan(swarm, &members),
        recording,
        policy: &policy,
        chains,
        // Removed nodes' files were checked continuously instead.
        left: BTreeMap::new(),
    };
    stored.write(folder)?;
    Ok(Run::read(folder)?)
}

fn chain(disk: &SimDisk) -> anyhow::Result<Vec<Vec<u8>>> {
    let mut lines = Vec::new();
    for file in agreement::files(disk)? {
        let bytes = disk.read(&file)?.unwrap_or_default();
        lines.extend(complete_lines(&bytes).map(<[u8]>::to_vec));
    }
    Ok(lines)
}

fn plan(swarm: &Swarm, members: &BTreeSet<u64>) -> check::Plan {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let kinds = ["get", "set"].map(|kind| (kind.to_owned(), 1));
    let clocks = [Kind::Clock, Kind::ClockFar, Kind::ClockRate];
    let has_clock_faults = clocks.iter().any(|kind| swarm.faults.contains(kind));

    check::Plan {
        seed: swarm.seed,
        nodes: members.iter().copied().collect(),
        left: Vec::new(),
        concurrency: swarm.clients,
        timeout_ms: millis(TIMEOUT),
        clock_error_ms: if has_clock_faults { 4_000 } else { 10 },
        recovery_ms: millis(RECOVERY),
        states_max: swarm.states,
        actors: vec![ACTOR.to_owned()],
        demands: Requirements {
            // A cluster that is rarely available, or far apart, completes few operations.
            ok: if swarm.round_trip.is_some() {
                50
            } else {
                200 / (1 + swarm.pace)
            },
            ok_of: BTreeMap::from(kinds),
            ok_during: BTreeMap::new(),
        },
    }
}

fn format_result(check_result: &CheckResult) -> String {
    let name = &check_result.checker;
    format!(
        "{name}: {} {:?}",
        check_result.verdict, check_result.findings
    )
}

fn count_invocations(recording: &Recording) -> u64 {
    count(recording, |kind| matches!(kind, EventKind::Invoke(_)))
}

fn count_responses(recording: &Recording) -> u64 {
    count(recording, |kind| matches!(kind, EventKind::Ok { .. }))
}

fn count(recording: &Recording, predicate: impl Fn(&EventKind) -> bool) -> u64 {
    let counted = recording
        .history
        .events
        .iter()
        .filter(|event| predicate(&event.kind))
        .count();
    u64::try_from(counted).unwrap_or(u64::MAX)
}

fn digest(recording: &Recording, run: &Run) -> String {
    let text = format!("{}{:?}", recording.history.to_edn(), run.chains);
    candor_ledger::digest::TaggedDigest::sha3(candor_ledger::digest::sha3_256(text.as_bytes()))
        .to_string()
}

/// Prefixes log lines with the simulated time, so that two runs can be compared.
struct SimulatedTime(Clock);

impl FormatTime for SimulatedTime {
    fn format_time(&self, w: &mut Writer<'_>) -> fmt::Result {
        write!(w, "{:>12.6}", self.0.now().as_secs_f64())
    }
}
