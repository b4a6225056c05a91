//! Signatures and trust: keys, signed notes, checkpoints and the auditor's policy.

pub mod checkpoint;
pub mod head;
pub(crate) mod keyset;
pub mod note;
pub mod policy;
pub(crate) mod signature;
