//! Finds out which calls got an answer that stands revoked.
//!
//! A revocation adds nothing to the cases of its recipients: there may be thousands, and more can
//! follow. So whoever shows a case goes from its calls to their answers.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::Seq;
use candor_ledger::internal::{FieldErrorExt as _, revocation, search_names};
use candor_macros::compiled_once;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use futures::future::try_join_all;

use super::bars::Bar;
use super::outputs::{WRITES_MAX, entry_unless_expired, output_in, output_of};
use super::recipients::{has_written, names};
use super::words::{answer_in, request_in, trace_of};
use crate::anchor::AnchorOptions;
use crate::client::Client;
use crate::error::Error;
use crate::record::search::{NextPage, PAGE_SIZE, by_decision, by_trace};
use crate::request::record::Search;
use crate::response::recorded::Recorded;
use crate::response::revoked::RevokedAnswer;
use crate::response::trail::AuditTrail;

/// The searches that run at once.
const SEARCHES_MAX: usize = 16;

/// What has been read about the answers of some calls.
struct Lookups<'l> {
    client: &'l Client,
    /// The entries that the caller has at hand.
    given: BTreeMap<Seq, &'l Entry>,
    /// The revocations and reinstatements that name each result, newest first.
    changes: BTreeMap<Fingerprint, Vec<Recorded>>,
    /// The records under each answer's own subject, newest first.
    bars: BTreeMap<Fingerprint, Vec<Recorded>>,
    /// What each write has stored.
    writes: BTreeMap<Seq, Output>,
}

/// The digest of a cached output and the ID of its answer, as far as they are known.
#[derive(Clone, Copy, Default)]
struct Output {
    hash: Option<[u8; 32]>,
    answer: Option<Fingerprint>,
}

/// Returns the revoked answers of the calls and writes among these entries, oldest first. Passing
/// the hits that the calls name saves reading them.
///
/// # Errors
/// See [`Error`].
#[compiled_once]
pub async fn revoked_answers(
    client: &Client,
    entries: &[&Entry],
) -> Result<Vec<RevokedAnswer>, Error> {
    let calls = calls_among(entries);
    if calls.is_empty() || !client.may_search().await? {
        return Ok(Vec::new());
    }
    if !client
        .has_any(by_trace(search_names::revocations()))
        .await?
    {
        return Ok(Vec::new());
    }

    let mut lookups = Lookups {
        client,
        given: entries.iter().map(|entry| (entry.seq, *entry)).collect(),
        changes: BTreeMap::new(),
        bars: BTreeMap::new(),
        writes: BTreeMap::new(),
    };
    let results = calls.iter().filter_map(|call| result_of(call));
    lookups.read_changes(results.collect()).await?;
    let answers: Vec<_> = calls.iter().filter_map(|call| answer_in(call)).collect();
    lookups.read_bars(&answers).await?;

    let mut revoked = BTreeMap::new();
    for call in calls {
        if let Some(revocation) = lookups.revocation_of(call).await? {
            let answer = revoked.entry(revocation.seq()).or_insert(RevokedAnswer {
                calls: Vec::new(),
                revocation,
            });
            answer.calls.push(call.seq);
        }
    }
    Ok(revoked.into_values().collect())
}

/// Returns the results that may have served the answers of these revocations: those that they name,
/// and all others of the same requests.
///
/// # Errors
/// See [`Error`].
#[compiled_once]
pub async fn results_of_revocations(
    client: &Client,
    revocations: &[Entry],
) -> Result<BTreeSet<Fingerprint>, Error> {
    let mut requests = BTreeSet::new();
    for bar in revocations.iter().filter_map(Bar::of) {
        let origin = entry_unless_expired(client, bar.stored_in).await?;
        requests.extend(origin.as_ref().and_then(request_in));
    }

    let mut results = BTreeSet::new();
    results.extend(revocations.iter().filter_map(revocation::changed_result));
    for request in requests {
        let entries = client.entries_asking(request).await?;
        results.extend(entries.iter().filter_map(result_of));
    }
    Ok(results)
}

