//! Canonical encodings. Each value has exactly one, and all others are rejected.

pub mod canonical;
pub mod decimal;
pub mod digest;
pub mod escape;
pub mod fingerprint;
pub mod ids;
pub mod text;
pub mod time;
mod words;
