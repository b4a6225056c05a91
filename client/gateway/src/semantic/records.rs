//! The records through which gateways share a semantic cache, and which make it auditable.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::{NewRecord, WaitingRecord};
use candor_ledger::canonical::Object;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Entry, Subject, tenant};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::time::Micros;
use candor_records::record::persons;
use candor_records::record::schema::CaptureMethod;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::index::{IndexRow, Vector};
use super::judge::JudgedResponse;
use crate::journal::PendingRecord;
use crate::json::{non_null_fields, record_fields};

/// The kind of a stored prompt's record, and the role of its content.
pub(super) const PROMPT: &str = "semantic_prompt";

/// The kind of the record that compares a match with the model's own response.
pub(super) const CHECK: &str = "semantic_check";

/// The kind of the record of a finished block of checks.
pub(super) const BLOCK: &str = "semantic_block";

/// The call that a record belongs to.
#[derive(Clone, Debug)]
pub(crate) struct CallOrigin {
    pub(crate) decision: String,
    /// The deferred pseudonyms of the persons concerned.
    pub(crate) persons: Vec<String>,
    pub(crate) trace_id: String,
    pub(crate) span_id: String,
    pub(crate) occurred: Micros,
    /// The name of the gateway's journal.
    pub(crate) source: String,
}

/// The erasable part of a row. The vector is in it because text can be recovered from embeddings.
#[derive(Deserialize, Serialize)]
struct StoredPrompt {
    text: String,
    /// Little-endian 32-bit floats, in base64.
    vector: String,
    prompt_hash: String,
    model_version: String,
    output: String,
    answer: JudgedResponse,
}

impl CallOrigin {
    /// Builds a record under this call's decision.
    pub(super) fn record(&self, kind: &str, route: &str, fields: Value) -> PendingRecord {
        let mut fields = non_null_fields(fields);
        fields.extend(non_null_fields(record_fields! {
            CAPTURE: CaptureMethod::Gateway.name(),
            OCCURRED: self.occurred.to_string(),
            PARENT_SPAN_ID: self.span_id,
            PERSON: persons::to_value(self.persons.clone()),
            SOURCE: self.source,
            TRACE_ID: self.trace_id,
            WORKFLOW: route,
        }));

        PendingRecord {
            subject: self.decision.clone(),
            kind: kind.to_owned(),
            record: Value::Object(fields).to_string(),
            contents: Vec::new(),
        }
    }

    /// Returns the decision and the persons whose erasure covers this call's row and response.
    pub(crate) fn owner(&self) -> WaitingRecord {
        let subject = candor_records::parse_subject(&self.decision)
            .unwrap_or_else(|_| Subject::Decision(self.decision.clone()));
        owner(subject, self.persons.clone(), self.occurred)
    }
}

/// Builds a stand-in for a prompt's record, which is only compared with erasures.
fn owner(subject: Subject, persons: Vec<String>, occurred: Micros) -> WaitingRecord {
    let fields = non_null_fields(record_fields! { PERSON: persons::to_value(persons) });
    let record = NewRecord::exact(
        subject,
        PROMPT,
        "",
        candor_records::value::json::to_canonical(&fields),
    );
    WaitingRecord::new(&record, occurred)
}

impl IndexRow {
    pub(super) fn to_record(
        &self,
        origin: &CallOrigin,
        route: &str,
        encoder: &str,
        words_id: &str,
    ) -> PendingRecord {
        let stored = StoredPrompt {
            text: self.text.clone(),
            vector: STANDARD.encode(self.vector.to_bytes()),
            prompt_hash: self.prompt_hash.clone(),
            model_version: self.model_version.clone(),
            output: hex::encode(self.output),
            answer: self.answer.clone(),
        };
        let fields = record_fields! {
            CANDOR_WORDS_ID: words_id,
            EXPIRES: self.expires.to_string(),
            FINGERPRINT: digest(self.fingerprint),
            SEMANTIC_ENCODER: encoder,
            SEMANTIC_GROUP: digest(self.group),
            SEMANTIC_SCOPE: digest(self.scope),
        };

        let content = STANDARD.encode(json!(stored).to_string());
        PendingRecord {
            contents: vec![(PROMPT.to_owned(), "application/json".to_owned(), content)],
            ..origin.record(PROMPT, route, fields)
        }
    }

    /// Rebuilds a row from its record's entry, fields and content.
    pub(super) fn from_record(entry: &Entry, fields: &Object, content: &[u8]) -> Option<Self> {
        let stored: StoredPrompt = serde_json::from_slice(content).ok()?;
        let occurred = time(fields, "occurred")?;
        Some(Self {
            scope: fingerprint(fields, "semantic_scope")?,
            fingerprint: fingerprint(fields, "fingerprint")?,
            group: fingerprint(fields, "semantic_group")?,
            output: hex::decode_to_array(&stored.output).ok()?,
            prompt_hash: stored.prompt_hash,
            model_version: stored.model_version,
            text: stored.text,
            vector: Vector::from_bytes(&STANDARD.decode(stored.vector).ok()?)?,
            answer: stored.answer,
            occurred,
            expires: time(fields, "expires")?,
            owner: owner(entry.subject.clone(), tenant::persons(entry), occurred),
        })
    }
}

/// Formats a fingerprint for a record's field.
pub(super) fn digest(fingerprint: Fingerprint) -> String {
    TaggedDigest::sha3(fingerprint.0).to_string()
}

pub(super) fn text<'a>(fields: &'a Object, name: &str) -> Option<&'a str> {
    fields.get(name)?.as_str()
}

pub(super) fn time(fields: &Object, name: &str) -> Option<Micros> {
    Micros::parse(text(fields, name)?).ok()
}

pub(super) fn fingerprint(fields: &Object, name: &str) -> Option<Fingerprint> {
    Some(Fingerprint(
        TaggedDigest::parse(text(fields, name)?).ok()?.bytes,
    ))
}
