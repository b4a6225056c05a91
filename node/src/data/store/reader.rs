//! Reading a ledger while it grows.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, MemberChange};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::time::Micros;
use candor_ledger::tree::{
    Frontier, NodeHash, Nodes, PathError, consistency_path, inclusion_path, leaf_hashes, root_at,
};
use tokio::sync::watch;

use super::entries::NotRead;
use super::files::LedgerFiles;
use super::lengths::bytes_of;
use super::locks::read_locked;
use super::{Damage, StoreError};
use crate::env::Disk;

/// A view of everything that has been appended entirely; clones are cheap.
///
/// Whatever comes from the disk is compared with what stands beside it: an entry with its leaf in
/// the tree, a node with its children, a checkpoint with its checksum, a value with its hash. So a
/// changed byte is an error that names file and place, never an answer.
#[derive(Clone)]
pub struct LedgerReader<D: Disk>(pub(super) Arc<LedgerFiles<D>>);

/// The end of a ledger at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tip {
    /// How many entries there are.
    pub size: TreeSize,
    /// The chain head.
    pub head: ChainHash,
    /// The root of the tree.
    pub root: NodeHash,
}

impl<D: Disk> LedgerReader<D> {
    pub(super) fn new(shared: Arc<LedgerFiles<D>>) -> Self {
        Self(shared)
    }

    /// Size, chain head and root, all of the same moment.
    pub fn tip(&self) -> Tip {
        let published = read_locked(&self.0.published);
        Tip {
            size: TreeSize(published.size),
            head: published.head,
            root: published.root,
        }
    }

    /// How many entries there are.
    pub fn size(&self) -> TreeSize {
        self.tip().size
    }

    /// The chain head.
    pub fn head(&self) -> ChainHash {
        self.tip().head
    }

    /// The chain head when the ledger had `size` entries.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] above the present size; damage.
    pub fn head_at(&self, size: TreeSize) -> Result<ChainHash, StoreError> {
        let tip = self.tip();
        match size.last() {
            _ if size == tip.size => Ok(tip.head),
            None => Ok(ChainHash::EMPTY),
            Some(last) => Ok(ChainHash::of(&self.entry(last)?)),
        }
    }

    /// The bytes of one entry, without LF.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] when there is none yet; damage.
    pub fn entry(&self, seq: Seq) -> Result<Vec<u8>, StoreError> {
        let end = seq.size_including().map_or(seq, |size| Seq(size.0));
        let mut found = self.entries(seq..end, 0)?;
        Ok(found
            .pop()
            .expect("invariant: a range that is not empty has at least one entry"))
    }

    /// Entries of a range, in order: at least one unless the range is empty, then as many as take
    /// `bytes_max` bytes at most. The caller asks again for the rest.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] when the range ends above the present size; damage.
    pub fn entries(&self, range: Range<Seq>, bytes_max: u64) -> Result<Vec<Vec<u8>>, StoreError> {
        self.noted(self.read_entries(range, bytes_max))
    }

    /// The root when the ledger had `size` entries.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] above the present size; damage.
    pub fn root_at(&self, size: TreeSize) -> Result<NodeHash, StoreError> {
        self.0.within(size.0)?;
        self.noted(root_at(&*self.0, size))
    }

    /// The right edge of the tree of `size` entries, from which it can be grown.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] above the present size; damage.
    pub fn frontier(&self, size: TreeSize) -> Result<Frontier, StoreError> {
        self.0.within(size.0)?;
        let complete = (0..u64::BITS)
            .rev()
            .filter(|level| size.0 >> level & 1 == 1);
        let nodes = complete.map(|level| {
            let index = (size.0 >> level) - 1;
            let level = u8::try_from(level).expect("invariant: a u64 has 64 bits");
            self.0.node(level, index)
        });
        let nodes: Result<Vec<NodeHash>, StoreError> = nodes.collect();
        let frontier = Frontier::from_nodes(size, self.noted(nodes)?);
        Ok(frontier.expect("invariant: one node for each bit of a size that is here"))
    }

    /// The inclusion path of an entry in the tree of `size` entries.
    ///
    /// # Errors
    /// [`StoreError::Beyond`] when the entry is not in that tree, or the size above the present
    /// one; damage.
    pub fn inclusion(&self, seq: Seq, size: TreeSize) -> Result<Vec<NodeHash>, StoreError> {
        self.0.within(size.0)?;
        self.noted(inclusion_path(&*self.0, seq, size).map_err(path_error))
    }

