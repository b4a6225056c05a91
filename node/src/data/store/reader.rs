//! Reads a ledger concurrently with appends.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, MemberChange};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::hashes_of;
use candor_ledger::time::Micros;
use candor_ledger::tree::{
    Frontier, NodeHash, Nodes, PathError, consistency_path, inclusion_path, root_at,
};
use tokio::sync::watch;

use super::entries::ReadError;
use super::files::LedgerFiles;
use super::lengths::byte_len;
use super::tree::leaves_of;
use super::{Damage, StoreError};
use crate::env::Disk;

/// A view of all completed appends. Clones are cheap.
///
/// Everything read from disk is verified: an entry against its leaf, a tree node against its
/// children, a checkpoint against its checksum, and a value against its hash. So a corrupted byte
/// causes an error that names the file and location, and is never returned as data.
///
/// The entries of a released expiry are read as stubs without padding, whatever the files have.
#[derive(Clone)]
pub struct LedgerReader<D: Disk> {
    pub(super) files: Arc<LedgerFiles<D>>,
}

/// The end of a ledger at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tip {
    /// The number of entries.
    pub size: TreeSize,
    /// The chain head.
    pub head: ChainHash,
    /// The root of the tree.
    pub root: NodeHash,
}

impl<D: Disk> LedgerReader<D> {
    pub(super) fn new(files: Arc<LedgerFiles<D>>) -> Self {
        Self { files }
    }

    /// Returns the size, chain head and root as one consistent snapshot.
    pub fn tip(&self) -> Tip {
        let published = self.files.published.read();
        Tip {
            size: TreeSize(published.size),
            head: published.head,
            root: published.root,
        }
    }

    /// Returns the number of entries.
    pub fn size(&self) -> TreeSize {
        self.tip().size
    }

    /// Returns the chain head.
    pub fn head(&self) -> ChainHash {
        self.tip().head
    }

    /// Returns the chain head at ledger size `size`.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] above the current size, or [`StoreError::Damaged`].
    pub fn head_at(&self, size: TreeSize) -> Result<ChainHash, StoreError> {
        let tip = self.tip();
        if size == tip.size {
            return Ok(tip.head);
        }

        match size.last() {
            None => Ok(ChainHash::EMPTY),
            Some(last) => Ok(hashes_of(&self.entry(last)?).1),
        }
    }

    /// Reads one entry, without its LF.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] if it does not exist yet, or [`StoreError::Damaged`].
    pub fn entry(&self, seq: Seq) -> Result<Vec<u8>, StoreError> {
        let end = seq.size_including().map_or(seq, |size| Seq(size.0));
        let mut entries = self.entries(seq..end, 0)?;
        Ok(entries
            .pop()
            .expect("invariant: a range that is not empty has at least one entry"))
    }

    /// Reads the first entries of a range: at least one unless the range is empty, then as many as
    /// fit in `bytes_max` and need no download. Call again for the rest.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] if the range ends above the current size, [`StoreError::Damaged`],
    /// or [`StoreError::Archive`] if the first entry is archived and not in memory.
    pub fn entries(&self, range: Range<Seq>, bytes_max: u64) -> Result<Vec<Vec<u8>>, StoreError> {
        self.report_damage(self.read_entries(range, bytes_max))
    }

    /// Returns the root at ledger size `size`.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] above the current size, or [`StoreError::Damaged`].
    pub fn root_at(&self, size: TreeSize) -> Result<NodeHash, StoreError> {
        self.files.check_size(size.0)?;
        self.report_damage(root_at(&*self.files, size))
    }

    /// Returns the right edge of the tree of `size` entries, from which the tree can be extended.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] above the current size, or [`StoreError::Damaged`].
    pub fn frontier(&self, size: TreeSize) -> Result<Frontier, StoreError> {
        self.files.check_size(size.0)?;

        // Each set bit of the size stands for one complete subtree.
        let levels = (0..u64::BITS)
            .rev()
            .filter(|level| size.0 >> level & 1 == 1);
        let nodes = levels.map(|level| {
            let index = (size.0 >> level) - 1;
            let level = u8::try_from(level).expect("invariant: a u64 has 64 bits");
            self.files.node(level, index)
        });
        let nodes: Result<Vec<NodeHash>, StoreError> = nodes.collect();

        let frontier = Frontier::from_nodes(size, self.report_damage(nodes)?);
        Ok(frontier.expect("invariant: there is one node for each set bit of the size"))
    }

    /// Returns the inclusion path of an entry in the tree of `size` entries.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] if the entry is not in that tree or `size` is above the current size,
    /// or [`StoreError::Damaged`].
    pub fn inclusion(&self, seq: Seq, size: TreeSize) -> Result<Vec<NodeHash>, StoreError> {
        self.files.check_size(size.0)?;
        self.report_damage(inclusion_path(&*self.files, seq, size).map_err(path_error))
    }

