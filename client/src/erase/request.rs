//! The record that an erasure leaves for programs whose records are not in the ledger yet.
//!
//! No request can ever be dropped: nobody knows how long a journal is cut off, or which export is
//! imported again. So while a tenant lets entries expire, a request has only a hash of its target.

use std::collections::BTreeSet;
use std::ops::Range;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::{HASHED_DECISION, TaggedDigestExt as _, ValueExt as _};
use candor_ledger::rules::erasure_request::{DECISION, KIND, is_request};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_records::judge::settings::Retention;
use candor_records::record::names;
use candor_records::transcript::role;

use crate::client::Client;
use crate::error::Error;
use crate::record::person::is_keyed;
use crate::record::search::NextPage;
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::{NewRecord, Search};
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;

/// The start of a target that is a decision. A target without such a prefix is a person's pseudonym.
const DECISION_PREFIX: &str = "decision:";

/// The start of a target that is those records of a person's decision that name nobody.
const UNNAMED_PREFIX: &str = "unnamed:";

/// What follows either prefix in a hashed target, or starts that of a person.
const HASHED_PREFIX: &str = "hashed:";

const HASH_DOMAIN: &str = "candor.erasure-target.v1\n";

/// Only the copy of a request has the last two: the time and the position of the original.
const FIELDS: [&str; 6] = [
    "approver",
    "erased_roles",
    "erasure_reason",
    "erasure_target",
    "requested_at",
    "requested_in",
];

/// An order to erase what was produced about a decision or a person until a point in time.
#[derive(Clone, Debug)]
pub(crate) struct ErasureRequest {
    pub(crate) target: String,
    /// The roles of the contents to erase. If it is empty, all contents and the cached outputs.
    pub(crate) roles: Vec<String>,
    pub(crate) reason: String,
    pub(crate) approver: String,
    /// The time of the entry that made the request.
    pub(crate) time: Micros,
    /// The position of that entry.
    pub(crate) seq: Seq,
}

/// Returns the name in a request of a decision that the ledger has, and whose id is no secret.
pub(crate) fn decision_target(subject: &Subject) -> String {
    format!("{DECISION_PREFIX}{}", subject_digest(subject))
}

/// Returns the names of a decision that the ledger does not have. They are keyed, because what the
/// user typed may be a person and no decision.
pub(crate) fn keyed_decision_targets(subject: &Subject, client: &Client) -> Vec<String> {
    let unkeyed = decision_target(subject);
    let mut targets = under_each_key(DECISION_PREFIX, subject, client);
    targets.retain(|target| *target != unkeyed);
    targets
}

/// Returns all names that a decision may have in a request.
pub(crate) fn decision_targets(subject: &Subject, client: &Client) -> Vec<String> {
    with_hashes(under_each_key(DECISION_PREFIX, subject, client))
}

/// The same for those of its records that name nobody.
pub(crate) fn unnamed_targets(subject: &Subject, client: &Client) -> Vec<String> {
    let targets = under_each_key(UNNAMED_PREFIX, subject, client);
    targets.iter().map(|target| hash_target(target)).collect()
}

/// The same for a person with these pseudonyms.
pub(crate) fn person_targets(pseudonyms: Vec<String>) -> Vec<String> {
    with_hashes(pseudonyms)
}

/// Adds the role that has the same words: a gateway stores a stream both as events and as text.
pub(crate) fn with_streamed_forms(roles: &[String]) -> Vec<String> {
    let forms = [role::ANSWER, role::ANSWER_TEXT];
    let mut all = roles.to_vec();
    if roles.iter().any(|role| forms.contains(&role.as_str())) {
        let missing = forms
            .iter()
            .filter(|form| !roles.iter().any(|role| role == *form));
        all.extend(missing.map(|form| (*form).to_owned()));
    }
    all
}

fn under_each_key(prefix: &str, subject: &Subject, client: &Client) -> Vec<String> {
    let digests = client.under_each_key(subject_digest(subject)).into_iter();
    digests.map(|digest| format!("{prefix}{digest}")).collect()
}

fn with_hashes(mut targets: Vec<String>) -> Vec<String> {
    let hashes: Vec<_> = targets.iter().map(|target| hash_target(target)).collect();
    targets.extend(hashes);
    targets
}

fn hash_target(target: &str) -> String {
    let (prefix, _) = split_target(target);
    let digest = TaggedDigest::sha3(sha3_256(format!("{HASH_DOMAIN}{target}").as_bytes()));
    format!("{prefix}{HASHED_PREFIX}{digest}")
}

