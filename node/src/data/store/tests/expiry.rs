//! Tests the removal of expired lines, with the ledger of the format's vectors.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use candor_ledger::entry::{Body, Entry, RulesChange, Subject};
use candor_ledger::internal::expiry::{ExpiredSet, Positions, Stub};
use candor_ledger::rules::{RULES_V4, RULES_V5};
use flate2::read::MultiGzDecoder;

use super::archiving::Bucket;
use super::lengths::to_usize;
use super::*;
use crate::data::store::expiry::release::ExpiryProgress;
use crate::env::sim::every_crash::{CrashSampling, every_crash};

/// The first three are in the closed file, and the others in the tail of the open one.
const EXPIRED: [u64; 5] = [3, 4, 6, 8, 10];
const DECLARATION: Seq = Seq(13);
const REMOVAL: Seq = Seq(14);
const SIZE: TreeSize = TreeSize(15);
/// The expired case, and the start of the expired fingerprint.
const NAMES: [&str; 2] = ["loan-17", "75a77133"];

/// Returns the entries, of which the second sets a version of the rules.
fn lines_under(rules: u32) -> Vec<Vec<u8>> {
    let vectors = include_str!("../../../../../ledger/tests/vectors/expiry.json");
    let vectors: serde_json::Value = serde_json::from_str(vectors).unwrap();
    let lines = vectors["lines"].as_array().unwrap().iter();
    let mut lines: Vec<Vec<u8>> = lines.map(|line| line.as_str().unwrap().into()).collect();

    let change = Entry {
        tenant: String::new(),
        subject: Subject::Ledger,
        request_id: None,
        body: Body::Rules(RulesChange { rules }),
        ..Entry::parse(&lines[1]).unwrap()
    };
    lines[1] = change.encode();
    lines
}

fn lines() -> Vec<Vec<u8>> {
    lines_under(RULES_V5)
}

/// Returns the same lines after their expiry.
fn stubbed() -> Vec<Vec<u8>> {
    let mut lines = lines();
    for seq in EXPIRED {
        let line = &mut lines[to_usize(seq)];
        *line = Stub::of(&Entry::parse(line).unwrap(), line, DECLARATION).encode();
    }
    lines
}

fn mark(opened: &mut OpenedLedger<SimDisk>) {
    let draft = opened.ledger.draft_marker(None, None, SIZE);
    opened.markers.write(draft).unwrap();
}

/// Returns a ledger whose newer marker has the removal.
fn removed(disk: &SimDisk) -> OpenedLedger<SimDisk> {
    let mut positions = Positions::default();
    for seq in EXPIRED {
        positions.push(Seq(seq));
    }

    let mut opened = open(disk);
    let ledger = &mut opened.ledger;
    ledger.append(&lines()).unwrap();
    ledger.expire(DECLARATION, REMOVAL, &positions).unwrap();
    mark(&mut opened);
    opened
}

/// Like [`removed`], with both markers.
fn releasable(disk: &SimDisk) -> OpenedLedger<SimDisk> {
    let mut opened = removed(disk);
    opened.markers.rewrite().unwrap();
    opened
}

/// Does all that the node's background tasks do for the local files.
async fn release_and_rewrite(reader: &LedgerReader<SimDisk>) {
    reader.release_expiries(SIZE);
    assert_eq!(reader.release_due_expiries().await.unwrap(), None);
    for file in reader.files_to_rewrite() {
        if !reader.archived_size().covers(Seq(file.first)) {
            reader.rewrite_local_file(file).await.unwrap();
        }
    }
    reader.finish_expiries(SIZE).unwrap();
}

fn read(reader: &LedgerReader<SimDisk>) -> Vec<Vec<u8>> {
    let entry = |seq| reader.blocking(|| reader.entry(Seq(seq))).unwrap();
    (0..SIZE.0).map(entry).collect()
}

/// Returns whether a file, compressed or not, names an expired subject.
fn has_a_name(bytes: &[u8]) -> bool {
    let mut all = bytes.to_vec();
    drop(MultiGzDecoder::new(bytes).read_to_end(&mut all));
    let has = |name: &&str| memchr::memmem::find(&all, name.as_bytes()).is_some();
    NAMES.iter().any(has)
}

