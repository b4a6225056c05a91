//! Records of AI decisions: their JSON Schemas, the import of rows from other systems, and the
//! [`privacy`] rules that decide which fields are stored permanently.
//!
//! The ledger accepts any record. The SDK validates a record against its schema before sending it,
//! and the auditor validates it again. The schemas are in the `schemas` directory.

use std::fmt;

mod aliases;
mod fields;
#[cfg(feature = "files")]
pub mod file;
pub mod json;
#[doc(hidden)]
pub mod legacy;
mod lifecycle;
pub mod mandate;
mod mapping;
pub mod names;
mod number;
mod personal;
pub mod privacy;
#[cfg(all(test, feature = "check"))]
mod reference;
mod schemas;
mod subject;
mod time;
pub mod timeline;
#[cfg(all(test, feature = "check"))]
mod typescript;
#[cfg(feature = "check")]
mod validate;
pub mod view;

#[doc(hidden)]
pub use aliases::*;
pub use fields::{is_known_kind, is_subject_column, is_time_column, unknown_kind_warning};
pub use lifecycle::check_model_event;
pub use mapping::{
    Alternatives, Columns, MappedRecord, MappedRow, Mapper, Mapping, PRESETS, Source, apply_aliases,
};
pub use number::DecimalMark;
pub use subject::parse_subject;
pub use time::{DateOrder, parse_timestamp};
#[cfg(feature = "check")]
pub use validate::{check, check_text};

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

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`: {}", self.field, self.problem)
    }
}
