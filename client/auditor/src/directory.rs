//! Sequential access to a node's `ledger` directory: the entries line by line, and the files
//! derived from them (offsets and tree) for comparison.
//!
//! ```text
//! entries/000000065536.jsonl     entries, one per line, from that sequence number
//! entries/000000065536.offsets   the end offset of each line, as little-endian u64
//! entries/000000065536.jsonl.gz  those lines, compressed, in place of both files
//! archived/000000000000-….index  stands for the entry file in the archive's 000000000000-….jsonl.gz
//! tree/00-000000065536           leaf hashes, 32 bytes each, from that index; level 01 holds their
//!                                parents, and so on
//! checkpoints/0000000000065542   the signed checkpoint of that size
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use candor_ledger::entry::ENTRY_LEN_MAX;
use candor_ledger::escape::escaped;
use flate2::read::MultiGzDecoder;

use crate::read::ReadError;

// The numbers in file names are padded to these widths.
const INDEX_DIGITS: usize = 12;
const LEVEL_DIGITS: usize = 2;
const SIZE_DIGITS: usize = 16;

/// An empty file in `archived`. It makes earlier auditors say that they cannot check the directory,
/// where they would report its compressed files as missing.
const COMPRESSION_MARKER: &str = "000000000000-.index";

/// About how many times longer the lines of a compressed file are.
const COMPRESSION_RATIO: u64 = 4;

const ENTRY_BUFFER_BYTES: usize = 64 << 10;
const DERIVED_BUFFER_BYTES: usize = 32 << 10;

/// A ledger directory and the files in it.
pub(crate) struct LedgerDir {
    root: PathBuf,
    /// The first sequence number of each entry file, archived or not, ascending.
    pub(crate) entry_files: Vec<u64>,
    /// The objects of the archived entry files, by their first sequence number.
    pub(crate) archived: BTreeMap<u64, String>,
    /// The level and first index of each tree file.
    pub(crate) tree_files: BTreeSet<(u8, u64)>,
    /// The size of each retained checkpoint, ascending.
    pub(crate) checkpoints: Vec<u64>,
    /// Files that are not part of a ledger. They are not read.
    pub(crate) unknown_files: Vec<String>,
    /// The name and length of the last plain entry file before anything else was listed.
    end_at_open: Option<(String, u64)>,
}

/// The place of the node's ledger in a directory of `candor serve`.
const SERVED_LEDGER: &str = "data/node/ledger";

/// Returns whether a directory is that of `candor serve` or `candor.open`.
pub(crate) fn is_served(dir: &Path) -> bool {
    dir.join(SERVED_LEDGER).join("entries").is_dir()
}

impl LedgerDir {
    /// Opens `dir`, or the ledger inside the directory of a node or of `candor serve`.
    ///
    /// # Errors
    /// Fails if none has an `entries` directory, or if it cannot be listed.
    pub(crate) fn open(dir: &Path) -> Result<Self, ReadError> {
        let nested = dir.join("ledger");
        let root = [dir.to_path_buf(), nested, dir.join(SERVED_LEDGER)]
            .into_iter()
            .find(|root| root.join("entries").is_dir());
        let Some(root) = root else {
            let message =
                "not a ledger directory: it contains neither `entries` nor `ledger/entries`";
            return Err(ReadError::new(dir, message));
        };

        let mut folder = Self {
            root,
            entry_files: Vec::new(),
            archived: BTreeMap::new(),
            tree_files: BTreeSet::new(),
            checkpoints: Vec::new(),
            unknown_files: Vec::new(),
            end_at_open: None,
        };
        folder.end_at_open = folder.end();

        // A running node stores a checkpoint after its entries, so checkpoints are listed first.
        folder.list_checkpoints()?;

        // One listing can miss both forms of a file that the node compresses meanwhile.
        let mut names = BTreeSet::from_iter(folder.file_names("entries")?);
        names.extend(folder.file_names("entries")?);
        for name in names {
            let (stem, kind) = name.split_once('.').unwrap_or((&name, ""));
            match (parse_padded(stem, INDEX_DIGITS), kind) {
                (Some(first), "jsonl" | "jsonl.gz") => folder.entry_files.push(first),
                (Some(_), "offsets" | "jsonl.tmp" | "jsonl.gz.tmp") => (),
                _ => folder
                    .unknown_files
                    .push(format!("entries/{}", escaped(&name))),
            }
        }

        // If this directory is missing, each of its files is reported as missing later.
        for name in folder.file_names("tree").unwrap_or_default() {
            if let Some((level, first)) = name.split_once('-')
                && let Some(level) = parse_padded(level, LEVEL_DIGITS)
                && let Ok(level) = u8::try_from(level)
                && let Some(first) = parse_padded(first, INDEX_DIGITS)
            {
                folder.tree_files.insert((level, first));
            } else {
                folder
                    .unknown_files
                    .push(format!("tree/{}", escaped(&name)));
            }
        }

        // A running node writes a file's index before it deletes the file, so indexes are listed last.
        folder.list_archived()?;
        folder.entry_files.extend(folder.archived.keys());
        folder.entry_files.sort_unstable();
        folder.entry_files.dedup();
        Ok(folder)
    }

