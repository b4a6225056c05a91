//! Errors of the watcher that are not the ledger's misbehaviour.

use std::fmt::Display;
use std::path::Path;

use candor_ledger::escape::escaped;
use candor_ledger::rules::ViewError;
use candor_ledger::verify::Finding;

use crate::read::ReadError;

/// A reason why the watcher made no progress. It proves nothing against the operator.
#[derive(Debug, thiserror::Error)]
pub(super) enum WatchError {
    /// The source is unreachable, or sent something that no signature covers. A retry may succeed.
    #[error("{0}")]
    Source(String),
    /// The trust policy does not accept what the source sent. A later checkpoint may be accepted.
    #[error("{0}")]
    Policy(String),
    /// The source's stubs are not those of valid expiries. No signature covers a stub, so others
    /// cannot be shown that, and another node may be honest.
    #[error("{0}")]
    Stubs(Box<Finding>),
    /// The watcher cannot continue: its own files failed, or the ledger needs a newer version.
    #[error("{0}")]
    Fatal(String),
}

impl WatchError {
    /// Describes a failure to read or write one of the watcher's files.
    pub(super) fn file(path: &Path, error: impl Display) -> Self {
        Self::Fatal(ReadError::new(path, error.to_string()).to_string())
    }

    /// Describes damage to the replayed state, which can be rebuilt.
    pub(super) fn damaged(error: impl Display) -> Self {
        Self::Fatal(format!(
            "cannot use the replayed state: {}; if it is damaged, delete the directory `replay` in \
             the state directory, and the watcher replays the ledger again",
            escaped(&error.to_string())
        ))
    }
}

impl From<ViewError> for WatchError {
    fn from(error: ViewError) -> Self {
        Self::damaged(error.0)
    }
}

impl From<ReadError> for WatchError {
    fn from(error: ReadError) -> Self {
        Self::Fatal(error.to_string())
    }
}
