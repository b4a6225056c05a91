//! The persons whom a record concerns, from any form in which a caller may state them.
//!
//! The SDK gets them in the field `person`, as one text or a list of texts. It alone hashes them,
//! because only it knows the tenant's keys and whether the tenant folds case.

use std::collections::BTreeSet;

use candor_ledger::escape::escaped;
use serde_json::{Map, Value};

use crate::record::fields::{field_of, fold_name};
use crate::record::names;
use crate::value::list::{self, Spelled};

/// The field in which the SDK gets the persons.
pub const FIELD: &str = "person";

/// The names that say whom a record concerns. Beside them, no other alias names anybody.
const EXPLICIT: [&str; 2] = ["affecteduserid", FIELD];

/// The aliases that may be those of staff. Beside another alias they are only
/// [mentions](crate::record::mentions), or a clerk's erasure would take every customer's records.
const STAFF: [&str; 2] = ["employeeid", "userid"];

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

/// Whether the field that has named a record's person leaves room for [further](further) ones.
pub(crate) fn admits_further(name: &str) -> bool {
    !EXPLICIT.contains(&fold_name(name).as_str())
}

/// Whether an alias names a person also if another has come first, as `patient_id` does beside
/// `user_id`.
pub(crate) fn is_further_alias(name: &str) -> bool {
    field_of(name) == FIELD && admits_further(name) && !STAFF.contains(&fold_name(name).as_str())
}

/// Returns the warning that such an alias has named a person.
pub(crate) fn further_warning(name: &str) -> String {
    format!(
        "`{}` names a further person, so erasing either person erases the record's contents: to \
         choose, name the person concerned in `person`",
        escaped(name)
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use super::*;
    use crate::import::intake::Intake;
    use crate::record::privacy::PrivacyPolicy;
    use crate::value::json::{from_canonical, parse_fields};
    use crate::{Mapper, Mapping};

    /// Returns the persons of an intake, after checking that it warns of further ones and keeps them.
    fn persons_of(intake: &Intake<'_>) -> Vec<String> {
        let policy = PrivacyPolicy::default();
        let named = of(from_canonical(&intake.permanent()).get(FIELD).unwrap()).unwrap();
        assert_eq!(intake.erasable_warnings(&policy).len(), named.len() - 1);
        assert!(
            named
                .iter()
                .skip(1)
                .all(|person| intake.erasable().unwrap().contains(person))
        );

        // A retry must recognise what an earlier release stored.
        let released = intake
            .released_fields(&policy)
            .unwrap_or_else(|| intake.permanent());
        assert_eq!(
            from_canonical(&released).get(FIELD).and_then(Value::as_str),
            named.first().map(String::as_str)
        );
        named
    }

    #[test]
    fn a_further_alias_names_a_person_unless_one_is_explicit_or_it_may_be_a_clerks() {
        for (aliases, expected) in [
            (
                r#""user_id": "clerk", "patient_id": "ann""#,
                vec!["clerk", "ann"],
            ),
            (
                r#""customerId": "bo", "memberId": 17, "student_id": """#,
                vec!["bo", "17"],
            ),
            (r#""customer_id": "bo", "employee_id": "clerk""#, vec!["bo"]),
            (
                r#""affectedUserId": "ann", "user_id": "clerk", "patient_id": "p-1""#,
                vec!["ann"],
            ),
            (r#""person": "ann", "patient_id": "p-1""#, vec!["ann"]),
        ] {
            let fields = parse_fields(&format!(r#"{{"model": "m", {aliases}}}"#)).unwrap();
            let added = Intake::from_fields("decision", "candor.decision/1", fields).unwrap();
            assert_eq!(persons_of(&added), expected, "{aliases}");

            let line = format!(r#"{{"decision_id": "d", "model": "m", {aliases}}}"#);
            let columns = serde_json::from_str::<Map<_, _>>(&line).unwrap();
            let row = Mapper::map_one(&Mapping::default(), columns.into_iter().collect()).unwrap();
            let shipped =
                Intake::from_row(row.records.first().unwrap(), "candor.decision/1").unwrap();
            assert_eq!(persons_of(&shipped), expected, "{aliases}");
        }
    }
}
