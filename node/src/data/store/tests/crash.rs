//! Tests every crash point in a history of appends and markers.

use std::collections::BTreeSet;

use super::*;
use crate::env::sim::every_crash::{CrashPoint, CrashSampling, every_crash};
use crate::env::sim::{Crash, Pending, SECTOR_BYTES, Tear};

/// The markers that a history wrote, and when each became durable.
struct Scenario {
    /// The markers by generation, from 2, which is the last empty marker of the first start.
    markers: BTreeMap<u64, Marker>,
    /// The step of the history at which each generation's write returned.
    durable: Vec<(usize, u64)>,
}

/// Grows a ledger by a few rounds of appends, checkpoints, values and markers.
fn grow(disk: &SimDisk, rounds: u64) -> Scenario {
    let mut a = open(disk);
    let mut scenario = Scenario {
        markers: BTreeMap::from([(a.marker.generation, a.marker.clone())]),
        durable: vec![(disk.history_len(), a.marker.generation)],
    };
    for round in a.marker.last_applied.map_or(0, |at| at.index)..rounds {
        apply(&mut a.ledger, round);
        let draft = draft(&a.ledger, round + 1);
        if round % 2 == 1 {
            // Apply continues while the marker is being written, and is repeated after a crash.
            a.ledger
                .append(&entries(size_after(round)..size_after(round) + 2))
                .unwrap();
        }

        let marker = a.markers.write(draft).unwrap().clone();
        scenario
            .durable
            .push((disk.history_len(), marker.generation));
        scenario.markers.insert(marker.generation, marker);
        if round % 2 == 1 {
            a = open(disk);
        }
    }
    scenario
}

/// Thinning ages under which only the last of three checkpoints a minute is retained.
const AGES: ThinningAges = ThinningAges {
    minute_after_ms: 30_000,
    hour_after_ms: 3_600_000,
};

/// Applies one Raft command, identically on every node and after every restart.
fn apply(ledger: &mut Ledger<SimDisk>, round: u64) {
    let from = size_after(round.wrapping_sub(1));
    assert_eq!(ledger.size().0, from);
    let to = size_after(round);
    let middle = to.min(from + 2);
    ledger.append(&entries(from..middle)).unwrap();
    ledger.append(&entries(middle..to)).unwrap();
    let sealed = checkpoint(to, round);
    ledger.put_checkpoint(&sealed, &note(to)).unwrap();
    ledger.thin_checkpoints(AGES);

    let (_, bytes) = value(round);
    ledger
        .put_value(tenant(round), HashedValue::of(&bytes))
        .unwrap();
}

fn tenant(round: u64) -> &'static str {
    if round % 3 == 2 {
        "other/tenant"
    } else {
        "acme"
    }
}

/// Returns 3, 7, 8, 12, 16, 17, ...: sizes inside files of 8 entries, at their end, and across it.
fn size_after(round: u64) -> u64 {
    let rounds = round.wrapping_add(1);
    rounds / 3 * 8 + [0, 3, 7][usize::try_from(rounds % 3).unwrap()]
}

/// Asserts that the ledger is at a written marker, no older than the last durable one, and contains
/// exactly what that marker covers.
fn check(disk: &SimDisk, scenario: &Scenario, at: &CrashPoint) -> OpenedLedger<SimDisk> {
    let opened = Ledger::open_with(disk.clone(), SMALL).unwrap_or_else(|e| panic!("{at:?}: {e}"));
    let floor = scenario
        .durable
        .iter()
        .rev()
        .find(|(step, _)| *step <= at.step);
    let generation = opened.marker.generation;
    assert!(
        floor.is_none_or(|(_, floor)| generation >= *floor),
        "{at:?}: {generation}, and {floor:?} was durable"
    );

    let Some(expected) = scenario.markers.get(&generation) else {
        assert_eq!((generation, opened.marker.size), (1, TreeSize(0)), "{at:?}");
        return opened;
    };
    assert_eq!(&opened.marker, expected, "{at:?}");
    assert_eq!(opened.slot_lost, None, "{at:?}");
    assert!(opened.values_damaged.is_empty(), "{at:?}");

    let reader = opened.ledger.reader();
    assert_eq!(reader.size(), expected.size);
    read_all(&reader).unwrap_or_else(|error| panic!("{at:?}: {error}"));
    let retained: Vec<u64> = reader
        .checkpoints()
        .into_iter()
        .map(|size| size.0)
        .collect();
    let referenced: Vec<u64> = expected.checkpoints.by_size.keys().copied().collect();
    assert_eq!(retained, referenced, "{at:?}");

    let applied = expected.last_applied.map_or(0, |at| at.index);
    for round in 0..applied + 2 {
        let (hash, bytes) = value(round);
        let actual = reader.value(tenant(round), &hash).unwrap();
        assert_eq!(actual, (round < applied).then_some(bytes), "{at:?}");
    }
    opened
}

