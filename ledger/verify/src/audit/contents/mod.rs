//! The contents of records, such as prompts and responses, as files disclose and prove them.
//!
//! ```text
//! checkpoint -> entry -> digest of the ciphertext -> ciphertext + that record's key -> content
//! ```
//!
//! Start with [`crate::verify::verify_evidence_with_contents`].

#[doc(hidden)]
pub mod cipher;
mod disclosed;
mod opened;
#[doc(hidden)]
pub mod packing;
#[doc(hidden)]
pub mod piece;

pub use disclosed::DisclosedRecord;
#[doc(hidden)]
pub use disclosed::{export_request_id, is_export};
#[doc(hidden)]
pub use opened::UNBOUND_CAVEAT;
pub use opened::{Content, Contents};
