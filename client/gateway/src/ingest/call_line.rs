//! Recognises the log line that an inference server writes for each request.

use candor_records::{column_field, is_about_a_call};
use serde_json::{Map, Value};

/// Returns whether a line names a model and says how its request went, but states neither a result
/// nor a kind of its own. A request that failed has a status and no tokens.
pub(super) fn is_call(line: &Map<String, Value>) -> bool {
    let present = line.iter().filter(|(_, value)| !value.is_null());
    let names: Vec<_> = present.map(|(name, _)| name.as_str()).collect();
    let has = |fields: &[&str]| {
        names
            .iter()
            .any(|name| fields.contains(&column_field(name)))
    };

    let is_decision = has(&["confidence", "prediction", "score"]) || line.contains_key("decision");
    has(&["model"])
        && names.iter().any(|name| is_about_a_call(name))
        && !is_decision
        && !has(&["event", "kind"])
}
