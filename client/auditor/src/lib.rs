//! Verifies a Candor ledger, export or evidence file using only public keys.
//!
//! Both `candor-audit` and `candor audit` are front ends to this library.
#![forbid(unsafe_code)]

use std::process::ExitCode;

pub mod anchors;
mod archive;
mod args;
#[cfg(feature = "backups")]
#[doc(hidden)]
pub mod backup;
mod bundle;
mod command;
mod complete;
mod directory;
mod entries;
mod expiry;
mod export;
pub mod file;
#[cfg(feature = "online")]
mod grpc;
mod index_args;
mod ledger;
mod mandates;
mod misbehaviour;
mod pages;
mod parallel;
mod policy;
mod progress;
mod read;
mod recompute;
mod records;
mod report;
mod request;
mod saved_heads;
mod stored_stamps;
mod summary;
mod texts;
#[cfg(feature = "online")]
mod tiles;
#[cfg(feature = "timestamps")]
pub mod timestamp;
mod trust;
mod verify;
#[cfg(feature = "watch")]
mod watch;

pub use args::{EXIT_STATUS, Output};
pub use candor_report::{
    EvidenceSet, VerifiedEvidence, coverage_json, expired_json, later_change_warning,
    summary::StatedQuestion,
};
pub use command::{Command, SharedCommand};
use read::ReadError;
// For its fuzz target.
#[cfg(feature = "watch")]
pub use watch::witness::parse_request as parse_witness_request;

/// The "could not check" exit status, used when a file is unreadable or malformed.
pub const COULD_NOT_CHECK: u8 = 3;

/// Starts the body of a watcher's 503 if its policy rejects the ledger. Anchors match it.
pub const WITNESS_REFUSED_PREFIX: &str = "refused: ";

/// Starts the body of a watcher's 503 if it cannot read the ledger. Anchors match it.
pub const WITNESS_STUCK_PREFIX: &str = "stuck: ";

/// Runs a check, prints its report, and returns the exit status that the help text lists.
pub fn run(command: &Command, output: Output) -> ExitCode {
    match command {
        Command::Verify(verify) => exit_code(file::verify(verify.file.clone(), output)),
        Command::Shared(command) => run_shared(command, output),
    }
}

/// Like [`run`], for the commands that `candor audit` has too.
pub fn run_shared(command: &SharedCommand, output: Output) -> ExitCode {
    exit_code(match command {
        SharedCommand::Export(export) => export::run(export, output),
        SharedCommand::Ledger(ledger) => ledger::run(ledger, output),
        SharedCommand::Misbehaviour(args) => misbehaviour::run(args, output),
        SharedCommand::Mandates(mandates) => mandates::run(mandates, output),
        SharedCommand::Policy(policy) => policy::run(policy, output),
        #[cfg(feature = "watch")]
        SharedCommand::Watch(args) => Ok(watch::run(args, output)),
    })
}

fn exit_code(result: CommandResult) -> ExitCode {
    ExitCode::from(result.unwrap_or_else(|error| {
        eprintln!("candor-audit: could not check: {error}");
        COULD_NOT_CHECK
    }))
}

/// An exit status, or the reason why no verdict was reached.
type CommandResult = Result<u8, ReadError>;
