//! What an auditor is shown, and what follows from it.

pub mod evidence;
pub mod export;
pub mod proof;
pub mod receipt;
pub mod succession;
pub mod verify;
