//! What the schemas say about names and values, for the package's warnings.

use candor_records::record::{credentials, warnings};
use pyo3::prelude::*;

/// Returns whether a member seems to have a credential.
#[pyfunction]
pub(crate) fn is_credential(name: &[u8], value: &[u8]) -> bool {
    credentials::in_member(name, value).is_some()
}

/// Returns a warning for each name that is one typo from a field of the schema.
#[pyfunction]
pub(crate) fn field_warnings(kind: &str, schema: &str, names: Vec<String>) -> Vec<String> {
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    warnings::about_fields(kind, schema, &names)
}
