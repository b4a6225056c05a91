//! Compares the ledger's files with what a scan from the first entry computes, and rewrites the
//! differences.
//!
//! A [`ScanCursor`] carries the tree's frontier, so given the entries it can compute every node and
//! offset. The caller decides which entries are correct, by comparing the resulting root with a
//! signed one. Files are repaired in place, because appends continue after the repaired region; the
//! next start completes a repair that a crash interrupts (`redo.rs`). The replaced bytes are saved
//! in `quarantine/`, unless they may have expired lines. A compressed file is replaced as a whole.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{Frontier, NodeHash};

use super::entries::OFFSET_BYTES;
use super::files::LedgerFiles;
use super::lengths::{byte_len, to_u64, to_usize};
use super::marker;
use super::names::QUARANTINE;
use super::redo::{self, RedoRecord};
use super::registry::{Damage, DamageKind};
use super::tails::BLOCK_BYTES;
use super::tree::{NODE_BYTES, NewNodes, grow};
use super::values::{HashedValue, ValueId};
use super::{LedgerReader, StoreError, names};
use crate::env::{Disk, DiskFile, MODE_PUBLIC, OpenMode};

/// The maximum number of bytes saved per damaged region.
const QUARANTINE_BYTES_MAX: usize = 1 << 20;

/// The position of a scan over the ledger, with the tree of all entries so far.
#[derive(Clone, Debug, Default)]
pub struct ScanCursor {
    frontier: Frontier,
    /// The offset of the next line in its file.
    line_offset: u64,
}

impl ScanCursor {
    /// Returns the number of entries scanned.
    pub fn size(&self) -> TreeSize {
        self.frontier.size()
    }

    /// Returns the root over those entries.
    pub fn root(&self) -> NodeHash {
        self.frontier.root()
    }
}

/// A run of entries, and the file contents that follow from them.
pub struct Chunk<'a> {
    /// The cursor after these entries.
    pub to: ScanCursor,
    entries: &'a [Vec<u8>],
    first: u64,
    /// The offset of the first line in its file.
    start: u64,
    ends: Vec<u64>,
    nodes: NewNodes,
    per_file: u64,
}

/// A location in a file that differed from its expected contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The file, relative to the node's directory.
    pub file: String,
    /// The first byte that differed.
    pub offset: u64,
    /// The affected entry; for a tree node, the first entry that it covers.
    pub seq: Seq,
}

/// The bytes that a chunk requires a file to contain.
struct ExpectedBytes {
    file: String,
    /// The index of the file's first entry or tree node.
    first: u64,
    offset: u64,
    bytes: Vec<u8>,
    kind: FileKind,
}

enum FileKind {
    Lines,
    Offsets,
    Nodes { level: u8 },
}

/// Compares files with their expected contents and rewrites them, concurrently with apply.
#[derive(Clone)]
pub struct Repairer<D: Disk> {
    files: Arc<LedgerFiles<D>>,
}

impl<D: Disk> Repairer<D> {
    pub(super) fn new(files: Arc<LedgerFiles<D>>) -> Self {
        Self { files }
    }

    /// Marks exactly those local values that `is_wanted` accepts.
    pub(crate) fn mark_values_if(&self, is_wanted: &dyn Fn(&ValueId) -> bool) {
        self.files.values.mark_all(is_wanted);
    }

    /// Marks one value; `false` if it is not stored.
    pub(crate) fn mark_value(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        self.files.values.mark(tenant, hash)
    }

    /// Clears the mark of a value that is needed.
    pub(crate) fn unmark_value(&self, tenant: &str, hash: &[u8; 32]) {
        self.files.values.unmark(tenant, hash);
    }

    /// Returns the tenants and hashes of up to `count` marked values.
    pub(crate) fn marked_values(&self, count: usize) -> Vec<ValueId> {
        self.files.values.marked(count)
    }

    /// Removes those of these values from the disk that are still marked, and returns their number.
    pub(crate) fn remove_values_if_marked(
        &self,
        mut ids: Vec<ValueId>,
    ) -> Result<usize, StoreError> {
        let values = &self.files.values;
        // Storing a value clears its mark under this lock, so a value stored again is not removed.
        let mut packs = self.files.packs.lock();
        ids.retain(|(tenant, hash)| values.unmark(tenant, hash));
        packs.remove(values, &self.files.dirty, &ids)?;
        Ok(ids.len())
    }

