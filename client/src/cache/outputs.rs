//! Finds the output that a call got, among those of its request.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::Seq;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::schema::field;
use candor_records::record::view::Record;

use super::recipients::{has_written, names};
use super::words::answer_in;
use crate::client::Client;
use crate::error::Error;
use crate::record::search::{by_decision, by_trace};

/// The newest entries of a call's case or trace among which its write is looked for.
pub(super) const WRITES_MAX: u32 = 1_000;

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
        found.extend(entry_unless_expired(client, Seq(hit)).await?);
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

pub(super) async fn entry_unless_expired(
    client: &Client,
    seq: Seq,
) -> Result<Option<Entry>, Error> {
    match client.entry(seq).await {
        Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => Ok(None),
        read => Ok(Some(read?.entry)),
    }
}

impl Client {
    /// Returns the call in which a case got its cacheable answer, for [`Client::revoke_call`].
    ///
    /// # Errors
    /// [`Error::Field`] if the case got none, or different ones. It then names their calls. See
    /// [`Error`] for the rest.
    #[compiled_once]
    pub async fn answered_call(&self, case: &Subject) -> Result<Seq, Error> {
        self.flush_gateways().await?;
        let mut entries = Vec::new();
        for member in self.cases_of(case).await?.members() {
            entries.extend(self.find_all(&by_decision(member.id.clone())).await?);
        }
        entries.sort_by_key(|found| found.entry.seq);

        let mut calls = Vec::new();
        let mut seen = BTreeSet::new();
        for entry in entries.iter().map(|found| &found.entry) {
            let output = output_of(self, entry).await?.and_then(|(_, hash)| hash);
            let answer = answer_in(entry).map(|answer| answer.0);
            let names: BTreeSet<_> = output.into_iter().chain(answer).collect();
            if !names.is_empty() && seen.is_disjoint(&names) {
                calls.push(entry.seq);
            }
            seen.extend(names);
        }

        let problem = match calls.as_slice() {
            [only] => return Ok(*only),
            [] => "has no call that the cache could have answered".to_owned(),
            several => {
                let entries: Vec<_> = several.iter().map(ToString::to_string).collect();
                let entries = entries.join(", ");
                format!("got several answers, in entries {entries}: choose one by its entry")
            }
        };
        Err(FieldError::new("case", problem).into())
    }
}
