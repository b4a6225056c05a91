//! The kinds, fields and choices of records as Rust types, for reading and for writing.
//!
//! They are generated from the JSON Schemas. Reading never fails: a stored value that does not fit
//! its type reads as `None`, and [`Field::raw`] still returns it.
//!
//! ```
//! use candor_records::record::schema::{RecordFields, RecordKind, ReviewAction, field};
//!
//! let review = RecordFields::new(RecordKind::Review)
//!     .with(field::REVIEW_ACTION, ReviewAction::Override)
//!     .with(field::REVIEWER, "Kim Lee")
//!     .with(field::PREDICTION, "approved");
//! assert_eq!(review.into_json()["action"], "override");
//! ```

use serde_json::{Map, Value};

mod generated;
#[cfg(test)]
mod generator;
mod macros;
mod types;

pub use generated::*;
pub use types::{
    Accepts, Count, Decimal, Field, FieldType, Flag, Json, Labelled, List, Text, Time, value_at,
};

/// The kind and the fields of a record that is being written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordFields {
    kind: RecordKind,
    values: Map<String, Value>,
}

impl RecordFields {
    /// Starts a record without fields.
    pub fn new(kind: RecordKind) -> Self {
        Self {
            kind,
            values: Map::new(),
        }
    }

    /// Returns the record's kind.
    pub fn kind(&self) -> RecordKind {
        self.kind
    }

    /// Sets a field.
    pub fn set<T: Accepts<V>, V>(&mut self, field: Field<T>, value: V) {
        field.write(&mut self.values, value);
    }

    /// Sets a field.
    #[must_use]
    pub fn with<T: Accepts<V>, V>(mut self, field: Field<T>, value: V) -> Self {
        self.set(field, value);
        self
    }

    /// Sets a field if there is a value.
    #[must_use]
    pub fn with_optional<T: Accepts<V>, V>(self, field: Field<T>, value: Option<V>) -> Self {
        match value {
            Some(value) => self.with(field, value),
            None => self,
        }
    }

    /// Returns the fields as a JSON object.
    pub fn into_json(self) -> Map<String, Value> {
        self.values
    }
}
