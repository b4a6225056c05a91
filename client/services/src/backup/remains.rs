//! Pieces a ledger together from a damaged backup, a damaged directory, and other copies.
//!
//! Say the backup has lost entry 40, and the directory entry 70. The backup gives the entries up to
//! 39, the directory those up to 69, and a second round over the backup the rest. The ledger ends at
//! the last checkpoint that these entries match. Of any later ones, the restore repeats only those
//! that protect data.
//!
//! One lost entry thus costs all later ones. But each entry has the hash of the one before, so a single
//! flipped bit can be found by trying, also without a second copy.

use std::collections::BTreeSet;
use std::fs;
use std::io::BufRead as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::Entry;
use candor_ledger::internal::expiry::Stub;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_node::env::offline::{entry_files, open_entry_file};

use super::checkpoints::ParsedCheckpoint;
use super::damage::{DamagedFile, catch_damage};
use super::encoding::{decode_notes, lines};
use super::later_entries::{EntrySource, LaterEntries};
use super::location::Location;
use super::manifest::{File, Manifest};
use super::node_copy::NodeCopy;
use super::tail;

/// The most bytes that are hashed in search of flipped bits, which takes some seconds.
const SEARCHED_BYTES_MAX: usize = 1 << 30;

/// The copies that a ledger is pieced together from.
pub(super) struct Remains<'a> {
    pub(super) location: &'a Location,
    pub(super) manifest: Manifest,
    /// The data directory of the ledger's stopped node.
    pub(super) node: Option<&'a Path>,
    pub(super) policy: &'a Policy,
}

/// What has been found so far.
struct Collection<'a> {
    scratch: &'a Path,
    /// `None` until some copy has given the first entry.
    ledger: Option<LaterEntries>,
    /// The last line that was read. It is taken once the next one confirms its hash.
    unconfirmed: Option<Line>,
    /// The position of the next line, if it is known. A stub does not state its own.
    next: Option<u64>,
    searched_bytes: usize,
    warnings: BTreeSet<String>,
}

struct Line {
    seq: u64,
    bytes: Vec<u8>,
    hash: ChainHash,
}

