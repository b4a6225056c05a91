//! Tests a store that is too large to be read at startup, and the writes of a busy node.

use candor_ledger::rules::Index;

use super::*;
use crate::data::state::store::CHECK_RECORDS;

/// Enough commands for more records than one step of a scan reads.
const COMMANDS: u64 = 1_500;

fn open_large<D: Disk>(disk: &D, engine: impl Engine, commands: u64) -> Node<D> {
    let limits = MemoryLimits {
        checked_entries_max: 0,
        // The write buffer has room for the entries of two runs, which wait there to be indexed.
        ..MemoryLimits::of(64 << 20)
    };
    Node::open_with(disk, Box::new(engine), commands, limits)
}

/// Returns the disk and store of a stopped node.
fn stopped() -> (SimDisk, MockStore) {
    let disk = SimDisk::new();
    let mock = MockStore::default();
    let mut node = open_large(&disk, mock.clone(), 0);
    node.run(COMMANDS);
    node.settle().unwrap();
    assert!(mock.0.lock().unwrap().records.len() > CHECK_RECORDS);
    (disk, mock)
}

/// Scans the store, with a flush after each step, and returns the error if there is one.
fn scan_during_flushes(node: &mut Node<SimDisk>) -> Option<String> {
    let mut scan = node.shared.read().scan_store();
    for round in 0.. {
        match scan.step() {
            Err(error) => return Some(error.0),
            Ok(None) => break,
            // New keys at the end would keep the scan going.
            Ok(Some(_)) if round >= 2 => {}
            Ok(Some(_)) => {
                node.run(20);
                node.settle().unwrap();
            }
        }
    }
    None
}

/// INV-5.
#[test]
fn startup_does_not_read_a_large_store_and_a_scan_verifies_it_while_it_changes() {
    let (disk, mock) = stopped();
    mock.0.lock().unwrap().scanned = 0;
    let mut node = open_large(&disk, mock.clone(), COMMANDS);
    assert!(matches!(node.origin, StateOrigin::Loaded { .. }));

    // Unlike fjall, the mock reads past the end of the erased digests.
    assert!(mock.0.lock().unwrap().scanned <= CHECK_RECORDS);
    assert!(!node.shared.read().is_verified());

    // The empty Bloom filter must not hide the stored results, nor the filled one.
    node.run(20);
    assert_eq!(scan_during_flushes(&mut node), None);
    assert!(node.shared.read().is_verified());
    node.run(20);
    assert_eq!(node.digest(), digest_after(node.commands));
}

/// INV-5.
#[tokio::test]
async fn a_record_that_is_missing_from_a_large_store_is_noticed_and_restored() {
    let (disk, mock) = stopped();
    let mut contents = mock.0.lock().unwrap().clone();
    let lost = contents.records.keys().nth(500).unwrap().clone();
    contents.records.remove(&lost);
    *mock.0.lock().unwrap() = contents;
    let mut node = open_large(&disk, mock.clone(), COMMANDS);
    assert!(matches!(node.origin, StateOrigin::Loaded { .. }));

    let error = scan_during_flushes(&mut node).unwrap();
    assert!(error.contains("claims"), "{error}");
    assert!(node.shared.read().failed().is_some());
    let reader = node.ledger.reader();
    let until = node.ledger.size();
    node.shared.rebuild(&reader, until).await.unwrap();
    node.settle().unwrap();
    assert!(mock.0.lock().unwrap().records.contains_key(&lost));
}

#[test]
fn a_busy_node_combines_its_flushes_and_neither_a_crash_nor_a_stop_loses_them() {
    let (disk, mock) = stopped();
    let mut node = open_large(&disk, mock.clone(), COMMANDS);
    let stored = node.ledger.size();
    let writes = mock.0.lock().unwrap().writes;
    for _ in 0..2 {
        node.run(COMMANDS);
        let batches = vec![node.mark()];
        let durable = node.ledger.size();
        node.shared.flush_or_hold(batches, durable).unwrap();
    }

    let crashed = MockStore(Arc::new(Mutex::new(mock.0.lock().unwrap().clone())));
    let crashed = open_large(&disk.fork(), crashed, 0);
    assert_eq!(crashed.origin, StateOrigin::Loaded { size: stored });
    assert_eq!(crashed.digest(), node.digest());

    node.shared.end_flushing();
    assert_eq!(mock.0.lock().unwrap().writes, writes + 1);
    assert_eq!(node.shared.read().memory_bytes().0, 0);

    // These limits make startup compare the digest.
    let restarted = Node::open(&disk, Box::new(mock), 0);
    let size = node.ledger.size();
    assert_eq!(restarted.origin, StateOrigin::Loaded { size });
}