fn files_with_a_name(disk: &SimDisk) -> Vec<String> {
    let mut files = BTreeMap::new();
    for entry in disk.list("").unwrap() {
        if entry.is_dir {
            files.extend(dump(disk, &entry.name));
        } else {
            let bytes = disk.read(&entry.name).unwrap().unwrap();
            files.insert(entry.name, bytes);
        }
    }
    files.retain(|_, bytes| has_a_name(bytes));
    files.into_keys().collect()
}

#[tokio::test]
async fn lines_become_stubs_once_both_markers_have_the_removal_and_then_leave_every_file() {
    for is_compact in [false, true] {
        let disk = SimDisk::new();
        if is_compact {
            make_compact(&disk).unwrap();
        }
        let mut opened = removed(&disk);
        let reader = opened.ledger.reader();
        assert_eq!(reader.expired().count_in(0..SIZE.0), 5);

        reader.release_expiries(SIZE);
        assert_eq!(reader.release_due_expiries().await.unwrap(), Some(REMOVAL));
        assert_eq!(reader.unreleased_expiries(), [(DECLARATION, REMOVAL)]);
        assert_eq!(read(&reader), lines());

        opened.markers.rewrite().unwrap();
        Compression::run_all(&reader).unwrap();
        assert_eq!(reader.release_due_expiries().await.unwrap(), None);
        assert_eq!(read(&reader), stubbed());

        // Both entry files and both markers still have lines.
        reader.finish_expiries(SIZE).unwrap();
        assert_eq!(reader.expiry_progress(), ExpiryProgress::default());
        assert_eq!(files_with_a_name(&disk).len(), 4);

        release_and_rewrite(&reader).await;
        assert_eq!(reader.expiry_progress().size, SIZE);
        assert_eq!(files_with_a_name(&disk), Vec::<String>::new());
        assert_eq!(read(&reader), stubbed());
        assert_eq!(
            reader.head_at(TreeSize(4)).unwrap(),
            ChainHash::of(&lines()[3])
        );

        // The closed file is compressed now, which earlier auditors must not take for a gap.
        let notice = format!("{}/{}", names::ARCHIVED, names::AUDITOR_NOTICE);
        assert!(disk.stat(&notice).unwrap().is_some());

        // The open file is compressed once it is closed, which frees the padding of its stubs.
        opened.ledger.append(&entries(15..18)).unwrap();
        mark(&mut opened);
        opened.markers.rewrite().unwrap();
        Compression::run_all(&reader).unwrap();
        assert!(disk.stat(&names::lines(8)).unwrap().is_none());

        let reader = open(&disk).ledger.reader();
        assert_eq!(read(&reader), stubbed());
        assert_eq!(reader.entry(Seq(15)).unwrap(), entry(15));
        assert!(reader.files_to_rewrite().is_empty());
    }
}

