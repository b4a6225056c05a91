//! Tells the outputs of one request apart: which one a call got, and who got each.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::schema::field;
use candor_records::view::Record;

use super::recipients::{Delivery, DeliveryKind, has_written, names};
use crate::client::Client;
use crate::error::Error;
use crate::record::search::{by_decision, by_trace};

/// The newest entries of a call's case or trace among which its write is looked for.
const WRITES_MAX: u32 = 1_000;

/// Returns the result that a write, a hit or a call's record names, with the output that it is about.
/// A call whose answer was not cached has none.
///
/// # Errors
/// See [`Error`].
#[compiled_once]
pub async fn output_of(
    client: &Client,
    entry: &Entry,
) -> Result<Option<(Fingerprint, Option<[u8; 32]>)>, Error> {
    if let Subject::Fingerprint(fingerprint) = entry.subject {
        return Ok(Some((fingerprint, output_in(entry))));
    }
    let Some((call, fingerprint)) = Record::of(entry).zip(names(entry)) else {
        return Ok(None);
    };

    let mut found = Vec::new();
    if let Some(hit) = call.get(field::READ_SEQ) {
        match client.entry(Seq(hit)).await {
            Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => {}
            read => found.push(read?.entry),
        }
    } else if let Subject::Decision(case) = &entry.subject {
        let search = match call.get(field::TRACE_ID) {
            Some(trace) => by_trace(trace.to_owned()),
            None => by_decision(case.clone()),
        };
        let pages = client.find_newest(vec![search], WRITES_MAX).await?;
        found.extend(pages.into_iter().flatten().map(|item| item.entry));
        found.retain(
            |other| matches!(&other.body, Body::Write(write) if has_written(entry, other, write)),
        );
    }

    found.retain(|other| other.subject == Subject::Fingerprint(fingerprint));
    let nearest = found
        .iter()
        .min_by_key(|other| other.seq.0.abs_diff(entry.seq.0));
    Ok(Some((fingerprint, nearest.and_then(output_in))))
}

/// Returns the output of a write or a hit.
pub fn output_in(entry: &Entry) -> Option<[u8; 32]> {
    match &entry.body {
        Body::Write(write) => Some(write.output_hash),
        Body::ReadHit(hit) => Some(hit.output_hash),
        _ => None,
    }
}

/// Picks the calls that got one output from a list of [`Client::recipients`]. That includes the related
/// outputs which its revocation reaches, or would have reached before it was replaced.
pub fn recipients_of(
    all: &[Delivery],
    fingerprint: Fingerprint,
    output: [u8; 32],
) -> Vec<Delivery> {
    let name = |delivery: &Delivery| (delivery.fingerprint, delivery.output_hash);
    let own = (fingerprint, Some(output));
    let writes: Vec<_> = all
        .iter()
        .filter(|delivery| delivery.kind == DeliveryKind::Computed)
        .collect();
    let first = writes
        .iter()
        .position(|write| name(write) == own)
        .unwrap_or_default();
    let last = writes
        .iter()
        .rposition(|write| name(write) == own)
        .unwrap_or_default();

    let mut newest = BTreeMap::new();
    // What nobody has got since an earlier output was replaced belongs to that one.
    let mut since = Seq(0);
    for (position, write) in writes.iter().enumerate() {
        let is_same_request = write.fingerprint == fingerprint;
        if is_same_request && position > last {
            break;
        }
        if position == first && newest.contains_key(&fingerprint) {
            since = write.entry;
        }
        newest.insert(write.fingerprint, write.output_hash);
    }

    let in_use = all
        .iter()
        .filter(|delivery| delivery.entry >= since)
        .map(name);
    let mut outputs: BTreeSet<_> = in_use.collect();
    outputs.retain(|(result, digest)| digest.is_some() && newest.get(result) == Some(digest));
    let mut chosen = all.to_vec();
    chosen.retain(|delivery| outputs.contains(&name(delivery)));
    chosen
}

/// Returns the headings and rows of a list of recipients. The last column says which answer each got.
pub fn recipient_rows(deliveries: &[Delivery]) -> ([&'static str; 13], Vec<[String; 13]>) {
    let row = |delivery: &Delivery| {
        let answer = match delivery.output_hash {
            None => "fresh",
            Some(_) if delivery.is_revoked => "revoked",
            Some(_) => "cached",
        };
        extended(delivery.to_row(), &answer.to_owned())
    };
    (
        extended(Delivery::COLUMNS, &"answer"),
        deliveries.iter().map(row).collect(),
    )
}

fn extended<T: Clone>(cells: [T; 12], last: &T) -> [T; 13] {
    let mut cells = cells.into_iter();
    std::array::from_fn(|_| cells.next().unwrap_or_else(|| last.clone()))
}
