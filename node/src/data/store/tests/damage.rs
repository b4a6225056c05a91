//! Tests the detection of one corrupted byte at any location.

use super::*;
use crate::env::{DiskFile, OpenMode};

/// Returns a closed ledger of 41 entries with checkpoints and values.
fn at_rest() -> SimDisk {
    let disk = SimDisk::new();
    let mut a = open(&disk);
    for size in [10, 30, 41] {
        let from = a.ledger.size().0;
        a.ledger.append(&entries(from..size)).unwrap();
        put_checkpoint(&mut a.ledger, size).unwrap();
    }

    for number in 0..6 {
        let (_, bytes) = value(number);
        a.ledger.put_value("acme", HashedValue::of(&bytes)).unwrap();
    }
    a.markers.write(draft(&a.ledger, 1)).unwrap();
    disk
}

/// Returns the location that an error should report for a byte of a file.
fn place(disk: &SimDisk, file: &str, byte: usize) -> u64 {
    let name = file.rsplit('/').next().unwrap();
    let byte_u64 = to_u64(byte);
    if let Some((level, first)) = name.split_once('-') {
        return (first.parse::<u64>().unwrap() + byte_u64 / 32) << level.parse::<u8>().unwrap();
    }

    let (first, kind) = name.split_once('.').unwrap_or((name, ""));
    let first = first.parse::<u64>().unwrap();
    if kind == "offsets" {
        first + byte_u64 / 8
    } else if kind == "jsonl" {
        let bytes = disk.read(file).unwrap().unwrap();
        first + to_u64(bytes[..byte].split(|b| *b == b'\n').count() - 1)
    } else {
        first
    }
}

/// Opens and reads the whole ledger, and returns the files that recovery restored.
fn open_and_read(disk: &SimDisk) -> Result<Vec<String>, StoreError> {
    let opened = Ledger::open_with(disk.clone(), SMALL)?;
    read_all(&opened.ledger.reader())?;
    Ok(opened.restored)
}

#[test]
fn a_flipped_bit_in_the_ledger_is_reported_with_its_file_and_location() {
    let disk = at_rest();
    assert!(open_and_read(&disk.fork()).unwrap().is_empty());
    let mut named = 0;
    for (file, bytes) in dump(&disk, "ledger") {
        // Two dozen locations in each file, with varying bits.
        let step = (bytes.len() / 24) | 1;
        for byte in (0..bytes.len()).step_by(step) {
            let damaged = disk.fork();
            let bit = u8::try_from(byte % 8).unwrap();
            damaged.flip_bit(&file, byte, bit).unwrap();
            let context = format!("`{file}` byte {byte} bit {bit}");
            match open_and_read(&damaged) {
                Ok(restored) => assert_eq!(restored, [&*file], "{context}"),
                Err(StoreError::Damaged {
                    file: actual, seq, ..
                }) => {
                    let expected = (file.clone(), place(&disk, &file, byte));
                    assert_eq!((actual, seq), expected, "{context}");
                    named += 1;
                }
                Err(other) => panic!("{context}: {other}"),
            }
        }
    }
    assert!(named > 300, "{named}");
}

#[test]
fn a_tile_with_a_corrupted_hash_is_never_served() {
    let disk = at_rest();
    let rows = |reader: &LedgerReader<SimDisk>| {
        let row = |level: u8| reader.hashes(level, 0, (41 >> level).try_into().unwrap());
        (0..6).map(row).collect::<Vec<_>>()
    };
    let good = rows(&open(&disk.fork()).ledger.reader());
    let good: Vec<_> = good.into_iter().map(Result::unwrap).collect();
    let lens: Vec<_> = good.iter().map(Vec::len).collect();
    assert_eq!(lens, [41, 20, 10, 5, 2, 1]);

    let mut named = 0;
    for (file, bytes) in dump(&disk, "ledger/tree") {
        for byte in (0..bytes.len()).step_by(31) {
            // Corrupt it after opening, because startup would restore files as short as these.
            let damaged = disk.fork();
            let reader = open(&damaged).ledger.reader();
            damaged.flip_bit(&file, byte, 3).unwrap();
            let actual = rows(&reader);
            for (actual, good) in actual.into_iter().zip(&good) {
                match actual {
                    Ok(row) => assert_eq!(row, *good, "`{file}` byte {byte}"),
                    Err(StoreError::Damaged { file: at, seq, .. }) => {
                        // The last leaf has no parent to show whether the leaf or the entry is
                        // damaged.
                        let known = seq != 40 && at == file;
                        assert!(known || seq == 40, "`{file}` byte {byte}: {at} at {seq}");
                        assert_eq!(seq, place(&disk, &file, byte));
                        named += 1;
                    }
                    Err(other) => panic!("`{file}` byte {byte}: {other}"),
                }
            }
        }
    }
    assert!(named > 40, "{named}");
}

