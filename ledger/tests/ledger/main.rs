//! Integration tests, in one program so that the crate is linked only once.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "test"
)]

mod aliases;
mod entry;
#[cfg(feature = "sign")]
mod evidence;
#[cfg(feature = "sign")]
mod export;
#[cfg(feature = "sign")]
mod index;
#[cfg(feature = "sign")]
mod keys;
mod note_vectors;
#[cfg(feature = "sign")]
mod other_implementations;
#[cfg(feature = "outside-vectors")]
mod published;
#[cfg(all(feature = "sign", feature = "outside-programs"))]
mod python;
#[cfg(feature = "sign")]
mod reader;
#[cfg(feature = "sign")]
mod replay;
mod rules;
#[cfg(feature = "sign")]
mod succession;
mod vectors;
#[cfg(feature = "sign")]
mod witnesses;

// Tests of other crates include these as well.
#[cfg(feature = "sign")]
#[path = "../common/pack.rs"]
mod pack;
#[cfg(feature = "sign")]
#[path = "../common/sample.rs"]
mod sample;
#[cfg(feature = "sign")]
#[path = "../common/witnessed.rs"]
mod witnessed;