/// Returns the evidence of each revocation of an answer in these cases.
///
/// # Errors
/// See [`Client::anchor_evidence`].
#[compiled_once]
pub(crate) async fn revocation_evidence(
    client: &Client,
    cases: &[&AuditTrail],
    anchors: Option<&AnchorOptions>,
) -> Result<Vec<EvidenceFile>, Error> {
    let is_case = |trail: &&&AuditTrail| matches!(trail.subject, Subject::Decision(_));
    let events = cases
        .iter()
        .filter(is_case)
        .flat_map(|trail| &trail.entries);
    let entries: Vec<_> = events.map(|event| &event.entry).collect();

    let mut revocations = BTreeMap::<_, BTreeSet<_>>::new();
    for answer in revoked_answers(client, &entries).await? {
        let entry = answer.revocation.entry;
        revocations
            .entry(entry.subject)
            .or_default()
            .insert(entry.seq);
    }

    let mut files = Vec::new();
    for (subject, shown) in revocations {
        // The rest of a result's entries are other people's deliveries.
        let trail = client.auditlog(&subject.to_string()).await?;
        let evidence = trail
            .extract(&shown)
            .map_err(|error| FieldError::new("subject", format!("has no evidence: {error}")))?;
        files.push(match anchors {
            Some(options) => client.anchor_evidence(evidence, options).await?,
            None => evidence.into(),
        });
    }
    Ok(files)
}

/// Returns the calls that may have a cacheable answer, and the writes that stand for such a call.
fn calls_among<'e>(entries: &[&'e Entry]) -> Vec<&'e Entry> {
    let is_call = |entry: &&Entry| {
        Record::of(entry).is_some_and(|record| record.is_a(RecordKind::Inference))
            && (names(entry).is_some() || answer_in(entry).is_some())
    };
    let mut calls: Vec<_> = entries.iter().copied().filter(is_call).collect();

    let named: BTreeSet<_> = calls.iter().filter_map(|call| names(call)).collect();
    calls.extend(entries.iter().filter(|entry| {
        matches!(entry.body, Body::Write(_))
            && result_of(entry).is_some_and(|result| !named.contains(&result))
    }));
    calls
}

fn result_of(entry: &Entry) -> Option<Fingerprint> {
    match entry.subject {
        Subject::Fingerprint(result) => Some(result),
        _ => names(entry),
    }
}

