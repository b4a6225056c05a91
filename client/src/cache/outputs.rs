//! Finds the output that a call got, among those of its request.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::schema::field;
use candor_records::record::view::Record;

use super::recipients::{has_written, names};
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

impl Client {
    /// Returns the cached outputs that the calls of a case got, oldest first. Each has the entry of
    /// its first call, and the fingerprint and hash that [`Client::revoke`] takes.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn cached_outputs(
        &self,
        case: &Subject,
    ) -> Result<Vec<(Seq, Fingerprint, [u8; 32])>, Error> {
        let mut entries = Vec::new();
        for member in self.cases_of(case).await?.members() {
            entries.extend(self.find_all(&by_decision(member.id.clone())).await?);
        }
        entries.sort_by_key(|found| found.entry.seq);

        let mut outputs = Vec::new();
        let mut seen = BTreeSet::new();
        for found in entries {
            if let Some((result, Some(hash))) = output_of(self, &found.entry).await?
                && seen.insert((result, hash))
            {
                outputs.push((found.entry.seq, result, hash));
            }
        }
        Ok(outputs)
    }
}
