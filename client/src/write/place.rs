//! Decides in which case a new record is stored.

use crate::client::Client;
use crate::error::Error;
use crate::request::record::NewRecord;

pub(crate) mod chats;
mod turns;

/// What a writer needs of the placement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placing {
    /// Whether it looks for duplicates next. A record then goes where its earlier copy went.
    pub(super) may_repeat: bool,
    /// Whether it may wait for gateways. A gateway would wait for itself.
    pub(super) may_wait: bool,
    /// Whether the IDs of turns and held sessions are still to be resolved. A gateway has done that.
    pub(super) moves_turns: bool,
}

impl Placing {
    /// For a program that may have added the records before.
    pub(super) const REPEATED: Self = Self {
        may_repeat: true,
        may_wait: true,
        moves_turns: true,
    };
}

/// Moves each record to the case that its ID stands for: that of a turn, of a held session, or of a
/// review's chat. Returns a warning for each ID that leads to several chats.
///
/// # Errors
/// Fails only while the ledger is unavailable.
pub(super) async fn place(
    client: &Client,
    mut records: Vec<&mut NewRecord>,
    placing: Placing,
) -> Result<Vec<String>, Error> {
    if placing.moves_turns {
        client.move_by_ids(&mut records).await?;
    }
    chats::join(client, records, placing).await
}
