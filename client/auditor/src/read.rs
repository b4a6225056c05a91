//! Size-limited reading of input files.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::path::Path;

use candor_ledger::escape::escaped;

/// An unreadable or malformed input. No verdict is reached about its contents.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {cause}")]
pub(crate) struct ReadError {
    path: String,
    cause: String,
}

type Cause = Box<dyn std::error::Error>;

impl ReadError {
    pub(crate) fn new(path: &Path, cause: impl Into<Cause>) -> Self {
        Self {
            path: escaped(&path.display().to_string()).to_string(),
            cause: escaped(&cause.into().to_string()).to_string(),
        }
    }
}

/// Reads a whole file, or standard input for `-`.
///
/// # Errors
/// Fails if the file cannot be read or is longer than `len_max` bytes.
pub(crate) fn file(path: &Path, len_max: usize) -> Result<Vec<u8>, ReadError> {
    let read_error = |error: io::Error| ReadError::new(path, error);
    if path.as_os_str() == "-" {
        return read_limited(io::stdin().lock(), path, len_max);
    }
    read_limited(File::open(path).map_err(read_error)?, path, len_max)
}

/// Reads a text file like [`file`], tolerating the byte order marks and line endings that editors
/// add.
pub(crate) fn text(path: &Path, len_max: usize) -> Result<String, ReadError> {
    candor_ledger::text::read(&file(path, len_max)?).map_err(|error| ReadError::new(path, error))
}

/// Prints the result, ignoring a closed pipe.
pub(crate) fn print(text: &str) {
    drop(io::stdout().lock().write_all(text.as_bytes()));
}

pub(crate) fn read_limited(
    reader: impl Read,
    path: &Path,
    len_max: usize,
) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(len_max).unwrap_or(u64::MAX);
    // One byte more than the limit shows whether the input exceeds it.
    reader
        .take(limit.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(|error| ReadError::new(path, error))?;

    if bytes.len() > len_max {
        return Err(ReadError::new(
            path,
            format!("exceeds the limit of {len_max} bytes"),
        ));
    }
    Ok(bytes)
}
