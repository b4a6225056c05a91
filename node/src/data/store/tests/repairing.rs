//! Tests every crash point during a repair, while the ledger keeps growing.

use super::*;
use crate::env::sim::every_crash::{CrashPoint, CrashSampling, every_crash};
use crate::env::{DiskFile, OpenMode};

/// The number of entries that the marker covers when the damage is found.
const SIZE: u64 = 45;
/// The number of entries that a peer sends at once: part of a file, and not a divisor of its size.
const PAGE: usize = 3;
/// The retained checkpoints of the first [`SIZE`] entries.
const CHECKPOINTS: [u64; 3] = [10, 30, SIZE];
const VALUES: u64 = 6;

/// The intact files, the damaged files, and the progress of the repair at each step.
struct Scenario {
    intact: BTreeMap<String, Vec<u8>>,
    damaged: BTreeMap<String, Vec<u8>>,
    /// The growing files. The marker holds their damaged last block until it is rewritten.
    tails: Vec<String>,
    /// For each step, the length of each file's correct prefix.
    correct: Vec<(usize, BTreeMap<String, usize>)>,
    /// The contents of `quarantine/` at these steps.
    quarantine: Vec<(usize, BTreeMap<String, Vec<u8>>)>,
    /// The steps from which the value, and both marker slots, are intact again.
    value: usize,
    marker: usize,
}

impl Scenario {
    /// Records the progress. Everything that the repairer has reported as done is durable.
    fn note(&mut self, disk: &SimDisk) {
        let step = disk.history_len();
        let actual = dump(disk, "ledger");
        let correct = self.intact.iter().map(|(file, intact)| {
            let actual = actual.get(file).map_or(&[][..], Vec::as_slice);
            let same = intact.iter().zip(actual).take_while(|(a, b)| a == b);
            (file.clone(), same.count())
        });
        self.correct.push((step, correct.collect()));
        self.quarantine.push((step, quarantined(disk)));
    }
}

/// Returns a byte that startup does not check in each kind of file, both full and growing.
fn light() -> Vec<(String, usize)> {
    vec![
        (names::lines(16), 700),
        (names::lines(40), 200),
        (names::offsets(16), 17),
        (names::nodes(0, 0), 166),
        (names::nodes(0, 40), 5),
        (names::nodes(1, 8), 100),
        (names::checkpoint(30), 50),
        // The second value there; the first is empty.
        (names::pack("acme", 0), 570),
    ]
}

/// Returns bytes whose damage prevents startup: the first and last entries, and their paths.
fn grave() -> Vec<(String, usize)> {
    vec![
        (names::lines(0), 3),
        (names::lines(40), 500),
        (names::nodes(3, 0), 40),
    ]
}

/// Returns an open ledger with these bytes damaged and one file deleted.
fn damaged(
    locations: &[(String, usize)],
    gone: Option<String>,
) -> (SimDisk, OpenedLedger<SimDisk>, Scenario) {
    let disk = SimDisk::new();
    let mut a = open(&disk);
    for size in CHECKPOINTS {
        let from = a.ledger.size().0;
        a.ledger.append(&entries(from..size)).unwrap();
        put_checkpoint(&mut a.ledger, size).unwrap();
    }

    for number in 0..VALUES {
        let (_, bytes) = value(number);
        a.ledger.put_value("acme", HashedValue::of(&bytes)).unwrap();
    }
    a.markers.write(draft(&a.ledger, 1)).unwrap();
    let intact = dump(&disk, "ledger");
    for (file, byte) in locations {
        disk.flip_bit(file, *byte, 2).unwrap();
    }

    if let Some(gone) = gone {
        disk.remove_file(&gone).unwrap();
        disk.sync_dir(names::ENTRIES).unwrap();
    }

    // A marker that is written while the last block is damaged copies the damage.
    a.markers.write(draft(&a.ledger, 1)).unwrap();
    disk.flip_bit("marker.0", 60, 1).unwrap();
    let scenario = Scenario {
        damaged: dump(&disk, "ledger"),
        intact,
        tails: a
            .markers
            .newest()
            .tails
            .iter()
            .map(|tail| tail.file.clone())
            .collect(),
        correct: Vec::new(),
        quarantine: Vec::new(),
        value: usize::MAX,
        marker: usize::MAX,
    };
    (disk, a, scenario)
}

