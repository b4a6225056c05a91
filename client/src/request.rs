//! What a caller asks: the conditions of a computation in their one spelling, hidden if wanted.

pub(crate) mod fields;
pub(crate) mod finish_reason;
pub(crate) mod inference;
pub(crate) mod item;
pub(crate) mod json;
pub(crate) mod options;
pub(crate) mod parameters;
pub(crate) mod privacy;
pub(crate) mod record;
