//! Tests the live state and its store against a replay of the ledger.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};

use candor_ledger::canonical::Object;
use candor_ledger::digest::{ChainHash, TaggedDigest, sha3_256};
use candor_ledger::entry::{
    Body, ClusterId, Entry, Genesis, LogKeys, Member, Metadata, Nonce, RecordAdd, Subject,
};
use candor_ledger::fingerprint::{ExactFields, FingerprintFields};
use candor_ledger::ids::{NodeId, RequestId, Seq, TreeSize};
use candor_ledger::internal::decide_with;
use candor_ledger::internal::expiry::Forgotten;
use candor_ledger::rules::{
    Changes, Get, Item, Key, Operation, Params, Prefix, RULES_V1, Record, Request, Ruling, Set,
    Stamp, StateDigest, StateView,
};
use candor_ledger::time::Micros;

mod check;
mod crash;
mod expiry;
mod indexes;
mod large;
mod layers;

use super::limits::WindowLimits;
use super::store::unreadable;
use super::*;
use crate::data::shared_state::SharedState;
use crate::data::store::{Ledger, MarkerWriter};
use crate::env::real::RealDisk;
use crate::env::sim::SimDisk;
use crate::env::testing::dump;
use crate::env::{DiskFile as _, OpenMode};

/// 2026-05-14T10:00:00Z
const START: Micros = Micros(1_778_752_800_000_000);

/// The ledger and state of one node, without consensus.
struct Node<D: Disk> {
    ledger: Ledger<D>,
    markers: MarkerWriter<D>,
    shared: SharedState,
    origin: StateOrigin,
    commands: u64,
}

impl<D: Disk> Node<D> {
    fn open(disk: &D, engine: Box<dyn Engine>, commands: u64) -> Self {
        Self::open_with(disk, engine, commands, tiny())
    }

    fn open_with(disk: &D, engine: Box<dyn Engine>, commands: u64, limits: MemoryLimits) -> Self {
        let opened = Ledger::open(disk.clone()).unwrap();
        let reader = opened.ledger.reader();
        let (state, origin) = open(engine.as_ref(), limits, &reader, &opened.marker).unwrap();
        assert_eq!(state.claim().size, opened.marker.size);
        assert_eq!(state.claim().head, opened.marker.head);
        Self {
            ledger: opened.ledger,
            markers: opened.markers,
            shared: SharedState::new(state, engine),
            origin,
            commands,
        }
    }

    /// Applies the next commands, which are the same on every node.
    fn run(&mut self, commands: u64) {
        for _ in 0..commands {
            self.execute(&items(self.commands, self.now()), RULES_V1);
        }
    }

    /// Returns the time of the next command.
    fn now(&self) -> Micros {
        START.plus_millis(self.commands * 700)
    }

    /// Decides and applies one command.
    fn execute(&mut self, items: &[Item], rules: u32) -> Ruling {
        self.execute_with(items, rules, &BTreeMap::new())
    }

    fn execute_with(
        &mut self,
        items: &[Item],
        rules: u32,
        forgotten: &BTreeMap<usize, Forgotten>,
    ) -> Ruling {
        let stamp = Stamp {
            time: self.now(),
            seed: sha3_256(&self.commands.to_be_bytes()),
            rules,
        };
        let closes = self.commands % 10 == 9;
        let decision = decide_with(&*self.shared.read(), &stamp, items, closes, forgotten).unwrap();
        let lines: Vec<&[u8]> = decision.entries.iter().map(|(_, line)| &line[..]).collect();
        self.ledger.append(&lines).unwrap();

        let mut unindexed = UnindexedEntries::default();
        for (entry, line) in &decision.entries {
            unindexed.push(entry.clone(), line);
        }
        self.shared
            .apply_entries(&decision.changes, unindexed)
            .unwrap();
        self.commands += 1;
        decision
    }

    fn mark(&mut self) -> FlushBatch {
        let draft = self.ledger.draft_marker(None, None, TreeSize(0));
        let batch = self.shared.take_batch();
        self.markers.write(draft).unwrap();
        batch
    }

    /// Writes a marker and then flushes the state.
    fn settle(&mut self) -> Result<(), StateStoreError> {
        let batch = self.mark();
        self.shared.flush(&batch, self.markers.newest().size)
    }

    fn digest(&self) -> StateDigest {
        self.shared.read().digest()
    }
}

