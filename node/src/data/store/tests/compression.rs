//! Tests compressed entry files.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::sync::Arc;

use flate2::read::MultiGzDecoder;

use super::archiving::Bucket;
use super::*;
use crate::env::sim::every_crash::{CrashSampling, every_crash};
use crate::env::{DiskFile as _, MODE_PUBLIC, OpenMode, offline};

/// Two closed files, and an open one.
const SIZE: u64 = 19;

fn filled<D: Disk>(disk: &D, lines: &[Vec<u8>]) -> OpenedLedger<D> {
    make_compact(disk).unwrap();
    let mut opened = open(disk);
    opened.ledger.append(lines).unwrap();
    let draft = opened.ledger.draft_marker(None, None, TreeSize(SIZE));
    opened.markers.write(draft).unwrap();

    // The older marker would still truncate the files.
    let reader = opened.ledger.reader();
    assert!(Compression::begin(&reader).unwrap().is_none());
    opened.markers.rewrite().unwrap();
    opened
}

fn compress<D: Disk>(opened: &OpenedLedger<D>) {
    Compression::run_all(&opened.ledger.reader()).unwrap();
}

/// Returns entries of which two fill a block.
fn long_entries() -> Vec<Vec<u8>> {
    let lengthen = |entry: Vec<u8>| [entry, vec![b' '; 12_000]].concat();
    entries(0..SIZE).into_iter().map(lengthen).collect()
}

fn has_auditor_notice(disk: &SimDisk) -> bool {
    let path = format!("{}/{}", names::ARCHIVED, names::AUDITOR_NOTICE);
    disk.stat(&path).unwrap().is_some()
}

fn compressed_ledger() -> SimDisk {
    let disk = SimDisk::new();
    compress(&filled(&disk, &long_entries()));
    disk
}

/// Runs a pass of the verifier, with a peer that sends three entries at once. Returns the repairs.
fn verify(opened: &OpenedLedger<SimDisk>) -> Vec<Mismatch> {
    let repairer = opened.ledger.repairer();
    let from_a_peer = long_entries();
    let mut repairs = Vec::new();
    let mut cursor = ScanCursor::default();
    while cursor.size().0 < SIZE {
        let from = cursor.size();
        let until = repairer.file_end(from).min(TreeSize(SIZE));
        if let Some(own) = repairer.unchecked(from, until, u64::MAX).unwrap() {
            let chunk = repairer.chunk(&cursor, &own);
            if repairer.matches(&chunk).unwrap() {
                cursor = chunk.to;
                continue;
            }
        }

        let page = [from.0, until.0.min(from.0 + 3)].map(lengths::to_usize);
        let chunk = repairer.chunk(&cursor, &from_a_peer[page[0]..page[1]]);
        repairs.extend(repairer.repair(&chunk).unwrap());
        cursor = chunk.to;
    }
    repairs
}

/// Returns the entries that cannot be read, and checks the others.
fn unreadable(opened: &OpenedLedger<SimDisk>) -> Vec<u64> {
    let reader = opened.ledger.reader();
    let mut lost = Vec::new();
    for (seq, expected) in (0..).zip(long_entries()) {
        match reader.entry(Seq(seq)) {
            Ok(entry) => assert!(entry == expected, "entry {seq}"),
            Err(StoreError::Damaged { file, .. }) if file == names::compressed(8) => lost.push(seq),
            Err(other) => panic!("entry {seq}: {other}"),
        }
    }
    lost
}

/// INV-1, INV-3.
#[tokio::test]
async fn a_crash_at_any_step_of_compression_loses_nothing_and_ends_with_the_same_bytes() {
    let disk = SimDisk::new();
    let opened = filled(&disk, &entries(0..SIZE));
    disk.record();
    compress(&opened);

    let reference = dump(&disk, names::ENTRIES);
    let files = [0, 8].map(names::compressed).into_iter();
    let files = files.chain([names::lines(16), names::offsets(16)]);
    assert!(reference.keys().cloned().eq(files));

    let sampling = CrashSampling {
        crash_interval: 3,
        kill_interval: 1,
        exhaustive_steps: 0..0,
        torn: 1,
    };
    let mut seen = BTreeSet::new();
    every_crash(&disk.history().unwrap(), sampling, async |disk, at| {
        // The auditor of 4111a6b must never find a plain file gone without the notice.
        let is_plain = disk.stat(&names::lines(0)).unwrap().is_some();
        assert!(is_plain || has_auditor_notice(disk), "{at:?}");

        let reader = open(disk).ledger.reader();
        read_all(&reader).unwrap_or_else(|error| panic!("{at:?}: {error}"));
        assert_eq!(reader.size().0, SIZE, "{at:?}");
        seen.insert(dump(disk, names::ENTRIES).len());

        let disk = disk.fork();
        compress(&open(&disk));
        assert_eq!(dump(&disk, names::ENTRIES), reference, "{at:?}");
    })
    .await;
    assert_eq!(seen, [4, 5, 6].into());
}

