//! The values that an entry stores, and the ID that ties a cached answer to its case.
//!
//! `candor_records::case::inventory` lists a whole case with these. Nodes use them entry by entry.

use candor_verify::entry::{Body, Entry, Subject};
use candor_verify::internal::name_problem;

/// Returns the digests of a record's contents, or that of a write's output.
pub fn stored_values(entry: &Entry) -> Vec<[u8; 32]> {
    match &entry.body {
        Body::RecordAdd(add) => add.content.values().map(|content| content.digest).collect(),
        Body::Write(write) => vec![write.output_hash],
        _ => Vec::new(),
    }
}

/// Returns the decision ID under which a proxied call may have cached its answer, unless that is
/// the ID of its case. A gateway fills the cache before it knows which conversation a call joins.
pub fn provisional_id(entry: &Entry) -> Option<&str> {
    let (Subject::Decision(case), Body::RecordAdd(add)) = (&entry.subject, &entry.body) else {
        return None;
    };
    if add.kind != "inference" || add.record.get("capture")?.as_str()? != "gateway" {
        return None;
    }

    let trace = add.record.get("trace_id")?.as_str()?;
    (trace != case && name_problem(trace).is_none()).then_some(trace)
}
