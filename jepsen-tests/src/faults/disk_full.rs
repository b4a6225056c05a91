//! The disk-full test: repeatedly fills a small file system that holds all nodes' data.
//!
//! ```text
//! load -> nearly full: STORAGE_FULL, no node exits -> space freed: requests succeed
//!   -> completely full at a random moment: writers exit -> restart on the full disk
//!   -> space freed: all start, serve and settle -> same checks as after a power cut
//! ```

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use candor_client::internal::ErrorExt as _;
use candor_client::{Client, SetOptions};
use candor_ledger::policy::Policy;
use candor_node::data::wal::EXIT_DISK;
use candor_proto::{AlarmCode, ErrorCode};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::faults::power_loss::{Checked, Checker, SettledLedger};
use crate::harness::loop_disk::LoopDisk;
use crate::harness::{Cluster, Setup, WAIT_TIMEOUT, directories};
use crate::workload::{self, TTL, fields};

/// Enough for three nodes and their reserves. Ballast takes the rest.
const DISK_BYTES: u64 = 2 << 30;
const RESERVE_BYTES: u64 = 64 << 20;
/// The free space in the "nearly full" phase: below the reserve, but above a quarter of it.
const NEARLY_FULL_BYTES: u64 = 32 << 20;
/// The free space before the disk is filled completely. It is used up faster than a node notices,
/// since nodes check twice a second.
const BEFORE_BYTES: u64 = 72 << 20;
const CHUNK: usize = 1 << 20;
/// How long the disk stays completely full.
const FULL_FOR: Duration = Duration::from_secs(3);
/// Requests that must be served before and after each fault.
const SERVED: u64 = 12;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The parameters of the test.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of times to fill the disk.
    pub rounds: u32,
    /// The seed for the timing of the faults.
    pub seed: u64,
    /// The node program.
    pub program: PathBuf,
}

/// The results of one round.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    /// Nodes that exited because a write ran out of space.
    pub ended: u64,
    /// Nodes that failed to restart on the full disk, and reported why.
    pub not_started: u64,
    /// The amount of data that was checked.
    pub checked: Checked,
    /// The duration of the round.
    pub took: Duration,
}

/// Runs the planned rounds and calls `report_progress` after each.
///
/// # Errors
/// Reports the violated guarantee, or a failure of the harness, and keeps the nodes' logs.
pub async fn run(plan: &Plan, mut report_progress: impl FnMut(&Round)) -> anyhow::Result<()> {
    let folder = tempfile::Builder::new().prefix("candor-full-").tempdir()?;
    // Dropped in reverse order, so the nodes exit before their file system is unmounted.
    let disk = LoopDisk::make(folder.path(), DISK_BYTES)?;
    let reserve = format!("\n[limits]\ndisk_reserve_bytes = {RESERVE_BYTES}\n");
    let setup = Setup::new(&plan.program)
        .folders_in(disk.path())
        .sections(&reserve);
    let mut cluster = setup.bootstrap().await?;

    let policy = Policy::parse(cluster.policy())?;
    let mut checker = Checker::new(&policy, SettledLedger::new(), true);
    let mut rng = Rng::seed_from_u64(plan.seed);
    for number in 0..plan.rounds {
        let ballast = Ballast(disk.path().join("ballast"));
        let round = round(&mut cluster, &ballast, &mut checker, &mut rng, number).await;
        let round = round.with_context(|| format!("round {number}"));
        match round {
            Ok(round) => report_progress(&round),
            Err(error) => {
                // Copy the nodes' data, which would disappear with the file system.
                let kept = cluster.keep_folder();
                directories::copy(disk.path(), &kept.join("disk"))?;
                eprintln!("the nodes' logs and data are kept in {}", kept.display());
                return Err(error);
            }
        }
    }
    checker.finish()
}

async fn round(
    cluster: &mut Cluster,
    ballast: &Ballast,
    checker: &mut Checker<'_>,
    rng: &mut Rng,
    number: u32,
) -> anyhow::Result<Round> {
    let started_at = Instant::now();
    let clients = crate::faults::power_loss::clients(cluster)?;
    let mut load = workload::start(&format!("round {number}"), &clients, 4);
    load.wait_for(SERVED).await?;

    // 1. Nearly full: requests fail with `STORAGE_FULL`, and no node exits.
    ballast.leave(NEARLY_FULL_BYTES)?;
    wait_for_alarms(cluster, AlarmCode::DiskFull).await?;
    expect_storage_full(cluster, number).await?;
    ballast.remove()?;
    load.wait_for(SERVED).await?;

    // 2. Completely full: a node that writes exits and reports why.
    ballast.leave(BEFORE_BYTES)?;
    tokio::time::sleep(Duration::from_millis(rng.random_range(600..2_000))).await;
    ballast.fill_for(FULL_FOR)?;
    let ended = ended(cluster)?;
    let mut not_started = 0;
    for node in &ended {
        if !starts_on_full(cluster, *node, ballast).await? {
            not_started += 1;
        }
    }

    // 3. Space is freed: all nodes serve again and nothing is lost.
    ballast.remove()?;
    cluster.start_all().await?;
    load.wait_for(SERVED).await?;
    checker.acknowledged(load.finish().await?);
    cluster.settle().await?;

    Ok(Round {
        ended: u64::try_from(ended.len())?,
        not_started,
        checked: checker.check(cluster)?,
        took: started_at.elapsed(),
    })
}

