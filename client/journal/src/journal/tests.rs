#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use super::replay::UNKNOWN;
use super::*;
use crate::file::Lines;
use crate::segment::read_round;
use crate::tests::disk::Disk;
use crate::tests::{stored_text, until};

fn records_for(decision: &str) -> Vec<PendingRecord> {
    vec![PendingRecord {
        subject: decision.to_owned(),
        kind: "inference".to_owned(),
        record: "{}".to_owned(),
        contents: Vec::new(),
    }]
}

/// Removes all segments as the recorder would, and returns their records.
async fn drain(journal: &Journal) -> Vec<PendingRecord> {
    let mut records = Vec::new();
    while let Some(path) = journal.segment(0).await.unwrap() {
        let mut lines = Lines::open(&path).unwrap();
        let mut is_damaged = false;
        let batches = read_round(&mut lines, &mut is_damaged).unwrap();
        let read = batches.into_iter().flat_map(|batch| batch.records);
        records.extend(read.map(|record| record.to_pending()));
        if is_damaged {
            journal.repair(&path).await.unwrap();
        }
        journal.remove_oldest(&path).unwrap();
    }
    records
}

async fn drain_subjects(journal: &Journal) -> Vec<String> {
    let records = drain(journal).await.into_iter();
    records.map(|record| record.subject).collect()
}

fn replace_in(path: &Path, from: &str, to: &str) {
    let text = fs::read_to_string(path).unwrap();
    assert!(text.contains(from), "{text}");
    fs::write(path, text.replace(from, to)).unwrap();
}

#[tokio::test]
async fn the_journal_recovers_from_a_crash_and_never_reuses_a_number() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let journal = Journal::open(folder).unwrap();
    let busy = Journal::open(folder).err().unwrap();
    assert!(busy.to_string().contains("in use"), "{busy}");
    for call in 1..=4 {
        assert_eq!(journal.begin(format!("call {call}")).await.unwrap(), call);
    }

    for (call, decision) in [(1, "first"), (2, "second")] {
        journal.end(call, records_for(decision)).await.unwrap();
    }
    let oldest = journal.segment(0).await.unwrap().unwrap();
    journal.end(3, records_for("third")).await.unwrap();
    journal.ingest(records_for("ingested")).await.unwrap();
    journal.compact_oldest(&oldest, &[1].into()).unwrap();
    assert!(!stored_text(folder).contains("first"));
    drop(journal);

    // Simulate a crash in the middle of a line.
    let newest = segment_path(folder, 2);
    let torn = fs::read_to_string(&newest).unwrap() + r#"["0badcafe",1,{"ended":[4,[{"subj"#;
    fs::write(newest, torn).unwrap();

    let journal = Journal::open(folder).unwrap();
    let backlog = Backlog {
        open: BTreeMap::from([(4, "call 4".to_owned())]),
        waiting: 3,
    };
    assert_eq!(journal.backlog(), backlog);
    assert_eq!(Journal::read_backlog(folder).unwrap(), backlog);
    assert_eq!(
        drain_subjects(&journal).await,
        ["second", "third", "ingested"]
    );
    journal.end(4, records_for("fourth")).await.unwrap();
    assert_eq!(drain_subjects(&journal).await, ["fourth"]);

    // Once everything is recorded, only the name and the next number remain.
    let text = stored_text(folder);
    assert_eq!(text.lines().count(), 1, "{text}");
    assert_eq!(journal.size_bytes(), u64::try_from(text.len()).unwrap());
    let name = journal.name().to_owned();
    drop(journal);
    let journal = Journal::open(folder).unwrap();
    assert_eq!(journal.name(), name);
    assert_eq!(journal.begin("next".to_owned()).await.unwrap(), 5);
}

#[tokio::test]
async fn a_journal_of_the_first_release_opens_and_loses_its_recorded_lines() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let lines = r#"{"begins":["gw-1",6]}
{"began":[6,"{}"]}
{"began":[7,"open"]}
{"began":[8,"secret"]}
{"ended":[8,[{"subject":"secret","kind":"inference","record":"{}","contents":[]}]]}
{"ended":[6,[{"subject":"a","kind":"inference","record":"{}","contents":[]}]]}
{"told":[4611686018427387904,[{"subject":"b","kind":"inference","record":"{}","contents":[]}]]}
{"recorded":[8]}
"#;
    fs::write(folder.join("calls.jsonl"), lines).unwrap();

    let expected = Backlog {
        open: BTreeMap::from([(7, "open".to_owned())]),
        waiting: 2,
    };
    assert_eq!(Journal::read_backlog(folder).unwrap(), expected);
    drop(Journal::open(folder).unwrap());
    assert!(!stored_text(folder).contains("secret"));

    let journal = Journal::open(folder).unwrap();
    assert_eq!((journal.name(), journal.backlog()), ("gw-1", expected));
    assert_eq!(journal.begin("{}".to_owned()).await.unwrap(), 9);
    assert_eq!(drain_subjects(&journal).await, ["a", "b"]);
}

