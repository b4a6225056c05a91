//! What the schemas say about names, for the package's warnings and for data frames.

use candor_records::{typed, warnings};
use pyo3::prelude::*;

/// Returns the warning about a subject that identifies a person.
#[pyfunction]
pub(crate) fn subject_warning(subject: &str) -> Option<String> {
    warnings::about_subject(&candor_records::parse_subject(subject).ok()?)
}

/// Returns a warning for each name that is one typo from a field of the schema.
#[pyfunction]
pub(crate) fn field_warnings(kind: &str, schema: &str, names: Vec<String>) -> Vec<String> {
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    warnings::about_fields(kind, schema, &names)
}

/// Returns the field of which a name is an unambiguous alias, or else the name.
#[pyfunction]
pub(crate) fn field_of(name: &str) -> String {
    typed::field_of(name).to_owned()
}

/// Returns whether a name is that of a field which the kind's schema gained in 0.2.0.
#[pyfunction]
pub(crate) fn is_added_field(kind: &str, name: &str) -> bool {
    candor_records::privacy::is_added_field(kind, name)
}