    fn list_archived(&mut self) -> Result<(), ReadError> {
        if !self.root.join("archived").is_dir() {
            return Ok(());
        }

        for name in self.file_names("archived")? {
            if name == COMPRESSION_MARKER {
                continue;
            }

            if let Some(stem) = name.strip_suffix(".index")
                && let Some((first, root)) = stem.split_once('-')
                && root.bytes().all(|byte| byte.is_ascii_hexdigit())
                && let Some(first) = parse_padded(first, INDEX_DIGITS)
            {
                self.archived.insert(first, format!("{stem}.jsonl.gz"));
            } else {
                self.unknown_files
                    .push(format!("archived/{}", escaped(&name)));
            }
        }
        Ok(())
    }

    /// Returns the object that holds an entry, if that is archived.
    pub(crate) fn archive_object(&self, seq: u64) -> Option<&str> {
        let first = self.entry_files.iter().rfind(|first| **first <= seq)?;
        self.archived.get(first).map(String::as_str)
    }

    fn list_checkpoints(&mut self) -> Result<(), ReadError> {
        if !self.has_checkpoints() {
            return Ok(());
        }

        for name in self.file_names("checkpoints")? {
            match parse_padded(&name, SIZE_DIGITS) {
                Some(size) => self.checkpoints.push(size),
                None => self
                    .unknown_files
                    .push(format!("checkpoints/{}", escaped(&name))),
            }
        }
        self.checkpoints.sort_unstable();
        Ok(())
    }

    /// Returns the name and the current length of each file in `entries` with this ending.
    fn lengths(&self, ending: &str) -> impl Iterator<Item = (String, u64)> {
        let mut names = self.file_names("entries").unwrap_or_default();
        names.retain(|name| name.ends_with(ending));
        names.into_iter().filter_map(|name| {
            let metadata = fs::metadata(self.path("entries").join(&name)).ok()?;
            Some((name, metadata.len()))
        })
    }

    /// Estimates the total size of the local entries, once they are decompressed.
    pub(crate) fn entry_bytes(&self) -> u64 {
        let total = |ending| self.lengths(ending).map(|(_, len)| len).sum::<u64>();
        total(".jsonl") + total(".jsonl.gz") * COMPRESSION_RATIO
    }

    fn end(&self) -> Option<(String, u64)> {
        self.lengths(".jsonl").max()
    }

    /// Returns whether entries were appended since the directory was opened.
    pub(crate) fn has_grown(&self) -> bool {
        self.end() > self.end_at_open
    }

    /// Returns whether `candor backup restore` made the directory, and no node has run on it yet.
    pub(crate) fn is_newly_restored(&self) -> bool {
        self.root.join("../restored").is_file()
    }

    /// Returns whether the entry file that starts at `first` has a compressed form now.
    pub(crate) fn is_compressed(&self, first: u64) -> bool {
        self.path(&compressed_file(first)).exists()
    }

    /// Returns the name of the local file whose lines [`open_lines`] reads.
    pub(crate) fn stored_file(&self, first: u64) -> String {
        if self.is_compressed(first) && !self.path(&entry_file(first)).exists() {
            return compressed_file(first);
        }
        entry_file(first)
    }

    pub(crate) fn has_checkpoints(&self) -> bool {
        self.root.join("checkpoints").is_dir()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    fn file_names(&self, folder: &str) -> Result<Vec<String>, ReadError> {
        let path = self.path(folder);
        let read_error = |error: io::Error| ReadError::new(&path, error);

        let mut names = Vec::new();
        for entry in fs::read_dir(&path).map_err(read_error)? {
            let name = entry.map_err(read_error)?.file_name();
            names.push(name.to_string_lossy().into_owned());
        }
        Ok(names)
    }
}

pub(crate) fn entry_file(first: u64) -> String {
    format!("entries/{first:0INDEX_DIGITS$}.jsonl")
}

fn compressed_file(first: u64) -> String {
    format!("{}.gz", entry_file(first))
}

/// Opens the lines of the entry file at `path`. A node deletes it only once it has compressed it.
pub(crate) fn open_lines(path: &Path) -> io::Result<Box<dyn io::Read + Send>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let compressed = File::open(path.with_added_extension("gz"))?;
            Ok(Box::new(MultiGzDecoder::new(compressed)))
        }
        plain => Ok(Box::new(plain?)),
    }
}

pub(crate) fn offsets_file(first: u64) -> String {
    format!("entries/{first:0INDEX_DIGITS$}.offsets")
}

pub(crate) fn checkpoint_file(size: u64) -> String {
    format!("checkpoints/{size:0SIZE_DIGITS$}")
}

