//! Lists who received a cached answer: the calls for which it was computed, and every hit.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry, SemanticMatch, Subject, Write, tenant};
use candor_ledger::fingerprint::{FieldError, Fingerprint, Pattern};
use candor_ledger::ids::Seq;
use candor_ledger::internal::batch_read::RECORDS_MAX;
use candor_ledger::internal::{FieldErrorExt as _, REFRESH_REASON};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::privacy::PERSON_IDS_ROLE;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::transcript::role;

use super::related::requests_among;
use super::words::{KeyedRequest, answer_of_call, answer_of_write, trace_of};
use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::request::record::Search;
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;

/// One copy of an output shows its words. The others stand in for it if it is erased.
const COPIES_MAX: usize = 4;

/// One call that received an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Delivery {
    /// The time of its entry.
    pub time: Micros,
    /// The hit, the write or else the call's record.
    pub entry: Seq,
    /// How the call got the answer.
    pub kind: DeliveryKind,
    /// The result, which may be a [related](crate::Revocations::related) one.
    pub fingerprint: Fingerprint,
    /// The result's version, unless the call's answer was not cached.
    pub version: Option<u64>,
    /// The write whose output it received, likewise.
    pub stored_in: Option<Seq>,
    /// The digest of that output, likewise.
    pub output_hash: Option<[u8; 32]>,
    /// Whether its words stand revoked.
    pub is_revoked: bool,
    /// The principal that made the call to the ledger, such as a gateway.
    pub actor: String,
    /// The principal that called that gateway.
    pub caller: Option<String>,
    /// The case that the call belongs to.
    pub case: Option<String>,
    /// The pseudonyms of the persons that the call names.
    pub pseudonyms: Vec<String>,
    /// Their IDs.
    pub persons: PersonIds,
    /// The ID of its answer, if its write or its call states one.
    pub(super) answer: Option<Fingerprint>,
    /// What stands for a fresh answer among the outputs: that ID, or else the digest of its copy.
    fresh: Option<[u8; 32]>,
}

/// How a call got an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeliveryKind {
    /// The model gave it, and it was cached.
    Computed,
    /// The model answered the same request, and that was not cached. Its words may differ.
    NotCached,
    /// It came from the cache, for the same request.
    Hit,
    /// It came from the cache, for a similar prompt.
    SemanticHit,
}

/// The IDs of a call's persons, or why they are unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PersonIds {
    /// The IDs, as the caller gave them.
    Known(Vec<String>),
    /// No record of the call was found.
    NoRecord,
    /// The call's record names nobody.
    Nobody,
    /// The record has only pseudonyms, because `keep_person_ids` was off.
    NotKept,
    /// They were erased.
    Erased,
    /// This client lacks the right or the key to read them.
    Unreadable,
}

/// A result, and the digest of one of its outputs.
pub(super) type Output = (Fingerprint, [u8; 32]);

/// The calls of a result and of its related results.
pub(super) struct Recipients {
    pub(super) deliveries: Vec<Delivery>,
    /// For each output, some records of calls that have kept it as their answer.
    pub(super) copies: BTreeMap<Output, Vec<Entry>>,
    pub(super) is_semantic: bool,
    /// The result itself and its related ones, without those of other credentials and versions.
    pub(super) related: BTreeSet<Fingerprint>,
    pub(super) requests: BTreeSet<KeyedRequest>,
}

impl Recipients {
    fn add(&mut self, delivery: Delivery, call: Option<Record<'_>>) {
        if let Some(output) = delivery.reply()
            && let Some(call) = call
            && call.body.content.contains_key(role::ANSWER)
            && delivery.persons != PersonIds::Erased
        {
            let copies = self.copies.entry(output).or_default();
            if copies.len() < COPIES_MAX {
                copies.push(call.entry.clone());
            }
        }
        self.deliveries.push(delivery);
    }
}

impl DeliveryKind {
    /// Returns the word for this in output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Computed => "computed",
            Self::NotCached => "not cached",
            Self::Hit => "exact",
            Self::SemanticHit => "semantic",
        }
    }
}

impl PersonIds {
    /// Returns the IDs for a reader, or else in brackets why they are unknown.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Known(ids) => ids.join("; "),
            unknown => format!("({})", unknown.note()),
        }
    }

    /// Says why the IDs are unknown. It is empty if they are known.
    pub fn note(&self) -> &'static str {
        match self {
            Self::Known(_) => "",
            Self::NoRecord => "no record of the call was found",
            Self::Nobody => "the call names no person",
            Self::NotKept => "only a pseudonym was kept",
            Self::Erased => "the person's ID was erased",
            Self::Unreadable => "no right or no key to read the person's ID",
        }
    }
}

