//! The power-loss test: repeatedly cuts the power of all nodes at once, during an activity that
//! takes several steps on disk.
//!
//! ```text
//! load -> observe the activity -> random delay -> freeze all processes
//!   -> copy the disk image -> kill -9 -> mount the copy in its place
//!   -> restart all nodes -> serve new requests -> settle -> check (`check`)
//! ```
//!
//! Each run also confirms that a cut loses unsynced data, using control files (`control`) and the
//! losses in the nodes' own files.

mod activity;
mod check;
mod control;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use candor_client::{Client, Lookup};
use candor_ledger::policy::Policy;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::harness::freeze::Freezer;
use crate::harness::loop_disk::{DiskScan, Image, LoopDisk, Lost};
use crate::harness::{Cluster, Setup, WAIT_TIMEOUT, directories};
use crate::workload::{self, Acknowledged, RequestKind, get_all};

pub use self::activity::Kind;
pub use self::check::Checked;
pub use self::control::Controls;

use self::activity::Activity;
use self::check::OTHER;
pub(crate) use self::check::{Checker, SettledLedger};

/// Enough for three ledgers over many cuts, plus the nodes' reserves. The backing file is sparse.
const DISK_BYTES: u64 = 8 << 30;
/// Requests that must be served after a cut.
const AFTERWARDS: u64 = 12;
/// The number of earlier results to look up after each cut.
const LOOKED_UP: usize = 24;
/// Each cut's load starts this many entries before the rollover.
const BEFORE_ROLL: u64 = 200;
/// A long ledger is fully audited only once in this many cuts.
const AUDIT_EVERY: u32 = 10;
/// Lookups per call while growing the ledger.
const GROW_BY: u64 = 2_048;

/// The parameters of the test.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The activity to interrupt.
    pub kind: Kind,
    /// The number of cuts.
    pub cuts: u32,
    /// The seed for the timing of the faults.
    pub seed: u64,
    /// The node program.
    pub program: PathBuf,
}

/// The results of one cut.
#[derive(Clone, Debug)]
pub struct Cut {
    /// The activity's progress when the power was cut.
    pub stage: &'static str,
    /// The time from observing the activity until the last process was frozen.
    pub after: Option<Duration>,
    /// The data lost from the nodes' directories.
    pub lost: Lost,
    /// The part of that in the activity's files.
    pub lost_in_activity: Lost,
    /// The fate of the control files.
    pub controls: Controls,
    /// The attempts needed to copy the disk while the device was idle.
    pub copies: u32,
    /// The numbers of state stores that were loaded, and that were rebuilt from the ledger.
    pub states: [u64; 2],
    /// The amount of data that was checked.
    pub checked: Checked,
    /// The duration of the cut, including its load and checks.
    pub took: Duration,
}

/// Runs the planned cuts and calls `report_progress` after each.
///
/// # Errors
/// Reports the violated guarantee, or a failure of the harness, and keeps the nodes' logs.
pub async fn run(plan: &Plan, report_progress: impl FnMut(&Cut)) -> anyhow::Result<()> {
    let folder = tempfile::Builder::new().prefix("candor-power-").tempdir()?;
    // Dropped in reverse order, so the nodes exit before their file system is unmounted.
    let disk = LoopDisk::make(folder.path(), DISK_BYTES)?;
    let setup = Setup::new(&plan.program).folders_in(disk.path());
    let cluster = plan.kind.settings(setup).bootstrap().await?;
    let policy = Policy::parse(cluster.policy())?;
    let clients = clients(&cluster)?;
    let mut test = Test {
        cluster,
        disk,
        rng: Rng::seed_from_u64(plan.seed),
        kind: plan.kind,
    };

    let done = test.cuts(plan, &policy, clients, report_progress).await;
    if done.is_err() {
        // Copy the nodes' data, which would disappear with the file system.
        let kept = test.cluster.keep_folder();
        directories::copy(test.disk.path(), &kept.join("disk"))?;
        eprintln!("the nodes' logs and data are kept in {}", kept.display());
    }
    done
}

