//! Tree files: the complete nodes of each level, 32 bytes each, in the order they became complete.
//!
//! ```text
//! ledger/tree/<level, 2 digits>-<index of the first node, 12 digits>    NodeHash || NodeHash || ...
//! ```
//!
//! A tree file holds as many nodes as an entry file holds entries, so the leaves of one entry file
//! are in one tree file. At size `s`, level `l` has `s >> l` nodes. A file is created with its
//! first node.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use candor_ledger::internal::expiry::leaf_of;
use candor_ledger::tree::{Frontier, NodeHash};

use super::dirty::DirtyTracker;
use super::lengths::to_u64;
use super::open_files::OpenFiles;
use super::{StoreError, names};
use crate::env::{Disk, DiskFile, OpenMode};

/// The size of one node.
const NODE_LEN: usize = 32;
pub(super) const NODE_BYTES: u64 = 32;

/// The number of levels at the maximum size, 2^53.
const LEVELS_MAX: u8 = 54;

/// The number of files held open for readers: the last of each level, and as many again.
const OPEN_FILES_MAX: usize = 64;

/// The number of nodes cached per level, so that the paths of the newest 4,096 entries need no disk
/// read. At most 4,096 x 32 bytes x 42 full levels = 5.5 MiB at 2^53 entries.
const RECENT_NODES: usize = 4_096;

/// Returns the number of levels that have a node at this size.
pub(super) fn levels(size: u64) -> u8 {
    u8::try_from(u64::BITS - size.leading_zeros()).expect("invariant: a u64 has 64 bits")
}

/// One tree file at a given ledger size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TreeFile {
    pub(super) level: u8,
    /// The index of its first node.
    pub(super) first: u64,
    /// The number of nodes in it.
    pub(super) count: u64,
    /// Whether the file is full.
    pub(super) full: bool,
}

impl TreeFile {
    pub(super) fn name(&self) -> String {
        names::nodes(self.level, self.first)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.count * NODE_BYTES
    }
}

/// Returns all tree files at this size, level by level.
pub(super) fn files(size: u64, per_file: u64) -> impl Iterator<Item = TreeFile> {
    let step = usize::try_from(per_file).unwrap_or(usize::MAX);
    (0..levels(size)).flat_map(move |level| {
        let nodes = size >> level;
        (0..nodes).step_by(step).map(move |first| TreeFile {
            level,
            first,
            count: per_file.min(nodes - first),
            full: nodes - first >= per_file,
        })
    })
}

/// The nodes that one append completed, by level: the index of the first, and the hashes.
pub(super) type NewNodes = BTreeMap<u8, (u64, Vec<NodeHash>)>;

/// Returns the leaves of stored lines, which are entries or their stubs.
pub(crate) fn leaves_of<B: AsRef<[u8]>>(lines: &[B]) -> Vec<NodeHash> {
    lines.iter().map(|line| leaf_of(line.as_ref())).collect()
}

/// Appends entries to a frontier, and returns the nodes that they complete.
pub(super) fn grow<B: AsRef<[u8]>>(frontier: &mut Frontier, entries: &[B]) -> NewNodes {
    (0..).zip(frontier.extend(leaves_of(entries))).collect()
}

/// Appends to the tree files, and holds the tree's right edge; owned by apply.
pub(super) struct TreeWriter<D: Disk> {
    disk: D,
    per_file: u64,
    frontier: Frontier,
    /// The file that each level is appending to.
    current: BTreeMap<u8, CurrentFile<D::File>>,
}

struct CurrentFile<F> {
    first: u64,
    path: Arc<str>,
    file: Arc<F>,
}

impl<D: Disk> TreeWriter<D> {
    pub(super) fn new(disk: D, per_file: u64, frontier: Frontier) -> Self {
        Self {
            disk,
            per_file,
            frontier,
            current: BTreeMap::new(),
        }
    }

    pub(super) fn root(&self) -> NodeHash {
        self.frontier.root()
    }

    /// Appends the leaves of entries and every node that they complete.
    pub(super) fn append<B: AsRef<[u8]>>(
        &mut self,
        dirty: &DirtyTracker<D>,
        entries: &[B],
    ) -> Result<NewNodes, StoreError> {
        self.append_leaves(dirty, leaves_of(entries))
    }

    /// Appends leaves and every node that they complete.
    pub(super) fn append_leaves(
        &mut self,
        dirty: &DirtyTracker<D>,
        leaves: Vec<NodeHash>,
    ) -> Result<NewNodes, StoreError> {
        let new_nodes: NewNodes = (0..).zip(self.frontier.extend(leaves)).collect();
        for (level, (first, nodes)) in &new_nodes {
            self.append_level(dirty, *level, *first, nodes)?;
        }
        Ok(new_nodes)
    }