/// Returns limits that leave space for a handful of records in each layer.
pub(super) fn tiny() -> MemoryLimits {
    MemoryLimits {
        unkept_bytes: 16 * 1024,
        cache_bytes: 2 * 1024,
        filter_bytes: 64,
        store_bytes: 1 << 20,
        windows: WindowLimits {
            windows_max: 2,
            keys_max: 3,
        },
        checked_entries_max: u64::MAX,
    }
}

/// Builds command `at` from writes, lookups, renewals and expiring ticks, so that records are
/// created, changed and deleted.
fn items(at: u64, now: Micros) -> Vec<Item> {
    if at == 0 {
        return vec![Item::Genesis(Box::new(genesis()))];
    }

    let tenant = ["acme", "other"][usize::try_from(at % 2).unwrap()];
    let request = |number: u64, operation| client_item(tenant, now, at * 4 + number, operation);
    let set = Operation::Set(Box::new(Set {
        fields: fields(at % 13),
        output_hash: sha3_256(b"42"),
        output_len: 2,
        media_type: "text/plain".to_owned(),
        ttl_ms: 2_000 + at % 7 * 1_000,
        told: Metadata::default(),
        semantic: None,
    }));
    let get = Operation::Get(Get {
        fingerprint: fields(at % 5).fingerprint(),
        semantic: None,
    });
    vec![request(1, set), request(2, get), Item::Tick]
}

/// Builds a request, whose ID `number` makes unique.
fn client_item(tenant: &str, now: Micros, number: u64, operation: Operation) -> Item {
    let mut id = [0; 16];
    id[..6].copy_from_slice(&now.as_millis().to_be_bytes()[2..]);
    id[8..].copy_from_slice(&number.to_be_bytes());
    id[6] = 0x70;
    id[8] = 0x80;
    Item::Client(Request {
        tenant: tenant.to_owned(),
        actor: "service-a".to_owned(),
        request_id: RequestId::from_bytes(id).unwrap(),
        operation,
    })
}

/// Queues a record for the indexes alone. Its actor, decision and kind are all `name`.
fn index_record(shared: &SharedState, tenant: &str, name: &str, seq: Seq) {
    let entry = Entry {
        seq,
        prev: ChainHash::EMPTY,
        time: START,
        tenant: tenant.to_owned(),
        subject: Subject::Decision(name.to_owned()),
        n: 1,
        subject_prev: None,
        actor: name.to_owned(),
        request_id: None,
        nonce: Nonce([0; 16]),
        body: Body::RecordAdd(Box::new(RecordAdd {
            kind: name.to_owned(),
            schema: "s/1".to_owned(),
            record: Object::new(),
            content: BTreeMap::new(),
            request: [0; 32],
        })),
    };
    let mut unindexed = UnindexedEntries::default();
    unindexed.push(entry, b"{}");
    shared
        .apply_entries(&Changes::default(), unindexed)
        .unwrap();
}

fn fields(prompt: u64) -> FingerprintFields {
    let prompt_hash = TaggedDigest::sha3(sha3_256(&prompt.to_be_bytes())).to_string();
    FingerprintFields::Exact(ExactFields {
        model_name: "gpt-4-0613".to_owned(),
        model_version: "checkpoint-1".to_owned(),
        prompt_hash,
        temperature: "0".to_owned(),
        top_p: "1".to_owned(),
        system_prompt_hash: String::new(),
        hardware_class: "a100-80gb".to_owned(),
        parameters: "{}".to_owned(),
    })
}

fn genesis() -> Genesis {
    // RFC 8032 section 7.1, test 1.
    let ed25519 = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
    Genesis {
        origin: "log.example/acme".to_owned(),
        cluster_id: ClusterId([0xc1; 16]),
        keys: LogKeys {
            suite: 1,
            raw: [hex::decode(ed25519).unwrap(), vec![7; 1_952], vec![7; 32]],
        },
        members: vec![Member {
            node: NodeId(1),
            cosigner: [1; 32],
        }],
        rules: RULES_V1,
        params: Params::DEFAULT,
        former: None,
    }
}

/// Returns the state digest after `commands` commands on a node that persists nothing.
fn digest_after(commands: u64) -> StateDigest {
    let mut node = Node::open(&SimDisk::new(), Box::new(MemoryEngine), 0);
    node.run(commands);
    node.digest()
}

