//! How values are spelled: each has one text or one row of bytes, and everything else is refused.

pub mod canonical;
pub mod decimal;
pub mod digest;
pub mod fingerprint;
pub mod ids;
pub mod shown;
pub mod text;
pub mod time;
mod words;
