//! The stored form of contents: their encryption, and their packing.

pub mod cipher;
pub mod output;
pub mod packing;
pub mod piece;
