//! Transient disk conditions: nearly full ([`DiskSpace`]) and slow ([`DiskSpeed`]).
//!
//! ```text
//! free space >= the reserve    enough     normal operation
//! below the reserve            low        no new data is proposed, and leadership is transferred
//!                                         once; existing entries are still sealed, and a leader's
//!                                         entries are still stored
//! below a quarter of it        exhausted  also, no entries are accepted from a leader; votes,
//!                                         heartbeats and reads that need no entry continue
//!
//! Raft log writes are fast     prompt     normal operation
//! three of eight are slow      slow       leadership is transferred once
//! a write does not complete    stalled    also, nothing new is proposed
//! ```
//!
//! So this node never fills the disk itself, and the last quarter of the reserve is left for the
//! writes of a shutdown and a start. If something else fills the disk, the process ends, as after
//! every failed write: the Raft log never reports unwritten data as durable, and the next start
//! truncates partial writes.
//!
//! A stalled disk returns no errors. Without the stalled state, clients would notice it only
//! through their deadlines, and would not know whether their operations took effect. The outcome of
//! an earlier proposal stays unknown until the write completes, and is acknowledged then or never.

mod space;
mod speed;

pub use space::DiskSpace;
pub use speed::DiskSpeed;

/// The last observed condition of the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageHealth {
    /// The level of free space.
    pub room: DiskSpace,
    /// The free bytes when that level was entered.
    pub free: u64,
    /// The write latency level.
    pub pace: DiskSpeed,
}

impl StorageHealth {
    /// Returns whether a leader with this disk may propose new operations.
    pub(crate) fn accepts_writes(&self) -> bool {
        self.room == DiskSpace::Enough && self.pace < DiskSpeed::Stalled
    }

    /// Returns whether a node with this disk should be the leader.
    pub(crate) fn is_fit_to_lead(&self) -> bool {
        self.room == DiskSpace::Enough && self.pace == DiskSpeed::Prompt
    }
}
