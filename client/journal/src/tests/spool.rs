use std::fs;
use std::path::PathBuf;

use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::disk::Disk;
use super::ledger::Ledger;
use super::{TIMEOUT, files, stored_text, until};
use crate::{Spool, SpoolError, SpoolRecord};

fn open(disk: &Disk, ledger: &Ledger) -> Spool {
    Spool::open(disk.path(), 10_000, ledger.client(), Handle::current()).unwrap()
}

fn record(decision: &str, bytes: usize) -> SpoolRecord {
    let kind = "decision".to_owned();
    let schema = "candor.decision/1".to_owned();
    let record = SpoolRecord::new(
        decision.to_owned(),
        kind,
        schema,
        r#"{"model":"m"}"#.to_owned(),
    );
    record.with(
        "prompt".to_owned(),
        "text/plain".to_owned(),
        &vec![b'x'; bytes],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spool_hands_over_exactly_what_it_accepted_whatever_its_disk_does() {
    let mut ledger = Ledger::new().await;
    let disk = Disk::new();
    ledger.stop().await;
    let spool = open(&disk, &ledger);
    spool
        .append(vec![record("first", 1), record("damaged", 1)])
        .unwrap();
    let refused = spool.append(vec![record("refused", 10_000)]);
    assert!(
        matches!(refused, Err(SpoolError::Full { .. })),
        "{refused:?}"
    );

    // The first line fits, and the second is torn.
    disk.fill(1_000);
    let refused = spool.append(vec![record("refused", 1), record("refused", 2_000)]);
    assert!(matches!(refused, Err(SpoolError::Io { .. })), "{refused:?}");

    disk.fail_sync();
    spool.append(vec![record("last", 1)]).unwrap();
    let is_reported = || {
        spool
            .take_warning()
            .is_some_and(|warning| warning.contains("failed to flush"))
    };
    until("the failed flush is reported", is_reported).await;

    // The records are still not durable.
    block_in_place(|| spool.close()).unwrap_err();
    disk.repair();
    block_in_place(|| spool.close()).unwrap();
    assert!(matches!(
        spool.append(vec![record("refused", 1)]),
        Err(SpoolError::Closed)
    ));

    for path in files(disk.path()) {
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, text.replace("damaged", "dam4ged")).unwrap();
    }
    ledger.start();
    let successor = open(&disk, &ledger);
    let ticket = successor.start_flush().unwrap();
    assert!(block_in_place(|| successor.wait(ticket, TIMEOUT)).unwrap());
    for (decision, count) in [("first", 1), ("last", 1), ("refused", 0), ("dam4ged", 0)] {
        assert_eq!(ledger.records(decision).await.len(), count, "{decision}");
    }

    assert_eq!(successor.status().pending_bytes, 0);
    // One line is the file that counts the numbers.
    let preserved = stored_text(disk.path());
    assert!(
        preserved.contains("dam4ged") && preserved.lines().count() == 2,
        "{preserved}"
    );
    assert_eq!(ledger.fields("last").await[0]["source_seq"], 6);
    block_in_place(|| drop(successor));
}

fn drain(spool: Spool) {
    let ticket = spool.start_flush().unwrap();
    assert!(block_in_place(|| spool.wait(ticket, TIMEOUT)).unwrap());
    block_in_place(|| drop(spool));
}

fn source_files(disk: &Disk) -> Vec<PathBuf> {
    let mut paths = files(disk.path());
    paths.retain(|path| path.parent() == Some(disk.path()));
    paths
}

/// Returns the numbers of a decision's records, for each source.
async fn numbers(ledger: &Ledger, decision: &str) -> Vec<Vec<u64>> {
    let mut sources = std::collections::BTreeMap::<_, Vec<_>>::new();
    for fields in ledger.fields(decision).await {
        let numbers = sources.entry(fields["source"].to_string()).or_default();
        numbers.extend(fields["source_seq"].as_u64());
        numbers.sort_unstable();
    }
    let mut numbers: Vec<_> = sources.into_values().collect();
    numbers.sort();
    numbers
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_record_leaves_a_gap_and_a_restart_or_a_second_process_does_not() {
    let mut ledger = Ledger::new().await;
    let disk = Disk::new();
    let add = |spool: &Spool, bytes| spool.append(vec![record("d", bytes)]);
    ledger.stop().await;
    let spool = open(&disk, &ledger);
    add(&spool, 1).unwrap();
    block_in_place(|| drop(spool));
    let sources = source_files(&disk);
    for segment in files(disk.path())
        .iter()
        .filter(|path| !sources.contains(path))
    {
        fs::remove_file(segment).unwrap();
    }

    let spool = open(&disk, &ledger);
    add(&spool, 1).unwrap();
    add(&spool, 10_000).unwrap_err();
    spool
        .append(vec![record("d", 1), record("", 1)])
        .unwrap_err();

    // The process dies after it has written number 4, and before it has counted it.
    let counted = fs::read(&sources[0]).unwrap();
    add(&spool, 1).unwrap();
    block_in_place(|| drop(spool));
    fs::write(&sources[0], counted).unwrap();

    ledger.start();
    let first = open(&disk, &ledger);
    let second = open(&disk, &ledger);
    for spool in [&first, &second, &first, &second] {
        add(spool, 1).unwrap();
    }

    drain(first);
    drain(second);
    assert_eq!(numbers(&ledger, "d").await, [vec![1, 2], vec![2, 4, 5, 6]]);

    // A copy of the directory must not repeat the numbers of the original.
    let copy = Disk::new();
    for path in source_files(&disk) {
        fs::copy(&path, copy.path().join(path.file_name().unwrap())).unwrap();
    }

    let spool = open(&copy, &ledger);
    add(&spool, 1).unwrap();
    drain(spool);
    assert_eq!(numbers(&ledger, "d").await[0], [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_or_repeated_record_leaves_no_gap_and_its_own_source_is_kept() {
    let ledger = Ledger::new().await;
    let disk = Disk::new();
    let spool = Spool::open(disk.path(), 1 << 20, ledger.client(), Handle::current()).unwrap();
    let mut own = record("d", 1);
    let fields = json!({"model": "m", "source": "crm", "source_seq": 9, "capture": "server"});
    own.record.record = fields.to_string();
    let mut repeated = record("d", 1);
    repeated.deduplicate = true;

    let with_part = |record: SpoolRecord, part| {
        record.with(format!("part-{part}"), "text/plain".to_owned(), b"")
    };
    let rejected = (0..100).fold(record("d", 1), with_part);
    let records = vec![own, repeated.clone(), repeated, rejected, record("d", 1)];
    spool.append(records).unwrap();
    drain(spool);
    assert_eq!(numbers(&ledger, "d").await, [vec![], vec![1, 2, 3]]);

    let all = ledger.fields("d").await;
    let names = [
        "capture",
        "stated_capture",
        "stated_source",
        "stated_source_seq",
    ];
    assert_eq!(
        json!(names.map(|name| &all[0][name])),
        json!(["sdk", "server", "crm", 9])
    );
    assert_eq!(all.len(), 4);
}
