//! Rebuilds a row in the forms in which earlier releases recorded it, so that importing it again adds
//! no duplicate. Do not change the results.

mod columns;
mod mapper;
mod row;
#[cfg(feature = "files")]
mod stored;
mod timestamp;

#[cfg(feature = "files")]
pub use stored::imported_fields;
