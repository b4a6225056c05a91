//! Records of AI decisions: their JSON Schemas, the import of rows from other systems, and the
//! [`privacy`] rules that decide which fields are stored permanently.
//!
//! The SDK validates a record against its schema before sending it. Nodes and the auditor validate
//! it again. The schemas are in the crate `candor-schemas`.

use candor_schemas as schemas;

#[doc(hidden)]
pub mod action;
pub mod case;
#[doc(hidden)]
pub mod copies;
#[doc(hidden)]
pub mod credentials;
pub mod digests;
pub mod evidence_set;
#[doc(hidden)]
pub mod expiry;
mod fields;
#[cfg(feature = "files")]
pub mod file;
#[doc(hidden)]
pub mod files;
pub mod findings;
#[doc(hidden)]
pub mod intake;
#[doc(hidden)]
pub mod inventory;
pub mod json;
pub mod label;
#[doc(hidden)]
pub mod legacy;
mod lifecycle;
#[doc(hidden)]
pub mod lineage;
mod list;
pub mod lookup;
pub mod mandate;
mod mapping;
#[doc(hidden)]
pub mod model_identity;
pub mod names;
mod number;
mod personal;
pub mod persons;
#[doc(hidden)]
pub mod phrase;
pub mod privacy;
#[doc(hidden)]
pub mod quotes;
#[cfg(all(test, feature = "check"))]
mod reference;
#[doc(hidden)]
pub mod repeats;
#[doc(hidden)]
pub mod response_words;
pub mod retraction;
pub mod review;
mod rules;
pub mod schema;
#[doc(hidden)]
pub mod settings;
mod shape;
mod subject;
#[doc(hidden)]
pub mod summary;
mod time;
pub mod timeline;
#[doc(hidden)]
pub mod transcript;
mod trials;
#[doc(hidden)]
pub mod turn;
pub mod typed;
#[cfg(all(test, feature = "check"))]
mod typescript;
pub mod view;
pub mod warnings;
#[doc(hidden)]
pub mod wire;
#[doc(hidden)]
pub mod zone;

#[doc(hidden)]
pub use candor_ledger::contents::packing;
pub use candor_schemas::{Verdict, Violation, schema_of};
#[cfg(feature = "check")]
pub use candor_schemas::{check, check_text, compile_schemas};
pub use fields::{
    column_field, is_known_kind, is_subject_column, is_time_column, unknown_kind_warning,
};
pub use lifecycle::check_model_event;
pub use mapping::{
    Alternatives, Ambiguity, Columns, MappedRecord, MappedRow, Mapper, Mapping, PRESETS, Source,
    apply_aliases,
};
#[doc(hidden)]
pub use mapping::{FrameMapper, FrameRow};
pub use number::DecimalMark;
pub use subject::parse_subject;
pub use time::{DateOrder, parse_period_end, parse_timestamp};
