//! Records of AI decisions: their JSON Schemas, the import of rows from other systems, and the
//! [`privacy`] rules that decide which fields are stored permanently.
//!
//! The SDK validates a record against its schema before sending it. Nodes and the auditor validate
//! it again. The schemas are in the crate `candor-schemas`.

use candor_schemas as schemas;

pub mod action;
pub mod case;
pub mod copies;
pub mod credentials;
pub mod digests;
pub mod evidence_set;
pub mod expiry;
mod fields;
#[cfg(feature = "files")]
pub mod file;
pub mod files;
pub mod findings;
pub mod intake;
pub mod inventory;
pub mod json;
pub mod label;
pub mod layout;
mod legacy;
mod lifecycle;
pub mod lineage;
mod list;
pub mod lookup;
pub mod mandate;
mod mapping;
pub mod model_identity;
pub mod names;
mod number;
mod personal;
pub mod persons;
pub mod phrase;
pub mod privacy;
pub mod quotes;
#[cfg(all(test, feature = "check"))]
mod reference;
pub mod repeats;
pub mod response_words;
pub mod retraction;
pub mod review;
mod rules;
pub mod schema;
pub mod settings;
mod shape;
mod subject;
pub mod summary;
mod time;
pub mod timeline;
pub mod transcript;
mod trials;
pub mod turn;
pub mod typed;
#[cfg(all(test, feature = "check"))]
mod typescript;
pub mod view;
pub mod warnings;
pub mod wire;
pub mod zone;

pub use candor_ledger::internal::packing;
pub use candor_schemas::{Verdict, Violation, schema_of};
#[cfg(feature = "check")]
pub use candor_schemas::{check, check_text, compile_schemas};
pub use fields::{
    column_field, is_known_kind, is_subject_column, is_time_column, unknown_kind_warning,
};
#[cfg(feature = "files")]
pub use legacy::imported_fields as legacy_fields;
pub use lifecycle::check_model_event;
pub use mapping::{
    Alternatives, Ambiguity, Columns, FrameMapper, FrameRow, MappedRecord, MappedRow, Mapper,
    Mapping, PRESETS, Source, apply_aliases,
};
pub use number::DecimalMark;
pub use subject::parse_subject;
pub use time::{DateOrder, parse_period_end, parse_timestamp};
