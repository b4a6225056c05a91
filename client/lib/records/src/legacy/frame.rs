//! The columns of a data frame that release 0.2.0 took out of the content `input`.
//!
//! A row's `source_id` and `input_hash` depend on that division, so it must not change.

use crate::fields::field_of;

/// Returns the field that release 0.2.0 filled from a column of this name.
pub(crate) fn frame_field<'c>(kind: &str, column: &'c str) -> Option<&'c str> {
    let field = field_of(column);
    let is_taken = match field {
        "model" | "model_version" | "occurred" | "person" | "trace_id" => true,
        "confidence" | "latency_ms" | "review_required" => kind == "decision",
        "prediction" => matches!(kind, "decision" | "review"),
        "action" => matches!(kind, "outcome" | "review"),
        "reviewer" => kind == "review",
        _ => false,
    };
    is_taken.then_some(field)
}
