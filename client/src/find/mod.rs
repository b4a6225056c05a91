//! The searches that `candor record find` and the console share.

mod contents;
mod filter;
mod id;
mod phrase;

pub use contents::{Hit, NotSearched};
pub use filter::{RecordFilter, RecordList};
pub use id::{API_KEY_FIELDS, IdQuery};
pub use phrase::{PhraseReport, PhraseSearch, RECORDS_DEFAULT};