/// The state of a running test.
struct Test {
    // Dropped in this order.
    cluster: Cluster,
    disk: LoopDisk,
    rng: Rng,
    kind: Kind,
}

/// A disk image with a long ledger, which each cut starts from.
struct Base {
    image: Image,
    settled: SettledLedger,
}

impl Test {
    async fn cuts(
        &mut self,
        plan: &Plan,
        policy: &Policy,
        mut clients: Vec<Client>,
        mut report_progress: impl FnMut(&Cut),
    ) -> anyhow::Result<()> {
        let base = match self.kind {
            Kind::Roll => Some(self.grow(&clients).await?),
            _ => None,
        };

        let mut checker = Checker::new(policy, SettledLedger::new(), true);
        for number in 0..plan.cuts {
            let started_at = Instant::now();
            if let Some(base) = &base {
                // Restoring the image rewinds the ledger, so existing clients would report a fork.
                self.cluster.kill_all()?;
                let image = self.disk.again(&base.image)?;
                self.disk.switch(image)?;
                self.cluster.start_all().await?;
                clients = self::clients(&self.cluster)?;
                // Verifying all signatures of such a long ledger is slow.
                let audits = number % AUDIT_EVERY == 0 || number + 1 == plan.cuts;
                checker = Checker::new(policy, base.settled.clone(), audits);
            }

            let cut = self.cut(number, &clients, &mut checker).await;
            let mut cut = cut.with_context(|| format!("cut {number}"))?;
            cut.took = started_at.elapsed();
            report_progress(&cut);
        }
        checker.finish()
    }

    async fn cut(
        &mut self,
        number: u32,
        clients: &[Client],
        checker: &mut Checker<'_>,
    ) -> anyhow::Result<Cut> {
        // 1. Run load until the activity is observed.
        let cluster = &mut self.cluster;
        let rng = &mut self.rng;
        let mut activity = Activity::choose(self.kind, rng);
        let mut loads = vec![workload::start(&format!("cut {number}"), clients, 4)];
        if let Some((workers, task)) = activity.other_work() {
            let name = format!("{OTHER} {number}");
            loads.push(workload::start_with(&name, clients, workers, task));
        }

        activity.prepare(cluster, rng, &mut loads).await?;
        let controls = Controls::sync(self.disk.path(), number)?;
        let freezer = Freezer::of(&self.cluster)?;
        let observed_at = activity.wait_for_trigger().await;
        tokio::time::sleep(activity.wait(&mut self.rng)).await;

        // 2. Cut and restore the power.
        controls.write(self.disk.path())?;
        freezer.freeze()?;
        let after = observed_at.map(|observed_at| observed_at.elapsed());
        let image = self.disk.copy()?;
        let copies = image.copies;
        self.cluster.kill_all()?;
        let before = self.scan()?;
        self.disk.switch(image)?;

        let after_cut = self.scan()?;
        let controls = controls.inspect(self.disk.path());
        ensure!(
            controls.synced,
            "synced data is missing from the copied disk"
        );
        let started = self.count_starts();

        // 3. All nodes restart and serve, and nothing is lost.
        self.cluster.start_all().await?;
        let mut acknowledged = Vec::new();
        for load in &mut loads {
            load.wait_for(AFTERWARDS).await?;
        }

        for load in loads {
            acknowledged.extend(load.finish().await?);
        }

        self.cluster.settle().await?;
        ensure!(self.disk.faults()? == 0, "the copied file system is broken");
        checker.acknowledged(acknowledged);
        let totals = checker.check(&self.cluster)?;
        self.look_up(clients, checker).await?;

        Ok(Cut {
            stage: activity.stage(self.disk.path(), &before),
            after,
            lost: before.lost(&after_cut, is_of_a_node),
            lost_in_activity: before.lost(&after_cut, |name| self.kind.is_about(name)),
            controls,
            copies,
            states: self.states_since(&started),
            checked: totals,
            took: Duration::ZERO,
        })
    }

