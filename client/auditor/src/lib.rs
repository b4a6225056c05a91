//! Checks a Candor ledger, or evidence from one, with public keys alone.
//!
//! The program `candor-audit` and the command `candor audit` both run this library.
#![forbid(unsafe_code)]

use std::process::ExitCode;

mod parallel;
mod args;
mod entries;
mod export;
mod directory;
#[cfg(feature = "online")]
mod grpc;
mod ledger;
mod policy;
mod progress;
mod read;
mod records;
mod report;
#[cfg(feature = "online")]
mod tiles;
mod trust;
mod verify;

pub use args::{Command, EXIT_STATUS, Output};
use read::CouldNotRead;

/// The exit status for a file that cannot be read, or is not what it should be: could not check.
pub const COULD_NOT_CHECK: u8 = 3;

/// Runs a check, prints its report, and returns the exit status that the help text lists.
pub fn run(command: &Command, output: Output) -> ExitCode {
    let done = match command {
        Command::Export(export) => export::run(export, output),
        Command::Ledger(ledger) => ledger::run(ledger, output),
        Command::Policy(policy) => policy::run(policy, output),
        Command::Verify(verify) => verify::run(verify, output),
    };
    ExitCode::from(done.unwrap_or_else(|error| {
        eprintln!("candor-audit: could not check: {error}");
        COULD_NOT_CHECK
    }))
}

/// An exit status, or the reason why no verdict was reached.
type Done = Result<u8, CouldNotRead>;