const ENGINES: [StateEngine; 2] = [StateEngine::Fjall, StateEngine::Sled];

fn engine<D: Disk>(disk: &D, engine: StateEngine) -> Box<dyn Engine> {
    let config = StateSection {
        engine,
        memory_bytes: 16 << 20,
    };
    engine_in(disk, &config).0
}

fn open_real(disk: &RealDisk, kind: StateEngine, commands: u64) -> Node<RealDisk> {
    wait_for_lock(disk);
    Node::open(disk, engine(disk, kind), commands)
}

/// Waits for sled's file lock, which its threads may hold briefly after the handle is dropped. A
/// node opens the store once, but a test opens it repeatedly.
fn wait_for_lock(disk: &RealDisk) {
    let dirs = disk
        .stat("state")
        .unwrap()
        .map(|_| disk.list("state").unwrap());
    let sleds = dirs
        .into_iter()
        .flatten()
        .filter(|entry| entry.is_dir)
        .map(|dir| format!("state/{}/db", dir.name));
    for path in sleds.filter(|path| disk.stat(path).unwrap().is_some()) {
        let started = tokio::time::Instant::now();
        while disk.lock(&path).is_err() {
            assert!(started.elapsed().as_secs() < 120, "the lock is still held");
            crate::env::pause_thread();
        }
    }
}

/// Replaces the state directory with these files. Engines preallocate their files, so trailing
/// zeros are left as holes.
fn restore_files(disk: &RealDisk, files: &BTreeMap<String, Vec<u8>>) {
    if disk.stat("state").unwrap().is_some() {
        disk.remove_dir_all("state").unwrap();
    }

    for (path, bytes) in files {
        let (dir, _) = path.rsplit_once('/').unwrap();
        disk.create_dir_all(dir).unwrap();
        let file = disk.open(path, OpenMode::CreateNew).unwrap();
        let written = written(bytes);
        file.write_all_at(&bytes[..written], 0).unwrap();
        file.set_len(u64::try_from(bytes.len()).unwrap()).unwrap();
    }
}

/// Returns the length without trailing zeros. It scans by blocks, because there are megabytes of
/// them.
fn written(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut blocks = bytes.chunks(ZEROS.len());
    let last = blocks.rposition(|block| *block != ZEROS[..block.len()]);
    let from = last.unwrap_or(0) * ZEROS.len();
    let at = bytes[from..]
        .iter()
        .take(ZEROS.len())
        .rposition(|byte| *byte != 0);
    at.map_or(0, |at| from + at + 1)
}

/// INV-5.
#[test]
fn a_restart_loads_the_store_replays_the_rest_and_reaches_the_same_state() {
    for kind in ENGINES {
        check_restarts(kind);
    }

    // A simulated disk persists nothing, and the state is still the same.
    let sim = SimDisk::new();
    let mut hot = Node::open(&sim, engine(&sim, StateEngine::Fjall), 0);
    hot.run(40);
    hot.settle().unwrap();
    let cold = Node::open(&sim, engine(&sim, StateEngine::Fjall), 40);
    assert!(matches!(cold.origin, StateOrigin::Rebuilt { .. }));
    assert_eq!(cold.digest(), hot.digest());
    assert_eq!(cold.shared.read().claim(), hot.shared.read().claim());
}

fn check_restarts(kind: StateEngine) {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(dir.path()).unwrap();
    let mut node = open_real(&disk, kind, 0);
    assert!(matches!(node.origin, StateOrigin::Rebuilt { .. }));
    let mut flushed_at = TreeSize(0);
    for round in 1..=4 {
        node.run(20);
        node.settle().unwrap();
        node.run(5);
        node.settle().unwrap();
        flushed_at = node.ledger.size();

        // Write a marker without flushing, so that the next start replays these entries.
        node.run(8);
        drop(node.mark());
        drop(node);
        node = open_real(&disk, kind, round * 33);
        assert_eq!(node.origin, StateOrigin::Loaded { size: flushed_at });
        assert_eq!(node.digest(), digest_after(round * 33));
    }
    assert!(flushed_at > TreeSize(100));
}

#[test]
fn a_missing_stale_or_foreign_store_costs_only_a_replay() {
    for kind in ENGINES {
        check_replaced_stores(kind);
    }
}

