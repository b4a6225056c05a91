//! The recorded steps of a simulated disk, so that a test can crash it at each one.

use super::image::{Image, Inode, Op};

/// Every operation on a disk since `SimDisk::record`. The disk can be reconstructed at any step.
#[derive(Clone, Debug)]
pub struct History {
    pub(super) durable: Image,
    pub(super) live: Image,
    pub(super) pending: Vec<Op>,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// A sync failed, and the data that it should have written is lost.
    SyncFailed(Inode),
    Op(Op),
    SyncedDir(Inode),
    SyncedFile(Inode),
}

impl History {
    /// Returns the number of steps.
    pub fn len(&self) -> usize {
        self.steps.len()
    }

    /// Checks whether there are no steps.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }
}