impl Delivery {
    /// The headings for [`Self::to_row`].
    pub(crate) const COLUMNS: [&str; 12] = [
        "time",
        "served_to",
        "caller",
        "decision",
        "pseudonym",
        "match",
        "entry",
        "stored_in",
        "person",
        "version",
        "fingerprint",
        "note",
    ];

    /// Returns the cells of a table. Several persons share one.
    pub(crate) fn to_row(&self) -> [String; 12] {
        let persons = match &self.persons {
            PersonIds::Known(ids) => ids.join("; "),
            _ => String::new(),
        };
        let version = self.version.map(|version| version.to_string());
        let stored_in = self.stored_in.map(|seq| seq.to_string());
        [
            self.time.to_string(),
            self.actor.clone(),
            self.caller.clone().unwrap_or_default(),
            self.case.clone().unwrap_or_default(),
            self.pseudonyms.join("; "),
            self.kind.as_str().to_owned(),
            self.entry.to_string(),
            stored_in.unwrap_or_default(),
            persons,
            version.unwrap_or_default(),
            self.fingerprint.to_string(),
            self.persons.note().to_owned(),
        ]
    }

    /// Returns the object that the command line and Python show.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        let (persons, note) = match &self.persons {
            PersonIds::Known(ids) => (ids.as_slice(), None),
            unknown => ([].as_slice(), Some(unknown.note())),
        };
        serde_json::json!({
            "time": self.time.to_string(),
            "persons": persons,
            "decision": self.case,
            "caller": self.caller,
            "served_to": self.actor,
            "match": self.kind.as_str(),
            "version": self.version,
            "entry": self.entry.0,
            "stored_in": self.stored_in.map(|seq| seq.0),
            "fingerprint": self.fingerprint.to_string(),
            "pseudonyms": self.pseudonyms,
            "note": note,
            "revoked": self.is_revoked,
        })
    }

    pub(super) fn output(&self) -> Option<Output> {
        Some((self.fingerprint, self.output_hash?))
    }

    /// Like [`Self::output`], and also tells fresh answers apart.
    pub(super) fn reply(&self) -> Option<Output> {
        Some((self.fingerprint, self.output_hash.or(self.fresh)?))
    }

    fn new(entry: &Entry, fingerprint: Fingerprint, kind: DeliveryKind) -> Self {
        Self {
            time: entry.time,
            entry: entry.seq,
            kind,
            fingerprint,
            version: None,
            stored_in: None,
            output_hash: None,
            is_revoked: false,
            actor: entry.actor.clone(),
            caller: None,
            case: None,
            pseudonyms: Vec::new(),
            persons: PersonIds::NoRecord,
            answer: None,
            fresh: None,
        }
    }

    fn add_call(&mut self, call: Record<'_>) {
        self.caller = call.get(field::GATEWAY_CALLER).map(str::to_owned);
        self.case = case_of(call).map(str::to_owned);
        self.answer = self.answer.or(answer_of_call(call));
        let copy = call.body.content.get(role::ANSWER).map(|copy| copy.digest);
        self.fresh = self.answer.map(|answer| answer.0).or(copy);
        self.pseudonyms = tenant::persons(call.entry);
        self.persons = if self.pseudonyms.is_empty() {
            PersonIds::Nobody
        } else {
            PersonIds::NotKept
        };
    }
}

impl Client {
    #[compiled_once]
    pub(super) async fn find_recipients(
        &self,
        fingerprint: Fingerprint,
    ) -> Result<Recipients, Error> {
        self.await_committed().await?;
        let own = self.existing_result_trail(fingerprint).await?;

        let is_result_only = |write: &Write| write.fields.pattern() == Pattern::ResultOnly;
        if own.writes().any(|(_, write)| is_result_only(write)) {
            let problem = "is `result-only`: it is never served, and each of its outputs went only to the call that computed it";
            return Err(FieldError::new("fingerprint", problem).into());
        }

        let is_semantic = |write: &Write| write.fields.pattern() == Pattern::Semantic;
        let is_semantic = own.writes().any(|(_, write)| is_semantic(write));
        let mut results = self.related(&own).await?;
        results.push((fingerprint, Some(own)));
        let mut all = Recipients {
            deliveries: Vec::new(),
            copies: BTreeMap::new(),
            is_semantic,
            related: results.iter().map(|(result, _)| *result).collect(),
            requests: requests_among(&results),
        };

        let mut others = self.entries_of_request(&results).await?;
        for trail in self.results_among(&others, &results).await? {
            results.extend(trail.fingerprint().map(|result| (result, Some(trail))));
        }

        let mut listed = BTreeSet::new();
        for (fingerprint, trail) in results {
            let calls = self.calls_naming(fingerprint, trail.as_ref()).await?;
            listed.extend(calls.iter().map(|call| call.seq));
            self.add_deliveries(&mut all, join(fingerprint, trail.as_ref(), &calls))
                .await?;
        }

        // The rest skipped the lookup, or have a credential for which nothing was cached.
        others.retain(|entry| Record::of(entry).is_some() && !listed.contains(&entry.seq));
        self.add_deliveries(&mut all, join(fingerprint, None, &others))
            .await?;

        all.deliveries.sort_by_key(|delivery| delivery.entry);
        Ok(all)
    }

