//! The contents that a file shows: those that it proves, and the texts that it only states.
//!
//! Whatever is called proved is derived here from ciphertexts, never taken from a second copy.

mod case;
mod counts;
mod results;
mod shown;
mod withhold;

pub use crate::bundle::{StatedTexts, StatedTurn};
pub(crate) use case::CaseContents;
pub use counts::ContentCounts;
pub use results::{ShownDelivery, ShownResult};
pub use shown::{ShownContents, ShownText};
pub use withhold::{Hidden, withhold, withhold_from_person};

/// Starts the title of a table with the words of calls outside a person's cases.
pub const FURTHER_CALLS: &str = "Further calls about this person";