#[test]
fn a_compressed_file_of_release_0_4_opens_and_needs_no_repair() {
    // That release wrote it from `long_entries`, in four blocks. Never write it again.
    let released = include_bytes!("compressed-0.4.0.jsonl.gz");
    let file = names::compressed(8);
    let disk = compressed_ledger();
    disk.write_durable(&file, released, MODE_PUBLIC).unwrap();

    let opened = open(&disk);
    assert!(unreadable(&opened).is_empty());
    assert!(verify(&opened).is_empty());
    assert_eq!(disk.read(&file).unwrap().unwrap(), released);
}

#[test]
fn other_programs_read_the_same_lines_from_a_compressed_file() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(dir.path()).unwrap();
    let opened = filled(&disk, &long_entries());
    let read = || {
        let files = offline::entry_files(&dir.path().join("ledger")).unwrap();
        let lines = files.iter().map(|path| offline::read_entry_file(path));
        lines.map(Result::unwrap).collect::<Vec<_>>()
    };
    let plain = read();
    assert_eq!(plain.len(), 3);

    compress(&opened);
    assert!(disk.stat(&names::lines(8)).unwrap().is_none());
    assert!(read() == plain);
}

#[test]
fn a_flipped_bit_loses_at_most_its_block_and_the_repair_restores_the_same_bytes() {
    let disk = compressed_ledger();
    let file = names::compressed(8);
    let intact = disk.read(&file).unwrap().unwrap();
    let mut seen = BTreeSet::new();
    for byte in (4..intact.len()).step_by(37) {
        let disk = disk.fork();
        disk.flip_bit(&file, byte, 2).unwrap();
        let opened = open(&disk);
        let lost = unreadable(&opened);

        // A damaged table needs no peer.
        let repairs: Vec<u64> = verify(&opened).iter().map(|found| found.seq.0).collect();
        assert_eq!(repairs.first(), lost.first(), "byte {byte}");
        assert_eq!(disk.read(&file).unwrap().unwrap(), intact, "byte {byte}");
        seen.insert(lost);
    }

    let blocks = [8, 10, 12, 14].map(|seq| vec![seq, seq + 1]);
    assert_eq!(seen, blocks.into_iter().chain([Vec::new()]).collect());
}

#[tokio::test]
async fn a_truncated_deleted_or_swapped_file_is_repaired_and_a_crash_undoes_no_more_than_a_step() {
    let file = names::compressed(8);
    let truncate = |disk: &SimDisk| {
        let handle = disk.open(&file, OpenMode::ReadWrite).unwrap();
        handle.set_len(handle.len().unwrap() / 3).unwrap();
        handle.sync_data().unwrap();
    };
    let delete = |disk: &SimDisk| disk.remove_file(&file).unwrap();
    let swap = |disk: &SimDisk| {
        let other = disk.read(&names::compressed(0)).unwrap().unwrap();
        disk.write_durable(&file, &other, MODE_PUBLIC).unwrap();
    };

    let intact = compressed_ledger();
    let faults: [&dyn Fn(&SimDisk); 3] = [&truncate, &delete, &swap];
    for fault in faults {
        let disk = intact.fork();
        let opened = open(&disk);
        assert!(unreadable(&opened).is_empty());
        fault(&disk);
        assert!(!verify(&opened).is_empty());
        assert_eq!(dump(&disk, "ledger"), dump(&intact, "ledger"));
    }

    let disk = intact.fork();
    truncate(&disk);
    let opened = open(&disk);
    let lost = unreadable(&opened);
    disk.record();
    verify(&opened);
    let sampling = CrashSampling {
        crash_interval: 1_000,
        kill_interval: 1_000,
        exhaustive_steps: 0..0,
        torn: 0,
    };
    every_crash(&disk.history().unwrap(), sampling, async |disk, at| {
        assert!(lost.ends_with(&unreadable(&open(disk))), "{at:?}");
    })
    .await;
}

#[tokio::test]
async fn compressed_files_move_to_the_archive_also_during_a_compression() {
    let disk = SimDisk::new();
    let reader = filled(&disk, &entries(0..SIZE)).ledger.reader();
    let bucket = Arc::<Bucket>::default();
    reader.attach_archive(bucket.clone(), 1 << 20);
    let plain = [0, 8].map(|first| disk.read(&names::lines(first)).unwrap().unwrap());

    let mut first = Compression::begin(&reader).unwrap().unwrap();
    while first.step().unwrap() {}
    let mut second = Compression::begin(&reader).unwrap().unwrap();
    assert!(second.step().unwrap());
    for _ in 0..2 {
        Mover::new(reader.clone()).move_next().await.unwrap();
    }
    assert!(!second.step().unwrap());
    assert!(!has_auditor_notice(&disk));

    // The first is the notice for earlier auditors.
    let left = [names::lines(0), names::lines(16), names::offsets(16)];
    assert!(dump(&disk, names::ENTRIES).into_keys().eq(left));
    let objects = bucket.objects.lock().unwrap().clone();
    for (object, plain) in objects.values().zip(plain) {
        let mut lines = Vec::new();
        let mut decoder = MultiGzDecoder::new(object.as_slice());
        decoder.read_to_end(&mut lines).unwrap();
        assert_eq!(lines, plain);
    }
    reader.fetching(|| read_all(&reader)).await.unwrap();
}