#[test]
fn a_flipped_bit_in_a_pack_loses_only_the_affected_values() {
    let disk = at_rest();
    for (file, bytes) in dump(&disk, "values") {
        for byte in (0..bytes.len()).step_by(3) {
            let damaged = disk.fork();
            damaged.flip_bit(&file, byte, 0).unwrap();
            let mut opened = open(&damaged);
            let reader = opened.ledger.reader();
            let mut missing = Vec::new();
            for number in 0..6 {
                let (hash, bytes) = value(number);
                match reader.value("acme", &hash) {
                    Ok(Some(actual)) => assert_eq!(actual, bytes),
                    Ok(None) if !opened.values_damaged.is_empty() => missing.push(number),
                    Err(StoreError::ValueDamaged { file: named, .. }) if named == file => {
                        missing.push(number);
                    }
                    other => panic!("`{file}` byte {byte}: {other:?}"),
                }
            }

            // A value that a peer sends is stored, and survives a restart.
            for number in &missing {
                let (_, bytes) = value(*number);
                assert!(
                    opened
                        .ledger
                        .put_value("acme", HashedValue::of(&bytes))
                        .unwrap()
                );
            }

            let draft = draft(&opened.ledger, 2);
            opened.markers.write(draft).unwrap();
            let reader = open(&damaged).ledger.reader();
            for number in 0..6 {
                let (hash, bytes) = value(number);
                let actual = reader.value("acme", &hash).unwrap();
                assert_eq!(actual, Some(bytes), "`{file}` byte {byte}, value {number}");
            }
        }
    }
}

#[test]
fn a_short_or_missing_file_fails_startup_and_nothing_is_modified() {
    let disk = at_rest();
    for (file, bytes) in dump(&disk, "ledger") {
        for keep in [None, Some(bytes.len() - 1)] {
            let damaged = disk.fork();
            match keep {
                None => damaged.remove_file(&file).unwrap(),
                Some(len) => {
                    let open = damaged.open(&file, OpenMode::ReadWrite).unwrap();
                    open.set_len(to_u64(len)).unwrap();
                }
            }

            let before = dump(&damaged, "ledger");
            match open_and_read(&damaged) {
                Err(StoreError::Damaged { file: named, .. }) => assert_eq!(named, file),
                other => panic!("`{file}` truncated to {keep:?}: {other:?}"),
            }
            assert_eq!(dump(&damaged, "ledger"), before);
        }
    }
}

#[test]
fn a_ledger_that_contradicts_its_marker_is_reported_as_damaged_at_startup() {
    // The entries, offsets and tree of another history, which are consistent with each other.
    let disk = at_rest();
    let other = SimDisk::new();
    let mut b = open(&other);
    let lines: Vec<Vec<u8>> = (0..41).map(|seq| entry(seq).to_ascii_uppercase()).collect();
    b.ledger.append(&lines).unwrap();
    b.markers.write(draft(&b.ledger, 1)).unwrap();
    for (path, bytes) in dump(&other, "ledger") {
        disk.write_durable(&path, &bytes, 0o644).unwrap();
    }

    // Restoring the marker's tails over the other history does not make it match.
    let reader = open(&disk).ledger.reader();
    assert!(ledger_damage(&reader.damages().borrow()).is_some());
}