impl Remains<'_> {
    /// Returns the entries with their checkpoints, the nodes' stores, and a warning for each damage.
    pub(super) async fn collect(
        &self,
        sources: &[EntrySource],
        scratch: &Path,
    ) -> anyhow::Result<(LaterEntries, Vec<NodeCopy>, Vec<String>)> {
        let mut found = Collection {
            scratch,
            ledger: None,
            unconfirmed: None,
            next: None,
            searched_bytes: 0,
            warnings: BTreeSet::new(),
        };
        let segments = tail::after(&self.location.storage, self.manifest.size).await?;
        loop {
            let before = found.size();
            self.read_backup(&segments.firsts, &mut found).await?;
            // An intact copy of the backup's last line comes before that line itself.
            found.read_sources(sources).await?;
            found.read_node(self.node)?;
            if found.size() == before || !found.ledger.as_ref().is_some_and(LaterEntries::has_gap) {
                break;
            }
        }

        let mut nodes = Vec::new();
        match self.node.map(NodeCopy::open).transpose() {
            Ok(node) => nodes.extend(node),
            Err(error) => found.warn(format!("the directory's contents cannot be read: {error}")),
        }
        for source in sources {
            match source.node() {
                Ok(node) => nodes.extend(node),
                Err(error) => found.warn(source.describe_unused(&error)),
            }
        }
        self.offer_checkpoints(&segments.firsts, &nodes, &mut found)
            .await?;

        let warnings = Vec::from_iter(found.warnings);
        let nothing = || {
            [
                warnings.clone(),
                vec!["no entries can be proved".to_owned()],
            ]
            .concat()
            .join("; ")
        };
        let mut ledger = found.ledger.with_context(nothing)?;
        ledger.note_size(self.manifest.size);
        ledger.surviving.end_at_checkpoint()?;
        ensure!(ledger.surviving.size() > 0, nothing());
        Ok((ledger, nodes, warnings))
    }

    async fn read_backup(
        &self,
        segments: &BTreeSet<u64>,
        found: &mut Collection<'_>,
    ) -> anyhow::Result<()> {
        for stored in &self.manifest.entries {
            if stored.entries.end > found.size() {
                let (bytes, _) = self.load(&stored.file, found).await?;
                found.push_file(Some(stored.entries.start), lines(&bytes))?;
            }
        }

        for first in segments {
            if let Some((segment, damage)) = tail::salvage(self.location, *first).await? {
                found.note(damage);
                found.push_file(Some(*first), segment.lines())?;
            }
        }
        Ok(())
    }

    /// A checkpoint that no digest vouches for is taken only if its signatures verify.
    async fn offer_checkpoints(
        &self,
        segments: &BTreeSet<u64>,
        stores: &[NodeCopy],
        found: &mut Collection<'_>,
    ) -> anyhow::Result<()> {
        for stored in &self.manifest.checkpoints {
            let (bytes, is_intact) = self.load(&stored.file, found).await?;
            let notes = decode_notes(&bytes).unwrap_or_default().into_iter();
            self.offer(notes.flat_map(ParsedCheckpoint::parse), is_intact, found)?;
        }
        for first in segments {
            if let Some((segment, damage)) = tail::salvage(self.location, *first).await? {
                self.offer(segment.checkpoints.into_iter(), damage.is_none(), found)?;
            }
        }

        for node in stores {
            self.offer(node.checkpoints(0), true, found)?;
        }
        // The node's marker may be lost, or older than these.
        let files = self
            .node
            .map(|folder| fs::read_dir(folder.join("ledger/checkpoints")));
        let files = files.into_iter().flatten().flatten().flatten();
        let notes = files.flat_map(|file| fs::read(file.path()));
        self.offer(
            notes.flat_map(|note| ParsedCheckpoint::parse(note.into())),
            false,
            found,
        )
    }

    fn offer(
        &self,
        checkpoints: impl Iterator<Item = ParsedCheckpoint>,
        are_intact: bool,
        found: &mut Collection<'_>,
    ) -> anyhow::Result<()> {
        let Some(ledger) = &mut found.ledger else {
            return Ok(());
        };
        for checkpoint in checkpoints {
            if !ledger.surviving.has_checkpoint(checkpoint.size)
                && (are_intact || self.is_signed(&checkpoint))
            {
                ledger.surviving.offer_checkpoint(&checkpoint)?;
            }
        }
        Ok(())
    }

    fn is_signed(&self, checkpoint: &ParsedCheckpoint) -> bool {
        Note::parse(&checkpoint.note).is_ok_and(|note| self.policy.check(&note).refusals.is_empty())
    }

    /// Returns what there is of a file, and whether it is intact.
    async fn load(&self, file: &File, found: &mut Collection<'_>) -> anyhow::Result<(Bytes, bool)> {
        match catch_damage(self.location.load(file).await)? {
            Ok(bytes) => Ok((bytes, true)),
            Err(damage) => {
                found.note(Some(damage));
                let bytes = self.location.storage_for(file)?.read(&file.name).await?;
                Ok((bytes.unwrap_or_default(), false))
            }
        }
    }
}

