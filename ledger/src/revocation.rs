//! The records that bar an answer: certain words for a certain request. Unstable.
//!
//! The rules revoke one output under one fingerprint. An answer has a fingerprint for each
//! credential, form and model version, and new bytes whenever a provider repeats it. So a client
//! derives the answer's ID, records the bar under that, and names it with each write. No rule reads
//! these records.

use candor_verify::canonical::{self, Value};
use candor_verify::entry::{Body, Entry, Subject};
use candor_verify::fingerprint::{ExactFields, Fingerprint, FingerprintFields};

/// The reason in the entry of a refresh. Before version 6, that entry was a revocation.
pub const REFRESH_REASON: &str = "a caller asked for a fresh answer";

/// The kind of the records that bar an answer, and that lift the bar.
pub const KIND: &str = "candor.revocation";

/// The `action` of a record that bars.
pub const REVOKE: &str = "revoke";

/// The `action` of a record that lifts the bar.
pub const REINSTATE: &str = "reinstate";

/// Gateways add parameters with this prefix, for what is not in the body.
const GATEWAY_PREFIX: &str = "candor_";

/// The members of a body that may only label a call, and are then not in its key.
pub const LABEL_MEMBERS: [&str; 3] = ["litellm_session_id", "litellm_trace_id", "session_id"];

/// Returns whether a parameter is part of what the caller asked.
pub fn is_of_request(parameter: &str) -> bool {
    !parameter.starts_with(GATEWAY_PREFIX) && !LABEL_MEMBERS.contains(&parameter)
}

/// Returns the ID of a result's request, which leaves out who asked, in which form, and which
/// version and hardware answered. A `result-only` result has none.
pub fn request_of(fields: &FingerprintFields) -> Option<Fingerprint> {
    let (FingerprintFields::Exact(fields) | FingerprintFields::Semantic(fields)) = fields else {
        return None;
    };

    let parameters = canonical::parse(fields.parameters.as_bytes()).ok()?;
    let asked = parameters
        .as_object()?
        .iter()
        .filter(|(name, _)| is_of_request(name))
        .map(|(name, value)| (name.to_owned(), value.clone()));
    let request = ExactFields {
        model_version: String::new(),
        hardware_class: String::new(),
        parameters: Value::Object(asked.collect()).to_text(),
        ..fields.clone()
    };
    Some(FingerprintFields::Exact(request).fingerprint())
}

/// Returns the subject of an answer's records. Its prefix keeps them from expiring.
pub fn subject(answer: Fingerprint) -> Subject {
    Subject::Decision(case_id(answer))
}

/// Returns the decision ID in that [`subject`].
pub fn case_id(answer: Fingerprint) -> String {
    format!("{KIND}.{}", answer.to_hex())
}

/// Returns whether a record bars its answer, or `None` if the entry is no such record.
pub fn is_bar(entry: &Entry) -> Option<bool> {
    let Body::RecordAdd(add) = &entry.body else {
        return None;
    };
    let action = add.record.get("action").and_then(Value::as_str);
    (add.kind == KIND).then(|| action != Some(REINSTATE))
}

/// Returns the result that an entry revokes or reinstates. Making room for a refresh is neither.
pub fn changed_result(entry: &Entry) -> Option<Fingerprint> {
    match (&entry.body, &entry.subject) {
        (Body::Revoke(change), _) if change.reason == REFRESH_REASON => None,
        (Body::Revoke(_) | Body::Reinstate(_), Subject::Fingerprint(result)) => Some(*result),
        (Body::RecordAdd(add), _) if add.kind == KIND => {
            Fingerprint::parse(add.record.get("fingerprint")?.as_str()?).ok()
        }
        _ => None,
    }
}

/// Returns the reason of an entry that revokes an output or bars an answer, and else `None`.
pub fn reason(entry: &Entry) -> Option<&str> {
    match &entry.body {
        Body::Revoke(change) if change.reason != REFRESH_REASON => Some(&change.reason),
        Body::RecordAdd(add) if is_bar(entry) == Some(true) => add.record.get("reason")?.as_str(),
        _ => None,
    }
}
