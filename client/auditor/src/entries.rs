//! Reads the entry files in order and parses them in parallel, ahead of the audit.

use std::collections::VecDeque;
use std::io::{self, Read as _};

use candor_ledger::entry::ENTRY_LEN_MAX;
use candor_ledger::replay::{Mode, ReadEntry};

use crate::archive::Contents;
use crate::parallel::ParallelMap;
use crate::records::RecordCheck;

/// Bytes that one core parses at a time. The chunk and its parsed entries fit in the core's cache.
const CHUNK_LEN: usize = 1 << 17;

/// Opens an entry file when its turn has come.
pub(crate) type Opener = Box<dyn FnOnce() -> io::Result<Contents> + Send>;

/// The next item of an entry file.
pub(crate) enum Next {
    Entries(Chunk),
    End(End),
}

/// A run of consecutive entries.
pub(crate) struct Chunk {
    pub(crate) entries: Vec<ReadEntry>,
    /// The length of each entry's line, including the LF.
    lengths: Vec<u64>,
    /// The check results of the records and erasures, by index into `entries`.
    pub(crate) checked: Vec<(u64, RecordCheck)>,
}

/// The reason why an entry file has no more entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The file ended after a complete line.
    Complete,
    /// A line exceeds the maximum entry size.
    TooLong,
    /// The file ends in the middle of a line.
    Torn,
}

/// A reader over a sequence of entry files. It buffers a few chunks per core.
pub(crate) struct Entries {
    chunks: ParallelMap<LineChunks, ParsedLines>,
    /// The end to report after the chunk that was just returned, if any.
    pending_end: Option<End>,
}

/// Complete LF-terminated lines, or the reason why the file has no more.
enum Lines {
    More(Vec<u8>),
    Last(io::Result<End>),
}

enum ParsedLines {
    More {
        chunk: Chunk,
        is_next_line_too_long: bool,
    },
    Last(io::Result<End>),
}

impl Chunk {
    /// Returns each entry with the length of its line, including the LF.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ReadEntry, u64)> {
        self.entries.iter().zip(self.lengths.iter().copied())
    }
}

impl Entries {
    pub(crate) fn open(files: impl IntoIterator<Item = Opener>, mode: Mode) -> Self {
        let files = LineChunks {
            openers: files.into_iter().collect(),
            open: None,
            mode,
        };
        Self {
            chunks: ParallelMap::new(files, parse),
            pending_end: None,
        }
    }

    /// Returns the next chunk. After an end or an error, reading continues with the next file.
    pub(crate) fn next(&mut self) -> io::Result<Next> {
        if let Some(pending_end) = self.pending_end.take() {
            return Ok(Next::End(pending_end));
        }

        match self.chunks.next() {
            Some(ParsedLines::More {
                chunk,
                is_next_line_too_long,
            }) => {
                if is_next_line_too_long {
                    self.pending_end = Some(End::TooLong);
                }
                Ok(Next::Entries(chunk))
            }
            Some(ParsedLines::Last(last)) => last.map(Next::End),
            None => Ok(Next::End(End::Complete)),
        }
    }
}

fn parse((lines, mode): (Lines, Mode)) -> ParsedLines {
    let bytes = match lines {
        Lines::More(bytes) => bytes,
        Lines::Last(last) => return ParsedLines::Last(last),
    };

    let mut lines = Vec::new();
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', &bytes) {
        lines.extend(bytes.get(start..end));
        start = end + 1;
    }

    let valid_count = lines
        .iter()
        .take_while(|line| line.len() <= ENTRY_LEN_MAX)
        .count();
    let is_next_line_too_long = valid_count < lines.len();
    lines.truncate(valid_count);

    let length = |line: &&[u8]| u64::try_from(line.len() + 1).unwrap_or(u64::MAX);
    let entries = ReadEntry::each_in(mode, &lines);
    let chunk = Chunk {
        checked: RecordCheck::from_entries(&entries),
        entries,
        lengths: lines.iter().map(length).collect(),
    };
    ParsedLines::More {
        chunk,
        is_next_line_too_long,
    }
}

/// An iterator that splits the files into chunks of complete lines.
struct LineChunks {
    openers: VecDeque<Opener>,
    /// The current file, and the bytes read after its last complete line.
    open: Option<(Contents, Vec<u8>)>,
    /// The parser to use.
    mode: Mode,
}

impl Iterator for LineChunks {
    type Item = (Lines, Mode);

    /// Returns the next lines, or the file's end after its last line.
    fn next(&mut self) -> Option<Self::Item> {
        if self.open.is_none() {
            let open_file = self.openers.pop_front()?;
            match open_file() {
                Ok(file) => self.open = Some((file, Vec::new())),
                Err(error) => return Some((Lines::Last(Err(error)), self.mode)),
            }
        }

        let (file, rest) = self.open.as_mut()?;
        let lines = read_lines(file, rest);
        if matches!(lines, Lines::Last(_)) {
            self.open = None;
        }
        Some((lines, self.mode))
    }
}

/// Reads until at least one line is complete. `rest` holds the bytes after the last complete line.
fn read_lines(file: &mut Contents, rest: &mut Vec<u8>) -> Lines {
    loop {
        let read_len = match read_more(file, rest) {
            Ok(read_len) => read_len,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Lines::Last(Err(error)),
        };
        if let Some(last) = memchr::memrchr(b'\n', rest) {
            let after = rest.split_off(last + 1);
            return Lines::More(std::mem::replace(rest, after));
        }

        let is_eof = read_len == 0;
        match rest.len() {
            0 if is_eof => return Lines::Last(Ok(End::Complete)),
            len if len > ENTRY_LEN_MAX => return Lines::Last(Ok(End::TooLong)),
            _ if is_eof => return Lines::Last(Ok(End::Torn)),
            _ => {}
        }
    }
}

/// Appends up to one chunk with a single system call; `read_to_end` would make several.
fn read_more(file: &mut Contents, bytes: &mut Vec<u8>) -> io::Result<usize> {
    let len = bytes.len();
    bytes.resize(len + CHUNK_LEN, 0);
    let (_, spare) = bytes.split_at_mut(len);
    let result = file.read(spare);
    bytes.truncate(len + result.as_ref().unwrap_or(&0));
    result
}
