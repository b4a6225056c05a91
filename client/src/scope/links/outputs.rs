//! Finds the cached outputs that a case has written or got, the cases that computed those, and
//! the other calls that got them.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_records::transcript::role;

use crate::cache::outputs::output_in;
use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_decision;
use crate::response::trail::AuditTrail;
use crate::scope::inventory_of;
use crate::scope::links::answers;
use crate::scope::policy::{Link, Verb};

/// Whether an entry is the write of an output, or a hit.
pub(crate) fn is_output(entry: &Entry) -> bool {
    output_in(entry).is_some()
}

/// Returns the entries of what was cached for a case, of what its `records` were served, or of a
/// fingerprint's own outputs. What was cached for a `spared` record is left out.
pub(crate) async fn find(
    client: &Client,
    trail: &AuditTrail,
    records: &[Record<'_>],
    spared: &BTreeSet<Seq>,
) -> Result<Vec<Entry>, Error> {
    if trail.newest_write().is_some() {
        let writes = trail.writes().map(|(event, _)| event.entry.clone());
        return Ok(writes.collect());
    }
    let Subject::Decision(id) = &trail.subject else {
        return Ok(Vec::new());
    };

    // A case can have cached answers while all its records wait in a journal.
    let inventory = inventory_of(trail);
    let mut ids = inventory.cache_ids();
    ids.insert(id);
    let searches: Vec<_> = ids
        .into_iter()
        .map(|id| by_decision(id.to_owned()))
        .collect();
    let found = client.find_each(&searches).await?.into_iter().flatten();
    let mut entries: Vec<_> = found.map(|item| item.entry).collect();
    entries.retain(|entry| {
        inventory
            .owner(entry)
            .is_none_or(|owner| !spared.contains(&owner))
    });

    for read_seq in records
        .iter()
        .filter_map(|record| record.get(field::READ_SEQ))
    {
        entries.extend(entry_at(client, Seq(read_seq)).await?);
    }
    entries.retain(is_output);
    Ok(entries)
}

/// Returns the calls that got an answer from the cache and did not store it, each with the case that
/// computed it, if any did. The nodes keep a cached output only for a hold on that case.
pub(crate) async fn sources(
    client: &Client,
    records: &[Record<'_>],
) -> Result<Vec<(Seq, Option<Subject>)>, Error> {
    let mut sources = Vec::new();
    for record in records {
        let Some(read_seq) = record.get(field::READ_SEQ) else {
            continue;
        };
        if record.body.content.contains_key(role::ANSWER) {
            continue;
        }

        let read = entry_at(client, Seq(read_seq)).await?;
        let Some(Body::ReadHit(hit)) = read.map(|entry| entry.body) else {
            continue;
        };
        let written = entry_at(client, hit.write_seq).await?;
        if let Some(Body::Write(write)) = written.map(|entry| entry.body) {
            sources.push((record.entry.seq, write.told.decision.map(Subject::Decision)));
        }
    }
    Ok(sources)
}

/// Returns the calls that got these outputs of the result in `trail`, each with the link to it.
pub(crate) async fn recipients(
    client: &Client,
    trail: &AuditTrail,
    outputs: &BTreeSet<[u8; 32]>,
) -> Result<Vec<(Link, Entry)>, Error> {
    let calls = client.calls_of_outputs(trail, outputs).await?;

    let link = |call: Record<'_>| {
        if call.body.content.contains_key(role::ANSWER) {
            Link::AnswerCopy
        } else {
            Link::Recipient
        }
    };
    let records = calls.iter().filter_map(Record::of);
    Ok(records
        .map(|call| (link(call), call.entry.clone()))
        .collect())
}

/// Returns the copies that an erasure of one output takes, each as its case and its digest.
pub(crate) async fn copies(
    client: &Client,
    result: &Subject,
    output: [u8; 32],
) -> Result<Vec<(Subject, [u8; 32])>, Error> {
    let trail = client.trail_or_empty(result).await?;
    let mut calls = recipients(client, &trail, &[output].into()).await?;
    calls.retain(|(link, _)| Verb::Erase.follows(*link));

    let mut copies = Vec::new();
    for call in calls.iter().filter_map(|(_, call)| Record::of(call)) {
        let case = client.trail_or_empty(&call.entry.subject).await?;
        // The later ones are recognised by the call's own, so that goes last.
        let found = Box::pin(answers::in_case(client, &case, call)).await?;
        let digests = found.into_values().rev().flatten();
        copies.extend(digests.map(|digest| (case.subject.clone(), digest)));
    }
    Ok(copies)
}

async fn entry_at(client: &Client, seq: Seq) -> Result<Option<Entry>, Error> {
    match client.entry(seq).await {
        // It has expired, or its caller has stated a wrong number.
        Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => Ok(None),
        found => Ok(Some(found?.entry)),
    }
}
