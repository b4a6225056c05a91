//! The place from which the watcher reads a ledger. Nothing that it returns is trusted.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use candor_client::{Environment, Error, ErrorCode, TlsFiles};
use candor_ledger::entry::ENTRY_LEN_MAX;
use candor_ledger::escape::escaped;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::NOTE_LEN_MAX;
use tokio::runtime::Handle;

use super::error::WatchError;
use crate::directory::{LedgerDir, checkpoint_file, entry_file, offsets_file, open_lines};
use crate::read::{self, ReadError};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The size of a page of entries from a directory; a node's pages have the same.
const PAGE_BYTES: usize = 2 << 20;
/// The size of one line's end offset in an offsets file.
const OFFSET_BYTES: u64 = 8;

/// The nodes of a cluster, or a ledger directory.
pub(super) enum Source {
    Nodes(Box<candor_client::Source>, Handle),
    /// A directory, with its files as of the last call of [`Source::newest_note`].
    Directory(PathBuf, Box<LedgerDir>, Mutex<Option<Cursor>>),
}

/// Where the last page of a compressed file ended. Such a file is read from its start.
pub(super) struct Cursor {
    first: u64,
    next: u64,
    lines: Box<dyn BufRead + Send>,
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
    pub(super) fn entries(&self, start: TreeSize) -> Result<Vec<Vec<u8>>, WatchError> {
        let page = match self {
            Self::Nodes(nodes, runtime) => {
                let page = runtime
                    .block_on(nodes.entries(Seq(start.0)))
                    .map_err(|error| request_failed(&error))?;
                page.into_iter().map(Vec::from).collect()
            }
            Self::Directory(path, dir, cursor) => {
                let mut cursor = cursor.lock().unwrap_or_else(PoisonError::into_inner);
                read_page(dir, start.0, &mut cursor)
                    .map_err(|error| unreadable(&ReadError::new(path, error)))?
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

fn read_page(dir: &LedgerDir, start: u64, cursor: &mut Option<Cursor>) -> io::Result<Vec<Vec<u8>>> {
    if dir.archive_object(start).is_some() {
        let message = format!("entry {start} is archived: watch the nodes instead of a directory");
        return Err(io::Error::other(message));
    }
    let Some(first) = dir.entry_files.iter().rfind(|first| **first <= start) else {
        return Ok(Vec::new());
    };

    match read_plain_page(dir, *first, start) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && dir.is_compressed(*first) => {
            read_compressed_page(dir, *first, start, cursor)
        }
        page => page,
    }
}

fn read_compressed_page(
    dir: &LedgerDir,
    first: u64,
    start: u64,
    cursor: &mut Option<Cursor>,
) -> io::Result<Vec<Vec<u8>>> {
    let (mut lines, next) = match cursor.take() {
        Some(cursor) if cursor.first == first && cursor.next <= start => {
            (cursor.lines, cursor.next)
        }
        _ => {
            let lines = BufReader::new(open_lines(&dir.path(&entry_file(first)))?);
            let lines: Box<dyn BufRead + Send> = Box::new(lines);
            (lines, first)
        }
    };
    for _ in next..start {
        if read_line(&mut lines)?.is_none() {
            return Ok(Vec::new());
        }
    }

    let page = read_lines(&mut lines)?;
    let next = start + u64::try_from(page.len()).unwrap_or(0);
    *cursor = Some(Cursor { first, next, lines });
    Ok(page)
}

fn read_plain_page(dir: &LedgerDir, first: u64, start: u64) -> io::Result<Vec<Vec<u8>>> {
    // An entry starts where the previous line of its file ends.
    let mut offset = [0; 8];
    if let Some(previous) = (start - first).checked_sub(1) {
        File::open(dir.path(&offsets_file(first)))?
            .read_exact_at(&mut offset, previous * OFFSET_BYTES)?;
    }
    let mut file = BufReader::new(File::open(dir.path(&entry_file(first)))?);
    file.seek(io::SeekFrom::Start(u64::from_le_bytes(offset)))?;
    read_lines(&mut file)
}

fn read_lines(file: &mut impl BufRead) -> io::Result<Vec<Vec<u8>>> {
    let mut page = Vec::new();
    let mut bytes = 0;
    while bytes < PAGE_BYTES
        && let Some(line) = read_line(file)?
    {
        bytes += line.len() + 1;
        page.push(line);
    }
    Ok(page)
}

/// Reads the next line without its LF; `None` if it is incomplete or too long.
fn read_line(file: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let line_max = u64::try_from(ENTRY_LEN_MAX + 1).unwrap_or(u64::MAX);
    let mut line = Vec::new();
    file.take(line_max).read_until(b'\n', &mut line)?;
    Ok((line.pop() == Some(b'\n')).then_some(line))
}

fn unreadable(error: &ReadError) -> WatchError {
    WatchError::Source(error.to_string())
}

fn request_failed(error: &Error) -> WatchError {
    let advice = match error.error_code() {
        Some(ErrorCode::PermissionDenied | ErrorCode::Unauthenticated) => {
            ": pass a token with the `audit-all` right (--token-file)"
        }
        _ => "",
    };
    WatchError::Source(format!("{}{advice}", escaped(&error.to_string())))
}
