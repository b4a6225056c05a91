//! The staging area for a snapshot that is not installed yet: the entries after the local ledger,
//! and notes.
//!
//! ```text
//! incoming/000000000000.adopted          the leaves and index of a file that stays in the archive
//! incoming/000000065536.jsonl            entries starting at this seq, one per line
//! incoming/notes/0000000000000042        notes by size
//! incoming/install                       the manifest, written once everything is fetched and verified
//! ```
//! It survives retries, leader changes and restarts. Entries are not synced until the fetch is
//! complete. After a crash they are hashed again, and whatever does not match is discarded.

use std::io;

use bytes::Bytes;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::Entry;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::hashes_of;
use candor_ledger::tree::{Frontier, NodeHash};

use crate::data::store::{AdoptedFile, ExpiryTraces, LedgerReader, StoreError, leaves_of};
use crate::env::{Disk, DiskFile, MODE_PUBLIC, OpenMode};

pub(super) const FOLDER: &str = "incoming";
pub(super) const NOTES: &str = "incoming/notes";
pub(super) const INSTALL: &str = "incoming/install";

/// Bytes read at once.
const READ_BYTES: usize = 1 << 20;

/// Identifies the log's administrative entries, the only ones that change keys and members.
const ADMIN_OP_PREFIX: &[u8] = b"\"op\":\"ledger.";

/// The fetched entries that follow the local ledger, and the Merkle tree over both.
pub struct Incoming<D: Disk> {
    disk: D,
    file: D::File,
    bytes: u64,
    frontier: Frontier,
    head: ChainHash,
    /// The administrative entries among them: genesis, membership changes and key changes.
    admin_entries: Vec<Entry>,
    has_adopted: bool,
    /// The stubs and removals among them.
    traces: ExpiryTraces,
}

impl<D: Disk> Incoming<D> {
    /// Opens the staging area. Resumes from its contents if they continue the ledger, which is
    /// durable up to `base`.
    ///
    /// # Errors
    /// If the disk fails or the ledger is damaged.
    pub fn open(disk: &D, ledger: &LedgerReader<D>, base: TreeSize) -> Result<Self, StoreError> {
        disk.create_dir_all(FOLDER)?;
        disk.create_dir_all(NOTES)?;

        let archived = ledger.archived_size().0;
        if disk.stat(&adopted_path(TreeSize(archived)))?.is_some() {
            if let Some(incoming) = Self::resume_adoption(disk, ledger)? {
                return Ok(incoming);
            }
            clear(disk)?;
            return Self::open(disk, ledger, base);
        }

        let first = match first_staged_seq(disk)? {
            // Staged entries that the ledger has since archived are of no use.
            Some(first) if first <= base.0 && (first > archived || archived == 0) => first,
            Some(_) => {
                clear(disk)?;
                return Self::open(disk, ledger, base);
            }
            None => base.0,
        };

        let mut incoming = Self {
            disk: disk.clone(),
            file: disk.open(&path(first), OpenMode::Create)?,
            bytes: 0,
            frontier: ledger.frontier(TreeSize(first))?,
            head: ledger.head_at(TreeSize(first))?,
            admin_entries: Vec::new(),
            has_adopted: false,
            traces: ExpiryTraces::default(),
        };
        incoming.track_stored()?;

        if incoming.size() < base {
            // The ledger has overtaken the staged entries by replaying the Raft log.
            drop(incoming);
            clear(disk)?;
            return Self::open(disk, ledger, base);
        }
        Ok(incoming)
    }

    /// Resumes after the adopted files. Returns `None` if they are of no use, or one is damaged.
    fn resume_adoption(disk: &D, ledger: &LedgerReader<D>) -> Result<Option<Self>, StoreError> {
        let Some(mut frontier) = before_first_adoptable(ledger)? else {
            return Ok(None);
        };

        let mut head = None;
        let mut admin_entries = Vec::new();
        let mut traces = ExpiryTraces::default();
        while let Some(file) = adopted(disk, frontier.size())? {
            admin_entries.extend(parse_admin_entries(&file.resident_entries()?));
            traces.extend(&file.traces);
            head = Some(file.head);
            frontier.extend(file.leaves);
        }

        let end = frontier.size().0;
        if first_staged_seq(disk)?.is_some_and(|first| first != end) {
            return Ok(None);
        }
        let Some(head) = head else {
            return Ok(None);
        };

        let mut incoming = Self {
            disk: disk.clone(),
            file: disk.open(&path(end), OpenMode::Create)?,
            bytes: 0,
            frontier,
            head,
            admin_entries,
            has_adopted: true,
            traces,
        };
        incoming.track_stored()?;
        Ok(Some(incoming))
    }

