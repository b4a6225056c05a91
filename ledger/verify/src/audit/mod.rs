//! The files that an auditor receives, and their verification.

pub mod anchoring;
pub(crate) mod contents;
pub mod evidence;
pub mod export;
pub(crate) mod follower;
pub mod index;
pub mod proof;
pub mod receipt;
pub(crate) mod succession;
pub mod verify;
pub mod witnessed_proof;