    /// Returns the consistency path between two sizes.
    ///
    /// # Errors
    /// [`StoreError::NoPath`] if `old` is above `new`, or is 0 while `new` is not;
    /// [`StoreError::Beyond`]; or [`StoreError::Damaged`].
    pub fn consistency(&self, old: TreeSize, new: TreeSize) -> Result<Vec<NodeHash>, StoreError> {
        self.files.check_size(new.0)?;
        self.report_damage(consistency_path(&*self.files, old, new).map_err(path_error))
    }

    /// Reads the signed note of exactly this size, if it is retained.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn checkpoint(&self, size: TreeSize) -> Result<Option<String>, StoreError> {
        self.report_damage(self.files.checkpoints.read(&self.files.disk, size))
    }

    /// Returns the time at which a checkpoint was sealed; `None` if it is not retained.
    pub fn sealed(&self, size: TreeSize) -> Option<Micros> {
        self.files.checkpoints.sealed(size)
    }

    /// Like [`LedgerReader::latest_checkpoint`], but cached in memory.
    ///
    /// # Errors
    /// [`StoreError::Damaged`], on the first read only.
    pub fn newest_note(&self) -> Result<Option<(TreeSize, Bytes)>, StoreError> {
        self.report_damage(self.files.checkpoints.newest_note(&self.files.disk))
    }

    /// Reads the newest signed note, and returns it with its size.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn latest_checkpoint(&self) -> Result<Option<(TreeSize, String)>, StoreError> {
        while let Some(size) = self.newest_checkpoint() {
            // Retry if the checkpoint was dropped in the meantime.
            if let Some(note) = self.checkpoint(size)? {
                return Ok(Some((size, note)));
            }
        }
        Ok(None)
    }

    /// Returns the sizes of all retained checkpoints, ascending.
    pub fn checkpoints(&self) -> Vec<TreeSize> {
        let retained = self.files.checkpoints.retained().by_size;
        retained.keys().copied().map(TreeSize).collect()
    }

    /// Returns the sizes of the checkpoints that are exempt from thinning, ascending.
    pub(crate) fn permanent_checkpoints(&self) -> Vec<TreeSize> {
        let retained = self.files.checkpoints.retained().by_size;
        retained
            .iter()
            .filter(|(_, meta)| meta.for_good)
            .map(|(size, _)| TreeSize(*size))
            .collect()
    }

    /// Returns the membership changes that the seal ending at `size` was the first to cover,
    /// ascending.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] or [`StoreError::Damaged`].
    pub(crate) fn changes_sealed_at(
        &self,
        size: TreeSize,
    ) -> Result<Vec<(Seq, MemberChange)>, StoreError> {
        let Some(last) = size.last() else {
            return Ok(Vec::new());
        };
        let Ok(Body::Seal(seal)) = Entry::parse(&self.entry(last)?).map(|entry| entry.body) else {
            return Ok(Vec::new());
        };

        let previously_sealed = seal.prev_seal.and_then(Seq::size_including);
        let from = Seq(previously_sealed.unwrap_or_default().0);
        let mut changes = self.member_changes(from, last)?;
        changes.reverse();
        Ok(changes)
    }

    /// Returns the membership changes from entry `from` on, newest first. It follows the links back
    /// from `last`, which must be an entry whose subject is the ledger itself.
    ///
    /// Cost: reads every such entry in the range, including seals.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] or [`StoreError::Damaged`].
    pub(crate) fn member_changes(
        &self,
        from: Seq,
        last: Seq,
    ) -> Result<Vec<(Seq, MemberChange)>, StoreError> {
        let mut changes = Vec::new();
        let mut next = Some(last);
        while let Some(seq) = next.filter(|seq| *seq >= from) {
            let Ok(entry) = Entry::parse(&self.entry(seq)?) else {
                break;
            };
            if let Body::Member(change) = entry.body {
                changes.push((seq, change));
            }
            next = entry.subject_prev;
        }
        Ok(changes)
    }

    /// Watches the damage that any reader has found since startup.
    pub fn damages(&self) -> watch::Receiver<Vec<Damage>> {
        self.files.registry.watch()
    }

    fn read_entries(&self, range: Range<Seq>, bytes_max: u64) -> Result<Vec<Vec<u8>>, StoreError> {
        self.files.check_size(range.end.0)?;

        let mut from = range.start.0;
        let until = range.end.0;
        let mut entries = Vec::new();
        let mut bytes = 0_u64;
        while from < until {
            let remaining = bytes_max.saturating_sub(bytes);
            let run = match self.files.read_visible_run(from, until, remaining) {
                // The caller asks again for the rest, and may then wait for the archive.
                Err(StoreError::Archive(_)) if !entries.is_empty() => break,
                run => run?,
            };
            let first_len = run.first().map_or(0, |entry| byte_len(entry) + 1);
            if !entries.is_empty() && first_len > remaining {
                break;
            }

            for entry in run {
                from += 1;
                bytes += byte_len(&entry) + 1;
                entries.push(entry);
            }
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(entries)
    }

    /// Reports any damage in a result to the registry. Every read returns through here, so damage
    /// is never known to only one caller.
    pub(super) fn report_damage<T>(&self, read: Result<T, StoreError>) -> Result<T, StoreError> {
        read.inspect_err(|error| self.files.registry.report(error))
    }
}

