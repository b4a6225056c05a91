use std::fs;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_client::{Client, ErasureStatus, Error, Search, TenantKey};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use serde_json::json;
use tokio::task::JoinHandle;

use super::disk::{Disk, RESERVE_BYTES};
use super::ledger::Ledger;
use super::{content, stored_text, until};
use crate::{DeadLetters, Journal, PendingRecord, Problem, Recorder, Resolver, Unresolved, held};

/// The schema has no such status, so the ledger rejects the record.
const INVALID: &str = "fine";

/// A journal with a recorder that can be killed.
struct Gateway {
    journal: Arc<Journal>,
    recorder: Option<JoinHandle<()>>,
}

impl Gateway {
    fn open(disk: &Disk) -> Self {
        Self {
            journal: Arc::new(Journal::open(disk.path()).unwrap()),
            recorder: None,
        }
    }

    fn record(&mut self, client: Client) -> Arc<Recorder> {
        let recorder = Arc::new(Recorder::new(client, Arc::clone(&self.journal)));
        let running = Arc::clone(&recorder);
        self.recorder = Some(tokio::spawn(async move { running.run().await }));
        recorder
    }

    async fn kill(self) {
        if let Some(task) = self.recorder {
            task.abort();
            assert!(task.await.unwrap_err().is_cancelled());
        }
        until("the files are closed", || {
            Arc::strong_count(&self.journal) == 1
        })
        .await;
    }

    async fn call(&self, decision: &str, status: &str, request: &str) {
        let call = self.journal.begin("{}".to_owned()).await.unwrap();
        self.journal
            .end(call, outcome(call, decision, status, request))
            .await
            .unwrap();
    }

    async fn drain(&self) {
        until("the journal drains", || self.journal.pending_count() == 0).await;
    }

    async fn until_dead_letters(&self, count: u64) {
        until("the count of dead letters", || {
            self.journal.dead_letter_count() == count
        })
        .await;
    }
}

fn outcome(call: u64, decision: &str, status: &str, request: &str) -> Vec<PendingRecord> {
    vec![PendingRecord {
        subject: decision.to_owned(),
        kind: "inference".to_owned(),
        record: json!({ "model": "m", "source_seq": call, "status": status }).to_string(),
        contents: vec![content("request", request), content("answer", "hello")],
    }]
}

/// Whether any file has the start of this text, in the clear or in base64.
fn has(disk: &Disk, text: &str) -> bool {
    let stored = stored_text(disk.path());
    let text = &text[..9];
    stored.contains(text) || stored.contains(&content("", text).2)
}

