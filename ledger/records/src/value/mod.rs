//! Values as people and programs spell them: JSON, numbers, labels, lists, phrases and times.

pub mod json;
pub mod label;
pub(crate) mod list;
pub(crate) mod number;
pub mod phrase;
pub(crate) mod time;
pub mod zone;
