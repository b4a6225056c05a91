//! Tests every crash point of ledger, marker and store together, with an engine that never syncs.
//!
//! The real engines open their own files, which a simulated disk cannot see. This engine stores
//! each record in a file and guarantees as little as they do (`StateStore::keep`), so a crash
//! leaves an arbitrary subset of a flush. The production code still switches the directories.

use super::*;
use crate::data::state::directory::StoreDir;
use crate::data::state::store::{RawPairs, StateStoreError};
use crate::env::sim::every_crash::{CrashSampling, every_crash};

struct FileEngine(StoreDir<SimDisk>, SimDisk);

struct FileStore {
    disk: SimDisk,
    dir: String,
}

const CLAIM: &str = "claim";

impl FileEngine {
    fn boxed(disk: &SimDisk) -> Box<dyn Engine> {
        Box::new(Self(StoreDir::on(disk, "files"), disk.clone()))
    }
}

impl Engine for FileEngine {
    fn open(&self) -> Result<Arc<dyn StateStore>, StateStoreError> {
        let dir = self.0.prepare(false).map_err(unreadable)?;
        let disk = self.1.clone();
        Ok(Arc::new(FileStore { disk, dir }))
    }

    fn wipe(&self) -> Result<(), StateStoreError> {
        self.0.wipe()
    }
}

impl FileStore {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StateStoreError> {
        let path = format!("{}/{name}", self.dir);
        self.disk.read(&path).map_err(unreadable)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> std::io::Result<()> {
        let path = format!("{}/{name}", self.dir);
        let file = self.disk.open(&path, OpenMode::Create)?;
        file.set_len(0)?;
        file.write_all_at(bytes, 0)
    }

    fn remove(&self, name: &str) -> std::io::Result<()> {
        let path = format!("{}/{name}", self.dir);
        match self.disk.stat(&path)? {
            Some(_) => self.disk.remove_file(&path),
            None => Ok(()),
        }
    }
}

impl StateStore for FileStore {
    fn claim(&self) -> Result<Option<Claim>, StateStoreError> {
        let bytes = self.read(CLAIM)?;
        let claim =
            |bytes: Vec<u8>| Claim::from_bytes(&bytes).ok_or(StateStoreError("torn".into()));
        bytes.map(claim).transpose()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateStoreError> {
        self.read(&hex::encode(key))
    }

    fn range(&self, from: Bound<&[u8]>, limit: usize) -> Result<RawPairs, StateStoreError> {
        let names = self.disk.list(&self.dir).map_err(unreadable)?.into_iter();
        let keys = names.filter_map(|entry| hex::decode(entry.name).ok());
        let in_range = |key: &Vec<u8>| match from {
            Bound::Unbounded => true,
            Bound::Included(from) => &key[..] >= from,
            Bound::Excluded(from) => &key[..] > from,
        };
        let record = |key: Vec<u8>| Ok((key.clone(), self.get(&key)?.unwrap_or_default()));
        keys.filter(in_range).take(limit).map(record).collect()
    }

    fn keep(&self, changes: &[Change], claim: &Claim) -> Result<(), StateStoreError> {
        let write = || {
            for (key, record) in changes {
                match record {
                    Some(record) => self.write(&hex::encode(key), record)?,
                    None => self.remove(&hex::encode(key))?,
                }
            }
            self.write(CLAIM, &claim.to_bytes())
        };
        write().map_err(unreadable)
    }
}

/// INV-5.
#[tokio::test]
async fn a_crash_at_any_step_of_a_flush_costs_at_most_a_rebuild_and_loses_no_record() {
    let disk = SimDisk::new();
    disk.record();
    let mut node = Node::open(&disk, FileEngine::boxed(&disk), 0);

    // The state digest at each ledger size, and the size that was durable at each step.
    let mut digests = BTreeMap::from([(TreeSize(0), node.digest())]);
    let mut durable = vec![(disk.history_len(), TreeSize(0))];
    for (round, commands) in [1, 1, 2].into_iter().enumerate() {
        node.run(commands);
        digests.insert(node.ledger.size(), node.digest());
        let batch = node.mark();
        durable.push((disk.history_len(), node.ledger.size()));
        node.shared
            .flush(&batch, node.markers.newest().size)
            .unwrap();
        if round == 1 {
            // Invalidate the store, so that the next start deletes it.
            let dir = StoreDir::on(&disk, "files").prepare(false).unwrap();
            disk.remove_file(&format!("{dir}/{CLAIM}")).unwrap();
            node = Node::open(&disk, FileEngine::boxed(&disk), node.commands);
            assert!(matches!(node.origin, StateOrigin::Rebuilt { .. }));
        }
    }

    let history = disk.history().unwrap();
    let mut loaded = BTreeMap::new();
    let mut rebuilt = 0_usize;
    let sampling = CrashSampling {
        crash_interval: 300,
        kill_interval: 60,
        exhaustive_steps: 0..0,
        torn: 0,
    };
    let states = every_crash(&history, sampling, async |disk, at| {
        let node = Node::open(disk, FileEngine::boxed(disk), 0);
        let size = node.ledger.size();
        let floor = durable.iter().rev().find(|(step, _)| *step <= at.step);
        assert!(floor.is_none_or(|(_, floor)| size >= *floor), "{at:?}");
        assert_eq!(Some(&node.digest()), digests.get(&size), "{at:?}");
        match node.origin {
            StateOrigin::Loaded { size } => *loaded.entry(size).or_insert(0) += 1,
            StateOrigin::Rebuilt { .. } => rebuilt += 1,
        }
        size
    })
    .await;
    let steps = history.len();
    println!("state: {steps} steps, {states} states, {rebuilt} rebuilt, loaded {loaded:?}");
    assert!(loaded.len() >= 3 && rebuilt > states / 10);
    assert!(states > 1_000, "only {states} states");
}