    /// The consistency path between two sizes.
    ///
    /// # Errors
    /// [`StoreError::NoPath`] when `old` is above `new`, or 0 while `new` is not;
    /// [`StoreError::Beyond`]; damage.
    pub fn consistency(&self, old: TreeSize, new: TreeSize) -> Result<Vec<NodeHash>, StoreError> {
        self.0.within(new.0)?;
        self.noted(consistency_path(&*self.0, old, new).map_err(path_error))
    }

    /// The kept signed note of exactly this size.
    ///
    /// # Errors
    /// Damage.
    pub fn checkpoint(&self, size: TreeSize) -> Result<Option<String>, StoreError> {
        self.noted(self.0.checkpoints.read(&self.0.disk, size))
    }

    /// When a kept checkpoint was sealed; `None` when it is not kept.
    pub fn sealed(&self, size: TreeSize) -> Option<Micros> {
        self.0.checkpoints.sealed(size)
    }

    /// As [`LedgerReader::latest_checkpoint`], from memory.
    ///
    /// # Errors
    /// Damage, the first time.
    pub fn newest_note(&self) -> Result<Option<(TreeSize, Bytes)>, StoreError> {
        self.noted(self.0.checkpoints.newest_note(&self.0.disk))
    }

    /// The newest kept signed note and its size.
    ///
    /// # Errors
    /// Damage.
    pub fn latest_checkpoint(&self) -> Result<Option<(TreeSize, String)>, StoreError> {
        while let Some(size) = self.newest_checkpoint() {
            // Unless it was dropped since.
            if let Some(note) = self.checkpoint(size)? {
                return Ok(Some((size, note)));
            }
        }
        Ok(None)
    }

    /// The sizes of all kept checkpoints, ascending.
    pub fn checkpoints(&self) -> Vec<TreeSize> {
        let kept = self.0.checkpoints.kept().by_size;
        kept.into_keys().map(TreeSize).collect()
    }

    /// The sizes of the checkpoints that are never thinned out, ascending.
    pub fn checkpoints_for_good(&self) -> Vec<TreeSize> {
        let kept = self.0.checkpoints.kept().by_size.into_iter();
        let for_good = kept.filter(|(_, kept)| kept.for_good);
        for_good.map(|(size, _)| TreeSize(size)).collect()
    }

    /// The changes of members that the seal before `size` was the first to cover, ascending.
    ///
    /// # Errors
    /// [`StoreError::Beyond`]; damage.
    pub fn changes_sealed_at(
        &self,
        size: TreeSize,
    ) -> Result<Vec<(Seq, MemberChange)>, StoreError> {
        let Some(last) = size.last() else {
            return Ok(Vec::new());
        };
        let Ok(Body::Seal(seal)) = Entry::parse(&self.entry(last)?).map(|entry| entry.body) else {
            return Ok(Vec::new());
        };
        let before = seal.prev_seal.and_then(Seq::size_including);
        let from = Seq(before.unwrap_or_default().0);
        let mut changes = self.member_changes(from, last)?;
        changes.reverse();
        Ok(changes)
    }

