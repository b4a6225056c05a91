//! Gives what a caller typed the type that the schema prescribes, and each name its one spelling.
//!
//! Names are text, also when they look like numbers. These are the first steps of the intake.

use candor_ledger::entry::tenant::{KEY_FIELD, PERSONS_FIELD};
use serde_json::{Map, Value};

pub(crate) use crate::record::fields::field_of;
use crate::record::shape::{self, Shape, Text};
use crate::record::{names, persons};
use crate::value::json::{Exact, ExactMembers};
use crate::value::{json, list, number};

/// Parses a record's fields like [`json::parse`], except that a number in a text field keeps its
/// spelling: the version `3.10` is not `3.1`.
///
/// # Errors
/// The message continues a sentence that begins with the record.
pub fn parse(kind: &str, schema: &str, text: &str) -> Result<Map<String, Value>, String> {
    Ok(from_given(kind, schema, &json::parse_fields(text)?))
}

/// Like [`parse`], for fields that are parsed already.
pub(crate) fn from_given(kind: &str, schema: &str, given: &ExactMembers) -> Map<String, Value> {
    let shape = shape::for_schema(kind, schema);
    let mut fields = Map::new();
    for (name, given) in given {
        let mut value = given.to_value();
        if given.has_respelled_number() {
            restore_numbers(shape, field_of(name), &mut value, given);
        }
        fields.insert(name.clone(), value);
    }
    fields
}

/// Sets fields that were given as texts, as on a command line. Outside text fields, integers, `true`
/// and `false` keep their type. Of a repeated field the last counts, but persons add up.
pub fn set(kind: &str, schema: &str, fields: &mut Map<String, Value>, texts: &[(String, String)]) {
    let shape = shape::for_schema(kind, schema);
    let mut parsed = Map::new();
    for (name, text) in texts {
        let is_plural = persons::is_plural(name);
        let field = field_of(name);
        let value = match text.parse::<i64>() {
            _ if is_plural || shape.contains_key(field) => text.as_str().into(),
            _ if is_label_field(kind, schema, field) => label_from_text(text),
            Ok(number) if number.to_string() == *text => number.into(),
            _ if text == "true" || text == "false" => (text == "true").into(),
            _ => Value::from(text.as_str()),
        };

        let names_persons = is_plural || field == persons::FIELD;
        let value = match parsed.remove(name) {
            // Joining would drop it, and `check` could not refuse it.
            Some(earlier) if names_persons && persons::is_broken_list(&earlier) => earlier,
            _ if names_persons && persons::is_broken_list(&value) => value,
            Some(earlier) if is_plural => {
                join_persons([&earlier, &value].map(persons::parse_plural))
            }
            Some(earlier) if field == persons::FIELD => {
                join_persons([&earlier, &value].map(persons::of))
            }
            _ => value,
        };
        parsed.insert(name.clone(), value);
    }
    fields.extend(parsed);
}

/// Turns the numbers in text fields into text, spells names and digests as [`names`] does, and
/// gathers all persons in `person`. Doing it twice changes nothing more.
pub fn normalise(kind: &str, schema: &str, fields: &mut Map<String, Value>) {
    persons::gather(fields, Vec::new());
    let shape = shape::for_schema(kind, schema);
    for (name, value) in fields {
        respell(shape, name, value);
    }
}

/// Checks that the persons are valid, and that no field is one that only the SDK may set.
///
/// # Errors
/// The message continues a sentence that begins with the record.
pub fn check(fields: &Map<String, Value>) -> Result<(), String> {
    let mut reserved = [KEY_FIELD, PERSONS_FIELD].into_iter();
    if let Some(name) = reserved.find(|name| fields.contains_key(*name)) {
        return Err(format!(
            "has the field `{name}`, which only the SDK sets: remove it, and name persons in `person`"
        ));
    }

    for (name, value) in fields {
        if (name == persons::FIELD || persons::is_plural(name)) && persons::is_broken_list(value) {
            return Err(format!("has a `person` that {}", list::BROKEN));
        }
    }

    match fields.get(persons::FIELD).map(persons::of) {
        Some(None) => Err(
            "has an invalid `person`: expected a string, an integer or a list of them".to_owned(),
        ),
        _ => Ok(()),
    }
}

/// Returns the reserved or person field that an error of [`parse`] or [`check`] is about. Their
/// messages quote its name in backticks, whatever their wording.
pub fn rejected_field(problem: &str) -> Option<&'static str> {
    // `person` comes last, because the message for a reserved field mentions it too.
    [KEY_FIELD, PERSONS_FIELD, persons::FIELD]
        .into_iter()
        .find(|name| problem.contains(&format!("`{name}`")))
}

/// Whether a field or path is a version, in which `3.0` differs from `3`.
pub(crate) fn is_version(path: &str) -> bool {
    path.ends_with("version")
}

/// Whether a field holds a result, which may be a text, a number or a truth value.
pub(crate) fn is_label_field(kind: &str, schema: &str, field: &str) -> bool {
    let is_result = matches!(
        (kind, field),
        ("decision", "prediction" | "human_decision")
            | ("review", "prediction")
            | ("outcome", "truth" | "harm")
    );
    is_result && schema == crate::schema_of(kind)
}

/// Reads a label from a source that has only texts, so that it is stored as from one with types.
/// Codes such as `007` and `250.10` keep their digits.
pub(crate) fn label_from_text(text: &str) -> Value {
    match text.trim() {
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        text => {
            // pandas writes the integers of a column with gaps as floats.
            let integer = number::safe_integer(text.strip_suffix(".0").unwrap_or(text));
            integer.map_or_else(|| text.into(), Value::from)
        }
    }
}

fn join_persons(lists: [Option<Vec<String>>; 2]) -> Value {
    lists.into_iter().flatten().flatten().collect()
}