#[test]
fn index_keys_of_one_name_are_stored_as_lists_and_read_from_any_position() {
    let disk = SimDisk::new();
    let mock = MockStore::default();
    let mut node = open_large(&disk, mock.clone(), 0);
    // The positions are invented, so they must not share a list with the later entries of `acme`.
    let key = |seq: u64| Key::Indexed {
        tenant: "lists".to_owned(),
        by: Index::Kind,
        name: "decision".to_owned(),
        seq: Seq(seq),
    };
    let oldest_first: Vec<Key> = (0..1_200).map(|at| key(at * at)).collect();
    for flushed in [0..600, 600..1_200] {
        for at in flushed {
            index_record(&node.shared, "lists", "decision", Seq(at * at));
        }
        node.settle().unwrap();
    }

    // Six lists for each of three names and four spans of time, and the checksum.
    assert_eq!(mock.0.lock().unwrap().records.len(), 7 * 6 + 1);

    // These limits make startup compare the digest.
    let mut node = Node::open(&disk, Box::new(mock), 0);
    assert!(matches!(node.origin, StateOrigin::Loaded { .. }));
    let within = Prefix::indexed("lists", Index::Kind, "decision");
    for (at, after) in oldest_first.iter().enumerate() {
        let state = node.shared.read();
        let older: Vec<Key> = oldest_first[..at].iter().rev().take(5).cloned().collect();
        assert_eq!(state.keys(&within, Some(after), 5), Ok(older));
        assert_eq!(state.get(after), Ok(Some(Record::Present)));
    }
    assert_eq!(node.shared.read().get(&key(2)), Ok(None));
    assert_eq!(scan_during_flushes(&mut node), None);
}

#[test]
fn fjall_is_rebuilt_if_it_has_tables_but_no_journal() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(dir.path()).unwrap();
    let open = || {
        let mut engine = FjallEngine::new(&disk, 4 << 20).unwrap();
        engine.ingested_changes_min = 1;
        open_large(&disk, engine, 0)
    };
    let mut node = open();
    for _ in 0..8 {
        node.run(5);
        node.settle().unwrap();
    }

    let size = node.ledger.size();
    drop(node);
    assert_eq!(open().origin, StateOrigin::Loaded { size });
    for path in dump(&disk, "state").keys() {
        if path.rsplit('.').next() == Some("jnl") {
            disk.remove_file(path).unwrap();
        }
    }

    let node = open();
    assert!(matches!(node.origin, StateOrigin::Rebuilt { .. }));
    assert_eq!(node.digest(), digest_after(40));
}

/// The keys fill several blocks of each table's filter and index.
#[test]
fn fjall_finds_every_key_of_ingested_and_merged_tables() {
    const KEYS: u32 = 80_000;
    const FLUSHES: u32 = 8;
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(dir.path()).unwrap();
    let mut engine = FjallEngine::new(&disk, 16 << 20).unwrap();
    engine.ingested_changes_min = 1;
    let key = |at: u32| SharedBytes::from((at | 1 << 31).to_be_bytes());
    let claim = LiveState::empty(MemoryEngine.open().unwrap(), tiny()).claim();
    let store = engine.open().unwrap();
    for flush in 0..FLUSHES {
        let keys = (0..KEYS).filter(|at| at % FLUSHES == flush);
        let changes: Vec<Change> = keys.map(|at| (key(at), Some(key(at)))).collect();
        store.keep(&changes, &claim).unwrap();
    }

    store.keep(&[(key(0), None)], &claim).unwrap();
    store.prepare_to_close().unwrap();
    drop(store);
    let store = engine.open().unwrap();
    assert_eq!(store.claim(), Ok(Some(claim)));
    for at in 0..=KEYS {
        let stored = (1..KEYS).contains(&at).then(|| key(at).to_vec());
        assert_eq!(store.get(&key(at)), Ok(stored), "{at}");
    }
}
