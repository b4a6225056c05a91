//! Rebuilds a row in the forms in which earlier releases recorded it, so that importing it again adds
//! no duplicate. Do not change the results.

#[cfg(feature = "files")]
mod columns;
mod mapper;
#[cfg(feature = "files")]
mod row;
#[cfg(feature = "files")]
mod stored;
#[cfg(feature = "files")]
mod timestamp;

#[cfg(feature = "files")]
pub use stored::imported_fields;
