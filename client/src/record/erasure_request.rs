//! The record that an erasure leaves for programs whose records are not in the ledger yet.

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::fingerprint::{FieldError, name_problem};
use candor_ledger::rules::erasure_request::{DECISION, KIND, is_request};
use candor_ledger::time::Micros;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::NewRecord;

/// The start of a target that is a decision. Any other target is a person's pseudonym.
const DECISION_PREFIX: &str = "decision:";

const FIELDS: [&str; 4] = [
    "approver",
    "erased_roles",
    "erasure_reason",
    "erasure_target",
];

/// An order to erase what was produced about a decision or a person until a point in time.
#[derive(Clone, Debug)]
pub(super) struct ErasureRequest {
    pub(super) target: String,
    /// The roles of the contents to erase. If it is empty, all contents and the cached outputs.
    pub(super) roles: Vec<String>,
    pub(super) reason: String,
    pub(super) approver: String,
    /// The time of the request's entry.
    pub(super) time: Micros,
}

/// Returns the name in a request of a decision that the ledger has, and whose id is no secret.
pub(super) fn decision_target(subject: &Subject) -> String {
    format!("{DECISION_PREFIX}{}", subject_digest(subject))
}

/// Returns all names that a decision may have in a request. One that the ledger does not have gets
/// only the keyed ones, because what the user typed may be a person and no decision.
pub(super) fn decision_targets(subject: &Subject, client: &Client) -> Vec<String> {
    let digests = client.under_each_key(subject_digest(subject)).into_iter();
    digests
        .map(|digest| format!("{DECISION_PREFIX}{digest}"))
        .collect()
}

fn subject_digest(subject: &Subject) -> TaggedDigest {
    TaggedDigest::sha3(sha3_256(subject.to_string().as_bytes()))
}

impl ErasureRequest {
    pub(super) fn new(target: String, roles: &[String], reason: &str, approver: &str) -> Self {
        Self {
            target,
            roles: roles.to_vec(),
            reason: reason.to_owned(),
            approver: approver.to_owned(),
            time: Micros(0),
        }
    }

    pub(super) fn from_entry(entry: &Entry) -> Option<Self> {
        let record = match &entry.body {
            Body::RecordAdd(add) if is_request(&entry.subject, &add.kind) => &add.record,
            _ => return None,
        };
        let text = |name| Some(record.get(name)?.as_str()?.to_owned());
        let Value::Array(roles) = record.get("erased_roles")? else {
            return None;
        };

        let roles = roles.iter().map(|role| Some(role.as_str()?.to_owned()));
        Some(Self {
            target: text("erasure_target")?,
            roles: roles.collect::<Option<_>>()?,
            reason: text("erasure_reason")?,
            approver: text("approver")?,
            time: entry.time,
        })
    }

    pub(super) fn is_about_a_person(&self) -> bool {
        !self.target.starts_with(DECISION_PREFIX)
    }

    /// Adds requests to the ledger, and waits until they are sealed.
    pub(super) async fn record(requests: &[Self], client: &Client) -> Result<(), Error> {
        let records = requests
            .iter()
            .map(Self::to_record)
            .collect::<Result<_, _>>()?;
        let options = ChangeOptions {
            wait_for: Some(WaitFor::Sealed),
            ..ChangeOptions::default()
        };
        let client = client
            .clone()
            .with_permanent_fields(&FIELDS.map(str::to_owned));

        for outcome in client.add_records(records, options).await {
            outcome?;
        }
        Ok(())
    }

    fn to_record(&self) -> Result<NewRecord, FieldError> {
        for (field, name) in [("reason", &self.reason), ("approver", &self.approver)] {
            if let Some(problem) = name_problem(name) {
                return Err(FieldError { field, problem });
            }
        }

        let roles = self.roles.iter().map(|role| role.as_str().into());
        let values = [
            self.approver.as_str().into(),
            Value::Array(roles.collect()),
            self.reason.as_str().into(),
            self.target.as_str().into(),
        ];
        let mut record = Object::new();
        for (name, value) in FIELDS.into_iter().zip(values) {
            record.insert(name.to_owned(), value);
        }

        Ok(NewRecord {
            subject: Subject::Decision(DECISION.to_owned()),
            kind: KIND.to_owned(),
            schema: candor_records::schema_of(KIND),
            record,
            contents: Vec::new(),
        })
    }
}
