//! Maps the columns of a row, or the members of a JSON object, to the fields of a record.
//!
//! A [`Mapping`] holds the user's options. A [`Mapper`] first observes all rows, so that each
//! column is read in one way, and then maps them.

mod call;
pub(crate) mod convert;
mod explicit;
pub(crate) mod mapper;
mod options;
mod path;
mod profile;
mod record;
pub(crate) mod vocabulary;

pub use call::is_about_a_call;
pub use explicit::apply_aliases;
pub use mapper::{Ambiguity, FrameMapper, FrameRow, Mapper};
pub use options::{Alternatives, Mapping, PRESETS};
pub use record::{MappedRecord, MappedRow, Source};

/// A row's columns, in the order of the file. A name can occur more than once.
pub type Columns = Vec<(String, serde_json::Value)>;

#[cfg(feature = "files")]
pub(crate) use {
    convert::is_missing_text,
    mapper::type_of_target,
    path::{resolve, resolve_exact},
    profile::is_verdict,
};