fn quarantined(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let made = disk.stat("quarantine").unwrap();
    made.map_or(BTreeMap::new(), |_| dump(disk, "quarantine"))
}

/// Runs one verifier pass, with entries that a peer has proved to be in the ledger.
fn repair_all(
    disk: &SimDisk,
    opened: &mut OpenedLedger<SimDisk>,
    mut scenario: Option<&mut Scenario>,
) {
    let repairer = opened.ledger.repairer();
    for size in opened.ledger.reader().checkpoints() {
        if opened.ledger.reader().checkpoint(size).is_err() {
            assert!(repairer.repair_note(size, &note(size.0)).unwrap());
        }
    }

    if let Some(scenario) = scenario.as_deref_mut() {
        scenario.note(disk);
    }
    let mut cursor = ScanCursor::default();
    let mut grows = scenario.is_some();
    while cursor.size().0 < SIZE {
        let until = repairer.file_end(cursor.size()).0.min(SIZE);
        let until = until.min(cursor.size().0 + to_u64(PAGE));
        let page = entries(cursor.size().0..until);
        let chunk = repairer.chunk(&cursor, &page);
        repairer.repair(&chunk).unwrap();
        if let Some(scenario) = scenario.as_deref_mut() {
            scenario.note(disk);
        }

        cursor = chunk.to;
        if grows && cursor.size().0 > 20 {
            // Apply and markers continue meanwhile.
            opened.ledger.append(&entries(SIZE..SIZE + 2)).unwrap();
            opened.markers.write(draft(&opened.ledger, 2)).unwrap();
            opened.ledger.append(&entries(SIZE + 2..SIZE + 4)).unwrap();
            grows = false;
        }
    }

    opened.markers.rewrite().unwrap();
    repairer.check_marker().unwrap();
    if let Some(scenario) = scenario.as_deref_mut() {
        scenario.marker = disk.history_len();
    }

    for number in 0..VALUES {
        let (hash, bytes) = value(number);
        if !matches!(opened.ledger.reader().value("acme", &hash), Ok(Some(_))) {
            repairer.put_value("acme", HashedValue::of(&bytes)).unwrap();
        }
    }

    let index = opened.marker.last_applied.map_or(0, |at| at.index).max(2);
    opened.markers.write(draft(&opened.ledger, index)).unwrap();
    if let Some(scenario) = scenario {
        scenario.value = disk.history_len();
    }
}

/// Returns whether startup succeeds. Asserts that every byte is either intact or as the damage left
/// it, and that nothing repaired is damaged again.
fn check(disk: &SimDisk, scenario: &Scenario, at: &CrashPoint) -> bool {
    let opened = Ledger::open_with(disk.clone(), SMALL);
    let actual = dump(disk, "ledger");
    for (file, intact) in &scenario.intact {
        let empty = Vec::new();
        let damaged = scenario.damaged.get(file);
        let actual = match (actual.get(file), damaged) {
            (Some(actual), _) => actual,
            (None, None) => &empty,
            (None, Some(_)) => panic!("{at:?}: `{file}` is missing"),
        };
        if actual == intact {
            continue;
        }

        let damaged = damaged.unwrap_or(&empty);
        let correct = scenario
            .correct
            .iter()
            .rev()
            .find(|(step, _)| *step <= at.step);
        let correct = correct.map_or(0, |(_, correct)| correct[file]);
        let in_tail = at.step < scenario.marker && scenario.tails.contains(file);
        for (byte, intact) in intact.iter().enumerate() {
            let actual = actual.get(byte);
            let damaged = damaged.get(byte);
            let repaired = byte < correct && !in_tail;
            let fine = actual == Some(intact) || !repaired && actual == damaged;
            assert!(
                fine,
                "{at:?}: `{file}`, byte {byte}: {actual:?}, of {correct} right"
            );
        }
    }

    let quarantine = scenario
        .quarantine
        .iter()
        .rev()
        .find(|(step, _)| *step <= at.step);
    let actual = quarantined(disk);
    for (file, bytes) in quarantine.into_iter().flat_map(|(_, files)| files) {
        assert_eq!(actual.get(file), Some(bytes), "{at:?}: `{file}`");
    }

    match opened {
        Ok(opened) => {
            let reader = opened.ledger.reader();
            let lost = (0..VALUES).filter(|number| {
                let (hash, bytes) = value(*number);
                match reader.value("acme", &hash) {
                    Ok(Some(actual)) => actual != bytes,
                    _ => true,
                }
            });
            let lost = lost.count();
            assert!(
                at.step < scenario.value || lost == 0,
                "{at:?}: {lost} values"
            );
            assert!(at.step < scenario.marker || opened.slot_lost.is_none());
            true
        }
        Err(StoreError::Damaged { .. }) if at.step < scenario.marker => false,
        Err(other) => panic!("{at:?}: {other}"),
    }
}

