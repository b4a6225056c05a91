//! The persons whom a record concerns, from any form in which a caller may state them.
//!
//! The SDK gets them in the field `person`, as one text or a list of texts. It alone hashes them,
//! because only it knows the tenant's keys and whether the tenant folds case.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::fields::fold_name;
use crate::list::{self, Spelled};
use crate::names;

/// The field in which the SDK gets the persons.
pub const FIELD: &str = "person";

/// Returns the persons in a value of `person`: a text, a number, a list of those, or a text that
/// spells out such a list, as a cell of a table does. Returns `None` for anything else.
pub fn of(value: &Value) -> Option<Vec<String>> {
    let to_name = |value: &Value| match value {
        Value::Null => Some(String::new()),
        Value::Number(number) => Some(number.to_string()),
        other => Some(other.as_str()?.to_owned()),
    };
    let to_names = |items: &Vec<Value>| items.iter().map(to_name).collect::<Option<Vec<_>>>();
    if let Some(items) = value.as_array() {
        return to_names(items);
    }

    let text = to_name(value)?;
    match list::parse(&text) {
        Spelled::List(items) => to_names(&items),
        Spelled::Broken => None,
        Spelled::Text => Some(vec![text]),
    }
}

/// Whether a value is a text that looks like a list, but cannot be read as one of persons.
pub(crate) fn is_broken_list(value: &Value) -> bool {
    value.is_string() && of(value).is_none()
}

/// Returns the persons in a value of `persons`. Unlike in `person`, a text is a list, which `;` or
/// `|` separates, or else `,`. A number is a count, and names nobody.
pub(crate) fn parse_plural(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::String(text) if list::parse(text) == Spelled::Text => {
            let has_other = text.contains([';', '|']);
            let separators: &[char] = if has_other { &[';', '|'] } else { &[','] };
            let parts = text.split(separators);
            Some(parts.map(|part| part.trim().to_owned()).collect())
        }
        Value::Number(_) => None,
        _ => of(value),
    }
}

/// Whether a field's name is `persons`, in any spelling.
pub(crate) fn is_plural(name: &str) -> bool {
    name.starts_with(['p', 'P']) && fold_name(name) == "persons"
}

/// Returns the value of `person` for these persons, without blank and repeated ones, or `None` if
/// nobody is left.
pub fn to_value(mut persons: Vec<String>) -> Option<Value> {
    // Starting with the empty name drops the blank ones.
    let mut seen = BTreeSet::from([String::new()]);
    persons.retain(|person| seen.insert(names::normalise(person)));
    match persons.as_slice() {
        [] => None,
        // A name such as `[deleted]` stays in its list, where nobody takes it for one.
        [only] if !is_broken_list(&only.as_str().into()) => persons.pop().map(Value::from),
        _ => Some(persons.into()),
    }
}

/// Gathers the persons of `person` and `persons`, and `more`, in `person`. An invalid `person` is
/// left as it is, for validation to refuse.
pub(crate) fn gather(fields: &mut Map<String, Value>, more: Vec<String>) {
    let Some(mut persons) = fields.get(FIELD).map_or(Some(Vec::new()), of) else {
        return;
    };

    fields.retain(|name, value| {
        if is_plural(name)
            && let Some(listed) = parse_plural(value)
        {
            persons.extend(listed);
            return false;
        }
        true
    });
    persons.extend(more);

    match to_value(persons) {
        Some(value) => fields.insert(FIELD.to_owned(), value),
        None => fields.remove(FIELD),
    };
}
