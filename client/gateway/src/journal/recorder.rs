//! Bringing what happened from the journal to the ledger, in its order, however long that takes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::{ChangeOptions, Client, GetOptions, NewRecord, Repeats, WaitFor};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::Fingerprint;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::journal::{Journal, Said, Waiting};

/// Numbers whose records go to the ledger at once.
const AT_ONCE: usize = 256;

/// Bytes of the journal that are read at once.
const BYTES_AT_ONCE: usize = 16 << 20;

/// What comes within this time goes to the ledger together: a group costs the nodes as much as a single record.
const GATHER: Duration = Duration::from_millis(500);

/// Pause after a failure.
const PAUSE: Duration = Duration::from_millis(500);

/// For so long it is believed that the ledger takes records, once it took one.
const BELIEVED: Duration = Duration::from_secs(2);

/// For so long it is believed that it does not: callers come in crowds, and each would wait.
const DISBELIEVED: Duration = Duration::from_millis(500);

/// How long the ledger may take to say that it does.
const ASKED_FOR: Duration = Duration::from_millis(800);

/// Most that the contents of a record may have, in base64: nodes take messages of 10 MiB.
const CONTENTS_MAX: usize = 8 << 20;

/// Answers after which another try would get the same one.
const REFUSED_FOR_EVER: [&str; 2] = ["INVALID_FIELD", "TOO_LARGE"];

/// Under which schema a record goes in that fits none: the original is its content.
const UNFIT: &str = "candor.unfit/1";

/// Whether the ledger takes records.
pub(crate) struct Recorder {
    client: Client,
    journal: Arc<Journal>,
    /// When it last took one, or did not.
    asked: Mutex<Option<(Instant, bool)>>,
    /// It did not take the last one.
    fails: AtomicBool,
    repeats: Mutex<Repeats>,
}

/// A record on its way.
struct OnItsWay {
    /// Where its number stands among those that wait.
    at: usize,
    record: NewRecord,
    said: Said,
}

impl Recorder {
    pub(crate) fn new(client: Client, journal: Arc<Journal>) -> Self {
        Self {
            journal,
            asked: Mutex::new(None),
            fails: AtomicBool::new(false),
            repeats: Mutex::new(Repeats::new(client.clone())),
            client,
        }
    }

    /// Whether what happens now can be recorded. Where nothing was recorded for a while, it asks: the question leaves
    /// an entry, which takes all that a record takes.
    pub(crate) async fn is_ready(&self) -> bool {
        if self.fails.load(Ordering::Relaxed) {
            return false;
        }
        let mut asked = self.asked.lock().await;
        match *asked {
            Some((at, true)) if at.elapsed() < BELIEVED => return true,
            Some((at, false)) if at.elapsed() < DISBELIEVED => return false,
            _ => {}
        }
        let options = GetOptions {
            timeout: Some(ASKED_FOR),
            ..GetOptions::default()
        };
        let nothing = Fingerprint(sha3_256(b"candor.gateway.is-ready"));
        let answered = self.client.look_up(nothing, None, options).await.is_ok();
        *asked = Some((Instant::now(), answered));
        answered
    }

