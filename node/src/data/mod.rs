//! What a node keeps: the Raft log, the ledger's files, and the state that is folded from them.

pub mod position;
pub mod queries;
pub mod shared_state;
pub mod state;
pub mod storage;
pub mod store;
pub mod wal;

#[doc(hidden)]
pub use self::{queries as records, shared_state as fold};
