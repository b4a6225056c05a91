//! Forces a single-member cluster, to recover after the other members are permanently lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use tokio::sync::oneshot;

use super::log_store::invalid_data;
use super::types::{Entry, EntryPayload, LeaderId, LogId, LogPos, Membership, Peer, Vote};
use super::{begin_log_after, codec, last_on_disk};
use crate::data::wal::{Recovered, Wal};
use crate::env::Disk;

/// Appends a membership entry with this node as the only member, and makes it durable. Consensus
/// must not be running. Once started, it commits every entry in the log, whether or not the other
/// members acknowledged it.
///
/// `applied` is the ledger's log position. An empty log is made to begin after it.
///
/// # Errors
/// An I/O error, or `InvalidData` if the log cannot be decoded.
pub(crate) async fn force_single_member<D: Disk>(
    wal: &Wal<D>,
    recovered: &mut Recovered,
    applied: Option<LogPos>,
    (node, peer): (u64, Peer),
) -> io::Result<()> {
    if let Some(applied) = applied
        && recovered.last.is_none()
    {
        begin_log_after(wal, recovered, applied).await?;
    }

    let last = last_on_disk(wal)?;
    let hard = match wal.vote() {
        Some(bytes) => codec::decode_hard_state(bytes).map_err(invalid_data)?,
        None => codec::HardState::default(),
    };

    // Use a term above every term this node has seen, as if it had won that election.
    let voted = hard.vote.map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(last.map_or(0, |last| last.term)) + 1;
    let vote = Some(Vote::new_committed(term, node));
    let saved = codec::encode_hard_state(&codec::HardState { vote, ..hard });
    wal.save_vote(saved).await?;

    let members = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, peer)]))
        .map_err(|error| io::Error::other(error.to_string()))?;
    let index = last.map_or(0, |last| last.index + 1);
    let leader_id = LeaderId {
        term,
        node_id: node,
    };
    let entry = Entry {
        log_id: LogId { leader_id, index },
        payload: EntryPayload::Membership(members),
    };

    let (done, written) = oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    wal.append(vec![(index, codec::encode_entry(&entry))], done)
        .await?;
    written.await.map_err(io::Error::other)?
}
