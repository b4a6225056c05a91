//! The stored form of contents: their encryption, and their packing.

#[doc(hidden)]
pub mod cipher;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod packing;
#[doc(hidden)]
pub mod piece;