#[test]
fn each_damaged_location_is_registered_once_and_other_errors_are_not() {
    let disk = at_rest();
    let clean = open(&disk.fork());
    let reader = clean.ledger.reader();
    read_all(&reader).unwrap();
    assert!(reader.entry(Seq(41)).is_err(), "beyond the end");
    assert!(reader.damages().borrow().is_empty());

    let lines = disk.read(&names::lines(0)).unwrap().unwrap();
    let third = lines.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
    let third = third.map(|(at, _)| at + 5).nth(2).unwrap();
    disk.flip_bit(&names::lines(0), third, 1).unwrap();
    let value_file = dump(&disk, "values").into_keys().next().unwrap();

    // The second frame; the first value is empty.
    disk.flip_bit(&value_file, 570, 1).unwrap();
    let opened = open(&disk);
    let reader = opened.ledger.reader();
    let mut watched = reader.damages();
    assert!(
        watched.borrow_and_update().is_empty(),
        "nothing has been read yet"
    );
    for _ in 0..2 {
        reader.entry(Seq(3)).unwrap_err();
        for number in 0..6 {
            let _ = reader.value("acme", &value(number).0);
        }
    }

    assert!(watched.has_changed().unwrap());
    let actual: Vec<_> = watched
        .borrow()
        .iter()
        .map(|damage| (damage.kind, damage.file.clone(), damage.place))
        .collect();
    let expected = [
        (DamageKind::Ledger, names::lines(0), 3),
        (DamageKind::Value, value_file, 512),
    ];
    assert_eq!(actual, expected);
    assert_eq!(ledger_damage(&watched.borrow()).unwrap().place, 3);
}

#[test]
fn a_marker_is_postponed_while_a_tail_is_damaged_and_copies_it_once_repaired() {
    let disk = SimDisk::new();
    let mut a = open(&disk);
    a.ledger.append(&entries(0..3)).unwrap();
    a.markers.write(draft(&a.ledger, 1)).unwrap();
    a.ledger.append(&entries(3..5)).unwrap();
    let ends = names::offsets(0);

    // The stored offset of the last line is not trusted.
    disk.flip_bit(&ends, 4 * 8, 0).unwrap();
    a.markers.write(draft(&a.ledger, 2)).unwrap();

    // A truncated file does not stop the writer, and is reported as damage.
    let lines = disk.open(&names::lines(0), OpenMode::ReadWrite).unwrap();
    let intact = disk.read(&names::lines(0)).unwrap().unwrap();
    lines.set_len(10).unwrap();
    let refused = a.markers.write(draft(&a.ledger, 3)).unwrap_err();
    assert!(matches!(&refused, StoreError::Damaged { file, .. } if *file == names::lines(0)));
    assert!(!a.markers.has_stopped());
    assert_eq!(a.ledger.reader().damages().borrow().len(), 1);
    lines.write_all_at(&intact, 0).unwrap();
    lines.sync_data().unwrap();
    a.markers.write(draft(&a.ledger, 3)).unwrap();

    // Repair it after a marker has copied the damage. Unless the marker is rewritten, a start would
    // restore the damage.
    disk.flip_bit(&ends, 4 * 8, 0).unwrap();
    a.markers.rewrite().unwrap();
    drop(a);
    disk.kill();
    assert_eq!(open(&disk).restored, [""; 0]);
}

#[test]
fn a_scan_that_resumes_in_any_file_arrives_at_the_root() {
    let opened = open(&at_rest());
    let repairer = opened.ledger.repairer();
    for size in 0..=41 {
        let mut cursor = repairer.cursor_near(TreeSize(size));
        assert_eq!(cursor.size().0, size - size % SMALL.entries_per_file);
        while cursor.size().0 < 41 {
            let page = entries(cursor.size().0..repairer.file_end(cursor.size()).0.min(41));
            let chunk = repairer.chunk(&cursor, &page);
            assert!(repairer.matches(&chunk).unwrap());
            cursor = chunk.to;
        }
        assert_eq!(cursor.root(), opened.marker.root);
    }
}

#[test]
fn a_start_does_not_read_old_entry_files_and_a_reader_finds_a_short_one() {
    let disk = SimDisk::new();
    let per_file = SMALL.entries_per_file;
    let mut a = open(&disk);
    a.ledger.append(&entries(0..20 * per_file + 1)).unwrap();
    a.markers.write(draft(&a.ledger, 1)).unwrap();
    let old = names::lines(2 * per_file);
    let file = disk.open(&old, OpenMode::ReadWrite).unwrap();
    file.set_len(file.len().unwrap() - 1).unwrap();

    let reader = open(&disk).ledger.reader();
    assert!(reader.damages().borrow().is_empty());
    reader.entry(Seq(3 * per_file - 1)).unwrap_err();
    assert_eq!(ledger_damage(&reader.damages().borrow()).unwrap().file, old);
}
