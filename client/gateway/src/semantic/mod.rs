//! The semantic cache: serves the response to a similar prompt, and measures how often that is
//! wrong.
//!
//! Similarity alone is not enough, because prompts with opposite meanings can be very close. A
//! match is served only if its neighbours got the same response, no different response is near, and
//! the guards find no trap. The index holds only prompts; the responses stay in the verified cache.

mod encoder;
mod freshness;
mod gate;
mod guards;
mod index;
mod judge;
mod learn;
mod matcher;
mod prompt;
mod records;
mod sync;
mod words;

pub(crate) use judge::Chat;
pub(crate) use learn::Learner;
pub(crate) use matcher::{MatchAttempt, Matcher};
pub(crate) use records::CallOrigin;
pub(crate) use sync::follow;
pub(crate) use words::{results_with_words, words_id};