/// INV-1, INV-3.
#[tokio::test]
async fn a_crash_at_any_step_of_an_expiry_loses_nothing_and_brings_no_line_back() {
    let lines = lines();
    let stubbed = stubbed();
    let disk = SimDisk::new();
    make_compact(&disk).unwrap();
    let mut opened = releasable(&disk);
    let reader = opened.ledger.reader();
    Compression::run_all(&reader).unwrap();

    disk.record();
    reader.release_expiries(SIZE);
    reader.release_due_expiries().await.unwrap();
    let released = disk.history_len();
    release_and_rewrite(&reader).await;
    let finished = disk.history_len();

    // This append shares a block with stubs, and must reach the file that replaced the open one.
    opened.ledger.append(&entries(15..16)).unwrap();
    mark(&mut opened);
    let history = disk.history().unwrap();

    let sampling = CrashSampling {
        crash_interval: 60,
        kill_interval: 12,
        exhaustive_steps: 0..0,
        torn: 1,
    };
    let mut seen = BTreeSet::new();
    let mut tried = 0_usize;
    every_crash(&history, sampling, async |disk, at| {
        let opened = open(disk);
        let reader = opened.ledger.reader();
        let is_released = reader.unreleased_expiries().is_empty();
        let is_finished = reader.expiry_progress().size == SIZE;
        assert!(is_released || at.step < released, "{at:?}");
        assert!(is_finished || at.step < finished, "{at:?}");
        assert!(reader.size() > SIZE || at.step < history.len(), "{at:?}");

        let expected = if is_released { &stubbed } else { &lines };
        assert!(read(&reader) == *expected, "{at:?}");
        assert!(reader.damages().borrow().is_empty(), "{at:?}");
        if reader.size() > SIZE {
            assert_eq!(reader.entry(Seq(15)).unwrap(), entry(15), "{at:?}");
        } else {
            let mut tails = opened.marker.tails.iter();
            assert!(tails.any(|tail| tail.file == names::lines(8)), "{at:?}");
        }

        tried += 1;
        if is_finished || tried.is_multiple_of(5) {
            let disk = disk.fork();
            release_and_rewrite(&open(&disk).ledger.reader()).await;
            assert_eq!(files_with_a_name(&disk), Vec::<String>::new(), "{at:?}");
        }

        seen.insert((is_released, is_finished));
        (is_released, is_finished)
    })
    .await;
    assert_eq!(seen, [(false, false), (true, false), (true, true)].into());
}

#[tokio::test]
async fn an_expiry_survives_damage_to_either_of_its_files_but_not_a_start_before_its_removal() {
    let disk = SimDisk::new();
    release_and_rewrite(&releasable(&disk).ledger.reader()).await;
    let intact = dump(&disk, names::EXPIRED);
    for file in ["expired/000000000014", "expired/000000000014.copy"] {
        disk.flip_bit(file, 20, 0).unwrap();
        assert_eq!(read(&open(&disk).ledger.reader()), stubbed());
        assert_eq!(dump(&disk, names::EXPIRED), intact);
    }

    let disk = SimDisk::new();
    let newest = removed(&disk).markers.newest().generation;
    disk.flip_bit(&format!("marker.{}", newest % 2), 50, 0)
        .unwrap();
    assert!(open(&disk).ledger.reader().unreleased_expiries().is_empty());
    assert!(dump(&disk, names::EXPIRED).is_empty());
}

/// Repairs the open file with a peer's entries, and returns whether they were of use.
fn repair_open_file(opened: &OpenedLedger<SimDisk>, peer: &[Vec<u8>]) -> bool {
    let repairer = opened.ledger.repairer();
    let cursor = repairer.cursor_near(TreeSize(8));
    let Some(entries) = repairer.localize(&cursor, peer[8..].to_vec()) else {
        return false;
    };
    let repairs = repairer.repair(&repairer.chunk(&cursor, &entries));
    !repairs.unwrap().is_empty()
}

#[tokio::test]
async fn a_repair_neither_brings_a_line_back_nor_takes_a_stub_that_is_not_released() {
    let file = names::lines(8);
    let disk = SimDisk::new();
    let opened = releasable(&disk);
    let reader = opened.ledger.reader();

    // The peer is ahead. It can supply entry 9, but not the expired entry 8.
    let intact = disk.read(&file).unwrap();
    disk.flip_bit(&file, lines()[8].len() + 20, 0).unwrap();
    assert!(repair_open_file(&opened, &stubbed()));
    assert_eq!(disk.read(&file).unwrap(), intact);

    let forged = Stub::parse(&stubbed()[8]).unwrap();
    let forged = forged.encode_padded(lines()[8].len()).unwrap();
    disk.overwrite(&file, 0, &forged).unwrap();
    let error = reader.entry(Seq(8)).unwrap_err().to_string();
    assert!(error.contains("no expiry accounts for"), "{error}");
    assert!(!repair_open_file(&opened, &stubbed()));
    assert!(repair_open_file(&opened, &lines()));
    assert_eq!(disk.read(&file).unwrap(), intact);

    // The peer is behind, or has stubs of another length.
    release_and_rewrite(&reader).await;
    let intact = dump(&disk, names::ENTRIES);
    for peer in [lines(), stubbed()] {
        for (path, byte) in [(&file, 2), (&names::offsets(8), 0)] {
            disk.flip_bit(path, byte, 0).unwrap();
            assert!(repair_open_file(&opened, &peer));
            assert_eq!(dump(&disk, names::ENTRIES), intact);
        }
    }
    assert_eq!(files_with_a_name(&disk), Vec::<String>::new());
}

