//! Applies aliases to fields that a caller names explicitly.

use serde_json::{Map, Value};

use super::convert::{convert_single, persons};
use crate::import::mapping::convert;
use crate::record::fields::{self, FieldType, Match};
use crate::record::privacy::is_reference;
use crate::value::number::DecimalMark;

/// Renames fields such as `modelId` and `affectedUserId` to the names of the kind's schema.
///
/// Only unambiguous aliases apply: a field called `score` or `date` keeps its name. So does an alias
/// whose field is present already, or whose value does not have the field's type. A `timestamp` needs
/// an offset. A further alias of `person`, such as `patient_id` beside `user_id`, keeps its name and
/// adds its person.
pub fn apply_aliases(kind: &str, fields: &mut Map<String, Value>) {
    let aliases = fields.keys().filter_map(|name| {
        let found = fields::lookup(name).filter(|found| !found.is_loose && found.field != name)?;
        fields::type_of(kind, name)
            .is_none()
            .then(|| (found, name.clone()))
    });
    let mut aliases: Vec<(&Match, String)> = aliases.collect();
    aliases.sort_by_key(|(found, _)| found.rank);

    let mut admits_further = false;
    let mut further_persons = Vec::new();
    for (found, name) in aliases {
        let value = fields
            .get(&name)
            .and_then(|value| convert_aliased(kind, found.field, value));
        if let Some(value) = value
            && !fields.contains_key(found.field)
        {
            fields.remove(&name);
            fields.insert(found.field.to_owned(), value);
            admits_further |= found.field == crate::record::persons::FIELD
                && crate::record::persons::admits_further(&name);
        } else if admits_further && let Some(value) = fields.get(&name) {
            further_persons.extend(convert::further_persons(&name, value));
        }
    }
    if !further_persons.is_empty() {
        crate::record::persons::gather(fields, further_persons);
    }

    move_explanation_reference(fields);
}

/// Stores a URL or path in `explanation`, where readers of earlier records look for it.
pub(crate) fn move_explanation_reference(fields: &mut Map<String, Value>) {
    let is_movable = fields
        .get("explanation_ref")
        .and_then(Value::as_str)
        .is_some_and(is_reference);
    if is_movable
        && !fields.contains_key("explanation")
        && let Some(reference) = fields.remove("explanation_ref")
    {
        fields.insert("explanation".to_owned(), reference);
    }
}

/// Converts an alias's value to the type of `field`. `None` means that the alias keeps its name.
fn convert_aliased(kind: &str, field: &str, value: &Value) -> Option<Value> {
    match fields::type_of(kind, field) {
        Some(FieldType::Person) => persons(value).ok(),
        Some(field_type) => {
            let converted = convert_single(field_type, value, Some(DecimalMark::Point)).ok()?;
            // The intake reads a time without a zone, because it can warn of that.
            (!converted.is_assumed || *field_type != FieldType::Time).then_some(converted.value)
        }
        None => {
            matches!(field, "features" | "context_data" | "override_reason").then(|| value.clone())
        }
    }
}
