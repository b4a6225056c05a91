//! What the schemas say about names and values, for the package's warnings.

use candor_records::record::{credentials, warnings};
use pyo3::prelude::*;

/// Returns the warning about a subject that identifies a person.
#[pyfunction]
pub(crate) fn subject_warning(subject: &str) -> Option<String> {
    warnings::about_subject(&candor_records::parse_subject(subject).ok()?)
}

/// Describes a member if it seems to have a credential. The result is safe to log.
#[pyfunction]
pub(crate) fn describe_credential(name: &[u8], value: &[u8]) -> Option<String> {
    Some(match credentials::in_member(name, value)? {
        (_, "") => "a value".to_owned(),
        (_, known) => format!("`{known}`"),
    })
}

/// Returns a warning for each name that is one typo from a field of the schema.
#[pyfunction]
pub(crate) fn field_warnings(kind: &str, schema: &str, names: Vec<String>) -> Vec<String> {
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    warnings::about_fields(kind, schema, &names)
}
