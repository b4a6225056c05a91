//! Packed contents: compressed, and without the bytes that an earlier turn has stored already.
//! `client/PRIVACY.md` specifies the format.

mod bases;
mod diff;
pub(crate) mod packer;
pub(crate) mod reader;
#[cfg(test)]
mod tests;
