//! The searches that `candor record find` and the console share.

pub(crate) mod contents;
pub(crate) mod filter;
mod id;
mod phrase;
mod selection;

pub use contents::{Hit, NotSearched};
pub use filter::{RecordFilter, RecordList};
pub use id::{API_KEY_FIELDS, IdQuery};
pub use phrase::{PhraseReport, PhraseSearch};

pub use crate::record::batch_read::{Access, Wanted};
pub use crate::record::readers::Reader;
