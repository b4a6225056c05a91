//! Request types: the fields that identify a computation, their normalization, and their optional
//! encryption.

pub(crate) mod compute;
pub mod confirm;
pub(crate) mod fields;
pub(crate) mod finish_reason;
pub mod forms;
pub(crate) mod inference;
pub(crate) mod item;
pub(crate) mod json;
pub(crate) mod key_ring;
pub(crate) mod options;
pub(crate) mod parameters;
pub(crate) mod parsed;
pub(crate) mod privacy;
pub(crate) mod record;
