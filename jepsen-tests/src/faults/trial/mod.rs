//! One recorded run on real nodes: clients ask, a nemesis breaks, all of it is written down and judged.
//!
//! ```text
//! found -> clients + observer -> faults by the schedule of the seed, overlapping -> all mended
//!   -> calm: served again -> clients end -> settled -> run folder -> checkers
//! ```

mod changes;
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

pub use self::schedule::Means;

use self::changes::Changes;
use self::nemesis::Nemesis;
use self::observer::Observer;
use crate::check::{self, Demands, Judgement, Run};
use crate::harness::injectors::Clocks;
use crate::harness::loop_disk::LoopDisk;
use crate::harness::network::{Carried, Network};
use crate::harness::{Cluster, PATIENCE, Setup, Testbed, folders};
use crate::history::F;
use crate::recording::{Ask, Clients, Recorder, Stored, TIMEOUT, TRY_TIMEOUT};

/// Who asks.
const ACTOR: &str = "service-a";
/// Room for the ledgers of the nodes and for the reserve that they keep free; the file has holes.
const DISK_BYTES: u64 = 8 << 30;
/// The smallest that a node accepts: who is away for some seconds fetches files.
const PURGE: &str = "purge_bytes = 65536";
/// What a node says when it has caught up by files.
const INSTALLED: &str = "a snapshot is installed";
/// How far the ledger's time, which is that of the leader, may be from the harness's in length.
const CLOCK_ERROR_MS: u64 = 1_000;
/// The same where wall clocks go wrong: what a cluster bears, and what one may move between two looks at it.
const CLOCK_ERROR_MOVED_MS: u64 = 4_000;
/// Passes of the verifier follow each other at once, so that what nothing reads is found as well.
const VERIFIER: &str = "\n[verifier]\npause_s = 1\n";
/// What lives for a moment has expired by then, by an entry of its own.
const LAST_EXPIRY: Duration = Duration::from_secs(6);
/// Settled nodes have equal files, but for a moment now and then: a silent ledger goes on to seal itself.
const SAME_WITHIN: Duration = Duration::from_secs(10);
/// In so long each kind of fault comes, and lasts while somebody is answered.
const LONG: Duration = Duration::from_mins(1);

/// What is done.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Nodes.
    pub nodes: u64,
    /// Clients at once.
    pub clients: u64,
    /// How long faults come.
    pub faults: Duration,
    /// How long all is well after them.
    pub calm: Duration,
    /// What else is broken than processes and leadership.
    pub means: BTreeSet<Means>,
    /// What may take how long.
    pub bounds: Bounds,
    /// Verified answers that the run must bring.
    pub ok_least: u64,
    /// Chooses faults and questions.
    pub seed: u64,
    /// What the nodes run.
    pub program: PathBuf,
    /// Where the run is stored.
    pub folder: PathBuf,
}

/// What may take how long; `liveness` is false beyond.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// A call, whose client gives up after [`TIMEOUT`].
    pub call: Duration,
    /// From the end of the last fault until a change is answered.
    pub recovery: Duration,
}

impl Bounds {
    /// What is promised, of a machine that does nothing else.
    pub const PROMISED: Self = Self {
        call: TIMEOUT,
        recovery: Duration::from_secs(15),
    };
    /// Only what hangs takes longer, whatever else the machine does.
    pub const PATIENT: Self = Self {
        call: PATIENCE,
        recovery: PATIENCE,
    };
}

/// What was seen.
#[derive(Debug)]
pub struct Report {
    /// The stored run.
    pub run: Run,
    /// What the checkers say.
    pub judgements: Vec<Judgement>,
    /// How often another node led than before.
    pub leader_changes: usize,
    /// How often a node has caught up by files.
    pub installed: usize,
    /// What became of packets, if they were disturbed.
    pub carried: Option<Carried>,
    /// With faults, calm, settling and checks.
    pub took: Duration,
}

