//! Reads the auditor's own outside evidence: saved checkpoints and witnessed heads.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use candor_ledger::anchoring::{AuditOptions, TimestampVerifier};
use candor_ledger::escape::escaped;
use candor_ledger::note::NOTE_LEN_MAX;
use candor_ledger::replay::Replay;

use crate::read::{self, ReadError};

/// The verifier for RFC 3161 tokens, if this build has one.
#[cfg(feature = "timestamps")]
pub(crate) const TIMESTAMP_VERIFIER: Option<TimestampVerifier> = Some(crate::timestamp::verify);
#[cfg(not(feature = "timestamps"))]
pub(crate) const TIMESTAMP_VERIFIER: Option<TimestampVerifier> = None;

/// Returns the options for checking evidence or an export.
pub(crate) fn options(since: &[PathBuf]) -> Result<AuditOptions, ReadError> {
    let mut options = AuditOptions::default();
    options.timestamps = TIMESTAMP_VERIFIER;
    for path in since {
        options.since.push(read_note(path)?);
    }
    Ok(options)
}

/// Passes heads to a replay. Each path is a note, or a directory of `*.head` files.
pub(crate) fn push_heads(paths: &[PathBuf], replay: &mut Replay<'_>) -> Result<(), ReadError> {
    for path in paths {
        for file in head_files(path)? {
            let (place, note) = read_note(&file)?;
            replay.push_head(&place, &note);
        }
    }
    Ok(())
}

/// Reads a signed note, and returns it after its name for reports.
pub(crate) fn read_note(path: &Path) -> Result<(String, Vec<u8>), ReadError> {
    let place = escaped(&path.display().to_string()).to_string();
    Ok((place, read::text(path, NOTE_LEN_MAX)?.into_bytes()))
}

fn head_files(path: &Path) -> Result<Vec<PathBuf>, ReadError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let list =
        || -> io::Result<Vec<_>> { fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect() };
    let mut files = list().map_err(|error| ReadError::new(path, error))?;
    files.retain(|file| {
        file.extension()
            .is_some_and(|extension| extension == "head")
    });
    if files.is_empty() {
        return Err(ReadError::new(path, "the directory has no `*.head` file"));
    }

    files.sort();
    Ok(files)
}
