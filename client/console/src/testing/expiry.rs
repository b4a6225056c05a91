//! Expiry on the tests' ledger, which checks each declaration as a leader does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use async_trait::async_trait;
use axum::body::Bytes;
use candor_client::internal::ValueToErase;
use candor_ledger::entry::{Entry, RulesChange};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{
    Declared, Expiring, ExpiryRecord, RetentionPolicy, to_request,
};
use candor_ledger::rules::erasure_request::{KIND, is_request};
use candor_ledger::rules::{
    AddRecord, Admin, Change, EraseValue, Item, Operation, Outcome, RULES_V5, Request,
};
use candor_records::judge::expiry::Verdicts;
use candor_test_support::mock::{TENANT, lock};
use candor_test_support::sample::request_id;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::Value;

use super::{Ledger, apply, apply_with};
use crate::replica::Replica;
use crate::retention::expiry::recorder::Recorder;
use crate::retention::expiry::run;
use crate::sql::output;

impl Ledger {
    /// Saves the first retention settings with expiry on, and by default no grace period.
    pub(crate) fn propose_expiry(&self, retention: &Value) {
        let upgrade = Admin {
            actor: "operator".to_owned(),
            request_id: None,
            change: Change::Rules(RulesChange { rules: RULES_V5 }),
        };
        apply(
            &mut lock(&self.cluster),
            &[Item::Admin(Box::new(upgrade))],
            false,
        );

        let mut value = retention.as_object().unwrap().clone();
        value.insert("expire".to_owned(), true.into());
        value.entry("grace_days").or_insert(0.into());
        self.set("retention", 1, &value.into());
    }

    /// Like [`Self::propose_expiry`], and confirms them.
    pub(crate) fn allow_expiry(&self, retention: &Value) {
        self.propose_expiry(retention);
        self.admit(&ExpiryRecord::Confirmation(1)).unwrap();
    }

    /// Makes a run that must succeed, and returns its summary.
    pub(crate) async fn expire(&self, replica: &Replica) -> String {
        self.seal();
        let outcome = Box::pin(run::expire(replica, self)).await.unwrap();
        outcome.check().unwrap();
        outcome.summary()
    }

    fn admit(&self, record: &ExpiryRecord) -> anyhow::Result<Seq> {
        // A removal makes the requests of its entries' last millisecond stale.
        self.advance(Duration::from_secs(1));
        let mut cluster = lock(&self.cluster);
        let seq = Seq(cluster.size());
        let declared = match record {
            ExpiryRecord::Declaration(declaration) => {
                Some(Declared::new(seq, cluster.now, TENANT, declaration.clone()))
            }
            ExpiryRecord::Removal(removal) => Declared::of(&cluster.entry(removal.declaration.0)),
            _ => None,
        };

        let mut forgotten = BTreeMap::new();
        if let Some(mut declared) = declared {
            while let Some(list) = declared.next_list() {
                declared.push_list(&cluster.entry(list.0))?;
            }
            let mut entries = Expiring::new(TENANT);
            for position in declared.positions().iter() {
                entries.push(&cluster.entries[usize::try_from(position.0)?]);
            }

            if declared.seq == seq {
                let all: Vec<_> = (0..seq.0).map(|seq| cluster.entry(seq)).collect();
                declared.check(&cluster.state, &RetentionPolicy::of(&all), &entries)?;
            }
            forgotten.insert(0, entries.forgotten());
        }

        let request = Request {
            tenant: TENANT.to_owned(),
            actor: "dpo".to_owned(),
            request_id: request_id(cluster.now.as_millis(), seq.0.try_into()?),
            operation: Operation::AddRecord(Box::new(to_request(record))),
        };
        let outcomes = apply_with(&mut cluster, &[Item::Client(request)], false, &forgotten);
        match outcomes.as_slice() {
            [Outcome::Answered(_)] => Ok(seq),
            refusal => bail!("{refusal:?}"),
        }
    }
}

#[async_trait]
impl Recorder for Ledger {
    async fn erase(&self, values: &[ValueToErase]) -> anyhow::Result<Option<Seq>> {
        for value in values {
            let erase = EraseValue {
                subject: value.subject.clone(),
                digest: value.digest,
                reason: value.reason.clone(),
                approver: "dpo".to_owned(),
            };
            self.request(TENANT, "dpo", Operation::Erase(Box::new(erase)));
        }
        Ok(values.last().map(|_| Seq(self.end().0 - 1)))
    }

    async fn record(&self, record: &ExpiryRecord) -> anyhow::Result<Seq> {
        self.admit(record)
    }

    async fn record_verdicts(&self, verdicts: &Verdicts) -> anyhow::Result<()> {
        let record = AddRecord {
            subject: Verdicts::subject(),
            kind: Verdicts::KIND.to_owned(),
            schema: format!("{}/1", Verdicts::KIND),
            record: verdicts.to_object(),
            content: BTreeMap::new(),
        };
        self.request(TENANT, "dpo", Operation::AddRecord(Box::new(record)));
        Ok(())
    }

    /// Reports all requests as copied, and copies none.
    async fn hash_requests(&self) -> anyhow::Result<BTreeSet<Seq>> {
        let cluster = lock(&self.cluster);
        let entries = (0..cluster.size()).map(|seq| cluster.entry(seq));
        let requests = entries.filter(|entry: &Entry| is_request(&entry.subject, KIND));
        Ok(requests.map(|entry| entry.seq).collect())
    }

    async fn wait_for_seal(&self, _: Seq) -> anyhow::Result<()> {
        self.seal();
        Ok(())
    }

    async fn checked_size(&self) -> anyhow::Result<Option<TreeSize>> {
        Ok(*self.checked_size.lock())
    }
}

/// Returns whether a file has a text, also within Parquet's compression.
pub(crate) fn has_text(bytes: Bytes, text: &str) -> bool {
    if !bytes.starts_with(b"PAR1") {
        return String::from_utf8_lossy(&bytes).contains(text);
    }

    let file = ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap();
    let batches: Vec<_> = file.build().unwrap().map(Result::unwrap).collect();
    String::from_utf8_lossy(&output::csv(&batches).unwrap()).contains(text)
}
