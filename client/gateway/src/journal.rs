//! The journal of calls that are not yet in the ledger, from the crate `candor-journal`.

pub use candor_journal::{Backlog, Journal};
pub(crate) use candor_journal::{JournaledRecord, PendingRecord, Recorder};
