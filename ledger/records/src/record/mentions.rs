//! Finds the persons whose IDs are in a record's erasable data, although the record does not name them.
//!
//! Such an ID may be that of the person concerned, of a clerk, or of one row in a thousand. So it never
//! becomes the record's `person`. It makes the record a candidate, about which an officer decides.

use std::collections::BTreeSet;

use memchr::memmem;
use serde_json::Value;

use crate::record::fields::field_of;
use crate::record::{names, persons};

/// The name of every person's field has one of these, in JSON text.
const HINTS: [&str; 5] = ["id\"", "Id\"", "ID\"", "erson", "ERSON"];

/// The members in which a request to a model names its user.
const USER_MEMBERS: [&str; 3] = ["custom_id", "safety_identifier", "user"];

/// An ID of this length, or with letters and digits, is no word or number that a text has by chance.
const DISTINCT_LEN: usize = 8;

/// Returns the IDs in the person's fields of a JSON text, at any depth.
pub fn in_json(text: &[u8]) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    let has_hint = |hint: &&str| memmem::find(text, hint.as_bytes()).is_some();
    if HINTS.iter().any(has_hint)
        && let Ok(value) = serde_json::from_slice(text)
    {
        collect("", &value, &mut ids);
    }
    ids
}

fn collect(parent: &str, value: &Value, ids: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect(parent, item, ids)),
        Value::Object(members) => {
            for (name, value) in members {
                let found = stated_persons(parent, name, value).into_iter().flatten();
                let found = found.map(|id| names::normalise(&id));
                ids.extend(found.filter(|id| !id.is_empty()));
                collect(name, value, ids);
            }
        }
        _ => {}
    }
}

/// Reads a member that is a person's field, such as `customer_id`, or the `id` of a `customer`.
fn stated_persons(parent: &str, name: &str, value: &Value) -> Option<Vec<String>> {
    if persons::is_plural(name) {
        return persons::parse_plural(value);
    }

    let is_nested_id =
        name.eq_ignore_ascii_case("id") && field_of(&format!("{parent}_id")) == persons::FIELD;
    if is_nested_id || field_of(name) == persons::FIELD {
        persons::of(value)
    } else {
        None
    }
}

/// Whether an input or a batch file has one of these spellings of a person's ID. An ID such as `17`
/// counts only in a person's field, and one such as `anna` also as a whole value.
pub fn has_id(content: &[u8], spellings: &[String]) -> bool {
    let has = |value: &Value| {
        let mut stated = BTreeSet::new();
        collect("", value, &mut stated);
        let is_stated = spellings.iter().any(|id| stated.contains(id));
        is_stated || spellings.iter().any(|id| is_in("", value, id))
    };
    if let Ok(value) = serde_json::from_slice(content) {
        return has(&value);
    }

    let text = String::from_utf8_lossy(content);
    text.lines()
        .any(|line| has(&serde_json::from_str(line).unwrap_or_else(|_| line.into())))
}

fn is_in(name: &str, value: &Value, id: &str) -> bool {
    let text = match value {
        Value::Array(items) => return items.iter().any(|item| is_in(name, item, id)),
        Value::Object(members) => {
            return members.iter().any(|(name, value)| is_in(name, value, id));
        }
        Value::String(text) if names::is_address(id) => text.to_lowercase(),
        Value::String(text) => names::normalise(text),
        Value::Number(number) => number.to_string(),
        Value::Null | Value::Bool(_) => return false,
    };

    let has_letter = id.contains(char::is_alphabetic);
    if id.len() >= DISTINCT_LEN || (has_letter && id.contains(char::is_numeric)) {
        has_word(&text, id)
    } else {
        text == id && (has_letter || USER_MEMBERS.contains(&name))
    }
}

fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(start, _)| {
        let (before, rest) = text.split_at(start);
        let (_, after) = rest.split_at(word.len());
        !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persons_field_counts_at_any_depth_and_no_other_id_does() {
        let text = r#"{"order_id": "o-1", "EmployeeID": 17, "persons": 4, "shop": {"id": "s-1"},
            "rows": [{"customer": {"id": " c-7 "}}, {"patient_id": null}, {"user_id": ["a", "b"]}]}"#;
        assert_eq!(
            Vec::from_iter(in_json(text.as_bytes())),
            ["17", "a", "b", "c-7"]
        );
    }

    #[test]
    fn a_short_id_is_found_only_where_it_cannot_be_chance() {
        for (id, content, is_found) in [
            ("17", r#"{"amount": 17, "note": "17"}"#, false),
            ("17", r#"{"customer_id": 17}"#, true),
            (
                "17",
                "--edge\r\n\r\n{\"body\": {\"user\": \"17\"}}\r\n--edge--",
                true,
            ),
            ("anna", r#"{"note": "ask anna"}"#, false),
            ("zoë", r#"{"applicant": "zo\u00eb"}"#, true),
            ("c-7", "Customer c-70 has called.", false),
            ("c-7", "Customer c-7 has called.", true),
            ("ann@example.org", r#"["From: Ann@Example.org"]"#, true),
        ] {
            let found = has_id(content.as_bytes(), &[id.to_owned()]);
            assert_eq!(found, is_found, "{id} in {content}");
        }
    }
}
