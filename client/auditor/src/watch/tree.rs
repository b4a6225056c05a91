//! The ledger's Merkle tree in one append-only file, at 64 bytes for each entry.
//!
//! Complete nodes are stored in the order in which they become complete, so a prefix of the file is
//! the tree of a prefix of the ledger.

use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use candor_ledger::ids::TreeSize;
use candor_ledger::tree::{Frontier, NodeHash, Nodes};

const HASH_LEN: u64 = 32;

/// The stored nodes. Readers may use them while a [`TreeWriter`] appends more.
pub(super) struct TreeFile(File);

/// Appends leaves to a [`TreeFile`].
pub(super) struct TreeWriter<'a> {
    file: BufWriter<&'a File>,
    frontier: Frontier,
}

/// Returns the number of complete nodes in a tree with this many leaves.
fn nodes_in(leaves: u64) -> u64 {
    2 * leaves - u64::from(leaves.count_ones())
}

impl TreeFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        options.open(path).map(Self)
    }

    /// Discards everything after the first `size` leaves, and returns a writer that continues there.
    pub(super) fn append_at(&self, size: TreeSize) -> io::Result<TreeWriter<'_>> {
        // The right edge has one complete subtree for each bit that is set in the size.
        let levels = (0..64).rev().filter(|level| size.0 >> level & 1 == 1);
        let edge = levels.map(|level| self.node(level, (size.0 >> level) - 1));
        let frontier = Frontier::from_nodes(size, edge.collect::<io::Result<_>>()?);

        let len = nodes_in(size.0) * HASH_LEN;
        self.0.set_len(len)?;
        (&self.0).seek(io::SeekFrom::Start(len))?;
        Ok(TreeWriter {
            file: BufWriter::new(&self.0),
            frontier: frontier.map_err(io::Error::other)?,
        })
    }
}

impl Nodes for TreeFile {
    type Error = io::Error;

    fn node(&self, level: u8, index: u64) -> io::Result<NodeHash> {
        // A node is stored `level` places after the leaf that completes it.
        let last_leaf = ((index + 1) << level) - 1;
        let position = nodes_in(last_leaf) + u64::from(level);
        let mut hash = [0; 32];
        self.0.read_exact_at(&mut hash, position * HASH_LEN)?;
        Ok(NodeHash(hash))
    }
}

impl TreeWriter<'_> {
    pub(super) fn size(&self) -> TreeSize {
        self.frontier.size()
    }

    pub(super) fn root(&self) -> NodeHash {
        self.frontier.root()
    }

    pub(super) fn push(&mut self, leaf: NodeHash) -> io::Result<()> {
        let mut result = Ok(());
        self.frontier.push_with(leaf, &mut |_, _, hash| {
            if result.is_ok() {
                result = self.file.write_all(&hash.0);
            }
        });
        result
    }

    /// Makes the appended nodes readable and durable.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_data()
    }
}