    /// Appends consecutive nodes of one level, which may span several files.
    fn append_level(
        &mut self,
        dirty: &DirtyTracker<D>,
        level: u8,
        first: u64,
        nodes: &[NodeHash],
    ) -> Result<(), StoreError> {
        let mut index = first;
        let mut rest = nodes;
        while !rest.is_empty() {
            let index_in_file = index % self.per_file;
            let room = usize::try_from(self.per_file - index_in_file).unwrap_or(usize::MAX);
            let (run, later) = rest.split_at(room.min(rest.len()));

            let bytes: Vec<u8> = run.iter().flat_map(|node| node.0).collect();
            let current = self.open_for_append(dirty, level, index - index_in_file)?;
            current
                .file
                .write_all_at(&bytes, index_in_file * NODE_BYTES)?;
            dirty.mark_file(&current.path, &current.file);

            index += to_u64(run.len());
            rest = later;
        }
        Ok(())
    }

    fn open_for_append(
        &mut self,
        dirty: &DirtyTracker<D>,
        level: u8,
        first: u64,
    ) -> Result<&CurrentFile<D::File>, StoreError> {
        let current = self.current.get(&level);
        if current.is_none_or(|current| current.first != first) {
            let path: Arc<str> = names::nodes(level, first).into();
            let file = Arc::new(self.disk.open(&path, OpenMode::Create)?);
            dirty.mark_dir(names::TREE);
            self.current
                .insert(level, CurrentFile { first, path, file });
        }

        Ok(self
            .current
            .get(&level)
            .expect("invariant: the branch above has opened it"))
    }
}

/// Reads tree files; shared by all readers.
pub(super) struct TreeFiles<D: Disk> {
    disk: D,
    per_file: u64,
    /// The open files, by level and index of the first node.
    open: OpenFiles<(u8, u64), D::File>,
}

impl<D: Disk> TreeFiles<D> {
    pub(super) fn new(disk: D, per_file: u64) -> Self {
        Self {
            disk,
            per_file,
            open: OpenFiles::new(OPEN_FILES_MAX),
        }
    }

    pub(super) fn per_file(&self) -> u64 {
        self.per_file
    }

    /// Reads one node, unverified.
    pub(super) fn read_node(&self, level: u8, index: u64) -> Result<NodeHash, StoreError> {
        let nodes = self.read_nodes(level, index, 1)?;
        Ok(*nodes
            .first()
            .expect("invariant: one node was requested and read"))
    }

    /// Reads consecutive nodes, unverified.
    pub(super) fn read_nodes(
        &self,
        level: u8,
        first: u64,
        count: usize,
    ) -> Result<Vec<NodeHash>, StoreError> {
        let mut nodes = vec![[0; NODE_LEN]; count];
        let mut index = first;
        let mut rest = nodes.as_mut_slice();
        while !rest.is_empty() {
            let index_in_file = index % self.per_file;
            let room = usize::try_from(self.per_file - index_in_file).unwrap_or(usize::MAX);
            let (run, later) = rest.split_at_mut(room.min(rest.len()));

            let bytes = run.as_flattened_mut();
            let read = self
                .open_for_read(level, index)?
                .read_at(bytes, index_in_file * NODE_BYTES)?;
            if read < bytes.len() {
                let index = index + to_u64(read / NODE_LEN);
                return Err(self.damaged(level, index, "a node", "the end of the file"));
            }

            index += to_u64(run.len());
            rest = later;
        }
        Ok(nodes.into_iter().map(NodeHash).collect())
    }

    /// Returns the error for a damaged node, located by the first entry that it covers.
    pub(super) fn damaged(
        &self,
        level: u8,
        index: u64,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> StoreError {
        let file = names::nodes(level, self.file_start(index));
        StoreError::damaged(file, index << level, expected, found)
    }

    /// Returns the first node of the file that contains node `index`.
    fn file_start(&self, index: u64) -> u64 {
        index - index % self.per_file
    }

    fn open_for_read(&self, level: u8, index: u64) -> Result<Arc<D::File>, StoreError> {
        let first = self.file_start(index);
        let open = || self.disk.open(&names::nodes(level, first), OpenMode::Read);
        let opened = self.open.file((level, first), open);
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => self.damaged(level, first, "this file", "nothing"),
            _ => error.into(),
        })
    }
}

/// The newest nodes of every level, as they were computed.
#[derive(Default)]
pub(super) struct RecentNodes(BTreeMap<u8, RecentLevel>);

#[derive(Default)]
struct RecentLevel {
    first: u64,
    nodes: VecDeque<NodeHash>,
}

impl RecentNodes {
    pub(super) fn extend(&mut self, new_nodes: NewNodes) {
        for (level, (first, nodes)) in new_nodes {
            let recent = self.0.entry(level).or_default();
            if recent.nodes.is_empty() {
                recent.first = first;
            }
            recent.nodes.extend(nodes);

            let excess = recent.nodes.len().saturating_sub(RECENT_NODES);
            recent.nodes.drain(..excess);
            recent.first += to_u64(excess);
        }
    }

    pub(super) fn node(&self, level: u8, index: u64) -> Option<NodeHash> {
        let recent = self.0.get(&level)?;
        let position = usize::try_from(index.checked_sub(recent.first)?).ok()?;
        recent.nodes.get(position).copied()
    }
}

const _: () = assert!(1_u64 << (LEVELS_MAX - 1) == Frontier::SIZE_MAX.0);