async fn wait_for_alarms(cluster: &Cluster, code: AlarmCode) -> anyhow::Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for node in cluster.nodes() {
        loop {
            let status = cluster.operator(node)?.status_with_alarms().await;
            if status.is_ok_and(|status| status.alarms.iter().any(|alarm| alarm.code == Some(code)))
            {
                break;
            }
            ensure!(
                Instant::now() < deadline,
                "node {node} does not report {code:?}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Checks that a client without retries gets `STORAGE_FULL`.
async fn expect_storage_full(cluster: &Cluster, number: u32) -> anyhow::Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let settings = cluster.client_builder("service-b", 1)?;
    let client: Client = settings.retries_max(0).build()?;
    let request = fields(&format!("refused {number}"));

    loop {
        let options = SetOptions::default();
        let Err(error) = client.set(&request, b"output", TTL, options).await else {
            bail!("a set was accepted on a nearly full disk");
        };
        // A retriable refusal ends as `Unavailable`, which quotes the code of the last attempt.
        let is_full = match error.last_failure() {
            Some(failure) => failure.involves(ErrorCode::StorageFull),
            None => error.error_code() == Some(ErrorCode::StorageFull),
        };
        if is_full {
            return Ok(());
        }

        // Leadership first passes through every node once.
        ensure!(
            Instant::now() < deadline,
            "expected STORAGE_FULL, got: {error}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the nodes that have exited, and checks that each reported the full disk.
fn ended(cluster: &mut Cluster) -> anyhow::Result<Vec<u64>> {
    let mut exited = Vec::new();
    for node in cluster.nodes() {
        if let Some((code, log)) = cluster.exit_status(node)? {
            ensure!(
                code == Some(EXIT_DISK) && log.contains("No space left"),
                "node {node} exited with {code:?}:\n{log}"
            );
            exited.push(node);
        }
    }
    Ok(exited)
}

/// Restarts a node on the full disk and returns whether it came up. If not, it must report why.
async fn starts_on_full(
    cluster: &mut Cluster,
    node: u64,
    ballast: &Ballast,
) -> anyhow::Result<bool> {
    // Take any space that the nodes have freed in the meantime.
    ballast.fill()?;
    cluster.spawn(node)?;

    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some((code, log)) = cluster.exit_status(node)? {
            ensure!(
                code.is_some() && log.contains("No space left"),
                "node {node} failed to start with {code:?}:\n{log}"
            );
            return Ok(false);
        }
        if cluster.status(node).await.is_ok() {
            return Ok(true);
        }

        ensure!(
            Instant::now() < deadline,
            "node {node} neither starts nor exits"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A file that takes up disk space.
struct Ballast(PathBuf);

impl Ballast {
    /// Grows until only `bytes` are free, as a node measures it.
    fn leave(&self, bytes: u64) -> anyhow::Result<()> {
        let mut file = self.open()?;
        while free(self.folder())? > bytes + u64::try_from(CHUNK)? {
            file.write_all(&vec![1; CHUNK])?;
            file.sync_data()?;
        }
        Ok(())
    }

    /// Keeps the disk full for `time`, taking any space that is freed.
    fn fill_for(&self, time: Duration) -> anyhow::Result<()> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.fill()?;
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    fn fill(&self) -> anyhow::Result<()> {
        let mut file = self.open()?;
        let mut len = CHUNK;
        while len > 0 {
            match file.write_all(&vec![1; len]) {
                Ok(()) => {}
                Err(full) if full.kind() == ErrorKind::StorageFull => len /= 16,
                Err(other) => return Err(other.into()),
            }
        }
        Ok(())
    }

    fn remove(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(&self.0)?)
    }

    fn open(&self) -> anyhow::Result<File> {
        let file = File::options().create(true).append(true).open(&self.0);
        file.with_context(|| self.0.display().to_string())
    }

    fn folder(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }
}

fn free(folder: &Path) -> anyhow::Result<u64> {
    use candor_node::env::{Disk as _, real::RealDisk};
    Ok(RealDisk::open(folder)?.free_bytes()?)
}