#[tokio::test]
async fn a_crash_at_any_step_of_a_repair_never_damages_intact_bytes() {
    let mut all = 0;
    for (what, locations, gone) in [
        ("light", light(), None),
        ("grave", grave(), Some(names::lines(24))),
    ] {
        let (disk, mut opened, mut scenario) = damaged(&locations, gone);
        disk.record();
        repair_all(&disk, &mut opened, Some(&mut scenario));
        let history = disk.history().unwrap();
        for (file, bytes) in &scenario.intact {
            let actual = disk.read(file).unwrap().unwrap();
            assert!(actual.starts_with(bytes), "`{file}` is not repaired");
        }

        let sampling = CrashSampling {
            crash_interval: 200,
            kill_interval: 40,
            exhaustive_steps: 0..0,
            torn: 1,
        };
        let mut starts = 0_usize;
        let mut tried = 0_usize;
        let states = every_crash(&history, sampling, async |disk, at| {
            let started = check(disk, &scenario, at);
            starts += usize::from(started);
            tried += 1;
            if started && tried.is_multiple_of(15) {
                let disk = disk.fork();
                repair_all(&disk, &mut open(&disk), None);
                let repaired = dump(&disk, "ledger");
                for (file, bytes) in &scenario.intact {
                    assert!(repaired[file].starts_with(bytes), "{at:?}: `{file}`");
                }
            }
            started
        })
        .await;
        let steps = history.len();
        println!("repair of {what} damage: {steps} steps, {states} states, {starts} starts");
        match what {
            "light" => assert_eq!(
                starts, states,
                "damage that startup does not check must not prevent it"
            ),
            _ => assert!((1..states).contains(&starts), "{starts} of {states}"),
        }
        all += states;
    }
    assert!(all > 2_000, "only {all} states");
}

#[test]
fn a_damaged_redo_record_is_never_replayed() {
    let (disk, opened, scenario) = damaged(&grave(), None);
    disk.record();
    let repairer = opened.ledger.repairer();
    let page = entries(0..3);
    repairer
        .repair(&repairer.chunk(&ScanCursor::default(), &page))
        .unwrap();
    let history = disk.history().unwrap();
    let steps = 0..history.len();
    let mut disks = steps.map(|step| history.disk_after(step));
    let disk = disks
        .find(|disk| disk.stat("repair").unwrap().is_some())
        .unwrap();
    disk.kill();

    let bytes = disk.read("repair").unwrap().unwrap();
    for byte in (0..bytes.len()).step_by(7) {
        let damaged = disk.fork();
        damaged.flip_bit("repair", byte, 5).unwrap();
        let _ = Ledger::open_with(damaged.clone(), SMALL);
        let actual = damaged.read(&names::lines(0)).unwrap();
        assert_eq!(
            actual.as_ref(),
            scenario.damaged.get(&names::lines(0)),
            "byte {byte}"
        );
        let left = damaged.open("repair", OpenMode::Read);
        assert!(left.is_err(), "{:?}", left.map(|file| file.len()));
    }

    let _ = Ledger::open_with(disk.clone(), SMALL);
    let actual = disk.read(&names::lines(0)).unwrap();
    assert_eq!(actual.as_ref(), scenario.intact.get(&names::lines(0)));
}