    /// Checks that a sample of all earlier results is served with the right values.
    async fn look_up(&mut self, clients: &[Client], checker: &Checker<'_>) -> anyhow::Result<()> {
        let sets = checker.named_sets();
        let client = clients.first().context("there is no client")?;
        let mut names = Vec::new();
        for _ in 0..LOOKED_UP.min(sets.len()) {
            let at = self.rng.random_range(0..sets.len());
            names.extend(sets.get(at).map(|name| (*name).clone()));
        }

        for (name, response) in names.iter().zip(get_all(client, &names).await?) {
            let Lookup::Hit(verified) = response else {
                anyhow::bail!("the value of `{name}` was lost")
            };
            ensure!(
                verified.value()[..] == *name.as_bytes(),
                "wrong value for `{name}`"
            );
        }
        Ok(())
    }

    /// Scans the disk. The state store's journal is preallocated, so its contents are hashed; other
    /// files only grow.
    fn scan(&self) -> anyhow::Result<DiskScan> {
        let is_store = |name: &Path| self.kind == Kind::State && self.kind.is_about(name);
        DiskScan::of(self.disk.path(), is_store)
    }

    /// Counts how often each node has opened its ledger.
    fn count_starts(&self) -> Vec<usize> {
        let nodes = self.cluster.nodes();
        nodes.map(|node| self.opened(node).len()).collect()
    }

    /// Counts the state stores that were loaded and that were rebuilt since `before`.
    fn states_since(&self, before: &[usize]) -> [u64; 2] {
        let mut states = [0; 2];
        let [loaded, rebuilt] = &mut states;
        for (node, before) in self.cluster.nodes().zip(before) {
            for line in self.opened(node).iter().skip(*before) {
                *loaded += u64::from(line.contains("Loaded"));
                *rebuilt += u64::from(line.contains("Rebuilt"));
            }
        }
        states
    }

    fn opened(&self, node: u64) -> Vec<String> {
        let log = self.cluster.log_text(node);
        let lines = log.lines().filter(|line| line.contains(check::OPENED));
        lines.map(str::to_owned).collect()
    }

    /// Grows the ledger to just before the rollover, and saves an image of the disk.
    async fn grow(&mut self, clients: &[Client]) -> anyhow::Result<Base> {
        let client = clients.first().context("there is no client")?;
        let until = candor_node::data::store::ENTRIES_PER_FILE - BEFORE_ROLL;
        let leader = self.cluster.leader().await?;
        let mut acknowledged = Vec::new();
        for call in 0.. {
            let size = self.cluster.status(leader).await?.ledger_size;
            let remaining = until.saturating_sub(size);
            if remaining == 0 {
                break;
            }

            let count = remaining.min(GROW_BY);
            let names: Vec<String> = (0..count).map(|at| format!("grow {call}/{at}")).collect();
            for (name, response) in names.iter().zip(get_all(client, &names).await?) {
                let Lookup::Miss(missed) = response else {
                    anyhow::bail!("unexpected hit for a result that was never set")
                };
                let id = missed
                    .entry
                    .request_id
                    .context("a miss has no request ID")?;
                let kind = RequestKind::Miss;
                let name = name.clone();
                acknowledged.push(Acknowledged { id, kind, name });
            }
        }

        self.cluster.settle().await?;
        self.cluster.stop_all().await?;
        let settled = SettledLedger::of(self.cluster.lines(1)?, acknowledged)?;
        let image = self.disk.keep()?;
        Ok(Base { image, settled })
    }
}

/// Creates clients whose calls outlast a cut by retrying with the same request ID.
pub(crate) fn clients(cluster: &Cluster) -> anyhow::Result<Vec<Client>> {
    let clients = [("service-a", 1), ("service-b", 2), ("service-a", 3)];
    let clients = clients.map(|(actor, first)| {
        let settings = cluster.client_builder(actor, first)?;
        let settings = settings.retries_max(1_000_000).timeout(WAIT_TIMEOUT);
        Ok(settings.build()?)
    });
    clients.into_iter().collect()
}

fn is_of_a_node(name: &Path) -> bool {
    let first = name.components().next();
    first.is_some_and(|first| first.as_os_str().to_string_lossy().starts_with("node-"))
}
