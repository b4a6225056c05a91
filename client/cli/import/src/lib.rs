//! Imports records from files, each row once: the logic of `candor record import`.
//!
//! An import scans its files (`input`), takes the tenant's lease (`lock`), compares every row with
//! the ledger (`preflight`), keeps the mapped rows (`spool`), and only then adds the new records
//! (`upload`). `candor-records` reads the file formats, and maps columns to fields.
//!
//! This crate is internal to the `candor` program, and has no stable interface. Nothing here prints
//! or parses a command line.
#![forbid(unsafe_code)]

mod batch;
mod changed_cases;
mod choices;
mod expired;
mod input;
mod legacy;
mod lock;
mod preflight;
mod preview;
mod retry;
mod spool;
mod summary;
mod upload;

pub use self::{
    choices::Choices,
    input::Input,
    preview::{Destination, DryRun, dry_run},
    summary::{RowProblems, Summary},
    upload::upload,
};

/// The receiver of what an import reports while it runs.
pub trait Reporter: Send + Sync {
    /// Takes a line for the user, such as the reason why the import waits.
    fn notice(&self, text: &str);

    /// Announces a pass over all rows.
    fn start_progress(&self, label: &'static str, rows: u64) -> Box<dyn Progress>;
}

/// The progress of one pass over the rows.
pub trait Progress: Send + Sync {
    /// Counts further rows as done.
    fn advance(&self, rows: u64);

    /// Ends the pass.
    fn finish(&self);
}
