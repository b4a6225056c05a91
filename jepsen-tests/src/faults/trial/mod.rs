//! One Jepsen-style run on real nodes: clients run a workload while a nemesis injects faults, and
//! the recorded history is checked.
//!
//! ```text
//! initialize -> start clients and observer -> overlapping faults, scheduled by the seed
//!   -> heal all -> quiet period -> stop clients -> settle -> store the run
//!   -> freeze single nodes -> checkers
//! ```

mod changes;
mod frozen;
mod nemesis;
mod observer;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;

pub use self::schedule::FaultClass;

use self::changes::Changes;
use self::nemesis::Nemesis;
use self::observer::Observer;
use crate::check::{self, CheckResult, Requirements, Run};
use crate::harness::injectors::Clocks;
use crate::harness::loop_disk::LoopDisk;
use crate::harness::network::{Network, PacketCounts};
use crate::harness::{Cluster, Setup, Testbed, WAIT_TIMEOUT, directories};
use crate::history::{F, Operation};
use crate::recording::{ClientPlan, Clients, Recorder, RunFiles, TIMEOUT, TRY_TIMEOUT};

/// The actor of all clients.
const ACTOR: &str = "service-a";
/// Enough for the nodes' ledgers and reserves. The backing file is sparse.
const DISK_BYTES: u64 = 8 << 30;
/// The minimum that a node accepts, so a node that is down for a few seconds needs a snapshot.
const PURGE: &str = "purge_bytes = 65536";
/// The log message of a completed catch-up by snapshot.
const INSTALLED: &str = "a snapshot is installed";
/// The allowed drift between the ledger's time (the leader's clock) and the harness's clock.
const CLOCK_ERROR_MS: u64 = 1_000;
/// The same with clock faults: the skew that a cluster tolerates, plus how far a clock may move
/// between two checks.
const CLOCK_ERROR_MOVED_MS: u64 = 4_000;
/// Runs verifier passes back to back, so that corruption is found even in data that nobody reads.
const VERIFIER: &str = "\n[verifier]\npause_s = 1\n";
/// The time after which all short-lived results have their expiry entries.
const LAST_EXPIRY: Duration = Duration::from_secs(6);
/// The timeout for settled nodes to have identical files. They differ briefly when an idle ledger
/// seals itself.
const IDENTICAL_TIMEOUT: Duration = Duration::from_secs(10);
/// In a run this long, every kind of fault occurs and overlaps with some responses.
const LONG: Duration = Duration::from_mins(1);

/// The parameters of the test.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of nodes.
    pub nodes: u64,
    /// The number of concurrent clients.
    pub clients: u64,
    /// The duration of the faults.
    pub faults: Duration,
    /// The duration of the fault-free period afterwards. With [`Bounds::RELAXED`], it is extended
    /// until there are enough responses.
    pub quiet: Duration,
    /// The classes of faults beyond those of processes and leadership.
    pub fault_classes: BTreeSet<FaultClass>,
    /// The time limits.
    pub bounds: Bounds,
    /// The minimum number of verified responses.
    pub min_ok: u64,
    /// The seed for faults and operations.
    pub seed: u64,
    /// The node program.
    pub program: PathBuf,
    /// The directory to store the run in.
    pub folder: PathBuf,
}

/// The time limits that the checkers `liveness` and `availability` enforce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The limit for one call. Its client gives up after [`TIMEOUT`].
    pub call: Duration,
    /// The limit from the end of the last fault until a change is acknowledged.
    pub recovery: Duration,
    /// The timeout of the client that meets a frozen node.
    pub short_timeout: Duration,
}

impl Bounds {
    /// The limits that Candor promises on an otherwise idle machine.
    pub const PROMISED: Self = Self {
        call: TIMEOUT,
        recovery: Duration::from_secs(15),
        short_timeout: Duration::from_secs(1),
    };
    /// Limits that only a hang exceeds, however busy the machine is.
    pub const RELAXED: Self = Self {
        call: WAIT_TIMEOUT,
        recovery: WAIT_TIMEOUT,
        short_timeout: Duration::from_secs(4),
    };
}

/// The measurements of a completed run.
#[derive(Debug)]
pub struct Report {
    /// The stored run.
    pub run: Run,
    /// The checkers' results.
    pub check_results: Vec<CheckResult>,
    /// The number of leader changes.
    pub leader_changes: usize,
    /// The number of catch-ups by snapshot.
    pub installed: usize,
    /// Packet counts, if the run had network faults.
    pub packet_counts: Option<PacketCounts>,
    /// The total duration, including settling and checking.
    pub took: Duration,
}