/// Gives the numbers in text fields the spelling in which they were given.
fn restore_numbers(shape: &Shape, path: &str, value: &mut Value, given: &Exact) {
    match (value, given) {
        (Value::Array(items), Exact::Array(given)) => {
            for (item, given) in items.iter_mut().zip(given) {
                restore_numbers(shape, path, item, given);
            }
        }
        (Value::Object(members), Exact::Object(given)) => {
            for (name, member) in members {
                let given = given.get(name).unwrap_or(&Exact::Null);
                restore_numbers(shape, &format!("{path}.{name}"), member, given);
            }
        }
        // pandas writes the ids of a column with gaps as `17.0`.
        (Value::Number(_), _) if !is_version(path) => {}
        (value, Exact::Number(text))
            if shape.contains_key(path) && given.has_respelled_number() =>
        {
            *value = text.as_str().into();
        }
        _ => {}
    }
}

/// Normalises the names and digests at or below `path`, and turns numbers in text fields into text.
fn respell(shape: &Shape, path: &str, value: &mut Value) {
    match (shape.get(path), &mut *value) {
        (_, Value::Array(items)) => items.iter_mut().for_each(|item| respell(shape, path, item)),
        (_, Value::Object(members)) => {
            for (name, member) in members {
                respell(shape, &format!("{path}.{name}"), member);
            }
        }
        (Some(Text::Digest), Value::String(text)) => *text = names::digest(text),
        (Some(Text::Label | Text::Name), Value::String(text)) => *text = names::normalise(text),
        (Some(_), Value::Number(number)) => *value = number.to_string().into(),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use serde_json::json;

    use super::*;
    use crate::{apply_aliases, schema_of};

    fn read(kind: &str, json: &str, texts: &[(&str, &str)]) -> Result<Value, String> {
        let schema = schema_of(kind);
        let texts = texts
            .iter()
            .map(|&(name, text)| (name.to_owned(), text.to_owned()));
        let mut fields = parse(kind, &schema, json)?;
        set(kind, &schema, &mut fields, &texts.collect::<Vec<_>>());
        apply_aliases(kind, &mut fields);
        normalise(kind, &schema, &mut fields);
        let once = fields.clone();
        normalise(kind, &schema, &mut fields);
        assert_eq!(fields, once);
        check(&fields).map(|()| fields.into())
    }

    #[test]
    fn the_schema_decides_whether_a_number_is_text() {
        let texts = [
            ("model", "true"),
            ("modelVersion", "3.10"),
            ("reviewer", "4711"),
            ("person", "007"),
            ("prediction", "1"),
            ("reviewed", "true"),
            ("branch", "12"),
        ];
        let expected = json!({"model": "true", "model_version": "3.10", "reviewer": "4711",
            "person": "007", "prediction": 1, "reviewed": true, "branch": 12});
        assert_eq!(read("decision", "{}", &texts), Ok(expected));

        let json = r#"{"model_version": 3.10, "trace_id": 123, "person": 17.0, "confidence": 0.50,
            "policy": {"id": 7, "version": 2.0, "limit": 2.0}, "context": [{"source": 5}]}"#;
        let expected = json!({"model_version": "3.10", "trace_id": "123", "person": "17",
            "confidence": "0.5", "policy": {"id": "7", "version": "2.0", "limit": 2},
            "context": [{"source": "5"}]});
        assert_eq!(read("decision", json, &[]), Ok(expected));

        // Without a schema, only what the nodes index is text.
        let json = r#"{"model_version": 3, "call_id": 1, "person": 2, "reviewer": 4}"#;
        let expected = json!({"model_version": "3", "call_id": "1", "person": "2", "reviewer": 4});
        assert_eq!(read("meeting", json, &[]), Ok(expected));
    }

    #[test]
    fn names_and_digests_have_one_spelling() {
        let upper = "AB".repeat(32);
        let lower = "ab".repeat(32);
        let typed = json!({"model": " Zoe\u{308}\u{a0}", "input_hash": format!("{upper} "),
            "model_checksum": format!("SHA256:{upper}"), "context": [{"source": "s ", "digest": upper}]});
        let expected = json!({"model": "Zo\u{eb}", "input_hash": lower,
            "model_checksum": format!("sha256:{lower}"), "context": [{"source": "s", "digest": lower}]});
        assert_eq!(read("decision", &typed.to_string(), &[]), Ok(expected));
    }

    #[test]
    fn every_way_of_naming_several_persons_gives_one_list() {
        let both = Ok(json!({"person": ["Ann", "7"]}));
        for json in [
            r#"{"person": ["Ann", 7, null, " ", "Ann "]}"#,
            r#"{"person": "[\"Ann\", 7]"}"#,
            r#"{"person": "['Ann', '7']"}"#,
            r#"{"person": "Ann", "persons": [7]}"#,
            r#"{"Persons": "Ann; 7"}"#,
            r#"{"customerId": ["Ann", 7.0]}"#,
        ] {
            assert_eq!(read("decision", json, &[]), both, "{json}");
        }

        for name in ["person", "persons", "user_id"] {
            let texts = [(name, "Ann"), (name, "7")];
            assert_eq!(read("decision", "{}", &texts), both, "{name}");
        }
        let one = json!({"person": "Doe, Jo", "persons": 3});
        assert_eq!(read("decision", &one.to_string(), &[]), Ok(one));
        for wrong in [
            r#"{"person": true}"#,
            r#"{"person": [{"id": 1}]}"#,
            r#"{"candor_key": "0a1b2c3d"}"#,
            r#"{"candor_persons": []}"#,
        ] {
            assert!(read("decision", wrong, &[]).is_err(), "{wrong}");
        }
    }
}
