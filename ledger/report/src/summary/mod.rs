//! The short form of a verdict, for a reader who knows nothing of ledgers.
//!
//! Its first three lines say whether the file is genuine, what happened, and whether the rules were
//! kept. A success goes on with the question, who vouches, the age and what is not covered, and a
//! failure with its causes. `candor-audit`, `candor verify` and the browser verifier print every kind
//! of file through this module.

mod age;
mod evidence;
mod files;
mod layout;
mod question;
mod refusal;
#[cfg(test)]
mod tests;
mod verdict;
mod vouching;

pub use age::{Age, FUTURE_TOLERANCE_MS};
pub(crate) use evidence::{EvidenceView, of_evidence};
pub use files::{of_index, of_report};
pub use question::StatedQuestion;
pub use verdict::{Basis, LINE_CHARS_MAX, Summary};
pub use vouching::reworded;
