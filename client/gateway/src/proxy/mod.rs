//! The reverse proxy: forwards each call to its provider and records the outcome.

mod body;
mod call;
mod finish;
pub(crate) mod handler;
mod stream;
mod upstream;