/// Performs the run, stores it and checks it.
///
/// # Errors
/// Fails if the harness fails or a node exits unexpectedly. A negative verdict is not an error.
pub async fn run(plan: &Plan) -> anyhow::Result<Report> {
    let began = Instant::now();
    let folder = tempfile::Builder::new().prefix("candor-trial-").tempdir()?;
    // Dropped in reverse order, so the nodes exit before their file system is unmounted.
    let mut disk = if plan.has(FaultClass::Power) {
        Some(LoopDisk::make(folder.path(), DISK_BYTES)?)
    } else {
        None
    };
    let clocks = if plan.has(FaultClass::Machines) {
        Some(Clocks::make(folder.path())?)
    } else {
        None
    };

    let mut setup = Setup::new(&plan.program).nodes(plan.nodes).raft(PURGE);
    if plan.bounds == Bounds::PROMISED {
        setup = setup.default_timers();
    }
    if clocks.is_some() {
        setup = setup.sections(VERIFIER);
    }
    if let Some(disk) = &disk {
        setup = setup.folders_in(disk.path());
    }

    // Reserve a host for the node that joins.
    let network = if plan.has(FaultClass::Network) {
        Some(Arc::new(Network::make(plan.nodes + 1, plan.seed)?))
    } else {
        None
    };
    let testbed = Testbed {
        network: network.clone(),
        clocks: clocks.clone(),
    };

    let mut cluster = setup.hosts(testbed).bootstrap().await?;
    let outcome = drive(plan, &mut cluster, disk.as_mut(), network.clone(), clocks).await;
    let leader_changes = match outcome {
        Ok(leader_changes) => leader_changes,
        Err(error) => {
            // Print the error first, in case the cleanup fails too.
            eprintln!("seed {}: {error:#}", plan.seed);
            cluster.kill_all()?;
            let kept = cluster.keep_folder().to_owned();
            if let Some(disk) = &disk {
                // Copy the nodes' data, which would disappear with the file system.
                directories::copy(disk.path(), &kept.join("disk"))?;
            }
            eprintln!("the nodes' logs and data are kept in {}", kept.display());
            return Err(error.context(format!("seed {}", plan.seed)));
        }
    };

    let logs = cluster.nodes().map(|node| cluster.log_text(node));
    let installed = logs.map(|log| log.matches(INSTALLED).count()).sum();
    let run = Run::read(&plan.folder)?;
    let mut check_results = check::check_all(&run);
    check_results.push(frozen::check(&cluster, plan.bounds).await?);
    Ok(Report {
        run,
        check_results,
        leader_changes,
        installed,
        packet_counts: network.map(|network| network.packet_counts()),
        took: began.elapsed(),
    })
}

async fn drive(
    plan: &Plan,
    cluster: &mut Cluster,
    disk: Option<&mut LoopDisk>,
    network: Option<Arc<Network>>,
    clocks: Option<Clocks>,
) -> anyhow::Result<usize> {
    let mut rng = Rng::seed_from_u64(plan.seed);
    let schedule = schedule::schedule(plan.faults, plan.nodes, &plan.fault_classes, &mut rng);
    let origin = Instant::now();
    let recorder = Arc::new(Recorder::new(move || origin.elapsed()));
    let mut observer = Observer::start(cluster, &recorder)?;
    let clients = Clients::start(&recorder, plan.client_plan(cluster)?)?;

    let mut nemesis = Nemesis {
        cluster,
        disk,
        recorder: Arc::clone(&recorder),
        observer: &mut observer,
        rng,
        network,
        clocks,
        active: BTreeMap::new(),
        deferred: Vec::new(),
        changes: Changes::start(),
        left: BTreeMap::new(),
    };
    nemesis.run(&schedule).await?;

    let left = std::mem::take(&mut nemesis.left);
    drop(nemesis);

    let healed_ns = u64::try_from(origin.elapsed().as_nanos())?;
    tokio::time::sleep(plan.quiet).await;
    if plan.bounds == Bounds::RELAXED {
        wait_for_responses(&recorder, plan.min_ok, healed_ns).await?;
    }

    clients.finish().await?;
    let leader_changes = observer.finish().await?;

    // Nothing is written after the last expiry, so all nodes can be read at the same size.
    tokio::time::sleep(LAST_EXPIRY).await;
    let settled = cluster.settle().await;
    let settled = settled.context("the cluster did not settle")?;
    let size = settled.first().map_or(0, |node| node.ledger_size);
    let size = usize::try_from(size)?;
    wait_for_identical_ledgers(cluster).await?;
    cluster.check_no_panics()?;

    let recording = recorder.finish();
    // Truncate, because a ledger that is idle for long enough seals itself.
    let final_ledger = |node| {
        let mut lines = cluster.lines(node)?;
        lines.truncate(size);
        anyhow::Ok((node, lines))
    };
    let stored = RunFiles {
        plan: &plan.checker_plan(cluster.nodes().collect(), left.keys().copied().collect()),
        recording: &recording,
        policy: cluster.policy(),
        chains: cluster
            .nodes()
            .map(final_ledger)
            .collect::<Result<_, _>>()?,
        left,
    };
    stored.write(&plan.folder)?;
    Ok(leader_changes)
}