fn check_replaced_stores(kind: StateEngine) {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(dir.path()).unwrap();
    let mut node = open_real(&disk, kind, 0);
    node.run(15);
    node.settle().unwrap();
    let older_size = node.ledger.size();
    drop(node);
    let older = dump(&disk, "state");
    let mut node = open_real(&disk, kind, 15);
    node.run(30);
    node.settle().unwrap();
    drop(node);

    // A valid store of another ledger, which is longer than this one.
    let foreign = RealDisk::open(other.path()).unwrap();
    let mut node = open_real(&foreign, kind, 100);
    node.commands = 0;
    node.run(1);
    node.commands = 200;
    node.run(60);
    node.settle().unwrap();
    drop(node);

    let foreign = dump(&foreign, "state");

    for (files, origin) in [
        (BTreeMap::new(), None),
        (older, Some(older_size)),
        (foreign, None),
    ] {
        restore_files(&disk, &files);
        let mut node = open_real(&disk, kind, 45);
        match (&node.origin, origin) {
            (StateOrigin::Loaded { size }, Some(expected)) => assert_eq!(*size, expected),
            (StateOrigin::Rebuilt { .. }, None) => {}
            other => panic!("{other:?}"),
        }

        assert_eq!(node.digest(), digest_after(45));
        // The store is valid again.
        node.settle().unwrap();
        let size = node.ledger.size();
        drop(node);
        let node = open_real(&disk, kind, 45);
        assert_eq!(node.origin, StateOrigin::Loaded { size });
        assert_eq!(node.digest(), digest_after(45));
    }
}

#[test]
fn a_rebuilt_state_is_flushed_even_if_nothing_is_applied_afterwards() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(dir.path()).unwrap();
    let mut node = open_real(&disk, StateEngine::Fjall, 0);
    node.run(15);
    node.settle().unwrap();
    drop(node);
    disk.remove_dir_all("state").unwrap();
    let start = || {
        let engine = engine(&disk, StateEngine::Fjall);
        let opened = Ledger::open(disk.clone()).unwrap();
        // Allow enough memory that no flush is forced.
        let limits = MemoryLimits::of(16 << 20);
        let reader = opened.ledger.reader();
        open(engine.as_ref(), limits, &reader, &opened.marker)
            .unwrap()
            .1
    };
    assert!(matches!(start(), StateOrigin::Rebuilt { .. }));
    assert!(matches!(start(), StateOrigin::Loaded { .. }));
}

#[test]
fn no_changed_byte_in_the_files_of_a_store_changes_the_state() {
    for kind in ENGINES {
        let rebuilt = flips(kind);
        assert!(rebuilt > 0, "{kind:?}");
    }
}

fn flips(kind: StateEngine) -> u32 {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(dir.path()).unwrap();
    let open_small = || -> Node<RealDisk> {
        wait_for_lock(&disk);
        let commands = 60;
        match kind {
            // Use a memtable so small that there are tables on disk, and not only the journal.
            StateEngine::Fjall => {
                let mut small = FjallEngine::new(&disk, 1 << 20).unwrap();
                small.table_bytes = 4 * 1024;
                Node::open(&disk, Box::new(small), commands)
            }
            StateEngine::Sled => Node::open(&disk, engine(&disk, kind), commands),
        }
    };
    let mut node = open_small();
    node.commands = 0;
    for _ in 0..6 {
        node.run(10);
        node.settle().unwrap();
    }

    drop(node);
    let intact = dump(&disk, "state");
    let expected = digest_after(60);
    let mut rebuilt = 0;
    let large_files = intact.iter().filter(|(_, bytes)| bytes.len() > 100);
    for (path, bytes) in large_files {
        let written = written(bytes);
        for part in 0..2 {
            restore_files(&disk, &intact);
            let file = disk.open(path, OpenMode::ReadWrite).unwrap();
            let at = written * part / 2;
            let offset = u64::try_from(at).unwrap();
            file.write_all_at(&[bytes[at] ^ 0x10], offset).unwrap();
            let node = open_small();
            assert_eq!(node.digest(), expected, "`{path}` part {part}");
            rebuilt += u32::from(matches!(node.origin, StateOrigin::Rebuilt { .. }));
        }
    }
    rebuilt
}

