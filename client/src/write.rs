//! Adds records. Every way in passes the same stages, in this order:
//!
//! 1. `place` moves a record to the case that its ID stands for.
//! 2. `mistakes` refuses what would leave personal data beyond an erasure's reach, or mends it.
//! 3. `erased` takes out the contents that were erased while the record was on its way.
//! 4. `known` skips what the ledger has already.
//! 5. `prepare` encrypts and validates, and `send` verifies the entry.
//!
//! The order matters, because stages 3 and 4 look at the case that a record ends up in. [`Writer`]
//! runs them for a program, the JSON API and a journal. [`RowWriter`] does for the rows of a file or
//! a data frame, which it also compares with the other records of their cases.
//!
//! [`Writer`]: writer::Writer
//! [`RowWriter`]: rows::RowWriter

pub(crate) mod attempt;
pub(crate) mod barrier;
pub(crate) mod erased;
pub(crate) mod keys;
pub(crate) mod known;
mod mentions;
pub(crate) mod mistakes;
pub(crate) mod order;
mod orphans;
mod packer;
mod permanence;
pub(crate) mod place;
pub(crate) mod prepare;
pub(crate) mod rows;
mod schema;
mod send;
pub(crate) mod stored_form;
pub(crate) mod writer;
