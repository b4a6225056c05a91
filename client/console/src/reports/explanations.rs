//! Finds the decisions that have an explanation, for the table `explained`.

use candor_ledger::contents::Contents;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_records::transcript::role::REQUEST;
use candor_report::has_reasons;

const EXPLANATION_ROLE: &str = "explanation";

/// Returns the records that refer to an explanation, or have one as a content that is not erased.
pub(super) fn visible<'c>(case: &'c [&Entry]) -> impl Iterator<Item = Seq> + 'c {
    let is_erased = |digest: [u8; 32]| {
        case.iter()
            .map(|entry| &entry.body)
            .any(|body| matches!(body, Body::Erase(erase) if erase.digest == digest))
    };

    let records = case.iter().filter_map(|entry| Record::of(entry));
    let explained = records.filter(move |record| {
        let exists = |role| {
            record
                .body
                .content
                .get(role)
                .is_some_and(|content| !is_erased(content.digest))
        };
        record.has(field::EXPLANATION)
            || record.has(field::EXPLANATION_REF)
            || (exists(EXPLANATION_ROLE) && exists("key"))
    });
    explained.map(|record| record.entry.seq)
}

/// Returns the records whose contents were read, and give reasons.
pub(super) fn read(contents: &Contents) -> impl Iterator<Item = Seq> {
    contents.iter().filter_map(|(seq, role, content)| {
        // A long conversation's requests take long to rebuild.
        if role == REQUEST {
            return None;
        }
        has_reasons(role, content.media_type(), &content.to_bytes()).then_some(seq)
    })
}
