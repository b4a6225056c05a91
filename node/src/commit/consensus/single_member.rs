//! A log that ends with this node as the only member: how one goes on that lost the others for good.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use tokio::sync::oneshot;

use super::types::{Entry, EntryPayload, LeaderId, LogId, LogPos, Membership, Peer, Vote};
use super::{begin_log_after, codec, last_on_disk};
use crate::data::wal::{Recovered, Wal};
use crate::env::Disk;

/// Ends the log with a membership of this node alone, durable on return. Consensus, which must not run,
/// then commits every entry that the log holds, the others' consent or not.
///
/// `applied` is where the ledger stands; a log without any entry begins after it.
///
/// # Errors
/// The disk's, or `InvalidData` when the bytes are not ours.
pub async fn end_log_alone<D: Disk>(
    wal: &Wal<D>,
    recovered: &mut Recovered,
    applied: Option<LogPos>,
    (node, peer): (u64, Peer),
) -> io::Result<()> {
    let invalid = |problem| io::Error::new(io::ErrorKind::InvalidData, problem);
    if let Some(applied) = applied.filter(|_| recovered.last.is_none()) {
        begin_log_after(wal, recovered, applied).await?;
    }
    let last = last_on_disk(wal)?;
    let hard = wal.vote().map(codec::decode_hard_state).transpose();
    let hard = hard.map_err(invalid)?.unwrap_or_default();
    // Above every term that this node has heard of, as if it had won an election there.
    let voted = hard.vote.map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(last.map_or(0, |last| last.term)) + 1;
    let vote = Some(Vote::new_committed(term, node));
    let saved = codec::encode_hard_state(&codec::HardState { vote, ..hard });
    wal.save_vote(saved).await?;

    let members = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, peer)]));
    let members = members.map_err(|problem| io::Error::other(problem.to_string()))?;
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
