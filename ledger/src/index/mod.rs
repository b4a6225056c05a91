//! The index that proves completeness and absence: building it, and checking it against a ledger.
//!
//! The format and the verification of proofs come from the trusted core. A [`Builder`] and a
//! [`Checker`] both keep every entry's leaves in a [`Storage`], and sort a range of them to get its
//! [`Run`]. Their memory grows only with the positions that have expired.

mod builder;
mod checker;
mod excerpt;
pub(crate) mod expiries;
mod keys;
mod log;
mod purge;
mod sort;
mod storage;
mod stored;

pub use builder::Builder;
#[doc(inline)]
pub use candor_verify::index::*;
pub use checker::{Checker, Summary};
pub use excerpt::{Excerpt, VerifiedExcerpt};
pub use storage::{Blob, IndexError, Storage};
pub use stored::{Cover, StoredRun};
