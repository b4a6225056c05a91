//! The short form of a verdict: at most eight lines, for a reader who knows nothing of ledgers.
//!
//! A success states the question, the answer, who vouches, the age, what is not covered, and the
//! outcome. A failure leads with its cause, and gives no answer. `candor-audit`, `candor verify`
//! and the browser verifier print every kind of file through this module.

mod age;
mod files;
mod layout;
mod question;
#[cfg(test)]
mod tests;
mod verdict;
mod vouching;

pub use age::{Age, FUTURE_TOLERANCE_MS};
pub(crate) use files::of_evidence;
pub use files::{of_index, of_report};
pub use question::StatedQuestion;
pub use verdict::{Basis, Summary};
pub use vouching::reworded;