#[tokio::test]
async fn a_stub_with_the_right_leaf_and_another_chain_hash_is_found_and_corrected() {
    let disk = SimDisk::new();
    let reader = releasable(&disk).ledger.reader();
    release_and_rewrite(&reader).await;
    let intact = dump(&disk, names::ENTRIES);
    assert!(reader.find_changed_stubs(8).await.unwrap().is_empty());

    let changed = Stub {
        chain: ChainHash::EMPTY,
        ..Stub::parse(&stubbed()[8]).unwrap()
    };
    let padded = changed.encode_padded(lines()[8].len()).unwrap();
    disk.overwrite(&names::lines(8), 0, &padded).unwrap();
    assert_eq!(reader.find_changed_stubs(8).await.unwrap(), [DECLARATION]);

    let mut peer: BTreeMap<u64, Vec<u8>> = (0..).zip(stubbed()).collect();
    peer.insert(8, padded);
    assert!(!reader.correct_stubs(8, DECLARATION, &peer).unwrap());
    peer.insert(8, lines().remove(8));
    assert!(reader.correct_stubs(8, DECLARATION, &peer).unwrap());

    release_and_rewrite(&reader).await;
    assert_eq!(dump(&disk, names::ENTRIES), intact);
}

async fn archived_node(bucket: &Arc<Bucket>) -> (SimDisk, LedgerReader<SimDisk>) {
    let disk = SimDisk::new();
    let reader = releasable(&disk).ledger.reader();
    reader.attach_archive(bucket.clone(), 1 << 20);
    Mover::new(reader.clone()).move_next().await.unwrap();
    release_and_rewrite(&reader).await;
    (disk, reader)
}

async fn rewrite_object(reader: &LedgerReader<SimDisk>) {
    let mover = Mover::new(reader.clone());
    for file in reader.files_to_rewrite() {
        let replacement = mover.prepare_replacement(file).await.unwrap();
        mover.replace(replacement).await.unwrap();
    }
    reader.finish_expiries(SIZE).unwrap();
}

fn restart(disk: &SimDisk, bucket: &Arc<Bucket>) -> LedgerReader<SimDisk> {
    let reader = open(disk).ledger.reader();
    reader.attach_archive(bucket.clone(), 1 << 20);
    reader
}

#[tokio::test]
async fn a_shared_object_is_replaced_for_all_nodes_and_a_locked_version_is_named() {
    let bucket = Arc::<Bucket>::default();
    let (disk, reader) = archived_node(&bucket).await;
    let (other_disk, _) = archived_node(&bucket).await;
    let name = bucket.names().remove(0);
    let object = || bucket.objects.lock().unwrap()[&name].clone();
    let original = object();
    assert!(has_a_name(&original));
    assert_eq!(reader.expiry_progress().size, TreeSize(0));

    bucket.keeps_versions.store(true, Ordering::SeqCst);
    rewrite_object(&reader).await;
    assert!(!has_a_name(&object()));
    let progress = reader.expiry_progress();
    assert_eq!(progress.size, SIZE);
    assert!(progress.unreached[0].contains(&name), "{progress:?}");

    // The other node's index is that of the old object, as this node's is after a crash.
    let other = restart(&other_disk, &bucket);
    assert_eq!(read(&other), stubbed());
    assert!(other.archive_status().damaged.is_empty());

    bucket.keeps_versions.store(false, Ordering::SeqCst);
    let reader = restart(&disk, &bucket);
    assert_eq!(reader.expiry_progress(), progress);
    rewrite_object(&reader).await;
    assert!(reader.expiry_progress().unreached.is_empty());

    // An operator puts the old object back.
    let restored = (name.clone(), original);
    bucket.objects.lock().unwrap().extend([restored]);
    assert_eq!(read(&reader), stubbed());
    rewrite_object(&reader).await;
    assert!(!has_a_name(&object()));
}

