//! A small ledger in this process, with a replica of it, for the tests of all modules.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use candor_client::Client;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Content, Entry, RulesChange};
use candor_ledger::ids::{RequestId, Seq, TreeSize};
use candor_ledger::internal::decide_with;
use candor_ledger::internal::expiry::Forgotten;
use candor_ledger::rules::{
    AddRecord, Admin, Change, EraseValue, Item, Operation, Outcome, RULES_V2, Request, Stamp, log,
};
use candor_ledger::time::Micros;
use candor_records::parse_subject;
use candor_test_support::mock::{self, Keys, MockCluster, Shared, TENANT, lock};
use candor_test_support::sample::request_id;
use datafusion::arrow::array::RecordBatch;
use futures::FutureExt as _;
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::TempDir;

mod expiry;

use crate::replica::Replica;
use crate::replica::derived::Key;
use crate::reports::{Report, ReportArgs, Sources};
use crate::sql::{Engine, Tables, output};
pub(crate) use expiry::has_text;

pub(crate) const SEGMENT_ENTRIES: u64 = 64;

/// Keys and signatures take long to make, so every test starts from a copy of this ledger.
static NEW_LEDGER: LazyLock<Mutex<MockCluster>> = LazyLock::new(|| {
    let mut cluster = MockCluster::new(&Keys::new("console"));
    let upgrade = Admin {
        actor: "operator".to_owned(),
        request_id: None,
        change: Change::Rules(RulesChange { rules: RULES_V2 }),
    };
    cluster.apply(&[Item::Admin(Box::new(upgrade))], false);
    Mutex::new(cluster)
});

/// A ledger whose clock stands at 2025-05-14T10:00:00Z. Its first record is entry 3.
pub(crate) struct Ledger {
    pub(crate) cluster: Shared,
    pub(crate) client: Client,
    /// The number of entries that a checker has seen, if there is one.
    pub(crate) checked_size: Mutex<Option<TreeSize>>,
    directory: TempDir,
}