    /// Runs for ever.
    pub(crate) async fn run(&self) {
        // What another process left may be in the ledger already.
        let mut is_sure = false;
        loop {
            match self.step(is_sure).await {
                Ok(true) => is_sure = true,
                Ok(false) => {
                    self.journal.changed.notified().await;
                    continue;
                }
                Err(problem) => {
                    if !self.fails.swap(true, Ordering::Relaxed) {
                        tracing::warn!(%problem, "calls cannot be recorded; they wait on disk");
                    }
                    is_sure = false;
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            }
            *self.asked.lock().await = Some((Instant::now(), true));
            if self.fails.swap(false, Ordering::Relaxed) {
                tracing::info!("calls are recorded again");
            }
            if self.journal.count_waiting() < AT_ONCE {
                tokio::time::sleep(GATHER).await;
            }
        }
    }

    /// Brings some to the ledger; `false` when there is none.
    async fn step(&self, is_sure: bool) -> Result<bool, String> {
        let waiting = self.journal.waiting(AT_ONCE, BYTES_AT_ONCE);
        let waiting = waiting.map_err(|problem| problem.to_string())?;
        if waiting.is_empty() {
            return Ok(false);
        }
        let (known, unsure) = split(&waiting, is_sure);
        let mut failed = BTreeSet::new();
        let mut problem = None;
        for new in [known, self.without_repeats(unsure).await?] {
            let outcomes = self.add(new).await;
            for (at, outcome) in outcomes {
                if let Err(refused) = outcome {
                    failed.insert(at);
                    problem = Some(refused);
                }
            }
        }
        let numbers = waiting.iter().enumerate();
        let recorded = numbers.filter(|(at, _)| !failed.contains(at));
        let recorded = recorded.map(|(_, one)| one.number).collect();
        let noted = self.journal.recorded(recorded).await;
        noted.map_err(|problem| problem.to_string())?;
        match problem {
            None => Ok(true),
            Some(problem) => {
                self.repeats.lock().await.forget();
                Err(problem)
            }
        }
    }

    /// Those that were not recorded before.
    async fn without_repeats(&self, unsure: Vec<OnItsWay>) -> Result<Vec<OnItsWay>, String> {
        if unsure.is_empty() {
            return Ok(unsure);
        }
        let asked: Vec<_> = unsure.iter().map(|one| one.record.clone()).collect();
        let repeats = self.repeats.lock().await.find(&asked).await;
        let repeats = repeats.map_err(|problem| problem.to_string())?;
        let unsure = unsure.into_iter().zip(repeats);
        let new = unsure.filter_map(|(one, is_repeat)| (!is_repeat).then_some(one));
        Ok(new.collect())
    }

    /// Adds them; the ledger takes each, if need be as the content of another record.
    async fn add(&self, new: Vec<OnItsWay>) -> Vec<(usize, Result<(), String>)> {
        let options = ChangeOptions {
            wait_for: Some(WaitFor::Committed),
            ..ChangeOptions::default()
        };
        let (at, records): (Vec<_>, Vec<_>) = new
            .into_iter()
            .map(|one| ((one.at, one.said), one.record))
            .unzip();
        let added = self.client.add_records(records, options).await;
        let mut outcomes = Vec::new();
        for ((at, said), outcome) in at.into_iter().zip(added) {
            let outcome = match outcome {
                Ok(_) => Ok(()),
                Err(problem) if REFUSED_FOR_EVER.contains(&problem.code()) => {
                    tracing::warn!(%problem, "a record is kept as the content of another one");
                    self.add_unfit(&said, options).await
                }
                Err(problem) => Err(problem.to_string()),
            };
            outcomes.push((at, outcome));
        }
        outcomes
    }

    async fn add_unfit(&self, said: &Said, options: ChangeOptions) -> Result<(), String> {
        let record = unfit(said);
        let text = |problem: candor_client::Error| problem.to_string();
        let repeats = self
            .repeats
            .lock()
            .await
            .find(std::slice::from_ref(&record))
            .await;
        if repeats.map_err(text)?.contains(&true) {
            return Ok(());
        }
        let added = self.client.add_record(record, options).await;
        added.map(drop).map_err(text)
    }
}

/// Records that surely are not in the ledger, and the others.
fn split(waiting: &[Waiting], is_sure: bool) -> (Vec<OnItsWay>, Vec<OnItsWay>) {
    let (mut known, mut unsure) = (Vec::new(), Vec::new());
    for (at, one) in waiting.iter().enumerate() {
        for said in &one.records {
            let on_its_way = OnItsWay {
                at,
                record: record_of(said).unwrap_or_else(|_| unfit(said)),
                said: said.clone(),
            };
            if is_sure && !one.may_repeat {
                known.push(on_its_way);
            } else {
                unsure.push(on_its_way);
            }
        }
    }
    (known, unsure)
}

fn record_of(said: &Said) -> Result<NewRecord, String> {
    let subject = candor_records::subject(&said.subject)?;
    let schema = candor_records::schema_of(&said.kind);
    let record = NewRecord::new(subject, &said.kind, &schema, &said.record);
    let mut record = record.map_err(|problem| problem.to_string())?;
    let bytes: usize = said.contents.iter().map(|(_, _, value)| value.len()).sum();
    if bytes > CONTENTS_MAX {
        // Their digests are recorded all the same.
        record
            .record
            .insert("contents".to_owned(), "too-long".into());
        return Ok(record);
    }
    for (role, media_type, value) in &said.contents {
        let value = STANDARD.decode(value);
        let value = value.map_err(|problem| problem.to_string())?;
        record = record.with(role, media_type, value);
    }
    Ok(record)
}

/// What the ledger would refuse for ever, as the content of a record that it takes.
fn unfit(said: &Said) -> NewRecord {
    let original = json!({ "subject": said.subject, "kind": said.kind, "record": said.record });
    let original = original.to_string();
    let digest = TaggedDigest::sha3(sha3_256(original.as_bytes())).to_string();
    let own = digest.trim_start_matches("sha3-256:").to_owned();
    let subject = candor_records::subject(&said.subject).unwrap_or(Subject::Decision(own));
    let record = json!({ "original": digest }).to_string();
    NewRecord::new(subject, "unfit", UNFIT, &record)
        .expect("invariant: a digest is a name")
        .with("original", "application/json", original)
}
