//! Heads: the first three lines of a checkpoint, which is all that a stock C2SP witness accepts.
//!
//! ```text
//! <origin>
//! <size>
//! <base64 root>
//! ```
//!
//! A head travels as a signed note, under a head key and the cosignatures of witnesses. It vouches
//! for a checkpoint only together with a consistency path between the two.

use crate::format::ids::TreeSize;
use crate::format::text::{base64, parse_base64_32, parse_decimal};
use crate::tree::{NodeHash, ProofError, verify_consistency};
use crate::trust::checkpoint::{Checkpoint, CheckpointError, Lines};

/// A log's tree at one size.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Head {
    /// The log's name.
    pub origin: String,
    /// The number of entries.
    pub size: TreeSize,
    /// The Merkle root over them.
    pub root: NodeHash,
}

impl Head {
    /// Creates a head.
    pub fn new(origin: &str, size: TreeSize, root: NodeHash) -> Self {
        let origin = origin.to_owned();
        Self { origin, size, root }
    }

    /// Returns the head of a checkpoint.
    pub fn of(checkpoint: &Checkpoint) -> Self {
        Self::new(&checkpoint.origin, checkpoint.size, checkpoint.root)
    }

    /// The bytes that are signed; ends with LF.
    pub fn text(&self) -> String {
        format!("{}\n{}\n{}\n", self.origin, self.size, base64(&self.root.0))
    }

    /// Parses exactly three lines.
    ///
    /// # Errors
    /// [`CheckpointError`] names the first invalid line.
    pub fn parse(text: &str) -> Result<Self, CheckpointError> {
        let mut lines = Lines::new(text);
        let head = Self::read(&mut lines)?;
        lines.end()?;
        Ok(head)
    }

    /// Parses the first three lines of any C2SP tlog-checkpoint, and ignores its extension lines.
    ///
    /// # Errors
    /// [`CheckpointError`] names the first invalid line.
    pub fn parse_prefix(text: &str) -> Result<Self, CheckpointError> {
        Self::read(&mut Lines::new(text))
    }

    /// Verifies that this tree and another one of the same log belong to one history, and returns
    /// the number of entries that they share. `path` leads from the smaller to the larger.
    ///
    /// # Errors
    /// [`ProofError`] if the path does not prove that.
    pub fn shared_with(
        &self,
        size: TreeSize,
        root: &NodeHash,
        path: &[NodeHash],
    ) -> Result<TreeSize, ProofError> {
        if size <= self.size {
            verify_consistency(size, root, self.size, &self.root, path)?;
        } else {
            verify_consistency(self.size, &self.root, size, root, path)?;
        }
        Ok(size.min(self.size))
    }

    fn read(lines: &mut Lines<'_>) -> Result<Self, CheckpointError> {
        let origin = lines.next("an origin", |line| {
            (!line.is_empty() && !line.contains(char::is_control)).then_some(line)
        })?;
        let size = lines.next("the size as a decimal number", parse_decimal)?;
        let root = lines.next("a 32-byte root in base64", parse_base64_32)?;
        Ok(Self::new(origin, TreeSize(size), NodeHash(root)))
    }
}