    /// Returns the tree before the next file that can be adopted. Archived files are the ledger's
    /// first, so there is none once an entry is staged.
    pub(super) fn before_adoptable(
        &self,
        ledger: &LedgerReader<D>,
    ) -> Result<Option<Frontier>, StoreError> {
        match (self.bytes, self.has_adopted) {
            (0, true) => Ok(Some(self.frontier.clone())),
            (0, false) => before_first_adoptable(ledger),
            _ => Ok(None),
        }
    }

    /// Stages the file that follows the tree from [`Incoming::before_adoptable`].
    pub(super) fn adopt(&mut self, before: Frontier, file: AdoptedFile) -> Result<(), StoreError> {
        // The empty file of entries is named after its position. If a crash left it behind, the
        // adopted files would be discarded with it.
        self.disk.remove_file(&path(self.size().0))?;
        self.disk.sync_dir(FOLDER)?;
        self.disk
            .write_durable(&adopted_path(file.first), &file.encode(), MODE_PUBLIC)?;
        self.file = self.disk.open(&path(file.end().0), OpenMode::Create)?;

        self.admin_entries
            .extend(parse_admin_entries(&file.resident_entries()?));
        self.traces.extend(&file.traces);
        self.has_adopted = true;
        self.head = file.head;
        self.frontier = before;
        self.frontier.extend(file.leaves);
        Ok(())
    }

    /// Returns the number of entries, including those of the local ledger.
    pub fn size(&self) -> TreeSize {
        self.frontier.size()
    }

    /// Returns the root of the tree over all entries.
    pub fn root(&self) -> NodeHash {
        self.frontier.root()
    }

    /// Returns the chain head after the last entry.
    pub fn head(&self) -> ChainHash {
        self.head
    }

    /// Returns the size and root that appending these entries would give, without storing them.
    pub(crate) fn root_after(&self, entries: &[Bytes]) -> (TreeSize, NodeHash) {
        let mut frontier = self.frontier.clone();
        frontier.extend(leaves_of(entries));
        (frontier.size(), frontier.root())
    }

    /// Appends entries.
    pub fn append(&mut self, entries: &[Bytes]) -> io::Result<()> {
        let mut lines = Vec::new();
        for entry in entries {
            lines.extend_from_slice(entry);
            lines.push(b'\n');
        }
        self.file.write_all_at(&lines, self.bytes)?;
        self.track(entries);
        Ok(())
    }

    /// Returns the staged administrative entries, in order.
    pub(crate) fn admin_entries(&self) -> &[Entry] {
        &self.admin_entries
    }

    /// Returns a declaration that staged stubs name, and whose removal is neither staged nor applied.
    pub(super) fn unaccounted_expiry(&self, ledger: &LedgerReader<D>) -> Option<Seq> {
        self.traces.unaccounted(&ledger.expired())
    }

    /// Reads a staged note.
    pub fn note(&self, size: TreeSize) -> io::Result<Option<String>> {
        note(&self.disk, size)
    }

    /// Stages a note.
    pub(crate) fn put_note(&self, size: TreeSize, text: &str) -> io::Result<()> {
        let file = self.disk.open(&note_path(size), OpenMode::Create)?;
        file.set_len(0)?;
        file.write_all_at(text.as_bytes(), 0)?;
        file.sync_data()
    }

    /// Makes the staging area durable.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.disk.sync_dir(NOTES)?;
        self.disk.sync_dir(FOLDER)?;
        self.disk.sync_dir("")
    }

    /// Tracks the complete lines of the file, and removes what follows them.
    fn track_stored(&mut self) -> io::Result<()> {
        for line in Lines::open(&self.disk, self.size().0)? {
            self.track(&[line?]);
        }
        self.file.set_len(self.bytes)
    }

    fn track(&mut self, entries: &[impl AsRef<[u8]>]) {
        self.traces.push(self.frontier.size().0, entries);
        self.frontier.extend(leaves_of(entries));
        if let Some(last) = entries.last() {
            self.head = hashes_of(last.as_ref()).1;
        }
        for entry in entries.iter().map(AsRef::as_ref) {
            self.bytes += u64::try_from(entry.len()).unwrap_or(u64::MAX) + 1;
        }
        self.admin_entries.extend(parse_admin_entries(entries));
    }
}

