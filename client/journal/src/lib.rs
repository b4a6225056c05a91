//! Keeps records on disk until the ledger has them, and adds each of them once.
//!
//! | | [`Journal`] with a [`Recorder`] | [`Spool`] |
//! | --- | --- | --- |
//! | used by | the gateway | Python's buffered mode |
//! | a write returns after | `fsync` | `write` |
//! | processes per directory | one | any number |
//!
//! Both use the format in `file`, and reach the ledger through `sender`.

mod availability;
pub mod content;
mod dead_letter;
mod dead_letter_manager;
mod derived;
mod disk;
mod file;
mod flush;
mod health;
mod held;
mod journal;
mod journaled;
mod kept;
pub mod oversized;
mod record;
mod recorder;
mod resolver;
mod segment;
mod sender;
mod spool;
#[cfg(test)]
mod tests;

pub use dead_letter::{DeadLetter, DeadLetterContent, DeadLetters};
pub use file::reencode_line;
pub use health::{Health, Problem};
pub use journal::{Backlog, Journal, JournalOptions};
pub use journaled::JournaledRecord;
pub use record::{PendingRecord, SpoolRecord};
pub use recorder::Recorder;
pub use resolver::{Resolver, Unresolved};
pub use spool::{FlushTicket, Spool, SpoolBacklog, SpoolError, SpoolStatus, SpoolSurvey};
