//! Records of AI decisions: their JSON Schemas, the import of rows from other systems, and the
//! [`privacy`](record::privacy) rules that decide which fields are stored permanently.
//!
//! The SDK validates a record against its schema before sending it. Nodes and the auditor validate
//! it again. The schemas are in the crate `candor-schemas`.
//!
//! Each module uses only those before it: [`value`], [`record`], then [`import`] or [`case`], then
//! [`transcript`] or [`judge`].

use candor_schemas as schemas;

pub mod case;
pub mod import;
pub mod judge;
pub mod record;
pub mod transcript;
pub mod value;

pub use candor_ledger::internal::packing;
pub use candor_schemas::{Verdict, Violation, schema_of};
#[cfg(feature = "check")]
pub use candor_schemas::{check, check_text, compile_schemas};
#[cfg(feature = "files")]
pub use import::legacy::imported_fields as legacy_fields;
pub use import::mapping::{
    Alternatives, Ambiguity, Columns, FrameMapper, FrameRow, MappedRecord, MappedRow, Mapper,
    Mapping, PRESETS, Source, apply_aliases, is_about_a_call,
};
pub use record::fields::{
    column_field, is_known_kind, is_subject_column, is_time_column, unknown_kind_warning,
};
pub use record::lifecycle::check_model_event;
pub use record::subject::parse_subject;
pub use value::number::DecimalMark;
pub use value::time::{DateOrder, parse_period_end, parse_timestamp};