fn parse_admin_entries(entries: &[impl AsRef<[u8]>]) -> impl Iterator<Item = Entry> {
    entries
        .iter()
        .map(AsRef::as_ref)
        .filter(|line| memchr::memmem::find(line, ADMIN_OP_PREFIX).is_some())
        .filter_map(|line| Entry::parse(line).ok())
}

/// Returns the tree before the first file that a ledger can adopt, if it has an archive.
fn before_first_adoptable<D: Disk>(
    ledger: &LedgerReader<D>,
) -> Result<Option<Frontier>, StoreError> {
    let first = ledger.archive_location().and(ledger.adoptable_from());
    first.map(|first| ledger.frontier(first)).transpose()
}

/// Reads the adopted file that starts at `first`; `None` if it is not staged, or damaged.
pub(super) fn adopted<D: Disk>(disk: &D, first: TreeSize) -> io::Result<Option<AdoptedFile>> {
    let bytes = disk.read(&adopted_path(first))?;
    let file = bytes.and_then(|bytes| AdoptedFile::decode(&bytes).ok());
    Ok(file.filter(|file| file.first == first))
}

/// Deletes the staging area. The manifest that marks it complete goes last, so that a start after
/// an interruption repeats the deletion.
pub(in crate::cluster) fn clear<D: Disk>(disk: &D) -> io::Result<()> {
    if disk.stat(FOLDER)?.is_none() {
        return Ok(());
    }

    for entry in disk.list(FOLDER)? {
        let path = format!("{FOLDER}/{}", entry.name);
        if entry.is_dir {
            disk.remove_dir_all(&path)?;
        } else if path != INSTALL {
            disk.remove_file(&path)?;
        }
    }

    disk.sync_dir(FOLDER)?;
    disk.remove_dir_all(FOLDER)?;
    disk.sync_dir("")
}

/// Returns the staged lines starting at entry `from`. Empty if there are none or they start later.
pub(super) fn lines_from<D: Disk>(
    disk: &D,
    from: Seq,
) -> io::Result<Box<dyn Iterator<Item = io::Result<Vec<u8>>>>> {
    match first_staged_seq(disk)? {
        Some(first) if first <= from.0 => {
            let skipped = usize::try_from(from.0 - first).unwrap_or(usize::MAX);
            Ok(Box::new(Lines::open(disk, first)?.skip(skipped)))
        }
        _ => Ok(Box::new(std::iter::empty())),
    }
}

pub(super) fn note<D: Disk>(disk: &D, size: TreeSize) -> io::Result<Option<String>> {
    let bytes = disk.read(&note_path(size))?;
    Ok(bytes.and_then(|bytes| String::from_utf8(bytes).ok()))
}

fn note_path(size: TreeSize) -> String {
    format!("{NOTES}/{:016}", size.0)
}

fn adopted_path(first: TreeSize) -> String {
    format!("{FOLDER}/{:012}.adopted", first.0)
}

fn path(first: u64) -> String {
    format!("{FOLDER}/{first:012}.jsonl")
}

/// Returns the sequence number of the first staged entry.
fn first_staged_seq<D: Disk>(disk: &D) -> io::Result<Option<u64>> {
    if disk.stat(FOLDER)?.is_none() {
        return Ok(None);
    }
    Ok(disk
        .list(FOLDER)?
        .into_iter()
        .find_map(|entry| entry.name.strip_suffix(".jsonl")?.parse().ok()))
}

/// An iterator over the complete lines of a file, without their LF.
struct Lines<F> {
    file: F,
    offset: u64,
    buffer: Vec<u8>,
    at: usize,
}

impl<F: DiskFile> Lines<F> {
    fn open<D: Disk<File = F>>(disk: &D, first: u64) -> io::Result<Self> {
        Ok(Self {
            file: disk.open(&path(first), OpenMode::Read)?,
            offset: 0,
            buffer: Vec::new(),
            at: 0,
        })
    }

    /// Reads more of the file into the buffer. Returns `false` at the end of the file.
    fn fill(&mut self) -> io::Result<bool> {
        self.buffer.drain(..self.at);
        self.at = 0;
        let mut chunk = vec![0; READ_BYTES];
        let read = self.file.read_at(&mut chunk, self.offset)?;
        chunk.truncate(read);
        self.buffer.append(&mut chunk);
        self.offset += u64::try_from(read).unwrap_or(0);
        Ok(read > 0)
    }
}

impl<F: DiskFile> Iterator for Lines<F> {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let rest = self.buffer.get(self.at..).unwrap_or_default();
            if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line = rest.get(..end).unwrap_or_default().to_vec();
                self.at += end + 1;
                return Some(Ok(line));
            }

            match self.fill() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
