//! Tests random operations against a model, with crashes between them.

use std::collections::BTreeMap;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::env::sim::Crash;

const SEEDS: u64 = 60;

#[tokio::test(start_paused = true)]
async fn random_operations_with_crashes_lose_nothing_acknowledged() {
    let mut crashes = 0;
    let mut lost_unacknowledged = 0;
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut scenario = Scenario::new(seed);
        for _ in 0..8 {
            scenario.run().await;
            lost_unacknowledged += scenario.crash().await;
            crashes += 1;
        }
    }

    println!("{crashes} crashes lost {lost_unacknowledged} unacknowledged entries");
    assert!(
        lost_unacknowledged > 0,
        "no crash ever hit anything unsynced"
    );
}

struct Scenario {
    rng: Xoshiro256PlusPlus,
    disk: SimDisk,
    wal: SimWal,
    /// The log with all requested changes.
    log: BTreeMap<u64, Bytes>,
    /// The log after each change. `acked` indexes the last acknowledged one.
    changes: Vec<BTreeMap<u64, Bytes>>,
    acked: Arc<AtomicUsize>,
    vote: Option<Bytes>,
    purged: u64,
    term: u8,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let (disk, wal) = fresh();
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let acked = Arc::new(AtomicUsize::new(0));
        let changes = vec![BTreeMap::new()];
        let log = BTreeMap::new();
        Self {
            rng,
            disk,
            wal,
            log,
            changes,
            acked,
            vote: None,
            purged: 0,
            term: 0,
        }
    }

    async fn run(&mut self) {
        for _ in 0..self.rng.random_range(0..20) {
            match self.rng.random_range(0..20) {
                0 => self.truncate().await,
                1 => self.save_vote().await,
                2 => self.purge().await,
                3 => tokio::time::sleep(SMALL.idle * 2).await,
                4..=8 => tokio::task::yield_now().await,
                _ => self.append().await,
            }

            let requested: Vec<(u64, Bytes)> = self.log.clone().into_iter().collect();
            let first = self.wal.first_index().unwrap_or(u64::MAX);
            assert!(first == u64::MAX || first <= self.purged + 1 || requested[0].0 == first);
            let retained: Vec<_> = requested
                .into_iter()
                .filter(|(index, _)| *index >= first)
                .collect();
            assert_eq!(all(&self.wal), retained);
        }
    }

    async fn append(&mut self) {
        let next = match self.log.last_key_value() {
            Some((last, _)) => last + 1,
            None => self.purged.max(1) + self.rng.random_range(0..5),
        };
        let count = self.rng.random_range(1..4);
        let len = self.rng.random_range(0..1200);
        let records = entries(next..next + count, self.term, len);
        for (index, payload) in &records {
            self.log.insert(*index, payload.clone());
            self.changes.push(self.log.clone());
        }

        let acked = Arc::clone(&self.acked);
        let count = self.changes.len() - 1;
        let done = move |result: io::Result<()>| {
            result.unwrap();
            assert!(
                acked.swap(count, Ordering::SeqCst) < count,
                "called back in order"
            );
        };
        self.wal.append(records, Box::new(done)).await.unwrap();
    }

    async fn truncate(&mut self) {
        let Some((last, _)) = self.log.last_key_value() else {
            return;
        };

        let keep = last.checked_sub(self.rng.random_range(1..6));
        let keep = keep.filter(|keep| *keep > self.purged);
        self.term = self.term.wrapping_add(1);
        self.log
            .retain(|index, _| keep.is_some_and(|keep| *index <= keep));
        self.changes.push(self.log.clone());
        self.wal.truncate_after(keep).await.unwrap();
        self.acked.store(self.changes.len() - 1, Ordering::SeqCst);
    }

    async fn save_vote(&mut self) {
        let vote = Bytes::from(self.rng.random::<[u8; 16]>().to_vec());
        self.wal.save_vote(vote.clone()).await.unwrap();
        self.vote = Some(vote);
        self.acked.store(self.changes.len() - 1, Ordering::SeqCst);
    }

    async fn purge(&mut self) {
        let Some(durable) = self.wal.durable_index() else {
            return;
        };
        self.purged = self
            .purged
            .max(durable.saturating_sub(self.rng.random_range(0..8)));
        self.wal.purge(self.purged).await.unwrap();
    }

    /// Crashes and reopens the log, and returns how many unacknowledged changes were lost.
    async fn crash(&mut self) -> usize {
        let thread = self.wal.thread.lock().take().unwrap();
        thread.abort();
        thread.join().await;
        self.disk.crash(&Crash::Seeded(self.rng.random()));
        let (wal, recovered) = open(&self.disk).unwrap();
        self.wal = wal;
        assert_eq!(recovered.vote, self.vote);

        let actual: BTreeMap<u64, Bytes> = all(&self.wal).into_iter().collect();
        let acked = self.acked.load(Ordering::SeqCst);
        let matches = |log: &BTreeMap<u64, Bytes>| {
            let needed = self.purged + 1;
            log.range(needed..).eq(actual.range(needed..))
                && actual
                    .iter()
                    .all(|(index, payload)| log.get(index) == Some(payload))
        };
        let matching = self.changes[acked..].iter().rposition(matches);
        let found_at = acked + matching.unwrap_or_else(|| panic!("{:?}", actual.keys()));
        let lost = self.changes.len() - 1 - found_at;
        self.log = actual;
        self.changes = vec![self.log.clone()];
        self.acked.store(0, Ordering::SeqCst);
        lost
    }
}
