//! Further names under which nodes list an entry in [`Index::Trace`](crate::rules::Index::Trace):
//! its time, its other IDs, its cached result, request or model, what it revokes, whom it mentions, and the
//! records that it says were read. Unlike those of [`names`](crate::rules::names), they are in no auditor's state.
//! Unstable.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use candor_verify::canonical::{Object, Value};
use candor_verify::digest::{TaggedDigest, sha256_parts};
use candor_verify::entry::{Body, Entry, Model};
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;
use candor_verify::internal::name_problem;
use candor_verify::time::Micros;

use crate::rules::{ID_FIELDS, model_of};
use crate::{batch_read, mentions, revocation};

/// A permanent field whose name ends so holds an ID, also if it is a custom one.
const ID_SUFFIX: &str = "_id";

const OTHER_ID_FIELDS: [&str; 7] = [
    "conversation",
    "credential_pseudonym",
    "explanation_ref",
    "mcp_session",
    "reference",
    "same_call_as",
    "user_pseudonym",
];

/// The fields by which a record names a cached result, or its request.
const RESULT_FIELDS: [&str; 4] = [
    "candor_earlier_fingerprint",
    "candor_request",
    "fingerprint",
    "semantic_group",
];

const HOUR_MICROS: u64 = 3_600_000_000;

/// An entry is listed under a span of each of these lengths, so that few spans make up any period.
const SPAN_HOURS: [u64; 4] = [32_768, 1_024, 32, 1];

const UNKNOWN_TIME: &str = "time unknown";

/// Reads are listed by blocks of so many positions.
const READ_BLOCK_LEN: u64 = 4_096;

/// Returns the names under which a search finds the entry.
pub fn of(entry: &Entry) -> Vec<String> {
    let mut names = match (&entry.body, occurred(entry)) {
        (Body::RecordAdd(_) | Body::Write(_), Some(time)) => SPAN_HOURS
            .map(|hours| span(hours, time.0 / HOUR_MICROS))
            .into(),
        (_, Some(_)) => Vec::new(),
        (_, None) => vec![UNKNOWN_TIME.to_owned()],
    };

    if let Body::RecordAdd(add) = &entry.body {
        for (field, id) in ids(&add.record) {
            let has_own_name = (field == "trace_id" || ID_FIELDS.contains(&field))
                && matches!(id, Cow::Borrowed(text) if name_problem(text).is_none());
            if !has_own_name {
                names.push(reference(&id));
            }
        }

        let results = RESULT_FIELDS
            .iter()
            .filter_map(|field| add.record.get(field)?.as_str());
        names.extend(results.map(reference));

        names.extend(mentions::tokens(&add.record).map(mentions_of));
        if mentions::is_unlisted(add) {
            names.push(unlisted_mentions());
        }
    }

    if let Body::Write(write) = &entry.body {
        if let Some(request) = revocation::request_of(&write.fields) {
            names.push(reference(&TaggedDigest::sha3(request.0).to_string()));
        }
        names.extend(model_of(&write.fields).as_ref().map(writes_of));
    }
    if let Some(result) = revocation::changed_result(entry) {
        names.extend([revocations(), revocations_of(result)]);
    }
    if matches!(entry.body, Body::ModelSupersede(_)) {
        names.push(retirements());
    }

    names.extend(batch_read::positions(entry).into_iter().map(read_near));
    names.dedup();
    names
}

/// Returns whether a name is one that a client derives with this module.
pub fn is_name(name: &str) -> bool {
    name.starts_with("ref ") || name.starts_with("read ")
}

/// Returns the fields that hold an ID or stand for an API key, with their values as text.
pub fn ids(record: &Object) -> impl Iterator<Item = (&str, Cow<'_, str>)> {
    record
        .iter()
        .filter(|(name, _)| name.ends_with(ID_SUFFIX) || OTHER_ID_FIELDS.contains(name))
        .map(|(name, value)| {
            (
                name,
                value
                    .as_str()
                    .map_or_else(|| value.to_text().into(), Cow::Borrowed),
            )
        })
}

/// Returns the name for an ID. It is a short hash, so other IDs may share it.
pub fn reference(id: &str) -> String {
    let digest = sha256_parts(&[id.as_bytes()]);
    let start = digest.first_chunk().copied().unwrap_or_default();
    format!("ref {:016x}", u64::from_be_bytes(start))
}

/// Returns the name of the writes of a model version's results.
pub fn writes_of(model: &Model) -> String {
    reference(&format!("writes of {model}"))
}

/// Returns the name of the entries that retire or reinstate any model version.
pub fn retirements() -> String {
    reference("retirements of models")
}

/// Returns the name of the entries that revoke or reinstate any answer.
pub fn revocations() -> String {
    reference("revocations of answers")
}

/// Returns the name of those [`revocations`] that are about one result.
pub fn revocations_of(result: Fingerprint) -> String {
    reference(&format!("revocations of {result}"))
}

/// Returns the name of the records that list this token among their mentions.
pub fn mentions_of(token: &str) -> String {
    reference(&format!("mentions of {token}"))
}

/// Returns the name of the records of which only the contents tell whom they mention.
pub fn unlisted_mentions() -> String {
    reference("unlisted mentions")
}

/// Returns the name of the reads that may list a record.
pub fn read_near(record: Seq) -> String {
    format!("read {}", record.0 / READ_BLOCK_LEN)
}

/// Returns the earlier of the stated and the recorded time, or `None` if the former is in a form
/// that only clients read.
pub fn occurred(entry: &Entry) -> Option<Micros> {
    if let Body::RecordAdd(add) = &entry.body
        && let Some(stated) = add.record.get("occurred").and_then(Value::as_str)
    {
        return Some(Micros::parse_typed(stated).ok()?.min(entry.time));
    }
    Some(entry.time)
}

/// Returns names of which every entry of a period has one.
pub fn in_period(period: &RangeInclusive<Micros>) -> Vec<String> {
    let mut names = vec![UNKNOWN_TIME.to_owned()];
    let mut hour = period.start().0 / HOUR_MICROS;
    let end = period.end().0 / HOUR_MICROS + 1;
    while let Some(hours) = SPAN_HOURS
        .into_iter()
        .find(|hours| hour.is_multiple_of(*hours) && hour + hours <= end)
    {
        names.push(span(hours, hour));
        hour += hours;
    }
    names
}

fn span(hours: u64, containing_hour: u64) -> String {
    format!("time {hours} {}", containing_hour / hours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_a_period_cover_each_of_its_hours_once_and_no_other() {
        for (first, last) in [(0, 0), (31, 32), (5, 2_100), (32_700, 66_000), (9, 3)] {
            let names = in_period(&(Micros(first * HOUR_MICROS + 7)..=Micros(last * HOUR_MICROS)));
            assert!(names.len() < 200);
            for hour in 0..last + 40 {
                let covering = SPAN_HOURS
                    .iter()
                    .filter(|hours| names.contains(&span(**hours, hour)));
                assert_eq!(
                    covering.count(),
                    usize::from((first..=last).contains(&hour))
                );
            }
        }
    }
}
