//! Notes in the entry which of the schema's fields have become erasable.
//!
//! A verdict reads only entries. Without these notes, a `purpose` of nine words would count as
//! missing, and one long name in `evaluations` would hide the failure of every other metric.

use candor_ledger::digest::sha3_256;
use serde_json::{Value, json};

use super::Intake;
use crate::record::fields::field_of;
use crate::record::privacy::{Fields, intake_policy, is_permanent_line};
use crate::record::schema::{RecordKind, field};
use crate::value::label::Label;

/// The names of the notes. They follow from the other fields, so they tell no two records apart.
pub const NOTES: [&str; 2] = [
    field::CANDOR_ERASABLE.name(),
    field::CANDOR_EVALUATIONS.name(),
];

impl Intake<'_> {
    /// Call it after the intake's policy has divided the fields.
    pub(super) fn note_erasable_fields(&mut self) {
        // With `preserve_order` of `serde_json`, the notes would have another order.
        self.fields.erasable.sort_keys();

        let policy = intake_policy();
        let mut names = Vec::new();
        let mut results = Vec::new();
        for (name, value) in &self.fields.erasable {
            let is_evaluation = field_of(name) == field::EVALUATIONS.name()
                && self.reader.kind == RecordKind::Model.name();
            if !(is_evaluation && has_unmeasured_failure(value))
                && self.missed_type(name, value, &policy).is_none()
            {
                continue;
            }

            let name = field_of(name);
            names.push(Value::from(name));
            if is_evaluation {
                let items = value
                    .as_array()
                    .map_or(std::slice::from_ref(value), Vec::as_slice);
                results.extend(items.iter().filter_map(evaluation_result));
            }
        }

        for (note, items) in NOTES.into_iter().zip([names, results]) {
            if !items.is_empty() {
                self.fields.permanent.insert(note.to_owned(), items.into());
            }
        }
    }
}

/// Makes a model's evaluations erasable if one failed without a number, as with a NaN. The schema
/// would refuse the record, and so lose the failure, which the note now keeps.
pub(super) fn keep_unmeasured_failure(kind: &str, fields: &mut Fields) {
    let name = field::EVALUATIONS.name();
    if kind == RecordKind::Model.name()
        && fields
            .permanent
            .get(name)
            .is_some_and(has_unmeasured_failure)
        && let Some(evaluations) = fields.permanent.remove(name)
    {
        fields.erasable.insert(name.to_owned(), evaluations);
    }
}

fn has_unmeasured_failure(evaluations: &Value) -> bool {
    evaluations.as_array().into_iter().flatten().any(|item| {
        let value = item.get("value").unwrap_or(&Value::Null);
        let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        let result = evaluation_result(item);
        !number.is_some_and(f64::is_finite)
            && result.is_some_and(|result| result.get("passed") == Some(&Value::Bool(false)))
    })
}

/// Reduces a measurement to its metric and whether it passed. A name that cannot be permanent gives
/// way to its digest, so that a later pass of the same metric still ends a failure.
fn evaluation_result(item: &Value) -> Option<Value> {
    let stated = match item.get("passed")? {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let passed = Label::new(&stated) == Label::new("true");

    let name = item
        .get("metric")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let metric = if is_permanent_line(name) && !name.is_empty() {
        name.to_owned()
    } else {
        let [a, b, c, d, ..] = sha3_256(name.as_bytes());
        format!("metric-{:08x}", u32::from_be_bytes([a, b, c, d]))
    };
    Some(json!({"metric": metric, "passed": passed}))
}
