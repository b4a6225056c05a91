//! Adds records.

pub(crate) mod barrier;
pub(crate) mod erased;
pub(crate) mod known;
pub(crate) mod order;
pub(crate) mod packer;
mod permanence;
pub(crate) mod place;
pub(crate) mod prepare;
pub(crate) mod rows;
mod schema;
mod send;
pub(crate) mod stored_form;
