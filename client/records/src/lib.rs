//! What records of AI decisions say: the JSON Schema files beside this code, and a check against them.
//!
//! A ledger takes any record. Whether one follows its schema is asked before it is sent, and again by the auditor.
//! What people and other programs write is read into the one spelling of the schemas.

use std::fmt;

mod import;
mod lifecycle;
mod timestamp;
#[cfg(feature = "check")]
mod validate;

pub use import::{Spelled, Spelling, names_subject, names_time, read, subject};
pub use lifecycle::follows;
pub use timestamp::{Dates, order_of, parse as parse_time};
#[cfg(feature = "check")]
pub use validate::{check, check_text};

/// What the check of a record found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It follows its schema.
    Fits,
    /// Its schema is not known here: of a newer release, or somebody's own.
    NotChecked,
    /// It does not follow its schema.
    Differs(Vec<Problem>),
}

/// What is wrong with one member of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The member, such as `tokens.input`.
    pub field: String,
    /// What is wrong with it; its value is not repeated.
    pub problem: String,
}

/// The schema that a record of this kind follows by default.
pub fn schema_of(kind: &str) -> String {
    format!("candor.{kind}/1")
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`: {}", self.field, self.problem)
    }
}