    /// Erases a value that a ledger entry has erased; `false` if it is not stored.
    ///
    /// # Errors
    /// [`StoreError::Io`].
    pub fn erase_value(&self, tenant: &str, hash: &[u8; 32]) -> Result<bool, StoreError> {
        Ok(self.erase_values(&[(tenant.to_owned(), *hash)])? > 0)
    }

    /// Like [`Repairer::erase_value`] for several values. Returns how many were stored.
    pub(crate) fn erase_values(&self, ids: &[ValueId]) -> Result<usize, StoreError> {
        self.files.erase_values(ids)
    }

    /// Reads up to `bytes_max` bytes of entries from one file (at least one entry), without
    /// verifying them against the tree. Returns `None` if they are damaged, or archived and not in
    /// memory.
    ///
    /// # Errors
    /// An I/O error that does not indicate damage.
    pub fn unchecked(
        &self,
        from: TreeSize,
        until: TreeSize,
        bytes_max: u64,
    ) -> Result<Option<Vec<Vec<u8>>>, StoreError> {
        // A pass must see what is on the disk, and not what an earlier reader has cached.
        if from.0 == self.files.entries.file_start(from.0) && self.files.compressed.holds(from.0) {
            self.files.reread_table(from.0)?;
        }

        match self.files.unchecked_run(from.0, until.0, bytes_max) {
            Ok(entries) => {
                let view = self.files.expiries.view();
                let mut lines = (from.0..).zip(&entries);
                let has_foreign_stub = lines.any(|(seq, line)| view.is_foreign(seq, line));
                Ok((!has_foreign_stub).then_some(entries))
            }
            Err(error) if Damage::from_error(&error).is_some() => Ok(None),
            Err(StoreError::Archive(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the end of the file that contains entry `from`. A chunk must not extend beyond it.
    pub(crate) fn file_end(&self, from: TreeSize) -> TreeSize {
        let first = self.files.entries.file_start(from.0);
        TreeSize(first.saturating_add(self.files.tree.per_file()))
    }

    /// Returns a cursor at the start of the file that contains entry `size`, or at entry 0 if the
    /// stored tree is unreadable there.
    pub(crate) fn cursor_near(&self, size: TreeSize) -> ScanCursor {
        let first = TreeSize(self.files.entries.file_start(size.0));
        let frontier = LedgerReader::new(Arc::clone(&self.files)).frontier(first);
        ScanCursor {
            frontier: frontier.unwrap_or_default(),
            line_offset: 0,
        }
    }

    /// Turns a peer's entries after the cursor `from` into the lines that this node must store: stubs
    /// at exactly the positions that it has released. Returns `None` if that is impossible.
    pub(crate) fn localize(
        &self,
        from: &ScanCursor,
        entries: Vec<Vec<u8>>,
    ) -> Option<Vec<Vec<u8>>> {
        let first = from.size().0;
        let starts_file = first == self.files.entries.file_start(first);
        let offset = if starts_file { 0 } else { from.line_offset };
        self.files.localize(first, offset, entries)
    }

    /// Computes the expected file contents if `entries`, all of one file, follow the cursor `from`.
    pub fn chunk<'a>(&self, from: &ScanCursor, entries: &'a [Vec<u8>]) -> Chunk<'a> {
        let per_file = self.files.tree.per_file();
        let mut to = from.clone();
        if from.size().0.is_multiple_of(per_file) {
            to.line_offset = 0;
        }

        let start = to.line_offset;
        let mut ends = Vec::with_capacity(entries.len());
        for entry in entries {
            to.line_offset += byte_len(entry) + 1;
            ends.push(to.line_offset);
        }

        let nodes = grow(&mut to.frontier, entries);
        Chunk {
            first: from.size().0,
            to,
            entries,
            start,
            ends,
            nodes,
            per_file,
        }
    }

    /// Advances a scan over archived entries, using their stored leaves in place of the entries.
    /// Returns `None` if the nodes above those leaves do not match them.
    pub(crate) fn skip_archived(
        &self,
        from: &ScanCursor,
        until: TreeSize,
    ) -> Result<Option<ScanCursor>, StoreError> {
        let first = from.size().0;
        let count = usize::try_from(until.0 - first).unwrap_or(usize::MAX);
        let leaves = match self.files.tree.read_nodes(0, first, count) {
            Err(error) if Damage::from_error(&error).is_some() => return Ok(None),
            leaves => leaves?,
        };

        let mut chunk = self.chunk(from, &[]);
        chunk.nodes = (0..).zip(chunk.to.frontier.extend(leaves)).collect();
        Ok(self.matches(&chunk)?.then_some(chunk.to))
    }

    /// Returns whether the stored offsets and nodes match a chunk of the locally stored entries.
    ///
    /// # Errors
    /// [`StoreError::Io`].
    pub fn matches(&self, chunk: &Chunk<'_>) -> Result<bool, StoreError> {
        for expected in chunk.derived() {
            if self.files.first_difference(&expected)?.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Durably rewrites the parts of the files that differ from a chunk, and returns their
    /// locations. The old bytes are saved in `quarantine/` first.
    ///
    /// # Errors
    /// [`StoreError::NotRepaired`], after which the process must end; or an I/O error, with nothing
    /// written.
    pub fn repair(&self, chunk: &Chunk<'_>) -> Result<Vec<Mismatch>, StoreError> {
        let mut repaired = Vec::from_iter(self.files.repair_compressed(chunk)?);
        for expected in std::iter::once(chunk.lines()).chain(chunk.derived()) {
            if let Some(offset) = self.files.first_difference(&expected)? {
                self.files.overwrite(&expected, chunk)?;
                repaired.push(chunk.locate(expected, offset));
            }
        }
        Ok(repaired)
    }

    /// Rewrites a retained note; `false` if `note` does not match the stored checksum.
    ///
    /// # Errors
    /// As [`Repairer::repair`].
    pub(crate) fn repair_note(&self, size: TreeSize, note: &str) -> Result<bool, StoreError> {
        if self.files.checkpoints.crc(size) != Some(crc32c::crc32c(note.as_bytes())) {
            return Ok(false);
        }

        let disk = &self.files.disk;
        let file = names::checkpoint(size.0);
        if let Ok(Some(bytes)) = disk.read(&file) {
            self.files.quarantine(&file, 0, &bytes)?;
        }

        disk.write_durable(&file, note.as_bytes(), MODE_PUBLIC)
            .map_err(|problem| StoreError::NotRepaired { file, problem })?;
        Ok(true)
    }

    /// Stores a value that no command in the Raft log supplies; `false` if it is already stored. It
    /// becomes durable with the next marker, and a crash before that loses it.
    ///
    /// # Errors
    /// [`StoreError::BadValue`] if the tenant name is empty; or an I/O error, after which the next
    /// value overwrites the partial write.
    pub(crate) fn put_value(
        &self,
        tenant: &str,
        value: HashedValue<'_>,
    ) -> Result<bool, StoreError> {
        Ok(self.files.put_values(tenant, &[value])? > 0)
    }

    /// Returns a number that changes whenever [`Repairer::put_value`] stops refusing the values of
    /// earlier erasures. A value that was requested before such a change must not be stored.
    pub(crate) fn erased_epoch(&self) -> u64 {
        self.files.values.erased_epoch()
    }

    /// States whether the node is fetching the values of a snapshot. The packs that it fills meanwhile
    /// move to the archive at once.
    pub(crate) fn set_catching_up(&self, is_catching_up: bool) {
        let flag = &self.files.values.packs.is_catching_up;
        flag.store(is_catching_up, Ordering::Relaxed);
    }

    /// Returns the number of such packs that are waiting to be moved.
    pub(crate) fn fetched_packs_to_move(&self) -> usize {
        if !self.files.archived.moves_values.load(Ordering::Relaxed) {
            return 0;
        }
        let packs = self.files.values.packs.local();
        packs.iter().filter(|pack| pack.is_fetched).count()
    }

    /// Reports the inconsistencies after the cursor as damage, for when they cannot be repaired.
    pub(crate) fn report_mismatches(
        &self,
        cursor: &ScanCursor,
        local_entries: Option<&[Vec<u8>]>,
        until: TreeSize,
    ) {
        // A read reports the damage itself, unless the entries match their leaves.
        let reader = LedgerReader::new(Arc::clone(&self.files));
        let mut from = cursor.size().0;
        if self.files.archived.holds(from) {
            let first = self.files.entries.file_start(from);
            let end = self.file_end(cursor.size());
            let count = usize::try_from(end.0 - first).unwrap_or(usize::MAX);
            if reader.hashes(0, first, count).is_ok() {
                // The leaves are intact, so a node above them is not.
                self.report(&Mismatch {
                    file: names::TREE.to_owned(),
                    offset: 0,
                    seq: Seq(from),
                });
            }
            return;
        }

        while from < until.0 {
            match reader.entries(Seq(from)..Seq(until.0), u64::MAX) {
                Ok(entries) => from += to_u64(entries.len()),
                Err(_) => return,
            }
        }

        let Some(local_entries) = local_entries else {
            return;
        };
        let chunk = self.chunk(cursor, local_entries);
        for expected in chunk.derived() {
            if let Ok(Some(offset)) = self.files.first_difference(&expected) {
                self.report(&chunk.locate(expected, offset));
            }
        }
    }

    /// Reports a damaged location to the registry, and returns the damage.
    pub fn report(&self, mismatch: &Mismatch) -> Option<Damage> {
        let actual = format!("different bytes starting at byte `{}`", mismatch.offset);
        let file = mismatch.file.as_str();
        let error = StoreError::damaged(file, mismatch.seq.0, "the ledger's contents", actual);
        self.files.registry.report(&error);
        Damage::from_error(&error)
    }

    /// Reports damage to the Raft log; `None` if that location is already known.
    pub(crate) fn report_log_damage(
        &self,
        file: &str,
        offset: u64,
        problem: &str,
    ) -> Option<Damage> {
        let damage = Damage {
            kind: DamageKind::RaftLog,
            file: file.to_owned(),
            place: offset,
            problem: format!("`{file}` is damaged at byte `{offset}`: {problem}"),
        };
        self.files.registry.put(damage.clone()).then_some(damage)
    }

    /// Checks that both marker slots are readable.
    ///
    /// # Errors
    /// The reason why one or both slots are unreadable.
    pub(crate) fn check_marker(&self) -> Result<(), String> {
        let slots = marker::read(&self.files.disk).map_err(|problem| problem.to_string())?;
        let slots = slots.ok_or("both slots are missing")?;
        match slots.lost {
            Some(problem) => Err(problem),
            None => Ok(()),
        }
    }

    /// Removes repaired damage from the registry.
    pub(crate) fn clear_damage(&self, damages: &[Damage]) {
        self.files.registry.remove(damages);
    }
}

impl Chunk<'_> {
    /// Returns the entries as their lines file must contain them.
    fn lines(&self) -> ExpectedBytes {
        let mut bytes = Vec::with_capacity(self.entries.iter().map(|entry| entry.len() + 1).sum());
        for entry in self.entries {
            bytes.extend_from_slice(entry);
            bytes.push(b'\n');
        }

        let first = self.first - self.first % self.per_file;
        ExpectedBytes {
            file: names::lines(first),
            first,
            offset: self.start,
            bytes,
            kind: FileKind::Lines,
        }
    }

    /// Returns the offsets and tree nodes that derive from the entries.
    fn derived(&self) -> Vec<ExpectedBytes> {
        let index_in_file = self.first % self.per_file;
        let mut derived = vec![ExpectedBytes {
            file: names::offsets(self.first - index_in_file),
            first: self.first - index_in_file,
            offset: index_in_file * OFFSET_BYTES,
            bytes: self.ends.iter().flat_map(|end| end.to_le_bytes()).collect(),
            kind: FileKind::Offsets,
        }];

        for (level, (first, nodes)) in &self.nodes {
            let mut by_file: BTreeMap<u64, (u64, Vec<u8>)> = BTreeMap::new();
            for (index, node) in (*first..).zip(nodes) {
                let index_in_file = index % self.per_file;
                let (_, bytes) = by_file
                    .entry(index - index_in_file)
                    .or_insert_with(|| (index_in_file * NODE_BYTES, Vec::new()));
                bytes.extend_from_slice(&node.0);
            }

            for (first, (offset, bytes)) in by_file {
                derived.push(ExpectedBytes {
                    file: names::nodes(*level, first),
                    first,
                    offset,
                    bytes,
                    kind: FileKind::Nodes { level: *level },
                });
            }
        }
        derived
    }

    /// Maps a differing byte to the entry that it belongs to.
    fn locate(&self, expected: ExpectedBytes, offset: u64) -> Mismatch {
        let seq = match expected.kind {
            FileKind::Lines => self.first + to_u64(self.ends.partition_point(|end| *end <= offset)),
            FileKind::Offsets => self.first + (offset - expected.offset) / OFFSET_BYTES,
            FileKind::Nodes { level } => (expected.first + offset / NODE_BYTES) << level,
        };
        Mismatch {
            file: expected.file,
            offset,
            seq: Seq(seq),
        }
    }
}

impl<D: Disk> LedgerFiles<D> {
    /// Returns the offset of the first byte that differs from `expected`. A missing or unreadable
    /// file differs from the start, unless it has been replaced.
    fn first_difference(&self, expected: &ExpectedBytes) -> Result<Option<u64>, StoreError> {
        let difference = self.compare(expected);
        // Checked afterwards, because the file may be deleted during the comparison.
        if self.is_replaced(expected) {
            return Ok(None);
        }
        difference
    }

    /// Returns whether the file has been archived or compressed.
    fn is_replaced(&self, expected: &ExpectedBytes) -> bool {
        let first = expected.first;
        !matches!(expected.kind, FileKind::Nodes { .. })
            && (self.archived.holds(first) || self.compressed.holds(first))
    }

    fn is_compressed_locally(&self, seq: u64) -> bool {
        self.compressed.holds(seq) && !self.archived.holds(seq)
    }

    /// Reads the table of a compressed file from the disk again, and rewrites it if only that is
    /// damaged. It derives from the blocks, so this needs no peer.
    fn reread_table(&self, first: u64) -> Result<(), StoreError> {
        let _no_replacing = self.repairing.lock();
        if !self.is_compressed_locally(first) {
            return Ok(());
        }

        self.compressed.close(first);
        if self.compressed.file(first)?.lacks_only_table {
            self.compressed.rewrite(first, &[])?;
            let file = names::compressed(first);
            tracing::error!(file, "rebuilt the damaged table of a compressed file");
        }
        Ok(())
    }

    /// Returns whether an expiry was released since the chunk was made, which would undo it.
    fn has_released_lines(&self, chunk: &Chunk<'_>) -> bool {
        let view = self.expiries.view();
        let mut lines = (chunk.first..).zip(chunk.entries);
        lines.any(|(seq, line)| view.is_outdated(seq, line))
    }

    /// Rewrites a compressed file that does not have a chunk's entries.
    fn repair_compressed(&self, chunk: &Chunk<'_>) -> Result<Option<Mismatch>, StoreError> {
        let _no_replacing = self.repairing.lock();
        if !self.is_compressed_locally(chunk.first) || self.has_released_lines(chunk) {
            return Ok(None);
        }

        let compressed = self.compressed.file(chunk.first)?;
        let until = chunk.first + to_u64(chunk.entries.len());
        let stored = match compressed.read_run(chunk.first, until, u64::MAX) {
            Err(StoreError::Damaged { .. }) => Vec::new(),
            stored => stored?,
        };
        let intact = stored.iter().zip(chunk.entries).take_while(|(a, b)| a == b);
        let seq = chunk.first + to_u64(intact.count());
        if seq == until {
            return Ok(None);
        }

        let file = self.entry_path(seq);
        let (offset, block) = compressed.stored_block(seq)?;
        if !self.has_expired_entries(seq) {
            self.quarantine(&file, offset, &block)?;
        }

        let (_, entries) = chunk.entries.split_at(to_usize(seq - chunk.first));
        self.compressed.rewrite(seq, entries)?;
        let seq = Seq(seq);
        Ok(Some(Mismatch { file, offset, seq }))
    }

    /// Returns the offset of the first byte on disk that differs from `expected`, if any.
    fn compare(&self, expected: &ExpectedBytes) -> Result<Option<u64>, StoreError> {
        if self.disk.stat(&expected.file)?.is_none() {
            return Ok(Some(expected.offset));
        }

        let mut actual = vec![0; expected.bytes.len()];
        let file = self.disk.open(&expected.file, OpenMode::Read)?;
        let read = file.read_at(&mut actual, expected.offset).unwrap_or(0);
        actual.truncate(read);
        if actual == expected.bytes {
            return Ok(None);
        }

        let common_prefix = actual
            .iter()
            .zip(&expected.bytes)
            .take_while(|(a, b)| a == b);
        Ok(Some(expected.offset + to_u64(common_prefix.count())))
    }

    /// Durably writes the expected bytes to a file.
    ///
    /// After a crash, the file is either unchanged, or the next start writes it again.
    fn overwrite(&self, expected: &ExpectedBytes, chunk: &Chunk<'_>) -> Result<(), StoreError> {
        let _no_marker = self.repairing.lock();
        let is_lines = matches!(expected.kind, FileKind::Lines);
        if self.is_replaced(expected) || (is_lines && self.has_released_lines(chunk)) {
            return Ok(());
        }

        let mut actual = vec![0; expected.bytes.len()];
        let file = self.disk.open(&expected.file, OpenMode::Read);
        let read = file.and_then(|file| file.read_at(&mut actual, expected.offset));
        actual.truncate(read.unwrap_or(0));

        if !(is_lines && self.has_expired_entries(expected.first)) {
            let (saved, _) = actual.split_at(actual.len().min(QUARANTINE_BYTES_MAX));
            self.quarantine(&expected.file, expected.offset, saved)?;
        }

        let redo = self.redo_record(expected, &actual);
        redo.begin(&self.disk)?;

        let written = redo.write(&self.disk).and_then(|()| redo::end(&self.disk));
        let file = expected.file.clone();
        written.map_err(|problem| StoreError::NotRepaired { file, problem })
    }

    /// Builds the redo record: the differing bytes, and the rest of the blocks that contain them.
    fn redo_record(&self, expected: &ExpectedBytes, actual: &[u8]) -> RedoRecord {
        let len = expected.bytes.len();
        let differs = |index: &usize| actual.get(*index) != expected.bytes.get(*index);
        let from = (0..len).find(differs).unwrap_or(0);
        let to = (0..len).rev().find(differs).map_or(len, |last| last + 1);
        let start = expected.offset + to_u64(from);
        let end = expected.offset + to_u64(to);
        let bytes = expected.bytes.get(from..to).unwrap_or_default();

        // Omit unreadable neighbours: a torn write cannot make them worse.
        let read_neighbour = |range: std::ops::Range<u64>| {
            let mut bytes = vec![0; usize::try_from(range.end - range.start).unwrap_or(0)];
            let file = self.disk.open(&expected.file, OpenMode::Read);
            let read = file.and_then(|file| file.read_exact_at(&mut bytes, range.start));
            if read.is_ok() { bytes } else { Vec::new() }
        };
        let before = read_neighbour(start - start % BLOCK_BYTES..start);
        let after = read_neighbour(end..self.immutable_end(expected, end));

        RedoRecord {
            file: expected.file.clone(),
            offset: start - byte_len(&before),
            bytes: [&*before, bytes, &*after].concat(),
        }
    }

    /// Returns the offset up to which the repair's last block holds data that is never rewritten.
    ///
    /// That is unknown for the last block of a growing file. But the durable part of that block is
    /// in the marker, and no newer marker is written before the repair is done.
    fn immutable_end(&self, expected: &ExpectedBytes, end: u64) -> u64 {
        let block_end = end.next_multiple_of(BLOCK_BYTES);
        let stat = self.disk.stat(&expected.file).ok().flatten();
        let len = stat.map_or(0, |stat| stat.len).max(end);

        let level = match expected.kind {
            FileKind::Lines | FileKind::Offsets => 0,
            FileKind::Nodes { level } => level,
        };
        let level_size = self.published.read().size >> level;
        let full = level_size >= expected.first + self.tree.per_file();

        if full || len >= block_end {
            block_end.min(len)
        } else {
            end
        }
    }

    /// Durably saves bytes that are about to be replaced. A later copy of the same location
    /// replaces it.
    fn quarantine(&self, file: &str, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        self.disk.create_dir_all(QUARANTINE)?;
        self.disk.sync_dir("")?;
        let name = format!("{QUARANTINE}/{}@{offset}", names::quarantined(file));
        self.disk.write_durable(&name, bytes, MODE_PUBLIC)?;
        Ok(())
    }
}