#[tokio::test]
async fn a_changed_byte_is_detected_and_its_call_is_still_reported() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let journal = Journal::open(folder).unwrap();
    for call in ["first", "second", "third", "last"] {
        journal.begin(call.to_owned()).await.unwrap();
    }

    drop(journal);
    // Both lines are still valid JSON.
    replace_in(&segment_path(folder, 1), "second", "sec0nd");
    replace_in(&segment_path(folder, 1), "last", "lost");

    drop(Journal::open(folder).unwrap());
    let journal = Journal::open(folder).unwrap();
    let expected = [(1, "first"), (2, UNKNOWN), (3, "third"), (4, UNKNOWN)]
        .map(|(call, fields)| (call, fields.to_owned()));
    assert_eq!(journal.backlog().open, expected.into());

    let preserved = fs::read_to_string(folder.join(DAMAGED_FILE)).unwrap();
    assert!(preserved.contains("sec0nd") && !preserved.contains("third"));

    // An outcome is damaged while the gateway runs.
    let call = journal
        .begin(r#"{"decision":"d"}"#.to_owned())
        .await
        .unwrap();
    journal.end(call, records_for("approved")).await.unwrap();
    journal.end(1, records_for("intact")).await.unwrap();
    replace_in(&segment_path(folder, 3), "approved", "declined");

    let records = drain(&journal).await;
    let subjects: Vec<_> = records.iter().map(|record| &record.subject).collect();
    assert_eq!(subjects, ["intact", "d"]);
    for field in [r#""source_seq":5"#, r#""status":"incomplete""#] {
        assert!(records[1].record.contains(field), "{records:?}");
    }
    assert!(folder.join("calls.damaged-2").exists());
}

#[tokio::test]
async fn a_full_journal_refuses_new_work_and_ends_open_calls() {
    let folder = tempfile::tempdir().unwrap();
    let options = JournalOptions::default().max_bytes(1_000);
    let journal = Journal::open_with(folder.path(), options).unwrap();
    let call = journal.begin("{}".to_owned()).await.unwrap();
    journal
        .ingest(records_for(&"x".repeat(1_000)))
        .await
        .unwrap();

    let refused = [
        journal.begin("{}".to_owned()).await.unwrap_err().kind(),
        journal.ingest(records_for("y")).await.unwrap_err().kind(),
    ];
    assert_eq!(refused, [io::ErrorKind::StorageFull; 2]);
    journal.end(call, records_for("z")).await.unwrap();
    assert_eq!(drain(&journal).await.len(), 2);
    assert_eq!(journal.begin("{}".to_owned()).await.unwrap(), call + 1);
}

#[tokio::test]
async fn a_full_disk_refuses_new_work_and_the_reserve_ends_open_calls() {
    let disk = Disk::new();
    let journal = Journal::open(disk.path()).unwrap();
    for fields in ["{}", r#"{"decision":"d","kind":"api_call"}"#] {
        journal.begin(fields.to_owned()).await.unwrap();
    }

    disk.fill(10);
    // All three may share one write.
    let (begun, ingested, ended) = tokio::join!(
        journal.begin("{}".to_owned()),
        journal.ingest(records_for("refused")),
        journal.end(1, records_for("ended")),
    );
    ended.unwrap();

    let refused = [begun.unwrap_err().kind(), ingested.unwrap_err().kind()];
    assert_eq!(refused, [io::ErrorKind::StorageFull; 2]);
    drop(journal);

    disk.fill(0);
    let journal = Journal::open(disk.path()).unwrap();
    journal.end_interrupted_calls().await;
    let records = drain(&journal).await;
    let found: Vec<_> = records
        .iter()
        .map(|record| [&record.subject, &record.kind])
        .collect();
    assert_eq!(found, [["ended", "inference"], ["d", "api_call"]]);
    assert!(records[1].record.contains("gateway-stopped"), "{records:?}");
    disk.repair();
    assert_eq!(journal.begin("{}".to_owned()).await.unwrap(), 3);
}

#[tokio::test]
async fn an_outcome_whose_flush_fails_is_stored_once_when_the_disk_recovers() {
    let disk = Disk::new();
    let journal = Journal::open(disk.path()).unwrap();
    for _ in 0..3 {
        journal.begin("{}".to_owned()).await.unwrap();
    }

    disk.fail_sync();
    journal.begin("{}".to_owned()).await.unwrap_err();
    let amend = |records: &mut [PendingRecord]| records[0].subject = "withheld".to_owned();
    journal
        .end_or_amend(1, records_for("delivered"), amend)
        .await
        .unwrap_err();
    assert_eq!(journal.pending_count(), 1);
    assert_eq!(Journal::read_backlog(disk.path()).unwrap().open.len(), 3);
    disk.repair();
    until("the outcome is written", || {
        journal.backlog().open.len() == 2
    })
    .await;
    assert_eq!(drain_subjects(&journal).await, ["withheld"]);

    disk.fail_sync();
    journal
        .end(2, records_for("at shutdown"))
        .await
        .unwrap_err();
    disk.repair();
    drop(journal);
    let journal = Journal::open(disk.path()).unwrap();
    assert_eq!(drain_subjects(&journal).await, ["at shutdown"]);
    assert_eq!(journal.begin("{}".to_owned()).await.unwrap(), 4);
}