impl<D: Disk> LedgerFiles<D> {
    /// Fails if the ledger has fewer than `requested` entries.
    pub(super) fn check_size(&self, requested: u64) -> Result<(), StoreError> {
        let size = TreeSize(self.published.read().size);
        if requested > size.0 {
            return Err(StoreError::Beyond {
                asked: requested,
                size,
            });
        }
        Ok(())
    }

    /// Like [`LedgerFiles::read_verified_run`], with stubs at exactly the released positions.
    fn read_visible_run(
        &self,
        from: u64,
        until: u64,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let mut lines = self.read_verified_run(from, until, bytes_max)?;
        let view = self.expiries.view();
        for (seq, line) in (from..).zip(&mut lines) {
            if let Some(stub) = view.stub(seq, line) {
                *line = stub.encode();
            } else if view.is_foreign(seq, line) && !self.expiries.is_importing() {
                return Err(self.diagnose_stub(seq));
            }
        }
        Ok(lines)
    }

    /// Reads stored lines of one file, and verifies each against its leaf.
    pub(super) fn read_verified_run(
        &self,
        from: u64,
        until: u64,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let entries = self.unchecked_run(from, until, bytes_max)?;
        let leaves = self.leaves(from, entries.len())?;
        for ((seq, leaf), stored) in (from..).zip(leaves_of(&entries)).zip(leaves) {
            if leaf != stored {
                return Err(self.diagnose_entry(seq, &leaf, &stored));
            }
        }
        Ok(entries)
    }

    /// Reads entries of one local or archived file, without comparing them with their leaves. It
    /// returns the first entry even if `bytes_max` is 0.
    pub(super) fn unchecked_run(
        &self,
        from: u64,
        until: u64,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        if !self.archived.holds(from) {
            let run = self.local_run(from, until, bytes_max);
            // The file may have been archived and deleted during the read.
            if run.is_ok() || !self.archived.holds(from) {
                return run;
            }
        }
        self.archived_run(from, until, bytes_max)
    }

    fn local_run(&self, from: u64, until: u64, bytes_max: u64) -> Result<Vec<Vec<u8>>, StoreError> {
        if !self.compressed.holds(from) {
            let run = self
                .entries
                .read_run(from, until, bytes_max)
                .map_err(|error| match error {
                    ReadError::Store(error) => error,
                    ReadError::NoLine(seq) => self.diagnose_line(seq),
                });
            // The file may have been compressed and deleted during the read.
            if run.is_ok() || !self.compressed.holds(from) {
                return run;
            }
        }
        self.compressed.file(from)?.read_run(from, until, bytes_max)
    }

    fn leaves(&self, from: u64, count: usize) -> Result<Vec<NodeHash>, StoreError> {
        // The cached leaves are a suffix, so if the first one is cached, all are.
        if let Some(leaves) = self.recent_leaves(from, count) {
            return Ok(leaves);
        }
        self.tree.read_nodes(0, from, count)
    }

    fn recent_leaves(&self, from: u64, count: usize) -> Option<Vec<NodeHash>> {
        let published = self.published.read();
        (from..)
            .take(count)
            .map(|seq| published.recent.node(0, seq))
            .collect()
    }
}

impl<D: Disk> Nodes for LedgerFiles<D> {
    type Error = StoreError;

    /// Returns a node from memory, or reads it from disk and verifies it against the level below.
    fn node(&self, level: u8, index: u64) -> Result<NodeHash, StoreError> {
        let recent = self.published.read().recent.node(level, index);
        if let Some(node) = recent {
            return Ok(node);
        }

        let stored = self.tree.read_node(level, index)?;

        // Proofs must not need the archive, so such a leaf is verified against its parent.
        if level == 0 && self.archived.holds(index) {
            return match self.parent_matches(index)? {
                Some(true) => Ok(stored),
                _ => Err(self.diagnose_node(1, index / 2)),
            };
        }

        if self.recompute_node(level, index)? == stored {
            return Ok(stored);
        }
        Err(self.diagnose_node(level, index))
    }
}

pub(super) fn path_error(error: PathError<StoreError>) -> StoreError {
    match error {
        PathError::IndexOutsideTree { index, size } => StoreError::Beyond {
            asked: index.0,
            size,
        },
        PathError::NoPath { old, new } => StoreError::NoPath { old, new },
        PathError::Nodes(error) => error,
    }
}
