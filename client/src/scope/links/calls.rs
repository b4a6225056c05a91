//! The IDs by which a review or an outcome can mean a call.

use candor_ledger::canonical::Object;
use candor_records::record::action::{Observer, is_shareable_session};
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

/// Whether a record only says something about a decision or a call.
pub fn is_remark(kind: &str) -> bool {
    kind == RecordKind::Review || kind == RecordKind::Outcome
}

/// Whether a record gives its case a matter of its own, so that the case is no stray.
pub(crate) fn has_matter(record: Record<'_>) -> bool {
    record.is_model_use() || Observer::from_fields(&record.body.record).is_some()
}

/// Returns the IDs that stand for the one call with these fields.
pub(crate) fn call_ids(call: &Object) -> impl Iterator<Item = &str> {
    let given = [
        field::PROVIDER_REQUEST_ID,
        field::RESPONSE_ID,
        field::SPAN_ID,
    ];
    // Callers choose this one, and `17` or `test` may be a stranger's too.
    let chosen = field::REQUEST_ID
        .read(call)
        .filter(|id| !is_shareable_session(id));
    let given = given.into_iter().filter_map(move |field| field.read(call));
    given.chain(chosen)
}

/// Returns every value by which an ID can lead to the record with these fields. A session's may be
/// a keyed digest of the ID.
pub fn names_of(call: &Object) -> impl Iterator<Item = &str> {
    let session = Observer::from_fields(call).and(field::CONVERSATION.read(call));
    call_ids(call)
        .chain(session)
        .chain(field::TRACE_ID.read(call))
}
