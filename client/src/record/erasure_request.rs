//! The record that an erasure leaves for programs whose records are not in the ledger yet.

use std::ops::Range;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::rules::erasure_request::{DECISION, KIND, is_request};
use candor_ledger::time::Micros;
use candor_records::names;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::NextPage;
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::{NewRecord, Search};
use crate::response::recorded::Recorded;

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
            reason: names::name(reason),
            approver: names::name(approver),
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

    /// Returns the first page of the search for all requests, newest first.
    pub(super) fn search() -> NextPage {
        NextPage::new([Search {
            decision: Some(DECISION.to_owned()),
            kind: Some(KIND.to_owned()),
            ..Search::default()
        }])
    }

    /// Fails if the token may not search, so that it records no request that it cannot carry out.
    pub(super) async fn ensure_searchable(client: &Client) -> Result<(), Error> {
        client
            .find_more(&Self::search().with_page_size(1))
            .await
            .map(drop)
    }

    /// Returns the requests among these entries that apply, oldest first.
    pub(super) async fn find(
        client: &Client,
        seqs: Range<Seq>,
        applies: impl Fn(&Self) -> bool,
    ) -> Result<Vec<(Seq, Self)>, Error> {
        let mut next = Some(Self::search());
        let mut requests = Vec::new();
        while let Some(cursor) = next {
            let page = client.find_more(&cursor).await?;
            for item in &page.entries {
                if seqs.contains(&item.seq())
                    && let Some(request) = Self::from_entry(&item.entry)
                    && applies(&request)
                {
                    requests.push((item.seq(), request));
                }
            }

            if page
                .entries
                .last()
                .is_some_and(|oldest| oldest.seq() < seqs.start)
            {
                break;
            }
            next = page.next;
        }

        requests.reverse();
        Ok(requests)
    }

    /// Adds requests to the ledger, waits until they are sealed, and returns the outcome of each.
    pub(super) async fn record(requests: &[Self], client: &Client) -> Vec<Result<(), Error>> {
        let records = requests.iter().map(Self::to_record).collect();
        let options = ChangeOptions {
            wait_for: Some(WaitFor::Sealed),
            ..ChangeOptions::default()
        };
        let client = client
            .clone()
            .with_permanent_fields(&FIELDS.map(str::to_owned));

        let outcomes = client.add_records(records, options).await;
        outcomes
            .into_iter()
            .map(|outcome| ensure_sealed(&outcome?))
            .collect()
    }

    fn to_record(&self) -> NewRecord {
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

        NewRecord {
            subject: Subject::Decision(DECISION.to_owned()),
            kind: KIND.to_owned(),
            schema: candor_records::schema_of(KIND),
            record,
            contents: Vec::new(),
        }
    }
}

/// Until a request is sealed, a search can miss the records that came just before it.
fn ensure_sealed(request: &Recorded) -> Result<(), Error> {
    if request.sealed.is_some() {
        return Ok(());
    }
    let last = format!(
        "the erasure's request, entry {}, is not sealed yet",
        request.seq()
    );
    Err(Error::Unavailable { last })
}
