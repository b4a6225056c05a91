//! Proofs about a log that need only its public keys, whoever supplies the data.

pub(crate) mod checkpoint;
pub(crate) mod entry;
pub(crate) mod misbehaviour;
pub(crate) mod unproven;