#[test]
fn sled_splits_a_large_flush_into_batches_and_is_valid_only_after_the_last() {
    let temp_dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(temp_dir.path()).unwrap();
    let small = |batch_max| {
        wait_for_lock(&disk);
        let mut store = SledEngine::new(&disk, 1 << 20).unwrap();
        store.batch_max = batch_max;
        Box::new(store)
    };
    let mut node = Node::open(&disk, small(7), 0);
    node.run(30);
    node.settle().unwrap();
    node.run(9);
    node.settle().unwrap();

    let size = node.ledger.size();
    drop(node);
    let node = Node::open(&disk, small(7), 39);
    assert_eq!(node.origin, StateOrigin::Loaded { size });
    assert_eq!(node.digest(), digest_after(39));
    drop(node);

    // Between two batches there is no claim.
    wait_for_lock(&disk);
    let [dir] = &disk.list("state").unwrap()[..] else {
        panic!("more than one store");
    };

    let path = disk.real_path(&format!("state/{}", dir.name)).unwrap();
    let db = ::sled::open(path).unwrap();
    db.remove([0]).unwrap().unwrap();
    drop(db);
    let node = open_real(&disk, StateEngine::Sled, 39);
    assert!(matches!(node.origin, StateOrigin::Rebuilt { .. }));
    assert_eq!(node.digest(), digest_after(39));
}

/// A store whose contents the test can read and change.
#[derive(Clone, Default)]
struct MockStore(Arc<Mutex<MockContents>>);

#[derive(Clone, Default)]
struct MockContents {
    records: BTreeMap<Vec<u8>, Vec<u8>>,
    claim: Option<Claim>,
    fails: bool,
    /// The number of records that were read by range.
    scanned: usize,
    writes: usize,
}

impl Engine for MockStore {
    fn open(&self) -> Result<Arc<dyn StateStore>, StateStoreError> {
        Ok(Arc::new(self.clone()))
    }

    fn wipe(&self) -> Result<(), StateStoreError> {
        *self.0.lock().unwrap() = MockContents::default();
        Ok(())
    }
}

impl MockStore {
    fn access(&self) -> Result<MutexGuard<'_, MockContents>, StateStoreError> {
        let contents = self.0.lock().unwrap();
        if contents.fails {
            return Err(StateStoreError("no space left".to_owned()));
        }
        Ok(contents)
    }
}

