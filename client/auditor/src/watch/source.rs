//! The place from which the watcher reads a ledger. Nothing that it returns is trusted.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use candor_client::internal::SourceExt as _;
use candor_client::{Environment, Error, ErrorCode, TlsFiles};
use candor_ledger::escape::escaped;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::NOTE_LEN_MAX;
use tokio::runtime::Handle;

use super::error::WatchError;
use crate::directory::{LedgerDir, checkpoint_file};
use crate::pages::{self, Cursor, Page};
use crate::read::{self, ReadError};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The nodes of a cluster, or a ledger directory.
pub(super) enum Source {
    Nodes(Box<candor_client::Source>, Handle),
    /// A directory, with its files as of the last call of [`Source::newest_note`].
    Directory(PathBuf, Box<LedgerDir>, Mutex<Option<Cursor>>),
}

impl Source {
    /// Prepares connections to `grpc://` or `grpcs://` addresses.
    pub(super) fn nodes(
        addresses: &[String],
        token: Option<&str>,
        tls: Option<TlsFiles>,
        runtime: &Handle,
    ) -> Result<Self, WatchError> {
        let invalid = |error: &dyn std::error::Error| WatchError::Fatal(error.to_string());
        let mut environment = Environment::real();
        if let Some(files) = tls {
            environment = environment
                .with_tls(files)
                .map_err(|error| invalid(&error))?;
        }

        let uris: Vec<_> = addresses
            .iter()
            .map(|url| url.replacen("grpc", "http", 1))
            .collect();
        let _guard = runtime.enter();
        let nodes = candor_client::Source::with_endpoints(environment, &uris, token, TIMEOUT)
            .map_err(|error| invalid(&error))?;
        Ok(Self::Nodes(Box::new(nodes), runtime.clone()))
    }

    pub(super) fn directory(path: &Path) -> Result<Self, WatchError> {
        let dir = Box::new(LedgerDir::open(path)?);
        Ok(Self::Directory(path.to_owned(), dir, Mutex::default()))
    }

    /// Turns to the next node, so that one node alone cannot hold the watcher back.
    pub(super) fn switch_node(&self) {
        if let Self::Nodes(nodes, _) = self {
            nodes.switch_node();
        }
    }

    pub(super) fn newest_note(&mut self) -> Result<Vec<u8>, WatchError> {
        match self {
            Self::Nodes(nodes, runtime) => {
                let note = runtime.block_on(nodes.existing_note());
                Ok(note.map_err(|error| request_failed(&error))?.to_vec())
            }
            Self::Directory(path, dir, _) => {
                **dir = LedgerDir::open(path).map_err(|error| unreadable(&error))?;
                let newest = dir.checkpoints.last().copied().unwrap_or(0);
                let no_checkpoint = || unreadable(&ReadError::new(path, "there is no checkpoint"));
                stored_note(dir, newest)?.ok_or_else(no_checkpoint)
            }
        }
    }

    /// Returns the checkpoint of this size, unless the ledger no longer stores it.
    pub(super) fn stored_note(&self, size: TreeSize) -> Result<Option<Vec<u8>>, WatchError> {
        match self {
            Self::Nodes(nodes, runtime) => {
                let note = runtime
                    .block_on(nodes.stored_note(size))
                    .map_err(|error| request_failed(&error))?;
                Ok(note.map(|note| note.to_vec()))
            }
            Self::Directory(_, dir, _) => stored_note(dir, size.0),
        }
    }

    /// Returns at least one entry from `start` on, each without its LF.
    pub(super) fn entries(&self, start: TreeSize) -> Result<Page, WatchError> {
        let page = match self {
            Self::Nodes(nodes, runtime) => {
                let page = runtime
                    .block_on(nodes.entries(Seq(start.0)))
                    .map_err(|error| request_failed(&error))?;
                page.into_iter().map(Vec::from).collect()
            }
            Self::Directory(_, dir, cursor) => {
                let mut cursor = cursor.lock().unwrap_or_else(PoisonError::into_inner);
                pages::from_directory(dir, None, Seq(start.0), &mut cursor)
                    .map_err(|error| unreadable(&error))?
            }
        };

        if page.is_empty() {
            return Err(WatchError::Source(format!(
                "the source lacks entry {start}, which its checkpoint covers"
            )));
        }
        Ok(page)
    }
}

fn stored_note(dir: &LedgerDir, size: u64) -> Result<Option<Vec<u8>>, WatchError> {
    if dir.checkpoints.binary_search(&size).is_err() {
        return Ok(None);
    }
    read::file(&dir.path(&checkpoint_file(size)), NOTE_LEN_MAX)
        .map(Some)
        .map_err(|error| unreadable(&error))
}

fn unreadable(error: &ReadError) -> WatchError {
    WatchError::Source(error.to_string())
}

fn request_failed(error: &Error) -> WatchError {
    let advice = match error.error_code() {
        Some(ErrorCode::PermissionDenied | ErrorCode::Unauthenticated) => {
            ": pass a token with the `audit-all` right (--token-file) from `candor token create --rights audit-all`"
        }
        _ => "",
    };
    WatchError::Source(format!("{}{advice}", escaped(&error.to_string())))
}