impl Lookups<'_> {
    async fn read_changes(&mut self, results: BTreeSet<Fingerprint>) -> Result<(), Error> {
        let results: Vec<_> = results.into_iter().collect();
        for batch in results.chunks(SEARCHES_MAX) {
            let searches = batch.iter().map(|result| {
                let search = by_trace(search_names::revocations_of(*result));
                self.client.find_rest(NextPage::new([search]))
            });
            for (result, mut changes) in batch.iter().zip(try_join_all(searches).await?) {
                changes.retain(|found| revocation::changed_result(&found.entry) == Some(*result));
                self.changes.insert(*result, changes);
            }
        }
        Ok(())
    }

    async fn read_bars(&mut self, answers: &[Fingerprint]) -> Result<(), Error> {
        let mut unread: BTreeSet<_> = answers.iter().copied().collect();
        unread.retain(|answer| !self.bars.contains_key(answer));

        let ids = unread.iter().map(|answer| revocation::case_id(*answer));
        let searches = ids.map(by_decision).collect();
        let pages = self.client.find_newest(searches, PAGE_SIZE).await?;
        for (answer, mut records) in unread.into_iter().zip(pages) {
            records.retain(|found| revocation::is_bar(&found.entry).is_some());
            self.bars.insert(answer, records);
        }
        Ok(())
    }

    /// Returns the entry by which the answer of a call stands revoked.
    async fn revocation_of(&mut self, call: &Entry) -> Result<Option<Recorded>, Error> {
        let stated = answer_in(call);
        if let Some(bar) = stated.and_then(|answer| self.standing_bar(answer)) {
            return Ok(Some(bar.clone()));
        }

        let changes = result_of(call).and_then(|result| self.changes.get(&result));
        let changes = changes.cloned().unwrap_or_default();
        let is_hit = Record::of(call).is_some_and(|call| call.has(field::READ_SEQ));
        if changes.is_empty() && (stated.is_some() || !is_hit) {
            return Ok(None);
        }

        // An output of 0.6.0 states no answer, but a bar names the output.
        let output = self.output_of(call).await?;
        let mut answers: Vec<_> = stated.into_iter().chain(output.answer).collect();
        for bar in changes.iter().filter_map(|found| Bar::of(&found.entry)) {
            if output.hash.is_some() && self.stored_in(bar.stored_in).await?.hash == output.hash {
                answers.push(bar.answer);
            }
        }
        self.read_bars(&answers).await?;
        if let Some(bar) = answers.iter().find_map(|answer| self.standing_bar(*answer)) {
            return Ok(Some(bar.clone()));
        }

        // Earlier releases, and tokens that may not write, revoke only the output.
        let records = answers.iter().filter_map(|answer| self.bars.get(answer));
        let lifted = records.flatten().map(Recorded::seq).max();
        let latest = changes.into_iter().find(|found| {
            matches!(&found.entry.body, Body::Revoke(change) | Body::Reinstate(change)
                if Some(change.output_hash) == output.hash)
        });
        Ok(latest.filter(|found| {
            revocation::reason(&found.entry).is_some() && Some(found.seq()) > lifted
        }))
    }

    /// Returns an answer's first bar since it was last reinstated.
    fn standing_bar(&self, answer: Fingerprint) -> Option<&Recorded> {
        let newest_first = self.bars.get(&answer)?.iter();
        newest_first
            .take_while(|found| revocation::is_bar(&found.entry) == Some(true))
            .last()
    }

    async fn output_of(&mut self, call: &Entry) -> Result<Output, Error> {
        let Some(hit) = Record::of(call).and_then(|call| call.get(field::READ_SEQ)) else {
            let found = output_of(self.client, call).await?;
            return Ok(Output {
                hash: found.and_then(|(_, hash)| hash),
                answer: None,
            });
        };

        let Some(entry) = self.entry(Seq(hit)).await? else {
            return Ok(Output::default());
        };
        match &entry.body {
            Body::ReadHit(hit) if result_of(&entry) == names(call) => {
                self.stored_in(hit.write_seq).await
            }
            _ => Ok(Output::default()),
        }
    }

    /// Returns the output of a write. At a gateway, only the call that made it states the answer.
    async fn stored_in(&mut self, seq: Seq) -> Result<Output, Error> {
        if let Some(output) = self.writes.get(&seq) {
            return Ok(*output);
        }

        let mut output = Output::default();
        if let Some(entry) = self.entry(seq).await?
            && let Body::Write(write) = &entry.body
        {
            output.hash = output_in(&entry);
            output.answer = answer_in(&entry);
            if let Some(trace) = trace_of(write) {
                let search = Search {
                    kind: Some(RecordKind::Inference.name().to_owned()),
                    ..by_trace(trace.to_owned())
                };
                let pages = self.client.find_newest(vec![search], WRITES_MAX).await?;
                let calls = pages.iter().flatten().map(|found| &found.entry);
                let writer = calls
                    .filter(|call| has_written(call, &entry, write))
                    .filter(|call| names(call) == result_of(&entry))
                    .min_by_key(|call| call.seq.0.abs_diff(seq.0));
                output.answer = writer.and_then(answer_in);
            }
        }
        self.writes.insert(seq, output);
        Ok(output)
    }

    async fn entry(&self, seq: Seq) -> Result<Option<Entry>, Error> {
        match self.given.get(&seq) {
            Some(entry) => Ok(Some((*entry).clone())),
            None => entry_unless_expired(self.client, seq).await,
        }
    }
}
