//! The JSON Schemas of records, and validation against them. The files are in the `json` directory.
//!
//! The SDK validates a record before sending it, a node before admitting it, and the auditor again.
//! Programs use these items through `candor-records`.

use std::fmt;

pub mod added;
mod files;
pub mod personal;
#[cfg(feature = "check")]
mod validate;

pub use files::{COMMON, SCHEMAS, TENANT};
#[cfg(feature = "check")]
pub use validate::{check, check_as_first_released, check_text, compile_schemas};

/// The result of validating a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The record matches its schema.
    Fits,
    /// The schema is unknown: it is a custom one or from a newer release.
    NotChecked,
    /// The record violates its schema.
    Differs(Vec<Violation>),
}

/// A schema violation in one field of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The field's path, such as `tokens.input`.
    pub field: String,
    /// The error message. It never includes the field's value.
    pub problem: String,
}

/// Returns the name of the default schema for a record kind.
pub fn schema_of(kind: &str) -> String {
    format!("candor.{kind}/1")
}

impl Violation {
    const MISSING: &str = "is missing";

    /// Returns whether the field is required and absent.
    pub fn is_missing(&self) -> bool {
        self.problem == Self::MISSING
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`: {}", self.field, self.problem)
    }
}