/// Makes the run, stores it and judges it.
///
/// # Errors
/// What the harness could not do, or a node that ended by itself; a verdict is no error.
pub async fn run(plan: &Plan) -> anyhow::Result<Report> {
    let began = Instant::now();
    let folder = tempfile::Builder::new().prefix("candor-trial-").tempdir()?;
    // Dropped in the opposite order: nodes end before their file system does.
    let disk = plan
        .has(Means::Power)
        .then(|| LoopDisk::make(folder.path(), DISK_BYTES));
    let mut disk = disk.transpose()?;
    let setup = Setup::new(&plan.program).nodes(plan.nodes).raft(PURGE);
    let clocks = plan
        .has(Means::Machines)
        .then(|| Clocks::make(folder.path()));
    let clocks = clocks.transpose()?;
    let setup = if plan.bounds == Bounds::PROMISED {
        setup.usual_timers()
    } else {
        setup
    };
    let setup = match &clocks {
        Some(_) => setup.sections(VERIFIER),
        None => setup,
    };
    let setup = match &disk {
        Some(disk) => setup.folders_in(disk.path()),
        None => setup,
    };
    // With a place for the one that joins.
    let network = plan
        .has(Means::Network)
        .then(|| Network::make(plan.nodes + 1, plan.seed));
    let network = network.transpose()?.map(Arc::new);
    let testbed = Testbed {
        network: network.clone(),
        clocks: clocks.clone(),
    };
    let mut cluster = setup.hosts(testbed).found().await?;
    let ran = drive(plan, &mut cluster, disk.as_mut(), network.clone(), clocks).await;
    let leader_changes = match ran {
        Ok(leader_changes) => leader_changes,
        Err(problem) => {
            // Nothing that goes wrong from here on hides what went wrong.
            eprintln!("seed {}: {problem:#}", plan.seed);
            cluster.kill_all()?;
            let kept = cluster.keep_folder().to_owned();
            if let Some(disk) = &disk {
                // What the nodes had on disk goes with the file system.
                folders::copy(disk.path(), &kept.join("disk"))?;
            }
            eprintln!("logs and folders of the nodes stay: {}", kept.display());
            return Err(problem.context(format!("seed {}", plan.seed)));
        }
    };
    let logs = cluster.nodes().map(|node| cluster.log_text(node));
    let installed = logs.map(|log| log.matches(INSTALLED).count()).sum();
    let run = Run::read(&plan.folder)?;
    let judgements = check::judge(&run);
    Ok(Report {
        run,
        judgements,
        leader_changes,
        installed,
        carried: network.map(|network| network.carried()),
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
    let schedule = schedule::schedule(plan.faults, plan.nodes, &plan.means, &mut rng);
    let origin = Instant::now();
    let recorder = Arc::new(Recorder::new(move || origin.elapsed()));
    let mut observer = Observer::start(cluster, &recorder)?;
    let clients = Clients::start(&recorder, plan.ask(cluster)?)?;

    let mut nemesis = Nemesis {
        cluster,
        disk,
        recorder: Arc::clone(&recorder),
        observer: &mut observer,
        rng,
        network,
        clocks,
        lasting: BTreeMap::new(),
        late: Vec::new(),
        changes: Changes::start(),
        left: BTreeMap::new(),
    };
    nemesis.run(&schedule).await?;
    let left = std::mem::take(&mut nemesis.left);
    drop(nemesis);
    tokio::time::sleep(plan.calm).await;
    clients.finish().await?;
    let leader_changes = observer.finish().await?;

    // After the last expiry nothing is written any more, so all nodes can be read at one size.
    tokio::time::sleep(LAST_EXPIRY).await;
    let settled = cluster.settle().await;
    let settled = settled.context("the cluster does not settle")?;
    let size = settled.first().map_or(0, |node| node.ledger_size);
    let size = usize::try_from(size)?;
    same_ledgers(cluster).await?;
    cluster.no_panics()?;
    let taken = recorder.finish();
    // A ledger that was silent for long enough goes on to seal itself.
    let of_node = |node| {
        let mut lines = cluster.lines(node)?;
        lines.truncate(size);
        anyhow::Ok((node, lines))
    };
    let stored = Stored {
        plan: &plan.checked(cluster.nodes().collect(), left.keys().copied().collect()),
        taken: &taken,
        policy: cluster.policy(),
        chains: cluster.nodes().map(of_node).collect::<Result<_, _>>()?,
        left,
    };
    stored.write(&plan.folder)?;
    Ok(leader_changes)
}

/// Waits until all files of settled nodes are equal.
async fn same_ledgers(cluster: &Cluster) -> anyhow::Result<()> {
    let until = Instant::now() + SAME_WITHIN;
    while let Err(difference) = cluster.same_ledgers() {
        ensure!(
            Instant::now() < until,
            "the nodes are settled, and {difference:#}"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

impl Plan {
    /// What clients ask, each at a node of its own as far as there are so many.
    fn ask(&self, cluster: &Cluster) -> anyhow::Result<Ask> {
        let nodes: Vec<u64> = cluster.nodes().collect();
        let client = |(_, node)| {
            let settings = cluster.client_builder(ACTOR, node)?;
            let settings = settings.timeout(TIMEOUT).attempt_timeout(TRY_TIMEOUT);
            anyhow::Ok((node, settings.retries_max(1_000_000).build()?))
        };
        let each = (0..self.clients).zip(nodes.into_iter().cycle());
        Ok(Ask {
            tenant: cluster.principal(ACTOR)?.tenant.clone(),
            clients: each.map(client).collect::<Result<_, _>>()?,
            pause: Duration::ZERO,
            seed: self.seed,
        })
    }

    fn has(&self, means: Means) -> bool {
        self.means.contains(&means)
    }

    /// What the checkers hold the run against; these nodes were members at its end, and those had left.
    fn checked(&self, members: Vec<u64>, left: Vec<u64>) -> check::Plan {
        let of = |names: &[&str], least: u64| {
            let each = names.iter().map(|name| ((*name).to_owned(), least));
            each.collect::<BTreeMap<String, u64>>()
        };
        let kinds = F::ALL.map(F::as_str);
        // Of fewer nodes two that are down are a majority, and all clients may be waiting.
        // In a short run a fault may last for a moment alone, or find nobody to strike.
        let is_long = self.faults >= LONG;
        let serves = u64::from(self.nodes >= 5 && is_long);
        let mut faults = of(&["away", "kill", "pause"], serves);
        if self.has(Means::Network) && is_long {
            faults.extend(of(&["one-way", "partition", "rough"], serves));
        }
        if self.has(Means::Machines) {
            // What comes once waits until it can; it may last for a moment.
            faults.extend(of(&["corrupt", "join", "leave", "wipe"], 0));
        }
        if self.has(Means::Machines) && is_long {
            faults.extend(of(&["clock", "disk-slow", "restart"], serves));
            faults.extend(of(&["disk-error"], 0));
        }
        if self.has(Means::Power) {
            // Hardly anybody is answered meanwhile: that it was cut is enough.
            faults.extend(of(&["power", "power-one"], 0));
        }
        check::Plan {
            seed: self.seed,
            nodes: members,
            left,
            concurrency: self.clients,
            timeout_ms: millis(self.bounds.call),
            clock_error_ms: if self.has(Means::Machines) {
                CLOCK_ERROR_MOVED_MS
            } else {
                CLOCK_ERROR_MS
            },
            recovery_ms: millis(self.bounds.recovery),
            states_max: check::Plan::STATES_MAX,
            actors: vec![ACTOR.to_owned()],
            demands: Demands {
                ok: self.ok_least,
                ok_of: of(&kinds, 1),
                ok_during: faults,
            },
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