/// Returns a target's prefix, which is empty for a person, and the rest.
fn split_target(target: &str) -> (&str, &str) {
    [DECISION_PREFIX, UNNAMED_PREFIX]
        .into_iter()
        .find_map(|prefix| Some((prefix, target.strip_prefix(prefix)?)))
        .unwrap_or(("", target))
}

fn subject_digest(subject: &Subject) -> TaggedDigest {
    TaggedDigest::sha3(sha3_256(subject.to_string().as_bytes()))
}

impl ErasureRequest {
    pub(crate) fn new(target: String, roles: &[String], reason: &str, approver: &str) -> Self {
        Self {
            target,
            roles: roles.to_vec(),
            reason: names::name(reason),
            approver: names::name(approver),
            time: Micros(0),
            seq: Seq(0),
        }
    }

    pub(crate) fn from_entry(entry: &Entry) -> Option<Self> {
        let record = match &entry.body {
            Body::RecordAdd(add) if is_request(&entry.subject, &add.kind) => &add.record,
            _ => return None,
        };
        let text = |name| Some(record.get(name)?.as_str()?.to_owned());
        let Value::Array(roles) = record.get("erased_roles")? else {
            return None;
        };

        let time = text("requested_at").and_then(|time| Micros::parse(&time).ok());
        let seq = record.get("requested_in").and_then(Value::as_u64);

        let roles = roles.iter().map(|role| Some(role.as_str()?.to_owned()));
        Some(Self {
            target: text("erasure_target")?,
            roles: roles.collect::<Option<_>>()?,
            reason: text("erasure_reason")?,
            approver: text("approver")?,
            time: time.map_or(entry.time, |time| time.min(entry.time)),
            seq: seq.map_or(entry.seq, |seq| Seq(seq).min(entry.seq)),
        })
    }

    /// Returns whether it spares the records that name somebody else.
    pub(crate) fn is_about_a_person(&self) -> bool {
        !self.target.starts_with(DECISION_PREFIX)
    }

    /// Returns whether a case is held, or was when the request was made. Lifting a hold erases
    /// nothing, so somebody has to repeat such a request.
    pub(crate) fn is_blocked_in(&self, case: &AuditTrail) -> bool {
        case.hold().is_some() || case.was_held_at(self.seq)
    }

    /// Returns the first page of the search for all requests, newest first. It also finds
    /// other records of their kind.
    pub(crate) fn search() -> NextPage {
        NextPage::new([Search {
            kind: Some(KIND.to_owned()),
            ..Search::default()
        }])
    }

    /// Fails if the token may not search, so that it records no request that it cannot carry out.
    pub(crate) async fn ensure_searchable(client: &Client) -> Result<(), Error> {
        client
            .find_more(&Self::search().with_page_size(1))
            .await
            .map(drop)
    }

