//! The files that an auditor receives, and their verification.

pub mod evidence;
pub mod export;
pub mod index;
pub mod proof;
pub mod receipt;
pub mod succession;
pub mod verify;
