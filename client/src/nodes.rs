//! The way of a request to the nodes, and of an answer back that may be believed.

pub(crate) mod blame;
pub(crate) mod call;
pub(crate) mod change;
pub(crate) mod endpoint;
pub(crate) mod establish;
pub(crate) mod gather;
pub(crate) mod inner;
pub(crate) mod leader;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod reach;
pub(crate) mod request_id;
pub(crate) mod retry;
pub(crate) mod rounds;
pub(crate) mod trust;
pub(crate) mod writes;