impl Collection<'_> {
    fn size(&self) -> u64 {
        self.ledger
            .as_ref()
            .map_or(0, |ledger| ledger.surviving.size())
    }

    fn warn(&mut self, warning: String) {
        self.warnings.insert(warning);
    }

    fn note(&mut self, damage: Option<DamagedFile>) {
        self.warnings
            .extend(damage.map(|damage| damage.to_string()));
    }

    async fn read_sources(&mut self, sources: &[EntrySource]) -> anyhow::Result<()> {
        for source in sources {
            // Without the first entry there is nothing to compare with, and only the audit decides.
            if self.ledger.is_none() {
                self.read_node(Some(Path::new(source.name())))?;
            }
            if let Some(ledger) = &mut self.ledger {
                ledger.read(source).await?;
            }
        }
        self.take_unconfirmed()
    }

    fn read_node(&mut self, folder: Option<&Path>) -> anyhow::Result<()> {
        let files = folder.map(|folder| entry_files(&folder.join("ledger")));
        for path in files.into_iter().flatten().flatten() {
            let name = path.file_stem().and_then(|name| name.to_str());
            let first = name.and_then(|name| name.parse().ok());
            // A compressed file is read up to its damage.
            if let Ok(file) = open_entry_file(&path) {
                self.push_file(first, file.split(b'\n').map_while(Result::ok))?;
            }
        }
        // Only a checkpoint can confirm the last line.
        self.take_unconfirmed()
    }

    fn push_file(
        &mut self,
        first: Option<u64>,
        lines: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> anyhow::Result<()> {
        // The first line confirms the last one of the file before, unless it does not follow that.
        let last = self.unconfirmed.as_ref().map(|line| line.seq);
        if first.is_none() || last.and_then(|seq| seq.checked_add(1)) != first {
            self.take_unconfirmed()?;
        }

        self.next = first;
        for line in lines {
            self.push(line.as_ref().trim_ascii_end())?;
        }
        Ok(())
    }

    fn push(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut is_read = true;
        let (seq, hash) = if let Some(stub) = Stub::parse(bytes) {
            (self.next, stub.chain)
        } else if let Ok(entry) = Entry::parse(bytes) {
            self.confirm(entry.prev);
            (Some(entry.seq.0), ChainHash::of(bytes))
        } else {
            is_read = false;
            (self.next, ChainHash::of(bytes))
        };

        self.take_unconfirmed()?;
        // What cannot be read may be several lines.
        self.next = if is_read {
            seq.and_then(|seq| seq.checked_add(1))
        } else {
            None
        };
        self.unconfirmed = seq.map(|seq| Line {
            seq,
            bytes: bytes.to_vec(),
            hash,
        });
        Ok(())
    }

    /// Compares the last line with the hash that the next one states. Corrects or drops it if they differ.
    fn confirm(&mut self, stated: ChainHash) {
        // Hashes that differ in one byte show damage in the next line's copy.
        let differs = |line: &mut Line| {
            line.hash
                .0
                .iter()
                .zip(stated.0)
                .filter(|(own, other)| **own != *other)
                .count()
                > 1
        };
        let Some(mut line) = self.unconfirmed.take_if(differs) else {
            return;
        };

        let bits = line.bytes.len() * 8;
        self.searched_bytes += bits * line.bytes.len();
        if self.searched_bytes > SEARCHED_BYTES_MAX {
            return;
        }
        for bit in 0..bits {
            flip(&mut line.bytes, bit);
            if ChainHash::of(&line.bytes) == stated
                && let Ok(entry) = Entry::parse(&line.bytes)
            {
                line.seq = entry.seq.0;
                self.unconfirmed = Some(line);
                return;
            }
            flip(&mut line.bytes, bit);
        }
    }

    fn take_unconfirmed(&mut self) -> anyhow::Result<()> {
        let Some(line) = self.unconfirmed.take() else {
            return Ok(());
        };
        if line.seq == 0
            && self.ledger.is_none()
            && let Ok(genesis) = Entry::parse(&line.bytes)
        {
            let before = genesis.prev;
            self.ledger = Some(LaterEntries::after(
                line.bytes.clone(),
                before,
                0,
                self.scratch,
            )?);
        }

        let Some(ledger) = &mut self.ledger else {
            return Ok(());
        };
        // A line that does not fit is left to the other copy.
        match ledger.push_audited(line.seq, &[line.bytes.into()]) {
            Err(error) if error.is::<std::io::Error>() => Err(error),
            _ => Ok(()),
        }
    }
}

fn flip(bytes: &mut [u8], bit: usize) {
    if let Some(byte) = bytes.get_mut(bit / 8) {
        *byte ^= 1 << (bit % 8);
    }
}