impl StateStore for MockStore {
    fn claim(&self) -> Result<Option<Claim>, StateStoreError> {
        Ok(self.access()?.claim)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateStoreError> {
        Ok(self.access()?.records.get(key).cloned())
    }

    fn range(&self, from: Bound<&[u8]>, limit: usize) -> Result<RawPairs, StateStoreError> {
        let mut contents = self.access()?;
        let range = contents.records.range::<[u8], _>((from, Bound::Unbounded));
        let pairs = range.map(|(key, record)| (key.clone(), record.clone()));
        let pairs: RawPairs = pairs.take(limit).collect();
        contents.scanned += pairs.len();
        Ok(pairs)
    }

    fn keep(&self, changes: &[Change], claim: &Claim) -> Result<(), StateStoreError> {
        let mut contents = self.access()?;
        for (key, record) in changes {
            match record {
                Some(record) => drop(contents.records.insert(key.to_vec(), record.to_vec())),
                None => drop(contents.records.remove(&key[..])),
            }
        }
        contents.claim = Some(*claim);
        contents.writes += 1;
        Ok(())
    }

    fn is_atomic(&self) -> bool {
        true
    }
}

#[test]
fn a_store_that_does_not_match_the_ledger_is_rebuilt() {
    let disk = SimDisk::new();
    let mock = MockStore::default();
    let mut node = Node::open(&disk, Box::new(mock.clone()), 0);
    node.run(25);
    node.settle().unwrap();
    let good = mock.0.lock().unwrap().clone();
    let behind = disk.fork();
    node.run(10);
    node.settle().unwrap();

    let ahead = mock.0.lock().unwrap().clone();
    let claim = good.claim.unwrap();
    let with_claim = |claim| MockContents {
        claim: Some(claim),
        ..good.clone()
    };
    let mut fewer = good.clone();
    fewer.records.pop_last().unwrap();

    let mut stale = good.clone();
    for (key, record) in &mut stale.records {
        if ![0x01, 0x02].contains(&key[0])
            && let Some(later) = ahead.records.get(key)
        {
            record.clone_from(later);
        }
    }

    let mut garbled = good.clone();
    garbled.records.first_entry().unwrap().get_mut().push(0);
    let other_head = Claim {
        head: ChainHash([1; 32]),
        ..claim
    };
    let other_size = Claim {
        size: TreeSize(claim.size.0 - 1),
        ..claim
    };
    let bad = [
        ("ahead of the marker", ahead.clone()),
        ("head", with_claim(other_head)),
        ("head", with_claim(other_size)),
        ("checksum", fewer),
        ("claims", stale),
        ("damaged", garbled),
        ("no saved state", MockContents::default()),
    ];
    for (reason, contents) in bad {
        let mock = MockStore(Arc::new(Mutex::new(contents)));
        let mut node = Node::open(&behind, Box::new(mock.clone()), 25);
        let StateOrigin::Rebuilt { why } = &node.origin else {
            panic!("{reason}: {:?}", node.origin);
        };
        assert!(why.contains(reason), "{reason}: {why}");
        assert_eq!(node.digest(), claim.digest);
        node.settle().unwrap();
        assert_eq!(mock.0.lock().unwrap().claim, Some(claim), "{reason}");
    }
    let node = Node::open(&behind, Box::new(MockStore(Arc::new(Mutex::new(good)))), 25);
    assert_eq!(node.origin, StateOrigin::Loaded { size: claim.size });
}

#[test]
fn a_scan_detects_a_damaged_record_that_is_never_read() {
    let disk = SimDisk::new();
    let mock = MockStore::default();
    let mut node = Node::open(&disk, Box::new(mock.clone()), 0);
    node.run(40);
    node.settle().unwrap();
    let mut scan = node.shared.read().scan_store();
    let bytes: usize = std::iter::from_fn(|| scan.step().unwrap()).sum();
    assert!(bytes > 10_000, "{bytes} bytes");

    let mut contents = mock.0.lock().unwrap();
    let (key, mut record) = contents.records.pop_last().unwrap();
    record[0] ^= 1;
    contents.records.insert(key, record);
    drop(contents);
    assert!(node.shared.read().failed().is_none());

    let mut scan = node.shared.read().scan_store();
    let error = std::iter::from_fn(|| scan.step().transpose()).find_map(Result::err);
    assert!(error.unwrap().0.contains("damaged"));
    assert!(node.shared.read().failed().is_some());
}

#[tokio::test]
async fn batches_are_flushed_in_order_after_the_marker_and_a_failure_forces_a_rebuild() {
    let disk = SimDisk::new();
    let mock = MockStore::default();
    let mut node = Node::open(&disk, Box::new(mock.clone()), 0);
    node.run(5);
    let early = node.shared.take_batch();
    let ahead = node.shared.flush(&early, node.markers.newest().size);
    let ahead = ahead.unwrap_err();
    assert!(ahead.0.contains("ahead of the durable marker"), "{ahead}");
    assert_eq!(mock.0.lock().unwrap().claim, None);
    assert!(node.shared.read().failed().is_some());

    let mut node = Node::open(&disk, Box::new(mock.clone()), 0);
    node.run(5);
    node.settle().unwrap();
    node.run(5);
    drop(node.mark());
    node.run(5);
    let missing = node.settle().unwrap_err();
    assert!(missing.0.contains("missing"), "{missing}");
    node.shared.wait_for_space().await;

    // A store that has failed once is never read again, not even to learn that a key is absent.
    let mut node = Node::open(&disk, Box::new(mock.clone()), 15);
    node.settle().unwrap();
    let digest = node.digest();
    let unseen = |tenant: &str| Key::DedupFloor {
        tenant: tenant.to_owned(),
    };
    assert_eq!(node.shared.read().get(&unseen("one")), Ok(None));
    mock.0.lock().unwrap().fails = true;
    assert!(node.shared.read().get(&unseen("two")).is_err());
    mock.0.lock().unwrap().fails = false;
    assert!(node.shared.read().get(&unseen("three")).is_err());
    assert!(node.settle().is_err());

    let until = node.ledger.size();
    node.shared
        .rebuild(&node.ledger.reader(), until)
        .await
        .unwrap();
    assert_eq!(node.digest(), digest);
    node.run(5);
    node.settle().unwrap();
    assert_eq!(node.digest(), digest_after(20));
}