/// INV-1, INV-3.
#[tokio::test]
async fn a_crash_at_any_step_recovers_exactly_a_durable_marker_and_grows_to_the_same_bytes() {
    // 19 entries: three entry files, three files of leaves, and two of their parents.
    const ROUNDS: u64 = 7;
    let disk = SimDisk::new();
    disk.record();
    let scenario = grow(&disk, ROUNDS);
    let history = disk.history().unwrap();
    let reference = dump(&disk, "ledger");
    for rolled in [names::lines(16), names::nodes(0, 16), names::nodes(1, 8)] {
        assert!(reference.contains_key(&rolled), "{rolled}");
    }

    let retained: Vec<u64> = scenario.markers.values().last().map_or(Vec::new(), |last| {
        let retained = last.checkpoints.by_size.keys();
        retained.copied().collect()
    });
    assert_eq!(retained, [2, 5, 6].map(size_after));

    let mut tried = 0_usize;
    let mut seen = BTreeSet::new();
    let sampling = CrashSampling {
        crash_interval: 150,
        kill_interval: 30,
        exhaustive_steps: 0..0,
        torn: 1,
    };
    let states = every_crash(&history, sampling, async |disk, at| {
        let generation = check(disk, &scenario, at).marker.generation;
        seen.insert(generation);
        tried += 1;
        // Replay the Raft log. The last appends of odd rounds are beyond the end.
        if tried.is_multiple_of(10) {
            let disk = disk.fork();
            grow(&disk, ROUNDS);
            assert_eq!(dump(&disk, "ledger"), reference, "{at:?}");
        }
        generation
    })
    .await;
    println!(
        "ledger and marker: {} steps, {states} states",
        history.len()
    );
    assert_eq!(seen, (1..=ROUNDS + 2).collect(), "generations");
    assert!(states > 2_000, "only {states} states");
}

/// A torn write may damage the durable bytes that share its block.
#[test]
fn recovery_restores_a_block_damaged_by_a_torn_write() {
    let disk = SimDisk::new();
    let mut a = open(&disk);
    a.ledger.append(&entries(0..5)).unwrap();
    a.markers.write(draft(&a.ledger, 1)).unwrap();
    a.ledger.append(&entries(5..7)).unwrap();
    let pending = disk.pending();
    let restored_files: BTreeSet<String> = (0..pending.len())
        .filter(
            |at| matches!(pending[*at], Pending::Write { offset, .. } if offset % SECTOR_BYTES > 0),
        )
        .flat_map(|kept| {
            let disk = disk.fork();
            let tear = Tear::Garbage(0);
            disk.crash(&Crash::Torn { kept, tear });
            let opened = open(&disk);
            read_all(&opened.ledger.reader()).unwrap();
            assert!(
                open(&disk).restored.is_empty(),
                "the block is restored durably"
            );
            opened.restored
        })
        .collect();
    let files = [
        "ledger/entries/000000000000.jsonl",
        "ledger/entries/000000000000.offsets",
    ];
    for file in files
        .into_iter()
        .chain(["ledger/tree/00-000000000000", "ledger/tree/01-000000000000"])
    {
        assert!(restored_files.contains(file), "{restored_files:?}");
    }
}
