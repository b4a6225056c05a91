//! Decides in which case a new record is stored.

pub(crate) mod chats;
mod turns;
