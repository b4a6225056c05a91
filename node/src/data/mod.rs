//! A node's storage: the Raft log, the ledger files, and the state derived from the ledger.

mod cache;
pub(crate) mod holds;
pub(crate) mod pages;
pub mod position;
pub mod queries;
pub mod shared_state;
pub mod state;
pub mod storage;
pub mod store;
pub mod wal;