/// Gives a node that has the first `own` entries the others, as a snapshot or a backup does.
fn import(own: usize, fetched: &[Vec<u8>]) -> Result<OpenedLedger<SimDisk>, StoreError> {
    let mut opened = open(&SimDisk::new());
    let (known, new) = fetched.split_at(own);
    opened.ledger.append(known)?;
    opened.ledger.begin_import();
    opened.ledger.append(new)?;
    opened.ledger.finish_import()?;
    Ok(opened)
}

#[test]
fn an_import_releases_an_expiry_of_which_it_has_any_stub_and_refuses_every_other_stub() {
    let mixed = [&lines()[..5], &stubbed()[5..]].concat();
    for (own, fetched) in [(0, stubbed()), (0, mixed.clone()), (5, mixed)] {
        let reader = import(own, &fetched).unwrap().ledger.reader();
        assert_eq!(read(&reader), stubbed());
        assert_eq!(reader.files_to_rewrite().len(), 2);
    }

    for own in [0, 14] {
        let reader = import(own, &lines()).unwrap().ledger.reader();
        assert_eq!(reader.unreleased_expiries(), [(DECLARATION, REMOVAL)]);

        // Any writer could add such records before version 5.
        let reader = import(own, &lines_under(RULES_V4)).unwrap().ledger.reader();
        assert!(reader.expired().declarations().is_empty());
    }

    let with_stub = |seq: usize, change: fn(&mut Stub)| {
        let line = &lines()[seq];
        let mut stub = Stub::of(&Entry::parse(line).unwrap(), line, DECLARATION);
        change(&mut stub);
        let mut fetched = stubbed();
        fetched[seq] = stub.encode();
        fetched
    };
    for fetched in [
        stubbed()[..14].to_vec(),
        with_stub(0, |_| ()),
        with_stub(3, |stub| stub.chain = ChainHash::EMPTY),
        with_stub(6, |stub| stub.erased = None),
        with_stub(6, |stub| stub.erased.as_mut().unwrap().0.push('2')),
    ] {
        let refused = import(0, &fetched).err();
        assert!(matches!(refused, Some(StoreError::BadEntry { .. })));
    }
}

#[test]
fn fetched_stubs_are_unaccounted_for_until_their_removal_is_fetched_too() {
    let stubbed = stubbed();
    let known = ExpiredSet::default();
    let mut traces = ExpiryTraces::default();
    traces.push(0, &stubbed[..14]);
    assert_eq!(traces.unaccounted(&known), Some(DECLARATION));

    traces.push(14, &stubbed[14..]);
    assert_eq!(traces.unaccounted(&known), None);
}

#[tokio::test]
async fn an_expired_line_that_is_damaged_before_its_release_is_repaired_by_the_declared_stubs() {
    let disk = SimDisk::new();
    let mut opened = removed(&disk);
    let reader = opened.ledger.reader();
    disk.flip_bit(&names::lines(8), 20, 0).unwrap();
    let release = async |peer: &[Vec<u8>]| {
        let read = |range: std::ops::Range<Seq>| {
            std::future::ready(Ok(vec![peer[to_usize(range.start.0)].clone()]))
        };
        reader.release_by_peer(DECLARATION, REMOVAL, read).await
    };

    assert!(!release(&stubbed()).await.unwrap());
    opened.markers.rewrite().unwrap();
    let mut wrong = stubbed();
    let mut stub = Stub::parse(&wrong[8]).unwrap();
    stub.chain.0[0] ^= 1;
    wrong[8] = stub.encode();
    assert!(release(&wrong).await.is_err());
    assert!(!repair_open_file(&opened, &stubbed()));

    assert!(release(&stubbed()).await.unwrap());
    assert!(repair_open_file(&opened, &stubbed()));

    // The two markers have the file's tail until later ones replace them.
    mark(&mut opened);
    mark(&mut opened);
    release_and_rewrite(&reader).await;
    assert_eq!(read(&reader), stubbed());
    assert_eq!(files_with_a_name(&disk), Vec::<String>::new());
}
