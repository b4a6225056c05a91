//! States of the disk that end by themselves: nearly full ([`Room`]) and slow ([`Pace`]).
//!
//! ```text
//! free >= reserve              enough     everything
//! below the reserve            low        nothing new is proposed, leadership is handed over once; what
//!                                         stands is still sealed, others' entries are still stored
//! below a quarter              exhausted  besides, no entries are taken from a leader: votes, heartbeats
//!                                         and reads that need no entry go on
//!
//! writes of the Raft log       prompt     everything
//! three of eight are slow      slow       leadership is handed over once
//! one does not end             stalled    besides, nothing new is proposed
//! ```
//!
//! So the disk does not run full by this node's own doing, and the quarter is left for what a stop
//! and a start write. What fills it all the same ends the process, as every failed write does: the
//! Raft log calls nothing durable that is not, and a start cuts away what was half written.
//!
//! A disk that stalls fails nothing, so without the last state clients would learn of it by their
//! deadlines, each not knowing whether its operation took effect. What was proposed before stays
//! unknown until the write ends, and is acknowledged then, or not at all.

mod space;
mod speed;

pub use space::Room;
pub use speed::Pace;

/// What was seen last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Storage {
    /// How much the disk still takes.
    pub room: Room,
    /// Bytes free when that began.
    pub free: u64,
    /// How fast it takes it.
    pub pace: Pace,
}

impl Storage {
    /// Whether a leader with this disk begins anything new.
    pub fn takes_more(&self) -> bool {
        self.room == Room::Enough && self.pace < Pace::Stalled
    }

    /// Whether it should lead at all.
    pub fn is_fit_to_lead(&self) -> bool {
        self.room == Room::Enough && self.pace == Pace::Prompt
    }
}