    async fn add_deliveries(
        &self,
        all: &mut Recipients,
        mut found: Vec<(Delivery, Option<Record<'_>>)>,
    ) -> Result<(), Error> {
        for chunk in found.chunks_mut(RECORDS_MAX) {
            self.read_person_ids(chunk).await?;
        }
        for (delivery, call) in found {
            all.add(delivery, call);
        }
        Ok(())
    }

    /// Returns the records of the calls that got one output of a result.
    pub(crate) async fn calls_of_outputs(
        &self,
        trail: &AuditTrail,
        outputs: &BTreeSet<[u8; 32]>,
    ) -> Result<Vec<Entry>, Error> {
        let Some(fingerprint) = trail.fingerprint() else {
            return Ok(Vec::new());
        };

        let calls = self.calls_naming(fingerprint, Some(trail)).await?;
        let mut found = join(fingerprint, Some(trail), &calls);
        found.retain(|(delivery, _)| {
            let output = delivery.output_hash;
            output.is_some_and(|output| outputs.contains(&output))
        });
        let records = found.into_iter().filter_map(|(_, call)| call);
        Ok(records.map(|call| call.entry.clone()).collect())
    }

    async fn calls_naming(
        &self,
        fingerprint: Fingerprint,
        trail: Option<&AuditTrail>,
    ) -> Result<Vec<Entry>, Error> {
        let calls = self.records_naming(fingerprint, RecordKind::Inference.name());
        let mut calls = calls.await?;
        calls.retain(|call| names(call) == Some(fingerprint));
        if let Some(trail) = trail {
            self.add_unnamed_first_calls(trail, &mut calls).await?;
        }
        Ok(calls)
    }

    /// Adds the calls that wrote a result, and whose records do not name it. Gateways of 0.4.0 and
    /// earlier never did, and one that has just started may not know the version's generation.
    async fn add_unnamed_first_calls(
        &self,
        trail: &AuditTrail,
        calls: &mut Vec<Entry>,
    ) -> Result<(), Error> {
        for (event, write) in trail.writes() {
            let is_candidate = |call: &Entry| has_written(call, &event.entry, write);
            if trace_of(write).is_none() || calls.iter().any(is_candidate) {
                continue;
            }

            let search = Search {
                trace_id: write.told.trace_id.clone(),
                kind: Some(RecordKind::Inference.name().to_owned()),
                ..Search::default()
            };
            let mut found = self.find_all(&search).await?;
            found.retain(|call| is_candidate(&call.entry) && call.occurred() <= event.entry.time);
            let latest = found.into_iter().max_by_key(Recorded::occurred);
            calls.extend(latest.map(|call| call.entry));
        }
        Ok(())
    }

    async fn read_person_ids(
        &self,
        deliveries: &mut [(Delivery, Option<Record<'_>>)],
    ) -> Result<(), Error> {
        let has_ids = |call: &Record<'_>| call.body.content.contains_key(PERSON_IDS_ROLE);
        let calls = deliveries.iter().filter_map(|(_, call)| *call);
        let wanted = calls.filter(has_ids);
        let wanted: Vec<_> = wanted
            .map(|call| Wanted::of(call.entry, [PERSON_IDS_ROLE]))
            .collect();

        let mut reader = self.content_reader();
        let may_read = match reader.prefetch(Access::Search, &wanted).await {
            Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => false,
            result => result.map(|()| true)?,
        };

        for (delivery, call) in deliveries {
            let Some(call) = call.filter(has_ids) else {
                continue;
            };
            if !may_read {
                delivery.persons = PersonIds::Unreadable;
                continue;
            }

            let content = reader.read(call.entry.seq, PERSON_IDS_ROLE).await;
            delivery.persons = match content.and_then(|content| content.whole()) {
                Ok(content) => serde_json::from_slice(&content.value)
                    .map_or(PersonIds::Unreadable, PersonIds::Known),
                Err(error) if error.is_erased() => PersonIds::Erased,
                Err(Error::NotOpened { .. }) => PersonIds::Unreadable,
                Err(error) => return Err(error),
            };
        }
        Ok(())
    }
}

/// Pairs a result's writes and hits with the records of their calls, which come newest first. Only
/// the principal of an entry can say whom that was for.
fn join<'c>(
    fingerprint: Fingerprint,
    trail: Option<&AuditTrail>,
    calls: &'c [Entry],
) -> Vec<(Delivery, Option<Record<'c>>)> {
    let mut served = BTreeMap::new();
    let mut computed = Vec::new();
    for call in calls.iter().rev().filter_map(Record::of) {
        match call.get(field::READ_SEQ) {
            Some(hit) => drop(served.insert((Seq(hit), call.entry.actor.as_str()), call)),
            None => computed.push(call),
        }
    }

    let mut deliveries: Vec<(Delivery, Option<Record<'c>>)> = Vec::new();
    let mut lookups = BTreeSet::new();
    // Newest first, because a lookup that was retried got its answer from the last attempt.
    let events = trail.iter().flat_map(|trail| &trail.entries);
    for entry in events.rev().map(|event| &event.entry) {
        let Body::ReadHit(hit) = &entry.body else {
            continue;
        };
        let call = served.remove(&(entry.seq, entry.actor.as_str()));
        if !lookups.insert((entry.request_id, &entry.actor)) && call.is_none() {
            continue;
        }

        // A gateway reads a prompt's own answer as a match of similarity 1.
        let is_similar = |semantic: &SemanticMatch| semantic.similarity.to_string() != "1";
        let kind = if hit.semantic.as_ref().is_some_and(is_similar) {
            DeliveryKind::SemanticHit
        } else {
            DeliveryKind::Hit
        };
        let mut delivery = Delivery::new(entry, fingerprint, kind);
        delivery.version = Some(hit.version);
        delivery.stored_in = Some(hit.write_seq);
        delivery.output_hash = Some(hit.output_hash);
        deliveries.push((delivery, call));
    }

    for (event, write) in trail.into_iter().flat_map(AuditTrail::writes) {
        let mut delivery = Delivery::new(&event.entry, fingerprint, DeliveryKind::Computed);
        delivery.version = Some(write.version);
        delivery.stored_in = Some(event.entry.seq);
        delivery.output_hash = Some(write.output_hash);
        delivery.case.clone_from(&write.told.decision);
        delivery.answer = answer_of_write(write);

        let position = position_of_writer(&computed, &event.entry, write);
        deliveries.push((delivery, position.map(|position| computed.remove(position))));
    }

    for call in computed {
        let delivery = Delivery::new(call.entry, fingerprint, DeliveryKind::NotCached);
        deliveries.push((delivery, Some(call)));
    }

    let revoked = trail.map(revoked_outputs).unwrap_or_default();
    for (delivery, call) in &mut deliveries {
        delivery.is_revoked = delivery
            .output_hash
            .is_some_and(|output| revoked.contains(&output));
        if let Some(call) = call {
            delivery.add_call(*call);
        }
    }
    deliveries
}

/// Returns the position of the call that made a write. A case may have asked before, and got an
/// answer that was not cached, so that is the last one which began in time.
fn position_of_writer(calls: &[Record<'_>], entry: &Entry, write: &Write) -> Option<usize> {
    let is_candidate = |call: &Record<'_>| has_written(call.entry, entry, write);
    let in_time = calls
        .iter()
        .rposition(|call| is_candidate(call) && call.occurred() <= entry.time);
    in_time.or_else(|| calls.iter().position(is_candidate))
}

fn revoked_outputs(trail: &AuditTrail) -> BTreeSet<[u8; 32]> {
    let mut revoked = BTreeSet::new();
    for event in &trail.entries {
        match &event.entry.body {
            Body::Revoke(body) if body.reason != REFRESH_REASON => revoked.insert(body.output_hash),
            Body::Reinstate(body) => revoked.remove(&body.output_hash),
            _ => false,
        };
    }
    revoked
}

/// Returns the result that a call's record names.
pub(super) fn names(call: &Entry) -> Option<Fingerprint> {
    Fingerprint::parse(Record::of(call)?.get(field::FINGERPRINT)?).ok()
}

/// Returns whether a call may be the one whose answer `entry` has cached.
pub(super) fn has_written(call: &Entry, entry: &Entry, write: &Write) -> bool {
    let Some(record) = Record::of(call) else {
        return false;
    };

    // A gateway's call keeps its trace, but may join the case of a conversation after the write.
    let is_same_call = match trace_of(write) {
        Some(trace) => record.get(field::TRACE_ID) == Some(trace),
        None => case_of(record) == write.told.decision.as_deref(),
    };
    is_same_call && call.actor == entry.actor && !record.has(field::READ_SEQ)
}

fn case_of(call: Record<'_>) -> Option<&str> {
    match &call.entry.subject {
        Subject::Decision(case) => Some(case),
        _ => None,
    }
}