/// Runs a test on a new ledger, on the program's own runtime.
pub(crate) fn with_ledger<F>(test: impl FnOnce(Ledger) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send,
{
    let work = async {
        test(Ledger::new().await).await;
        Ok(())
    };
    // Boxed, so that the runtime is compiled once and not for each test.
    crate::run_on_large_stacks(work.boxed()).unwrap();
}

impl Ledger {
    async fn new() -> Self {
        let cluster = NEW_LEDGER.lock().fork().shared();
        let endpoint = mock::serve(&cluster).await;
        let ledger = Self {
            client: mock::client(&[&cluster], std::slice::from_ref(&endpoint)),
            checked_size: Mutex::default(),
            directory: tempfile::tempdir().unwrap(),
            cluster,
        };

        let config =
            format!("endpoints = ['{endpoint}']\ntenant = '{TENANT}'\npolicy_file = 'policy'\n");
        ledger.write("client.toml", &config);
        ledger.write("policy", &ledger.client.policy().to_text());
        ledger
    }

    /// Returns the console's directory.
    pub(crate) fn folder(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn config(&self) -> PathBuf {
        self.folder().join("client.toml")
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.folder().join(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Appends a record. These members are not fields: `id` is its subject, `kind` defaults to
    /// `decision`, `by` to `service`, `tenant` to the client's, and `content` is its content.
    pub(crate) fn add(&self, mut record: Value) {
        let fields = record.as_object_mut().unwrap();
        let mut take = |name| Some(fields.remove(name)?.as_str()?.to_owned());
        let id = take("id");
        let kind = take("kind");
        let by = take("by");
        let tenant = take("tenant");
        let content = take("content");

        let content = content.map(|text| Content {
            digest: sha3_256(text.as_bytes()),
            len: text.len().try_into().unwrap(),
            media_type: "text/plain".to_owned(),
        });
        let kind = kind.unwrap_or_else(|| "decision".to_owned());
        let add = AddRecord {
            subject: parse_subject(&id.unwrap()).unwrap(),
            schema: candor_records::schema_of(&kind),
            kind,
            record: candor_records::value::json::to_canonical(fields),
            content: BTreeMap::from_iter(content.map(|content| ("key".to_owned(), content))),
        };

        let tenant = tenant.as_deref();
        let by = by.as_deref();
        let operation = Operation::AddRecord(Box::new(add));
        self.request(tenant.unwrap_or(TENANT), by.unwrap_or("service"), operation);
    }

    /// Appends each record of a list, with the members of `common` that it lacks.
    pub(crate) fn add_all(&self, common: &Value, records: &Value) {
        for record in records.as_array().unwrap() {
            let mut merged = common.as_object().unwrap().clone();
            merged.extend(record.as_object().unwrap().clone());
            self.add(merged.into());
        }
    }

    /// Appends a revision of a section of the settings.
    pub(crate) fn set(&self, section: &str, revision: u64, value: &Value) {
        self.add(serde_json::json!({
            "id": "candor.settings", "kind": "candor.setting", "by": "root",
            "section": section, "revision": revision, "value": value,
        }));
    }

    pub(crate) fn erase(&self, id: &str, content: &str) {
        let erase = EraseValue {
            subject: parse_subject(id).unwrap(),
            digest: sha3_256(content.as_bytes()),
            reason: "gdpr-17".to_owned(),
            approver: "dpo".to_owned(),
        };
        self.request(TENANT, "service", Operation::Erase(Box::new(erase)));
    }

    pub(crate) fn request(&self, tenant: &str, actor: &str, operation: Operation) {
        self.marked_request(tenant, actor, operation, |id| id);
    }

    /// Like [`Self::request`]. `mark` can make its ID that of a view or an export.
    pub(crate) fn marked_request(
        &self,
        tenant: &str,
        actor: &str,
        operation: Operation,
        mark: fn(RequestId) -> RequestId,
    ) {
        let mut cluster = lock(&self.cluster);
        let id = request_id(cluster.now.as_millis(), cluster.size().try_into().unwrap());
        let request = Request {
            tenant: tenant.to_owned(),
            actor: actor.to_owned(),
            request_id: mark(id),
            operation,
        };

        let outcomes = apply(&mut cluster, &[Item::Client(request)], false);
        assert!(
            matches!(
                outcomes[..],
                [Outcome::Answered(_) | Outcome::ContentRead(_) | Outcome::Hit(_)]
            ),
            "{outcomes:?}"
        );
    }

    pub(crate) fn advance(&self, by: Duration) {
        lock(&self.cluster).advance(by);
    }

    pub(crate) fn now(&self) -> Micros {
        lock(&self.cluster).now
    }

    /// Returns the position of the next entry.
    pub(crate) fn end(&self) -> Seq {
        Seq(lock(&self.cluster).size())
    }

    pub(crate) fn entries(&self) -> Vec<Entry> {
        let cluster = lock(&self.cluster);
        (0..cluster.size()).map(|seq| cluster.entry(seq)).collect()
    }

    /// Makes a report without its proof of completeness, since this ledger has no index service.
    pub(crate) async fn report(&self, replica: &Replica, mut args: ReportArgs) -> Report {
        args.no_proof = true;
        let sources = Sources {
            client: &self.client,
            engine: &Engine::new(crate::REPORT_LIMITS).unwrap(),
            snapshot: &replica.snapshot().unwrap(),
            folder: self.folder(),
            config: &self.config(),
        };
        Box::pin(args.report(&sources, None)).await.unwrap()
    }

    pub(crate) fn seal(&self) {
        apply(&mut lock(&self.cluster), &[], true);
    }

    /// Seals the ledger, and returns a replica that has caught up.
    pub(crate) async fn replica(&self) -> Replica {
        self.seal();
        self.replica_in(self.folder()).await
    }

    pub(crate) async fn replica_in(&self, folder: &Path) -> Replica {
        self.replica_with(folder, "secret").await.unwrap()
    }

    pub(crate) async fn replica_with(
        &self,
        folder: &Path,
        secret: &str,
    ) -> anyhow::Result<Replica> {
        let key = Key::new(secret.as_bytes());
        let replica = Replica::open(self.client.clone(), &key, folder, SEGMENT_ENTRIES)?;
        replica.refresh().await?;
        Ok(replica)
    }

    /// Appends records that change no answer, until a segment is full.
    pub(crate) fn fill_segment(&self) {
        loop {
            self.add(serde_json::json!({"id": "filler", "kind": "outcome"}));
            if self.end().0.is_multiple_of(SEGMENT_ENTRIES) {
                break;
            }
        }
    }

    /// Flips a bit in the segment that starts at this entry, or flips it back.
    pub(crate) fn damage_segment(&self, first: u64) {
        flip(
            &self.folder().join(format!("segments/{first:012}.parquet")),
            900,
        );
    }

    /// Returns the derived files whose name ends like this, in order.
    pub(crate) fn derived(&self, end: &str) -> Vec<PathBuf> {
        let list = |folder: PathBuf| {
            std::fs::read_dir(folder)
                .unwrap()
                .map(|entry| entry.unwrap().path())
        };
        let mut files: Vec<_> = list(self.folder().join("derived"))
            .flat_map(list)
            .filter(|path| path.to_str().unwrap().ends_with(end))
            .collect();
        files.sort();
        files
    }
}

/// Flips a bit of the byte at this position, or of the last.
pub(crate) fn flip(file: &Path, position: usize) {
    let mut bytes = std::fs::read(file).unwrap();
    let position = position.min(bytes.len() - 1);
    bytes[position] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

fn apply(cluster: &mut MockCluster, items: &[Item], closes: bool) -> Vec<Outcome> {
    cluster.apply(items, closes).outcomes
}

fn apply_with(
    cluster: &mut MockCluster,
    items: &[Item],
    closes: bool,
    forgotten: &BTreeMap<usize, Forgotten>,
) -> Vec<Outcome> {
    let stamp = Stamp {
        time: cluster.now,
        seed: sha3_256(&cluster.size().to_be_bytes()),
        rules: log(&cluster.state).unwrap().unwrap().rules,
    };
    let ruling = decide_with(&cluster.state, &stamp, items, closes, forgotten).unwrap();
    cluster.state.apply(&ruling.changes);
    for (_, line) in ruling.entries {
        cluster.append(line);
    }

    if let Some(seal) = ruling.seal {
        let text = cluster.checkpoint_text(seal.size.0, seal.time);
        let note = cluster.keys.sign(&text, 2);
        cluster.notes.insert(seal.size.0, note);
    }
    ruling.outcomes
}

/// Returns the tables of the client's tenant.
pub(crate) async fn tables(replica: &Replica) -> Tables {
    let engine = Engine::new(crate::REPORT_LIMITS).unwrap();
    let snapshot = replica.snapshot().unwrap();
    engine.tables(&snapshot, Some(TENANT), None).await.unwrap()
}

/// Returns some columns of a result, as lines of CSV. `columns` is separated by commas.
pub(crate) fn rows(batches: &[RecordBatch], columns: &str) -> Vec<String> {
    let project = |batch: &RecordBatch| {
        let position = |name| batch.schema().index_of(name).unwrap();
        let positions: Vec<_> = columns.split(',').map(position).collect();
        batch.project(&positions).unwrap()
    };
    let csv = output::csv(&batches.iter().map(project).collect::<Vec<_>>());
    String::from_utf8(csv.unwrap())
        .unwrap()
        .lines()
        .skip(1)
        .map(str::to_owned)
        .collect()
}

/// Returns the text of an error, with its causes.
#[track_caller]
pub(crate) fn error_text<T>(result: anyhow::Result<T>) -> String {
    format!("{:#}", result.err().unwrap())
}

/// Asserts that a text has a part.
#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in: {text}");
}
