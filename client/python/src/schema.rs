//! What the schemas say about names, for the package's warnings.

use candor_records::warnings;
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