    /// The changes of members from entry `from` on, the newest first. `last` is an entry about the
    /// log itself, from which the others are found.
    ///
    /// Cost: one entry for each about the log itself; seals are among them.
    ///
    /// # Errors
    /// [`StoreError::Beyond`]; damage.
    pub fn member_changes(
        &self,
        from: Seq,
        last: Seq,
    ) -> Result<Vec<(Seq, MemberChange)>, StoreError> {
        let (mut changes, mut next) = (Vec::new(), Some(last));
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

    /// A value by its SHA3-256; `None` when it is not here.
    ///
    /// # Errors
    /// [`StoreError::ValueDamaged`] when its bytes do not hash to that name any more; it is
    /// missing from then on, until it is put anew.
    pub fn value(&self, tenant: &str, hash: &[u8; 32]) -> Result<Option<Vec<u8>>, StoreError> {
        self.noted(self.0.value(tenant, hash))
    }

    /// The same value for whoever may have it disclosed; one that was lately comes from memory.
    ///
    /// # Errors
    /// As [`LedgerReader::value`].
    pub fn served_value(&self, tenant: &str, hash: &[u8; 32]) -> Result<Option<Bytes>, StoreError> {
        self.0
            .values
            .serve(tenant, hash, || self.value(tenant, hash))
    }

    /// Values by name, from the front as many as fit into so many bytes, but at least one; `None` for one
    /// that is not here, or is damaged: whoever asks goes elsewhere.
    pub fn values<'a>(
        &self,
        names: impl Iterator<Item = (&'a str, [u8; 32])>,
        bytes_max: usize,
    ) -> Vec<Option<Vec<u8>>> {
        let (mut values, mut bytes) = (Vec::new(), 0_usize);
        for (tenant, hash) in names {
            let value = self.value(tenant, &hash).unwrap_or_default();
            bytes = bytes.saturating_add(value.as_ref().map_or(0, Vec::len));
            if !values.is_empty() && bytes > bytes_max {
                break;
            }
            values.push(value);
        }
        values
    }

    /// Whether a value is here, without reading it.
    pub fn has_value(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        self.0.values.has(tenant, hash)
    }

    /// What any reader has found damaged since the start, as it grows.
    pub fn damages(&self) -> watch::Receiver<Vec<Damage>> {
        self.0.register.watch()
    }

    fn read_entries(&self, range: Range<Seq>, bytes_max: u64) -> Result<Vec<Vec<u8>>, StoreError> {
        self.0.within(range.end.0)?;
        let (mut from, until) = (range.start.0, range.end.0);
        let (mut found, mut bytes) = (Vec::new(), 0_u64);
        while from < until {
            let left = bytes_max.saturating_sub(bytes);
            let run = self.0.run(from, until, left)?;
            let first = run.first().map_or(0, |entry| bytes_of(entry) + 1);
            if !found.is_empty() && first > left {
                break;
            }
            for entry in run {
                (from, bytes) = (from + 1, bytes + bytes_of(&entry) + 1);
                found.push(entry);
            }
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(found)
    }

    /// Every way out of here passes this place: damage is never known to one caller alone.
    pub(super) fn noted<T>(&self, read: Result<T, StoreError>) -> Result<T, StoreError> {
        read.inspect_err(|error| self.0.register.note(error))
    }
}

impl<D: Disk> LedgerFiles<D> {
    pub(super) fn within(&self, asked: u64) -> Result<(), StoreError> {
        let size = TreeSize(read_locked(&self.published).size);
        if asked > size.0 {
            return Err(StoreError::Beyond { asked, size });
        }
        Ok(())
    }

    /// Entries of one file, each compared with its leaf.
    pub(super) fn run(
        &self,
        from: u64,
        until: u64,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let entries = self.unchecked_run(from, until, bytes_max)?;
        let leaves = self.leaves(from, entries.len())?;
        for ((seq, leaf), stored) in (from..).zip(leaf_hashes(&entries)).zip(leaves) {
            if leaf != stored {
                return Err(self.blame_entry(seq, &leaf, &stored));
            }
        }
        Ok(entries)
    }

    pub(super) fn unchecked_run(
        &self,
        from: u64,
        until: u64,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let run = self.entries.run(from, until, bytes_max);
        run.map_err(|error| match error {
            NotRead::Store(error) => error,
            NotRead::NoLine(seq) => self.blame_line(seq),
        })
    }

    fn leaves(&self, from: u64, count: usize) -> Result<Vec<NodeHash>, StoreError> {
        // What is in memory is a suffix: with the first leaf all are there.
        if let Some(leaves) = self.recent_leaves(from, count) {
            return Ok(leaves);
        }
        self.tree.stored(0, from, count)
    }

    fn recent_leaves(&self, from: u64, count: usize) -> Option<Vec<NodeHash>> {
        let published = read_locked(&self.published);
        let leaves = (from..)
            .take(count)
            .map(|seq| published.recent.node(0, seq));
        leaves.collect()
    }
}

impl<D: Disk> Nodes for LedgerFiles<D> {
    type Error = StoreError;

    /// From memory as it was computed, or from the disk if it agrees with what it stands over.
    fn node(&self, level: u8, index: u64) -> Result<NodeHash, StoreError> {
        let recent = read_locked(&self.published).recent.node(level, index);
        if let Some(node) = recent {
            return Ok(node);
        }
        let stored = self.tree.stored_one(level, index)?;
        if self.recomputed(level, index)? == stored {
            return Ok(stored);
        }
        Err(self.blame_node(level, index))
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
