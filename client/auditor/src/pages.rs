//! Reads a ledger's lines from any position, a page at a time. Nothing here verifies them.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _, Seek as _, SeekFrom};

use candor_ledger::entry::ENTRY_LEN_MAX;
use candor_ledger::ids::Seq;

use crate::archive::Archive;
use crate::directory::{LedgerDir, entry_file, offsets_file, open_lines};
use crate::read::ReadError;

/// The size of a page from a directory; a node's pages have the same.
const PAGE_BYTES: usize = 2 << 20;
/// The size of one line's end offset in an offsets file.
const OFFSET_BYTES: u64 = 8;

/// Consecutive lines, each without its LF. A page beyond the ledger's end is empty.
pub(crate) type Page = Vec<Vec<u8>>;

/// Single lines, from a function that reads the page at a position.
pub(crate) struct Lines<F> {
    read_page: F,
    start: Seq,
    page: Page,
}

/// Where the last page of a compressed file ended. Such a file is read from its start.
pub(crate) struct Cursor {
    first: u64,
    next: u64,
    lines: Box<dyn BufRead + Send>,
}

impl<E, F: FnMut(Seq) -> Result<Page, E>> Lines<F> {
    pub(crate) fn new(read_page: F) -> Self {
        Self {
            read_page,
            start: Seq(0),
            page: Page::new(),
        }
    }

    /// Returns the line at a position, unless the ledger ends before it.
    pub(crate) fn get(&mut self, seq: Seq) -> Result<Option<&[u8]>, E> {
        let offset = seq.0.checked_sub(self.start.0);
        let offset = offset.and_then(|offset| usize::try_from(offset).ok());
        let offset = match offset {
            Some(offset) if offset < self.page.len() => offset,
            _ => {
                self.page = (self.read_page)(seq)?;
                self.start = seq;
                0
            }
        };
        Ok(self.page.get(offset).map(Vec::as_slice))
    }
}

/// Reads the page at `start` from a ledger directory.
pub(crate) fn from_directory(
    dir: &LedgerDir,
    archive: Option<&Archive>,
    start: Seq,
    cursor: &mut Option<Cursor>,
) -> Result<Page, ReadError> {
    let Some(&first) = dir.entry_files.iter().rfind(|first| **first <= start.0) else {
        return Ok(Page::new());
    };

    let path = dir.path(&entry_file(first));
    let page = match (dir.archived.get(&first), archive) {
        (Some(object), Some(archive)) => {
            read_through(|| archive.read(object), first, start.0, cursor)
        }
        (Some(_), None) => Err(io::Error::other(format!(
            "entry {start} is archived: watch the nodes instead of a directory"
        ))),
        // A compressed file has no offsets.
        (None, _) => read_at_offset(dir, first, start.0)
            .or_else(|_| read_through(|| open_lines(&path), first, start.0, cursor)),
    };
    page.map_err(|error| ReadError::new(&path, error))
}

/// Reads through the file that starts at `first`, up to the page at `start`.
fn read_through(
    open: impl FnOnce() -> io::Result<Box<dyn io::Read + Send>>,
    first: u64,
    start: u64,
    cursor: &mut Option<Cursor>,
) -> io::Result<Page> {
    let (mut lines, next) = match cursor.take() {
        Some(cursor) if cursor.first == first && cursor.next <= start => {
            (cursor.lines, cursor.next)
        }
        _ => {
            let lines: Box<dyn BufRead + Send> = Box::new(BufReader::new(open()?));
            (lines, first)
        }
    };
    for _ in next..start {
        if read_line(&mut lines)?.is_none() {
            return Ok(Page::new());
        }
    }

    let page = read_lines(&mut lines)?;
    if !page.is_empty() {
        let next = start + u64::try_from(page.len()).unwrap_or(0);
        *cursor = Some(Cursor { first, next, lines });
    }
    Ok(page)
}

fn read_at_offset(dir: &LedgerDir, first: u64, start: u64) -> io::Result<Page> {
    // An entry starts where the previous line of its file ends.
    let mut offset = [0; 8];
    if let Some(previous) = (start - first).checked_sub(1) {
        let mut offsets = File::open(dir.path(&offsets_file(first)))?;
        offsets.seek(SeekFrom::Start(previous.saturating_mul(OFFSET_BYTES)))?;
        offsets.read_exact(&mut offset)?;
    }

    let mut file = BufReader::new(File::open(dir.path(&entry_file(first)))?);
    file.seek(SeekFrom::Start(u64::from_le_bytes(offset)))?;
    read_lines(&mut file)
}

fn read_lines(file: &mut impl BufRead) -> io::Result<Page> {
    let mut page = Page::new();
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