/// Extends the quiet period until the history has the responses that the checkers require, so that
/// the verdict does not depend on the machine's speed. Gives up if the cluster stops making progress,
/// which the checkers then report.
async fn wait_for_responses(
    recorder: &Recorder,
    min_ok: u64,
    healed_ns: u64,
) -> anyhow::Result<()> {
    let mut fewest = u64::MAX;
    let mut progress_at = Instant::now();
    while progress_at.elapsed() < WAIT_TIMEOUT {
        let missing = missing_responses(&recorder.operations()?, min_ok, healed_ns)?;
        if missing == 0 {
            break;
        }
        if missing < fewest {
            fewest = missing;
            progress_at = Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

/// Counts the responses still needed: `min_ok` in total and one per function for `coverage`, and one
/// change invoked after the last fault for `liveness`.
fn missing_responses(all: &[Operation], min_ok: u64, healed_ns: u64) -> anyhow::Result<u64> {
    let ok = || all.iter().filter(|op| op.response().is_some());
    let is_unseen = |f: &F| !ok().any(|op| op.invocation.f() == *f);
    let unseen = F::ALL.into_iter().filter(is_unseen).count();
    let has_recovered = ok().any(|op| op.invoked_ns >= healed_ns && op.invocation.f().is_change());
    let below_minimum = min_ok.saturating_sub(u64::try_from(ok().count())?);
    Ok(below_minimum + u64::try_from(unseen)? + u64::from(!has_recovered))
}

/// Waits until the files of the settled nodes are identical.
async fn wait_for_identical_ledgers(cluster: &Cluster) -> anyhow::Result<()> {
    let until = Instant::now() + IDENTICAL_TIMEOUT;
    while let Err(difference) = cluster.compare_ledgers() {
        ensure!(
            Instant::now() < until,
            "the nodes are settled, but {difference:#}"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

impl Plan {
    /// Creates the clients, spread over the nodes round-robin.
    fn client_plan(&self, cluster: &Cluster) -> anyhow::Result<ClientPlan> {
        let nodes: Vec<u64> = cluster.nodes().collect();
        let client = |(_, node)| {
            let settings = cluster.client_builder(ACTOR, node)?;
            let settings = settings.timeout(TIMEOUT).attempt_timeout(TRY_TIMEOUT);
            anyhow::Ok((node, settings.retries_max(1_000_000).build()?))
        };
        let each = (0..self.clients).zip(nodes.into_iter().cycle());
        Ok(ClientPlan {
            tenant: cluster.principal(ACTOR)?.tenant.clone(),
            clients: each.map(client).collect::<Result<_, _>>()?,
            pause: Duration::ZERO,
            seed: self.seed,
        })
    }

    fn has(&self, fault_classes: FaultClass) -> bool {
        self.fault_classes.contains(&fault_classes)
    }

    /// Builds the plan for the checkers from the final members and the nodes that left.
    fn checker_plan(&self, members: Vec<u64>, left: Vec<u64>) -> check::Plan {
        let at_least = |names: &[&str], minimum: u64| {
            let each = names.iter().map(|name| ((*name).to_owned(), minimum));
            each.collect::<BTreeMap<String, u64>>()
        };
        let kinds = F::ALL.map(F::as_str);

        // With fewer than five nodes, two that are down can block all clients. In a short run, a
        // fault may be very brief or find no target.
        let is_long = self.faults >= LONG;
        let responses_min = u64::from(self.nodes >= 5 && is_long);
        let mut faults = at_least(&["away", "kill", "pause"], responses_min);
        if self.has(FaultClass::Network) && is_long {
            faults.extend(at_least(&["one-way", "partition", "rough"], responses_min));
        }
        if self.has(FaultClass::Machines) {
            // One-off faults are deferred until possible, and may be very brief.
            faults.extend(at_least(&["corrupt", "join", "leave", "wipe"], 0));
        }

        if self.has(FaultClass::Machines) && is_long {
            faults.extend(at_least(&["clock", "disk-slow", "restart"], responses_min));
            faults.extend(at_least(&["disk-error"], 0));
        }
        if self.has(FaultClass::Power) {
            // Hardly any request succeeds during a power cut, so only require that it happened.
            faults.extend(at_least(&["power", "power-one"], 0));
        }

        check::Plan {
            seed: self.seed,
            nodes: members,
            left,
            concurrency: self.clients,
            timeout_ms: millis(self.bounds.call),
            clock_error_ms: if self.has(FaultClass::Machines) {
                CLOCK_ERROR_MOVED_MS
            } else {
                CLOCK_ERROR_MS
            },
            recovery_ms: millis(self.bounds.recovery),
            states_max: check::Plan::STATES_MAX,
            actors: vec![ACTOR.to_owned()],
            demands: Requirements {
                ok: self.min_ok,
                ok_of: at_least(&kinds, 1),
                ok_during: faults,
            },
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
