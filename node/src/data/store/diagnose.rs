//! Determines which of two inconsistent files is the damaged one.
//!
//! Every byte of the ledger can be checked against a second place: lines and offsets against each
//! other, an entry against its leaf, and a node against its children and its parent. A single
//! damaged location fails two of these checks, which identifies it. With several damaged locations
//! the reported one may be off by one, but the damage itself is still certain.

use candor_ledger::internal::expiry::leaf_of;
use candor_ledger::tree::{NodeHash, node_hash};

use super::entries::ENTRY_BYTES_MAX;
use super::files::LedgerFiles;
use super::{StoreError, names};
use crate::env::Disk;

impl<D: Disk> LedgerFiles<D> {
    /// Recomputes a tree node: a leaf from its entry, and any other node from its children. The leaf
    /// of an archived entry is returned as it is stored.
    pub(super) fn recompute_node(&self, level: u8, index: u64) -> Result<NodeHash, StoreError> {
        match level.checked_sub(1) {
            None if self.archived.holds(index) => self.tree.read_node(0, index),
            None => {
                let entry = self.unchecked_run(index, index + 1, 0)?;
                Ok(leaf_of(&entry.concat()))
            }
            Some(below) => {
                let left = self.tree.read_node(below, index * 2)?;
                let right = self.tree.read_node(below, index * 2 + 1)?;
                Ok(node_hash(&left, &right))
            }
        }
    }

    /// Locates the damage when a node does not match its children: it is the lowest node that does
    /// not match.
    pub(super) fn diagnose_node(&self, level: u8, index: u64) -> StoreError {
        self.try_diagnose_node(level, index)
            .unwrap_or_else(|error| error)
    }

    /// Returns the diagnosis as `Ok`, and a read that failed during the search as `Err`.
    fn try_diagnose_node(&self, level: u8, index: u64) -> Result<StoreError, StoreError> {
        let stored = self.tree.read_node(level, index)?;
        let computed = self.recompute_node(level, index)?;
        let Some(below) = level.checked_sub(1) else {
            return Ok(self.diagnose_entry(index, &computed, &stored));
        };

        for child in [index * 2, index * 2 + 1] {
            let stored = self.tree.read_node(below, child)?;
            let computed = self.recompute_node(below, child)?;
            if stored != computed && below == 0 {
                // The leaf matches neither its entry nor its parent, so it is damaged, unless both
                // of those are.
                return Ok(self
                    .tree
                    .damaged(below, child, quoted(&computed), quoted(&stored)));
            }
            if stored != computed {
                return self.try_diagnose_node(below, child);
            }
        }

        Ok(self
            .tree
            .damaged(level, index, quoted(&computed), quoted(&stored)))
    }

    /// Locates the damage when an entry does not match its leaf. If the leaf matches its parent,
    /// the entry is damaged.
    pub(super) fn diagnose_entry(
        &self,
        seq: u64,
        computed: &NodeHash,
        stored: &NodeHash,
    ) -> StoreError {
        match self.parent_matches(seq) {
            Err(error) => error,
            Ok(Some(false)) => self.tree.damaged(0, seq, quoted(computed), quoted(stored)),
            // The last entry may have no parent yet; its hash is then the marker's chain head.
            Ok(Some(true) | None) => {
                let file = self.entry_path(seq);
                let expected = format!("an entry with leaf hash {}", quoted(stored));
                StoreError::damaged(file, seq, expected, quoted(computed))
            }
        }
    }

    /// Returns the error for a stub at a position that is not released.
    pub(super) fn diagnose_stub(&self, seq: u64) -> StoreError {
        if self.archived.holds(seq) {
            let first = self.entries.file_start(seq);
            let stem = self.archived.stem(first);
            let problem = format!("has a stub in place of entry {seq}");
            return self.archived.report_damaged(&stem, first, problem).into();
        }
        let found = "a stub that no expiry accounts for";
        StoreError::damaged(self.entry_path(seq), seq, "an entry", found)
    }

    /// Returns whether a leaf and its sibling match their parent; `None` if the parent does not
    /// exist yet.
    pub(super) fn parent_matches(&self, seq: u64) -> Result<Option<bool>, StoreError> {
        let parent = seq / 2;
        if parent >= self.published.read().size / 2 {
            return Ok(None);
        }
        let matches = self.recompute_node(1, parent)? == self.tree.read_node(1, parent)?;
        Ok(Some(matches))
    }

    /// Locates the damage when the bytes at an entry's offsets are not one line. The leaf shows
    /// whether the offsets or the lines are damaged.
    pub(super) fn diagnose_line(&self, seq: u64) -> StoreError {
        self.try_diagnose_line(seq).unwrap_or_else(|error| error)
    }

    /// Returns the diagnosis as `Ok`, and a read that failed during the search as `Err`.
    fn try_diagnose_line(&self, seq: u64) -> Result<StoreError, StoreError> {
        let first = self.entries.file_start(seq);
        let damaged_offsets = |seq| {
            let expected = "the end of its line";
            StoreError::damaged(names::offsets(first), seq, expected, "a different offset")
        };
        let damaged_lines = |seq| {
            let file = names::lines(first);
            StoreError::damaged(file, seq, "one line", "no line, or several")
        };

        let leaf = self.tree.read_node(0, seq)?;
        let span = self.entries.span(seq)?;
        let before = span.start.saturating_sub(1);
        let starts_line = span.start == 0 || self.entries.bytes(seq, before, 1)? == b"\n";

        let rest = self.entries.bytes(seq, span.start, ENTRY_BYTES_MAX + 1)?;
        let line_end = rest.iter().position(|byte| *byte == b'\n');
        let line = line_end.and_then(|end| rest.get(..end));
        let is_entry = line.is_some_and(|line| leaf_of(line) == leaf);

        Ok(match (starts_line, is_entry) {
            (true, true) => damaged_offsets(seq),
            (true, false) => damaged_lines(seq),
            // The previous entry ends elsewhere, or its LF is missing.
            (false, true) => damaged_lines(seq - 1),
            (false, false) => damaged_offsets(seq - 1),
        })
    }
}

fn quoted(node: &NodeHash) -> String {
    format!("`{node}`")
}
