//! The importer of release 821061c. Do not change its results.
//!
//! Its functions are public API. An import also uses it to recognise the rows that this release
//! recorded, in the form in which it recorded them.

mod columns;
mod row;
#[cfg(feature = "files")]
mod stored;
mod timestamp;

pub use row::{ImportFormat, ImportedRecord, import_row};
#[cfg(feature = "files")]
pub use stored::imported_fields;
pub use timestamp::{DateOrder, detect_date_order, parse as parse_time};