    /// Returns the requests that were made among these entries and apply, oldest first.
    pub(crate) async fn find(
        client: &Client,
        seqs: Range<Seq>,
        applies: impl Fn(&Self) -> bool,
    ) -> Result<Vec<Self>, Error> {
        let mut next = Some(Self::search());
        let mut requests = Vec::new();
        while let Some(cursor) = next {
            let page = client.find_more(&cursor).await?;
            for item in &page.entries {
                if let Some(request) = Self::from_entry(&item.entry)
                    && seqs.contains(&request.seq)
                    && applies(&request)
                {
                    requests.push(request);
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

        requests.sort_by_key(|request| request.seq);
        Ok(requests)
    }

    /// Returns the cases that had named the person when the request was made. A hashed request
    /// has none: it comes with a request for each.
    pub(crate) async fn cases_of_person(
        &self,
        client: &Client,
    ) -> Result<BTreeSet<Subject>, Error> {
        if !self.is_about_a_person() || TaggedDigest::parse_tagged(&self.target).is_none() {
            return Ok(BTreeSet::new());
        }

        let pseudonyms = client.coverage(&self.target).await?.pseudonyms;
        let found = client.find_pseudonyms(&pseudonyms).await?;
        let entries = found.iter().map(|item| &item.entry);
        Ok(entries
            .filter(|entry| matches!(entry.body, Body::RecordAdd(_)) && entry.time <= self.time)
            .map(|entry| entry.subject.clone())
            .collect())
    }

    /// Adds requests to the ledger, waits until they are sealed, and returns the outcome of each
    /// record. If it fails as a whole, it has added nothing.
    pub(crate) async fn record(
        requests: &[Self],
        client: &Client,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        if requests.is_empty() || !lets_entries_expire(client).await? {
            return Ok(Self::add(requests, client).await);
        }

        let mut hashed = Vec::new();
        for request in requests {
            hashed.extend(request.hashed(client));
        }
        Ok(Self::add(&hashed, client).await)
    }

    /// Repeats a person's request for those records of their cases that name nobody, if the cases
    /// can expire. The ledger then no longer tells whose they were.
    pub(crate) async fn record_for_unnamed(
        &self,
        cases: &BTreeSet<&Subject>,
        client: &Client,
    ) -> Result<(), Error> {
        if cases.is_empty() || !lets_entries_expire(client).await? {
            return Ok(());
        }

        let mut requests = Vec::new();
        for case in cases {
            requests.extend(self.for_unnamed(case, client));
        }
        Self::add(&requests, client).await.into_iter().collect()
    }

    fn for_unnamed(&self, case: &Subject, client: &Client) -> Vec<Self> {
        let request = Self {
            target: format!("{UNNAMED_PREFIX}{}", subject_digest(case)),
            ..self.clone()
        };
        request.hashed(client)
    }

    /// Returns the requests that say the same with hashed targets. With tenant keys, an unkeyed
    /// target gets one for each, because anyone could test guesses against its hash.
    fn hashed(&self, client: &Client) -> Vec<Self> {
        let (prefix, name) = split_target(&self.target);
        let mut targets = Vec::new();
        if let Some(digest) = TaggedDigest::parse_tagged(name)
            && !is_keyed(digest)
        {
            let digests = client.under_each_key(digest).into_iter();
            let keyed = digests.filter(|digest| is_keyed(*digest));
            targets.extend(keyed.map(|digest| format!("{prefix}{digest}")));
        }
        if targets.is_empty() {
            targets.push(self.target.clone());
        }

        let with_hash = |target: String| Self {
            target: hash_target(&target),
            ..self.clone()
        };
        targets.into_iter().map(with_hash).collect()
    }

    fn is_hashed(&self) -> bool {
        split_target(&self.target).1.starts_with(HASHED_PREFIX)
    }

    async fn add(requests: &[Self], client: &Client) -> Vec<Result<(), Error>> {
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
        let mut values = vec![
            self.approver.as_str().into(),
            Value::Array(roles.collect()),
            self.reason.as_str().into(),
            self.target.as_str().into(),
        ];

        // Only a request that was read from the ledger has a time, so this is a copy.
        if self.time != Micros(0) {
            values.push(self.time.to_string().into());
            values.push(Value::number(self.seq.0));
        }

        let mut record = Object::new();
        for (name, value) in FIELDS.into_iter().zip(values) {
            record.insert(name.to_owned(), value);
        }

        let id = if self.is_hashed() {
            HASHED_DECISION
        } else {
            DECISION
        };
        NewRecord {
            subject: Subject::Decision(id.to_owned()),
            kind: KIND.to_owned(),
            schema: candor_records::schema_of(KIND),
            record,
            contents: Vec::new(),
            originals: None,
            is_imported: false,
        }
    }
}

impl Client {
    /// Records a hashed copy of each erasure request that names its target openly and has none, so
    /// that the originals can expire. Returns the positions of all originals. Call it before their
    /// cases expire. It needs the same rights as an erasure.
    #[compiled_once]
    pub(crate) async fn hash_erasure_requests(&self) -> Result<BTreeSet<Seq>, Error> {
        let all = ErasureRequest::find(self, Seq(0)..Seq(u64::MAX), |_| true).await?;
        let (hashed, originals): (Vec<_>, Vec<_>) =
            all.into_iter().partition(ErasureRequest::is_hashed);
        let key = |request: &ErasureRequest| (request.seq, request.target.clone());
        let known: BTreeSet<_> = hashed.iter().map(key).collect();

        let mut for_cases = Vec::new();
        let mut copies = Vec::new();
        for original in &originals {
            let mut missing = original.hashed(self);
            missing.retain(|copy| !known.contains(&key(copy)));
            if missing.is_empty() {
                continue;
            }

            copies.append(&mut missing);
            for case in original.cases_of_person(self).await? {
                for_cases.extend(original.for_unnamed(&case, self));
            }
        }
        for_cases.retain(|copy| !known.contains(&key(copy)));

        // A request's own copy comes last, because it marks the request as done.
        for requests in [for_cases, copies] {
            for outcome in ErasureRequest::add(&requests, self).await {
                outcome?;
            }
        }
        Ok(originals.iter().map(|request| request.seq).collect())
    }
}

async fn lets_entries_expire(client: &Client) -> Result<bool, Error> {
    let settings = Box::pin(client.settings()).await?;
    let retention = settings.get::<Retention>().ok().flatten();
    Ok(retention.is_some_and(|retention| retention.expire))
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