pub(crate) fn tree_file(level: u8, first: u64) -> String {
    format!("tree/{level:0LEVEL_DIGITS$}-{first:0INDEX_DIGITS$}")
}

/// Parses a number that is written with zero padding to this width, and in no other way.
fn parse_padded(name: &str, digits: usize) -> Option<u64> {
    let number = name.parse().ok()?;
    (format!("{number:0digits$}") == name).then_some(number)
}

/// The result of reading one line of an entry file.
pub(crate) enum LineStatus {
    /// The end of the file.
    End,
    /// An entry, without its LF.
    Entry,
    /// The line exceeds the maximum entry size.
    TooLong,
    /// The file ends in the middle of the line.
    Torn,
}

/// A line reader for an entry file. It holds one line in memory.
pub(crate) struct LineReader {
    file: BufReader<File>,
    /// The offset just after the LF of the last line read.
    pub(crate) end: u64,
}

impl LineReader {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file = BufReader::with_capacity(ENTRY_BUFFER_BYTES, File::open(path)?);
        Ok(Self { file, end: 0 })
    }

    /// Reads the next line into `line`.
    pub(crate) fn read(&mut self, line: &mut Vec<u8>) -> io::Result<LineStatus> {
        line.clear();
        let limit = u64::try_from(ENTRY_LEN_MAX).expect("invariant: 65,535") + 1;
        let len = self.file.by_ref().take(limit).read_until(b'\n', line)?;
        self.end += u64::try_from(len).expect("invariant: a line is short");

        Ok(match line.pop() {
            None => LineStatus::End,
            Some(b'\n') => LineStatus::Entry,
            Some(last) => {
                line.push(last);
                if line.len() > ENTRY_LEN_MAX {
                    LineStatus::TooLong
                } else {
                    LineStatus::Torn
                }
            }
        })
    }
}

/// A file derived from the entries, compared item by item with recomputed values.
pub(crate) struct DerivedFile {
    pub(crate) name: String,
    file: Option<BufReader<File>>,
    /// The number of items compared so far.
    pub(crate) items: u64,
    differs: bool,
}

/// A difference between a derived file and the recomputed values.
pub(crate) enum Difference {
    /// An item has a different value.
    Other {
        /// The item's zero-based index.
        index: u64,
    },
    /// The file ends before this item.
    Short {
        /// The item's zero-based index.
        index: u64,
    },
    /// The file cannot be opened or read.
    Unreadable(io::Error),
    /// The file has extra items at its end.
    Long {
        /// The expected number of items.
        items: u64,
    },
}

impl DerivedFile {
    /// Opens the file. If that fails, also returns the failure, and nothing is compared later.
    pub(crate) fn open(folder: &LedgerDir, name: String) -> (Self, Option<Difference>) {
        let (file, difference) = match File::open(folder.path(&name)) {
            Ok(file) => (
                Some(BufReader::with_capacity(DERIVED_BUFFER_BYTES, file)),
                None,
            ),
            Err(error) => (None, Some(Difference::Unreadable(error))),
        };
        let derived = Self {
            name,
            file,
            items: 0,
            differs: difference.is_some(),
        };
        (derived, difference)
    }

    /// Stands for the offsets of an archived or compressed file, which are not stored.
    pub(crate) fn absent() -> Self {
        Self {
            name: String::new(),
            file: None,
            items: 0,
            differs: false,
        }
    }

    /// Compares the next item. Only the first difference is reported.
    pub(crate) fn compare_next<const LEN: usize>(&mut self, item: [u8; LEN]) -> Option<Difference> {
        let index = self.items;
        self.items += 1;
        if self.differs {
            return None;
        }

        // Usually the item is in the buffer and matches, so it need not be copied.
        let file = self.file.as_mut()?;
        if file.buffer().first_chunk() == Some(&item) {
            file.consume(LEN);
            return None;
        }

        let mut stored = [0; LEN];
        let difference = match file.read_exact(&mut stored) {
            Ok(()) if stored == item => None,
            Ok(()) => Some(Difference::Other { index }),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Some(Difference::Short { index })
            }
            Err(error) => Some(Difference::Unreadable(error)),
        };
        self.differs = difference.is_some();
        difference
    }

    /// Checks that the file ends here.
    pub(crate) fn check_end(mut self) -> Option<(String, Difference)> {
        if self.differs {
            return None;
        }

        let file = self.file.as_mut()?;
        let difference = match file.fill_buf() {
            Ok([]) => return None,
            Ok(_) => Difference::Long { items: self.items },
            Err(error) => Difference::Unreadable(error),
        };
        Some((self.name, difference))
    }
}

/// Returns whether a directory is a backup, which has a folder `entries` as a ledger does.
pub(crate) fn is_backup(dir: &Path) -> bool {
    let names = ["manifest", "manifest.unfinished", "manifests"];
    names.iter().any(|name| dir.join(name).exists())
}
