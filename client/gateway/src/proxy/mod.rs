//! The reverse proxy: forwards each call to its provider and records the outcome.

pub(crate) mod body;
mod call;
mod capture;
mod contents;
mod fields;
mod finish;
pub(crate) mod handler;
mod headers;
mod lookup;
mod respond;
mod stream;
mod upstream;
pub(crate) mod worker;
