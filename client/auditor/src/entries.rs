//! The files of entries in their order, read and looked at ahead of the audit.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::PathBuf;

use candor_ledger::entry::ENTRY_LEN_MAX;
use candor_ledger::replay::{Mode, ReadEntry};

use crate::parallel::Ahead;
use crate::records::Checked;

/// Bytes that one core looks at in one go. With what is read from them, they stay in its cache.
const PIECE: usize = 1 << 17;

/// What comes next in a file of entries.
pub(crate) enum Next {
    /// Some entries.
    Entries(Piece),
    /// There is none.
    No(End),
}

/// Entries that stand one after the other.
pub(crate) struct Piece {
    pub(crate) entries: Vec<ReadEntry>,
    /// Lengths of their lines, LF included.
    lengths: Vec<u64>,
    /// Of the records and erasures among them, by their index.
    pub(crate) checked: Vec<(u64, Checked)>,
}

/// Why no entry follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// Nothing more.
    Whole,
    /// Longer than any entry.
    TooLong,
    /// The file ends before the LF.
    Torn,
}

/// The entries of one file after the other. Memory is that of a few pieces for each core.
pub(crate) struct Entries {
    ahead: Ahead<Files, Looked>,
    /// What follows the last piece, if it is no further one.
    after: Option<End>,
}

/// Whole lines, each with its LF; or why there are no more in the file.
enum Lines {
    More(Vec<u8>),
    Last(io::Result<End>),
}

enum Looked {
    /// Entries, and whether a line after them is too long.
    More(Piece, bool),
    Last(io::Result<End>),
}

impl Piece {
    /// Each with the length of its line, LF included.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ReadEntry, u64)> {
        self.entries.iter().zip(self.lengths.iter().copied())
    }
}

impl Entries {
    pub(crate) fn of(files: impl IntoIterator<Item = PathBuf>, mode: Mode) -> Self {
        let files = Files {
            paths: files.into_iter().collect(),
            open: None,
            mode,
        };
        Self {
            ahead: Ahead::new(files, look),
            after: None,
        }
    }

    /// What comes next. After anything but entries, the next ones are those of the next file.
    pub(crate) fn next(&mut self) -> io::Result<Next> {
        if let Some(after) = self.after.take() {
            return Ok(Next::No(after));
        }
        match self.ahead.next() {
            Some(Looked::More(piece, too_long)) => {
                self.after = too_long.then_some(End::TooLong);
                Ok(Next::Entries(piece))
            }
            Some(Looked::Last(last)) => last.map(Next::No),
            None => Ok(Next::No(End::Whole)),
        }
    }
}

fn look((lines, mode): (Lines, Mode)) -> Looked {
    let bytes = match lines {
        Lines::More(bytes) => bytes,
        Lines::Last(last) => return Looked::Last(last),
    };
    let (mut lines, mut start) = (Vec::new(), 0);
    for end in memchr::memchr_iter(b'\n', &bytes) {
        lines.extend(bytes.get(start..end));
        start = end + 1;
    }
    let good = lines
        .iter()
        .take_while(|line| line.len() <= ENTRY_LEN_MAX)
        .count();
    let too_long = good < lines.len();
    lines.truncate(good);
    let length = |line: &&[u8]| u64::try_from(line.len() + 1).unwrap_or(u64::MAX);
    let entries = ReadEntry::each_in(mode, &lines);
    let piece = Piece {
        checked: Checked::each(&entries),
        entries,
        lengths: lines.iter().map(length).collect(),
    };
    Looked::More(piece, too_long)
}

/// The files, cut into pieces.
struct Files {
    paths: VecDeque<PathBuf>,
    /// A file, and what was read of it after its last whole line.
    open: Option<(File, Vec<u8>)>,
    /// How the lines are to be parsed.
    mode: Mode,
}

impl Iterator for Files {
    type Item = (Lines, Mode);

    /// The next lines; after the last of a file its end.
    fn next(&mut self) -> Option<Self::Item> {
        if self.open.is_none() {
            match File::open(self.paths.pop_front()?) {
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

/// Reads on until there is a whole line; `rest` is what was read after the last one.
fn read_lines(file: &mut File, rest: &mut Vec<u8>) -> Lines {
    loop {
        let read = match read_more(file, rest) {
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Lines::Last(Err(error)),
        };
        if let Some(last) = memchr::memrchr(b'\n', rest) {
            let after = rest.split_off(last + 1);
            return Lines::More(std::mem::replace(rest, after));
        }
        let ended = read == 0;
        match rest.len() {
            0 if ended => return Lines::Last(Ok(End::Whole)),
            len if len > ENTRY_LEN_MAX => return Lines::Last(Ok(End::TooLong)),
            _ if ended => return Lines::Last(Ok(End::Torn)),
            _ => {}
        }
    }
}

/// Appends up to a piece by one system call, where `read_to_end` would make several.
fn read_more(file: &mut File, bytes: &mut Vec<u8>) -> io::Result<usize> {
    let len = bytes.len();
    bytes.resize(len + PIECE, 0);
    let read = file.read(bytes.split_at_mut(len).1);
    bytes.truncate(len + read.as_ref().unwrap_or(&0));
    read
}
