//! The gRPC and HTTP servers, with authentication and authorization.

pub mod access;
mod connection_limit;
mod decode_cost;
pub(crate) mod directory;
pub mod drain;
pub mod grpc;
pub mod http;
mod incoming;
mod intake;
pub mod peer;
pub mod principal;
pub(crate) mod rates;
mod saved;
pub mod serve;
mod token_changes;
pub mod token_expiry;
pub(crate) mod token_history;
pub mod tokens;
pub(crate) mod trail;
pub(crate) mod usage;
