//! Answers "Approved?" for calls that have no record, by judging the record that they would have.

use std::collections::BTreeMap;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, Nonce, RecordAdd, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Rating, judge};
use candor_records::record::schema::{RecordKind, field};

use super::models::Models;
use super::results::lacking_approvals;
use crate::replica::Snapshot;

/// A model, its version, and the numbers of the models' events and of the moments before a call.
type Situation = (String, String, usize, usize);

/// The approvals of one tenant.
pub(crate) struct ApprovalCheck {
    models: Models,
    /// The times at which an answer can change, in order.
    moments: Vec<Micros>,
    answers: BTreeMap<Situation, Option<Rating>>,
}

impl ApprovalCheck {
    pub(crate) fn load(snapshot: &Snapshot, tenant: &str) -> anyhow::Result<Self> {
        let models = if tenant == snapshot.tenant() {
            Models::load(snapshot)?
        } else {
            Models::load(&snapshot.for_tenant(tenant))?
        };

        let mut moments = Vec::new();
        for event in &models.events {
            moments.push(event.occurred);
            moments.extend(event.mandate().and_then(|mandate| mandate.until));
        }
        moments.sort_unstable();
        Ok(Self {
            models,
            moments,
            answers: BTreeMap::new(),
        })
    }

    /// Returns the answer for a call in the entry `seq`, unless an approval was in force.
    pub(crate) fn lacking(
        &mut self,
        model: &str,
        version: &str,
        seq: Seq,
        time: Micros,
    ) -> Option<Rating> {
        let events = self
            .models
            .events
            .partition_point(|event| event.entry.seq < seq);
        let moments = self.moments.partition_point(|moment| *moment < time);
        let situation = (model.to_owned(), version.to_owned(), events, moments);
        *self.answers.entry(situation).or_insert_with(|| {
            let call = as_record(model, version, seq, time);
            let judgement = judge(&[&call], &self.models.approvals, &[], time);
            lacking_approvals(&judgement).remove(&seq)
        })
    }
}

fn as_record(model: &str, version: &str, seq: Seq, time: Micros) -> Entry {
    let kind = RecordKind::Inference.name();
    Entry {
        seq,
        prev: ChainHash::EMPTY,
        time,
        tenant: String::new(),
        subject: Subject::Decision(seq.to_string()),
        n: 1,
        subject_prev: None,
        actor: String::new(),
        request_id: None,
        nonce: Nonce([0; 16]),
        body: Body::RecordAdd(Box::new(RecordAdd {
            kind: kind.to_owned(),
            schema: format!("candor.{kind}/1"),
            record: Object::from([
                (field::MODEL.name(), Value::from(model)),
                (field::MODEL_VERSION.name(), Value::from(version)),
            ]),
            content: BTreeMap::new(),
            request: [0; 32],
        })),
    }
}
