//! Reports errors: one line on standard error, and an exit status.

use std::process::ExitCode;

use candor_client::internal::ErrorExt as _;
use candor_client::{ConfigError, Error, ErrorCode, KeyError};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::FieldError;
pub(crate) use candor_services::Usage;
use serde_json::json;

use crate::common::output::{Output, SCHEMA_VERSION};

/// Exit status of a usage error, the same as clap's.
const USAGE: u8 = 2;
const FAILED: u8 = 1;

/// Exit status when archived entries cannot be read, the same as an audit's "could not check".
const ARCHIVE_FAILED: u8 = candor_audit::COULD_NOT_CHECK;

/// Exit status of a cache miss.
pub(crate) const CACHE_MISS: u8 = 3;

/// Prints an error and returns the exit status for it. A command that `reports_misses` never fails
/// with the status of a miss.
pub(crate) fn report(error: &anyhow::Error, output: Output, reports_misses: bool) -> ExitCode {
    let (code, status) = match classify(error) {
        (code, CACHE_MISS) if reports_misses => (code, FAILED),
        classified => classified,
    };

    let text = format!("{error:#}");
    let text = escaped(&text);
    match output {
        Output::Json => {
            let error = json!({ "code": code, "message": text.to_string() });
            eprintln!(
                "{}",
                json!({ "schema_version": SCHEMA_VERSION, "error": error })
            );
        }
        Output::Table => eprintln!("candor: {text}"),
    }

    print_details(error);
    ExitCode::from(status)
}

/// Prints a non-fatal error.
#[cfg(feature = "server")]
pub(crate) fn print(error: &anyhow::Error) {
    eprintln!("{}", escaped(&format!("{error:#}")));
    print_details(error);
}

fn print_details(error: &anyhow::Error) {
    for line in details(error) {
        eprintln!("  {}", escaped(&line));
    }
}

/// Returns an error's code for JSON output, and its exit status.
fn classify(error: &anyhow::Error) -> (&str, u8) {
    if error.is::<Usage>() {
        return ("USAGE", USAGE);
    }
    if error.is::<FieldError>() {
        return ("INVALID_FIELD", USAGE);
    }
    if error.is::<ConfigError>() {
        return ("CONFIG", FAILED);
    }
    if error.is::<KeyError>() {
        return ("TENANT_KEY", FAILED);
    }

    if let Some(code) = error.downcast_ref().and_then(archive_code) {
        return (code, ARCHIVE_FAILED);
    }
    match error.downcast_ref::<Error>() {
        Some(error @ (Error::Field(_) | Error::Ambiguous { .. })) => (error.code(), USAGE),
        Some(error) => (error.code(), FAILED),
        None => ("FAILED", FAILED),
    }
}

/// Returns the node's error code if the last attempt failed because of the archive.
fn archive_code(error: &Error) -> Option<&'static str> {
    let code = match error {
        Error::Unavailable { .. } => error.last_failure()?.code()?,
        _ => error.error_code()?,
    };
    match code {
        ErrorCode::ArchiveDamaged | ErrorCode::ArchiveUnavailable => Some(code.as_str()),
        _ => None,
    }
}

/// Returns the lines to print below the error message.
fn details(error: &anyhow::Error) -> Vec<String> {
    #[cfg(feature = "server")]
    if let Some(candor_local::dev::DetailedError { lines, .. }) = error.downcast_ref() {
        return lines.clone();
    }
    match error.downcast_ref::<Error>() {
        Some(Error::Ambiguous { candidates, .. }) => {
            candidates.iter().map(ToString::to_string).collect()
        }
        _ => Vec::new(),
    }
}