fn find_id(letters: &DeadLetters, decision: &str) -> Option<String> {
    let mut ids = letters.ids().unwrap().into_iter();
    ids.find(|id| {
        letters
            .read(id)
            .is_ok_and(|letter| letter.subject == decision)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn each_record_is_added_once_despite_a_crash_an_outage_and_a_second_delivery() {
    let mut ledger = Ledger::new().await;
    let disk = Disk::new();
    let mut gateway = Gateway::open(&disk);
    gateway.call("before", "ok", "a").await;
    gateway.call("rejected", INVALID, "a").await;
    let segment = gateway.journal.segment(0).await.unwrap().unwrap();
    let lines = fs::read(&segment).unwrap();
    gateway.record(ledger.client());
    gateway.drain().await;
    gateway.kill().await;

    // The process died after the ledger had the records, but before it changed any file.
    fs::write(segment, lines).unwrap();
    fs::remove_dir_all(disk.path().join("dead-letters")).unwrap();

    ledger.stop().await;
    let mut gateway = Gateway::open(&disk);
    let recorder = gateway.record(
        ledger
            .builder()
            .timeout(Duration::from_secs(2))
            .build()
            .unwrap(),
    );
    gateway.call("during", "ok", "a").await;

    // The gateway makes such a record of a log line that it cannot convert.
    let unconverted = PendingRecord {
        subject: "unconverted".to_owned(),
        kind: "unfit".to_owned(),
        record: json!({ "capture": "shipped", "problem": "no time", "source_id": "1" }).to_string(),
        contents: vec![content("original", "{}")],
    };
    for _ in 0..2 {
        let records = [outcome(0, "shipped", "ok", "a"), vec![unconverted.clone()]];
        gateway.journal.ingest(records.concat()).await.unwrap();
    }

    until("an attempt fails", || recorder.is_failing()).await;
    assert!(!recorder.is_ready().await);
    assert_eq!(gateway.journal.pending_count(), 5);

    ledger.start();
    gateway.drain().await;
    until("recording resumes", || !recorder.is_failing()).await;
    for decision in ["before", "during", "shipped"] {
        assert_eq!(
            ledger.records(decision).await,
            ["inference answer request"],
            "{decision}"
        );
    }

    assert_eq!(
        ledger.records("rejected").await,
        ["unfit contents original"]
    );
    assert_eq!(
        ledger.records("unconverted").await,
        ["unfit original texts"]
    );
    for decision in ["rejected", "unconverted"] {
        assert!(find_id(&DeadLetters::of(disk.path()), decision).is_some());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_kept_until_the_backup_has_them_and_sent_again_after_a_recovery() {
    let lost = Ledger::new().await;
    lost.report_backup(1).await;
    let disk = Disk::new();
    let mut gateway = Gateway::open(&disk);
    gateway.record(lost.client());
    for decision in ["whole", "erased"] {
        gateway
            .call(decision, "ok", &format!("{decision} secret"))
            .await;
        gateway.drain().await;
    }
    assert!(has(&disk, "whole secret") && has(&disk, "erased secret"));

    let client = lost.client();
    let subject = Subject::Decision("erased".to_owned());
    let erasure = client.erase_subject(&subject, &[], "gdpr-17", "dpo").await;
    assert_eq!(erasure.unwrap().status(), ErasureStatus::Incomplete);
    until("the kept copy is erased", || !has(&disk, "erased secret")).await;
    gateway.kill().await;

    // Other members, without the calls.
    let recovered = Ledger::new().await;
    recovered.report_backup(1).await;
    let mut gateway = Gateway::open(&disk);
    let recorder = gateway.record(recovered.client());
    until("the calls are sent again", || {
        recorder.last_entry().is_some()
    })
    .await;
    gateway.drain().await;
    assert_eq!(
        recovered.records("whole").await,
        ["inference answer request"]
    );
    assert_eq!(recovered.records("erased").await, ["inference"]);
    assert!(has(&disk, "whole secret"));

    recovered.report_backup(1_000).await;
    drop(recorder);
    until("the backup has all", || {
        Journal::kept_files(disk.path()) == 0
    })
    .await;
    assert!(!has(&disk, "whole secret"));

    // Kept calls give way before the disk is full.
    gateway.kill().await;
    disk.fill(1 << 20);
    let mut gateway = Gateway::open(&disk);
    gateway.record(lost.client());
    gateway.call("crowded", "ok", "crowded secret").await;
    gateway.drain().await;
    assert!(!has(&disk, "crowded secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_retried_and_erasures_reach_them_and_waiting_records() {
    let ledger = Ledger::new().await;
    let disk = Disk::new();
    let mut gateway = Gateway::open(&disk);
    let letters = DeadLetters::of(disk.path());
    for decision in ["corrected", "unchanged", "erased", "redacted"] {
        gateway
            .call(decision, INVALID, &format!("{decision} secret"))
            .await;
    }

    gateway.call("waiting", "ok", "a").await;
    ledger.erase("waiting", &["request"]).await;
    gateway.call("waiting", "ok", "a").await;
    gateway.record(ledger.client());
    gateway.drain().await;
    assert_eq!(
        ledger.records("waiting").await,
        ["inference answer", "inference answer request"]
    );
    assert_eq!(gateway.journal.dead_letter_count(), 4);

    let corrected = find_id(&letters, "corrected").unwrap();
    let unchanged = find_id(&letters, "unchanged").unwrap();
    let file = letters.file(&corrected).unwrap();
    fs::write(
        &file,
        fs::read_to_string(&file)
            .unwrap()
            .replace("\"fine\"", "\"ok\""),
    )
    .unwrap();
    ledger.erase("erased", &[]).await;
    ledger.erase("redacted", &["request"]).await;
    until("both are erased", || {
        !has(&disk, "erased secret") && !has(&disk, "redacted secret")
    })
    .await;

    let rest = letters
        .read(&find_id(&letters, "redacted").unwrap())
        .unwrap()
        .contents;
    assert_eq!((rest.len(), rest[0].role.as_str()), (1, "answer"));

    // A retry needs no space, and loses nothing without it.
    disk.fill(0);
    for id in [&corrected, &unchanged] {
        letters.retry(id).unwrap();
    }

    until("both are sent", || {
        letters.queued().ids().unwrap().is_empty()
    })
    .await;
    gateway.until_dead_letters(3).await;
    assert_eq!(find_id(&letters, "unchanged"), Some(unchanged));
    assert_eq!(
        ledger.records("unchanged").await,
        ["unfit contents original"]
    );
    assert_eq!(
        ledger.records("corrected").await,
        ["unfit contents original", "inference answer request"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_that_the_disk_refuses_is_held_and_blocks_nothing() {
    let ledger = Ledger::new().await;
    let disk = Disk::new();
    let mut gateway = Gateway::open(&disk);
    let letters = DeadLetters::of(disk.path());
    let kept = "only copy ".repeat(RESERVE_BYTES / 10);
    let erased = "forget me ".repeat(RESERVE_BYTES / 10);
    gateway.call("kept", INVALID, &kept).await;
    gateway.call("recorded", "ok", "in the ledger").await;
    gateway.call("erased", INVALID, &erased).await;
    disk.fill(10_000);
    gateway.record(ledger.client());
    gateway.drain().await;
    gateway.until_dead_letters(2).await;
    assert!(has(&disk, &kept) && has(&disk, &erased) && !has(&disk, "in the ledger"));
    gateway.call("later", "ok", "a").await;
    gateway.drain().await;
    assert_eq!(ledger.records("later").await.len(), 1);

    ledger.erase("erased", &[]).await;
    gateway.kill().await;
    let mut gateway = Gateway::open(&disk);
    gateway.record(ledger.client());
    until("the erasure reaches the held segment", || {
        !has(&disk, &erased)
    })
    .await;

    disk.repair();
    until("the segment is deleted", || {
        held::list(disk.path()).unwrap().is_empty()
    })
    .await;
    let letter = letters.read(&find_id(&letters, "kept").unwrap()).unwrap();
    assert_eq!(letter.contents[0].text, Some(kept));
    let letter = letters.read(&find_id(&letters, "erased").unwrap()).unwrap();
    assert_eq!(letter.contents, []);
    for decision in ["kept", "recorded", "erased"] {
        assert_eq!(ledger.records(decision).await.len(), 1, "{decision}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_recorded_while_the_disk_is_full_and_large_contents_follow() {
    let ledger = Ledger::new().await;
    let disk = Disk::new();
    let mut gateway = Gateway::open(&disk);
    let journal = Arc::clone(&gateway.journal);
    for _ in 0..2 {
        journal.begin("{}".to_owned()).await.unwrap();
    }

    disk.fill(0);
    gateway.record(ledger.client());
    journal
        .end(1, outcome(1, "small", "ok", "a"))
        .await
        .unwrap();
    let large = outcome(2, "large", "ok", &"x".repeat(RESERVE_BYTES));
    journal.end(2, large).await.unwrap_err();
    until("only the contents wait", || {
        journal.backlog() == crate::Backlog::default()
    })
    .await;
    assert_eq!(ledger.records("small").await, ["inference answer request"]);
    assert_eq!(ledger.records("large").await, ["inference"]);

    disk.repair();
    gateway.drain().await;
    assert_eq!(
        ledger.records("large").await,
        ["inference", "unfit answer request"]
    );
    assert_eq!(journal.dead_letter_count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_derived_decision_id_is_keyed_and_a_line_from_before_the_key_is_still_a_duplicate() {
    let ledger = Ledger::new().await;
    let disk = Disk::new();
    let old = TaggedDigest::sha3(sha3_256(b"old"));
    let new = TaggedDigest::sha3(sha3_256(b"new"));
    let line = |digest: TaggedDigest| PendingRecord {
        subject: hex::encode(digest.bytes),
        kind: "log".to_owned(),
        record: json!({ "capture": "shipped", "source_id": digest.to_string() }).to_string(),
        contents: Vec::new(),
    };
    let key = TenantKey::generate("acme", &mut |bytes| bytes.fill(7)).unwrap();
    let old_keyed = key.pseudonym("person", old);
    let new_keyed = key.pseudonym("person", new);
    let keyed = ledger.builder().tenant_key(key).build().unwrap();
    for (client, lines) in [(ledger.client(), vec![old]), (keyed, vec![old, new, new])] {
        let mut gateway = Gateway::open(&disk);
        let lines = lines.into_iter().map(line);
        gateway.journal.ingest(lines.collect()).await.unwrap();
        gateway.record(client);
        gateway.drain().await;
        gateway.kill().await;
    }

    for (id, count) in [(old, 1), (old_keyed, 0), (new, 0), (new_keyed, 1)] {
        assert_eq!(ledger.records(&hex::encode(id.bytes)).await.len(), count);
    }
}

/// Counts attempts, and needs a barrier in each, as the gateway's resolvers do.
struct Attempts(Client, Arc<AtomicUsize>);

impl Resolver for Attempts {
    fn resolve<'a>(
        &'a mut self,
        _: &'a mut [Unresolved],
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Box::pin(self.0.read_barrier())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_stuck_is_explained_and_its_retries_append_nothing() {
    let ledger = Ledger::new().await;
    let with_key = |fill| {
        let key = TenantKey::generate("acme", &mut |bytes| bytes.fill(fill)).unwrap();
        ledger.builder().tenant_key(key).build().unwrap()
    };
    let disk = Disk::new();
    let mut gateway = Gateway::open(&disk);
    gateway.record(with_key(1));
    gateway.call("first", "ok", "a").await;
    gateway.drain().await;
    gateway.kill().await;

    // The first key is registered now, and this one is not.
    let client = with_key(2);
    let mut gateway = Gateway::open(&disk);
    let attempts = Arc::new(AtomicUsize::new(0));
    let recorder = Recorder::new(client.clone(), Arc::clone(&gateway.journal))
        .with_resolver(Attempts(client, Arc::clone(&attempts)));
    gateway.call("stuck", "ok", "a").await;
    let recorder = Arc::new(recorder);
    let running = Arc::clone(&recorder);
    gateway.recorder = Some(tokio::spawn(async move { running.run().await }));

    // The first retry may still need a barrier.
    let lookups_by_attempt = async |count| {
        until("more attempts", || {
            attempts.load(Ordering::Relaxed) >= count
        })
        .await;
        ledger.barrier_count().await
    };
    let before = lookups_by_attempt(3).await;
    assert!(before > 0);
    assert_eq!(lookups_by_attempt(5).await, before);
    assert!(
        recorder
            .health()
            .await
            .problems
            .contains(&Problem::TenantKey)
    );

    drop(recorder);
    gateway.kill().await;
    let mut gateway = Gateway::open(&disk);
    gateway.record(with_key(1));
    gateway.drain().await;
    assert_eq!(ledger.records("stuck").await.len(), 1);
}

/// Lets the records of the decision `slow` wait forever.
struct Stall;

impl Resolver for Stall {
    fn resolve<'a>(
        &'a mut self,
        batches: &'a mut [Unresolved],
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        for batch in batches {
            batch.must_wait = batch.records[0].subject == "slow";
        }
        Box::pin(async { Ok(()) })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_segments_pass_a_record_that_waits_and_are_not_added_again_after_a_crash() {
    let ledger = Ledger::new().await;
    let client = ledger.client();
    let count = async || {
        client.read_barrier().await.unwrap();
        let search = Search {
            kind: Some("inference".to_owned()),
            ..Search::default()
        };
        client.find_all(&search).await.unwrap().len()
    };

    let disk = Disk::new();
    let mut gateway = Gateway::open(&disk);
    for (index, decision) in ["slow", "second", "third"].into_iter().enumerate() {
        gateway.call(decision, "ok", "a").await;
        gateway.journal.segment(index).await.unwrap();
    }
    let recorder =
        Recorder::new(ledger.client(), Arc::clone(&gateway.journal)).with_resolver(Stall);
    gateway.recorder = Some(tokio::spawn(async move { recorder.run().await }));
    let passed = async { while count().await < 2 {} };
    tokio::time::timeout(Duration::from_mins(2), passed)
        .await
        .unwrap();
    gateway.kill().await;
    assert_eq!(count().await, 2);

    let mut gateway = Gateway::open(&disk);
    gateway.record(ledger.client());
    gateway.drain().await;
    assert_eq!(count().await, 3);
}
