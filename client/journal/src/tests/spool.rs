use std::fs;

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
    let (kind, schema) = ("decision".to_owned(), "candor.decision/1".to_owned());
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
    let (mut ledger, disk) = (Ledger::new().await, Disk::new());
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
            .is_some_and(|it| it.contains("failed to flush"))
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
    let preserved = stored_text(disk.path());
    assert!(
        preserved.contains("dam4ged") && preserved.lines().count() == 1,
        "{preserved}"
    );
    block_in_place(|| drop(successor));
    ledger.stop().await;
}
