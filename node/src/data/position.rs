//! A position in the Raft log, as stored in files.

use std::fmt;

/// The position of a Raft log entry: its term, the leader that proposed it, and its index.
///
/// Ordered as Raft orders log ids: by term, then leader, then index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPos {
    /// Term in which the entry was proposed.
    pub term: u64,
    /// Node that led the term and proposed the entry.
    pub leader: u64,
    /// Index in the Raft log, from 0, without gaps.
    pub index: u64,
}

impl fmt::Display for LogPos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.term, self.leader, self.index)
    }
}
