//! The contents that a file shows: those that it proves, and the texts that it only states.
//!
//! Whatever is called proved is derived here from ciphertexts, never taken from a second copy.

mod case;
mod report;
mod shown;
mod withhold;

pub(crate) use case::CaseContents;
pub use case::{StatedTexts, StatedTurn};
pub use report::FURTHER_CALLS;
pub use shown::{ContentCounts, ShownContents, ShownText};
pub use withhold::withhold;
