//! Collects the entries and checkpoints with which other copies continue a backup.
//!
//! They wait on disk, because it is known only at the end how far a checkpoint covers them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use bytes::Bytes;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::internal::expiry::{ExpiredSet, ExpiryRecord, Stub};

use super::checkpoints::ParsedCheckpoint;
use super::expiry::stored_line;
use super::scratch::Scratch;

const ENTRIES: &str = "entries";

/// The entries that follow a backup without a gap. They are not audited yet.
pub(super) struct Surviving {
    directory: Scratch,
    entries: BufWriter<File>,
    first: u64,
    /// The size of the ledger with these entries, and the hash of the last.
    size: u64,
    head: ChainHash,
    /// The chain hash that each stored checkpoint states, by its size.
    checkpoints: BTreeMap<u64, ChainHash>,
    /// The entries that are restored as stubs, whichever copy has their lines.
    pub(super) expired: ExpiredSet,
}

impl Surviving {
    /// Starts after `size` entries, of which the last has the hash `head`.
    pub(super) fn after(size: u64, head: ChainHash, parent: &Path) -> anyhow::Result<Self> {
        let directory = Scratch::create(parent)?;
        Ok(Self {
            entries: BufWriter::new(File::create(directory.path().join(ENTRIES))?),
            directory,
            first: size,
            size,
            head,
            checkpoints: BTreeMap::new(),
            expired: ExpiredSet::default(),
        })
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Takes an entry if it is the next one.
    pub(super) fn offer_entry(&mut self, entry: &Entry, line: &[u8]) -> anyhow::Result<()> {
        if entry.seq.0 != self.size {
            return Ok(());
        }
        ensure!(
            entry.prev == self.head,
            "entry {} does not follow the other sources: they have different histories",
            entry.seq
        );
        self.append(line, ChainHash::of(line))
    }

    /// Takes the stub at `seq` if it is the next one.
    pub(super) fn offer_stub(&mut self, seq: u64, stub: &Stub) -> anyhow::Result<()> {
        if seq != self.size {
            return Ok(());
        }
        self.append(&stub.encode(), stub.chain)
    }

    fn append(&mut self, line: &[u8], head: ChainHash) -> anyhow::Result<()> {
        self.entries.write_all(line)?;
        self.entries.write_all(b"\n")?;
        self.size += 1;
        self.head = head;
        Ok(())
    }

    pub(super) fn offer_checkpoint(&mut self, checkpoint: &ParsedCheckpoint) -> anyhow::Result<()> {
        let size = checkpoint.size;
        if size > self.first && !self.checkpoints.contains_key(&size) {
            fs::write(self.checkpoint_path(size), &checkpoint.note)?;
            self.checkpoints.insert(size, checkpoint.chain);
        }
        Ok(())
    }

    pub(super) fn has_checkpoint(&self, size: u64) -> bool {
        self.checkpoints.contains_key(&size)
    }

    /// Gives up all entries.
    pub(super) fn discard(&mut self) {
        self.size = self.first;
        self.checkpoints.clear();
    }

    /// Gives up the entries after the last checkpoint that matches them. It also ends before a change
    /// of keys or members whose own checkpoint no source has, and before a stub whose removal it
    /// lacks, because no audit can do without those.
    pub(super) fn end_at_checkpoint(&mut self) -> anyhow::Result<()> {
        self.entries.flush()?;
        let mut matching = BTreeMap::new();
        let mut has_changed = false;
        let mut awaited_removals = BTreeSet::new();
        let mut end = self.first;
        for (size, line) in (self.first + 1..).zip(self.lines()?) {
            let line = line?;
            if let Some(stub) = Stub::parse(&line) {
                awaited_removals.insert(stub.expiry);
                continue;
            }

            let entry = Entry::parse(&line)?;
            if let Some(ExpiryRecord::Removal(removal)) = ExpiryRecord::of(&entry) {
                awaited_removals.remove(&removal.declaration);
            }

            let chain = ChainHash::of(&line);
            match entry.body {
                Body::Member(_) | Body::Keys(_) => has_changed = true,
                Body::Seal(_) if self.checkpoints.get(&size) == Some(&chain) => {
                    matching.insert(size, chain);
                    has_changed = false;
                    if awaited_removals.is_empty() {
                        end = size;
                    }
                }
                Body::Seal(_) if has_changed => break,
                _ => {}
            }
        }

        matching.retain(|size, _| *size <= end);
        self.size = end;
        self.checkpoints = matching;
        Ok(())
    }

    /// Reads the entries, once [`Surviving::end_at_checkpoint`] has been called.
    pub(super) fn lines(&self) -> anyhow::Result<impl Iterator<Item = std::io::Result<Bytes>>> {
        let file = File::open(self.directory.path().join(ENTRIES))?;
        let lines = (self.first..self.size).zip(BufReader::new(file).split(b'\n'));
        Ok(lines
            .map(move |(seq, line)| line.map(|line| stored_line(&self.expired, seq, line.into()))))
    }

    /// Returns the sizes of the checkpoints, in ascending order.
    pub(super) fn checkpoint_sizes(&self) -> impl Iterator<Item = u64> {
        self.checkpoints.keys().copied()
    }

    pub(super) fn checkpoint(&self, size: u64) -> anyhow::Result<Option<ParsedCheckpoint>> {
        if !self.checkpoints.contains_key(&size) {
            return Ok(None);
        }
        let note = Bytes::from(fs::read(self.checkpoint_path(size))?);
        ParsedCheckpoint::parse(note).map(Some)
    }

    fn checkpoint_path(&self, size: u64) -> PathBuf {
        self.directory.path().join(size.to_string())
    }
}
