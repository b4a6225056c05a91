//! The way of a request to the nodes, and of an answer back that may be believed.

pub(crate) mod batch;
pub(crate) mod call;
pub(crate) mod change;
pub(crate) mod checkpoint;
pub(crate) mod checkpoint_store;
pub(crate) mod endpoint;
pub(crate) mod inner;
pub(crate) mod leader;
pub(crate) mod lookup_queue;
pub(crate) mod membership;
pub(crate) mod penalty;
pub(crate) mod reachability;
pub(crate) mod request_id;
pub(crate) mod retry;
pub(crate) mod trust;
pub(crate) mod write_cache;
