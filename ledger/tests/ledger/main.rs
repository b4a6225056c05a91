//! Integration tests, in one program so that the crate is linked only once.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "test"
)]

mod contents;
mod entry;
mod evidence;
mod expiry;
mod export;
mod index;
mod keys;
mod note_vectors;
mod other_implementations;
#[cfg(feature = "outside-vectors")]
mod published;
#[cfg(feature = "outside-programs")]
mod python;
mod reader;
mod replay;
mod retired_algorithms;
mod rotation_vectors;
mod rules;
mod succession;
mod vectors;
mod witnesses;
mod written_vectors;
