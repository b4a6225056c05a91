//! openraft's network layer, implemented on a [`PeerTransport`].
//!
//! Each member has one append in flight (openraft batches entries meanwhile), and the log store
//! bounds its size. openraft's own timeout for an append is one heartbeat interval. That is far too
//! short for a large batch on a busy disk, and timing out discards work that must then be repeated.
//! So appends time out after [`APPEND_STALL_MAX`]. Votes and heartbeats time out after one lease: a
//! lease counts from the time of sending, so any earlier reply still helps. Heartbeats are a separate
//! kind of call, so that the transport can keep them from queueing behind a large append.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt as _};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use tokio::time::Instant;

use super::codec::{self, AppendResponse, CodecError, Reply};
use super::state_machine::{Snapshot, SnapshotData};
use super::types::{LogPos, Peer, Receiving, Snapshots, TypeConfig, Vote};

/// The timeout of one append, after which the member counts as unreachable.
pub(crate) const APPEND_STALL_MAX: Duration = Duration::from_secs(10);

/// How long a commit notification waits for an append that can carry it.
const COMMIT_WAIT_MAX: Duration = Duration::from_millis(3);

/// The interval at which a snapshot's receiver is polled for progress.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout of one such poll, which may carry the manifest.
const SNAPSHOT_POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a receiver may make no progress before the transfer is abandoned and the log retained
/// for it is released. The total time is unbounded: a large ledger may take days.
pub(crate) const SNAPSHOT_STALL_MAX: Duration = Duration::from_mins(1);

/// The same limit during the install, when the receiver replays the ledger and reports no progress.
const INSTALL_STALL_MAX: Duration = Duration::from_hours(1);

/// The kind of a Raft call; a `u8` on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftCall {
    /// Appends entries.
    Append,
    /// An append without entries, sent separately from other appends.
    Heartbeat,
    /// Requests a vote.
    Vote,
    /// Asks whether the receiver would grant a vote.
    PreVote,
    /// Transfers leadership to the receiver.
    TransferLeader,
    /// Offers a snapshot, or polls the receiver's progress with it.
    Snapshot,
}

impl From<RaftCall> for u8 {
    fn from(call: RaftCall) -> Self {
        match call {
            RaftCall::Append => 1,
            RaftCall::Heartbeat => 2,
            RaftCall::Vote => 3,
            RaftCall::PreVote => 4,
            RaftCall::TransferLeader => 5,
            RaftCall::Snapshot => 6,
        }
    }
}

impl TryFrom<u8> for RaftCall {
    type Error = CodecError;

    fn try_from(number: u8) -> Result<Self, CodecError> {
        match number {
            1 => Ok(Self::Append),
            2 => Ok(Self::Heartbeat),
            3 => Ok(Self::Vote),
            4 => Ok(Self::PreVote),
            5 => Ok(Self::TransferLeader),
            6 => Ok(Self::Snapshot),
            other => Err(CodecError::Tag("raft call", other)),
        }
    }
}

/// The transport for Raft calls to other members.
///
/// A call may be delivered any number of times, or after its caller gave up: Raft tolerates both.
pub trait PeerTransport: Clone + Send + Sync + 'static {
    /// Sends `body` to node `to` at `address` and returns the response, or fails within `timeout`.
    ///
    /// It must never return a response from another node, another cluster, or an earlier
    /// incarnation of this cluster. Requests and responses are at most
    /// [`PEER_MESSAGE_LEN_MAX`](super::PEER_MESSAGE_LEN_MAX) bytes.
    fn call(
        &self,
        to: u64,
        address: &str,
        kind: RaftCall,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<Bytes, PeerError>> + Send;
}

/// An error calling another member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// Connecting failed or the connection broke. Retried with backoff.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The member refused this node or could not handle the call. Retried with backoff.
    #[error("refused: {0}")]
    Refused(String),
    /// The call timed out.
    #[error("no response within `{0:?}`")]
    Timeout(Duration),
}

/// The responses to a stream of appends.
type AppendResponses<'s, R> = Result<
    BoxStream<'s, Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>>>,
    RPCError<TypeConfig<R>>,
>;

/// Creates a [`Link`] for each member.
pub(super) struct LinkFactory<T> {
    pub(super) node: u64,
    pub(super) lease: Duration,
    pub(super) transport: T,
    pub(super) snapshots: Arc<dyn Snapshots>,
}

impl<T: PeerTransport> LinkFactory<T> {
    fn link(&self, to: u64, peer: &Peer, append: RaftCall) -> Link<T> {
        let address = peer.address.clone();
        Link {
            node: self.node,
            to,
            address,
            append,
            lease: self.lease,
            transport: self.transport.clone(),
            snapshots: Arc::clone(&self.snapshots),
        }
    }
}

impl<R: Reply, T: PeerTransport> RaftNetworkFactory<TypeConfig<R>> for LinkFactory<T> {
    type Network = Link<T>;

    async fn new_client(&mut self, to: u64, peer: &Peer) -> Link<T> {
        self.link(to, peer, RaftCall::Append)
    }

    async fn new_heartbeat_client(&mut self, to: u64, peer: &Peer) -> Link<T> {
        self.link(to, peer, RaftCall::Heartbeat)
    }
}

/// The Raft client for one member.
pub(super) struct Link<T> {
    node: u64,
    to: u64,
    address: String,
    /// The call kind with which this link sends appends: `Append` or `Heartbeat`.
    append: RaftCall,
    lease: Duration,
    transport: T,
    snapshots: Arc<dyn Snapshots>,
}

impl<T: PeerTransport> Link<T> {
    async fn call<R: Reply, A>(
        &self,
        kind: RaftCall,
        body: Bytes,
        timeout: Duration,
        decode: impl Fn(Bytes) -> Result<A, CodecError> + Send,
    ) -> Result<A, RPCError<TypeConfig<R>>> {
        let response = self
            .transport
            .call(self.to, &self.address, kind, body, timeout)
            .await;
        match response {
            Ok(bytes) => {
                decode(bytes).map_err(|error| RPCError::Network(NetworkError::from_string(error)))
            }
            Err(PeerError::Timeout(timeout)) => Err(RPCError::Timeout(Timeout {
                action: rpc_type(kind),
                id: self.node,
                target: self.to,
                timeout,
            })),
            Err(error) => Err(RPCError::Unreachable(Unreachable::from_string(error))),
        }
    }
}

impl<T: PeerTransport> Link<T> {
    /// Offers a snapshot and polls until the member has installed it. Returns the member's vote if
    /// it is higher, and otherwise `vote`.
    async fn send_snapshot<R: Reply>(
        &self,
        transfer: &mut SnapshotTransfer,
        vote: &Vote,
        manifest: Bytes,
    ) -> Result<Vote, StreamingError<TypeConfig<R>>> {
        let mut needs_manifest = false;
        let mut last_progress = None;
        let mut progressed_at = Instant::now();
        loop {
            let sent_manifest = needs_manifest;
            let manifest = needs_manifest.then_some(&manifest);
            let body = codec::encode_offer(vote, transfer.at, manifest);
            let response = self
                .call::<R, _>(
                    RaftCall::Snapshot,
                    body,
                    SNAPSHOT_POLL_TIMEOUT,
                    codec::decode_receiving,
                )
                .await;

            match response {
                Ok((theirs, _)) if theirs > *vote => return Ok(theirs),
                Ok((_, Receiving::Installed)) => return Ok(*vote),
                Ok((_, receiving)) => {
                    needs_manifest = receiving == Receiving::Unknown;
                    if last_progress != Some(receiving) {
                        last_progress = Some(receiving);
                        progressed_at = Instant::now();
                    }
                    transfer.report(receiving);
                }
                // The member has never responded: openraft retries with backoff.
                Err(error) if last_progress.is_none() => return Err(error.into()),
                // A poll may fail while the member installs. The stall limit ends the wait.
                Err(_) => {}
            }

            let stall_max = match last_progress {
                Some(Receiving::Installing) => INSTALL_STALL_MAX,
                _ => SNAPSHOT_STALL_MAX,
            };
            if progressed_at.elapsed() > stall_max {
                let reason = format!("snapshot transfer to node {} has stalled", self.to);
                tracing::warn!(at = %transfer.at, "{reason}");
                return Err(Unreachable::from_string(reason).into());
            }

            // A member that has just reported the snapshot as unknown gets the manifest at once.
            if sent_manifest || last_progress != Some(Receiving::Unknown) {
                tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
        }
    }
}

/// A snapshot transfer in progress. Dropping it notifies the owner, however the transfer ends.
struct SnapshotTransfer {
    at: LogPos,
    to: u64,
    snapshots: Arc<dyn Snapshots>,
}

impl SnapshotTransfer {
    fn report(&self, receiving: Receiving) {
        self.snapshots.sent(self.to, self.at, Some(receiving));
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        self.snapshots.sent(self.to, self.at, None);
    }
}

impl<R: Reply, T: PeerTransport> RaftNetworkV2<TypeConfig<R>> for Link<T> {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        let timeout = match self.append {
            RaftCall::Heartbeat => self.lease,
            _ => APPEND_STALL_MAX,
        };
        let body = codec::encode_append(&request);
        let reply = self
            .call(self.append, body, timeout, codec::decode_append_response)
            .await?;

        append_result(&request, reply).ok_or_else(|| {
            let reason = "the response does not match the append request";
            RPCError::Network(NetworkError::from_string(reason))
        })
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, AppendResponses<'_, R>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin + 'static,
    {
        stream_append_sequential(self, coalesce_commit_notices(input), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        let body = codec::encode_vote_request(&request);
        self.call(
            RaftCall::Vote,
            body,
            self.lease,
            codec::decode_vote_response,
        )
        .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        let body = codec::encode_vote_request(&request);
        self.call(
            RaftCall::PreVote,
            body,
            self.lease,
            codec::decode_vote_response,
        )
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<R>>, StreamingError<TypeConfig<R>>> {
        let (Some(manifest), Some(at)) = (snapshot.snapshot, snapshot.meta.last_log_id) else {
            let reason = "this node has no snapshot to send yet";
            return Err(Unreachable::from_string(reason).into());
        };

        let mut transfer = SnapshotTransfer {
            at: at.into(),
            to: self.to,
            snapshots: Arc::clone(&self.snapshots),
        };
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            result = self.send_snapshot(&mut transfer, &vote, manifest) => {
                Ok(SnapshotResponse { vote: result? })
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        let body = codec::encode_transfer(&request);
        self.call(
            RaftCall::TransferLeader,
            body,
            self.lease,
            codec::decode_transfer_response,
        )
        .await
    }
}

/// Drops an append that only announces a commit if another append follows soon. openraft treats the
/// response to the later one as a response to both.
fn coalesce_commit_notices<R: Reply>(
    appends: impl Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin + 'static,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin + 'static {
    let appends = appends.fuse();
    Box::pin(stream::unfold(appends, |mut appends| async move {
        let mut append = appends.next().await?;
        while append.entries.is_empty() {
            match tokio::time::timeout(COMMIT_WAIT_MAX, appends.next()).await {
                Ok(Some(next)) => append = next,
                Ok(None) | Err(_) => break,
            }
        }
        Some((append, appends))
    }))
}

/// Interprets a response. Returns `None` if it is impossible for `request`, which openraft does not
/// check.
fn append_result<R: Reply>(
    request: &AppendEntriesRequest<TypeConfig<R>>,
    reply: AppendResponse,
) -> Option<AppendResult<TypeConfig<R>>> {
    let last = request
        .entries
        .last()
        .map(|entry| entry.log_id)
        .or(request.prev_log_id);
    match reply {
        AppendResponse::Success => Some(Ok(last)),
        AppendResponse::PartialSuccess(upto) => {
            let was_sent = (request.prev_log_id..=last).contains(&upto);
            was_sent.then_some(Ok(upto))
        }
        // Without a hint, the leader finds the common entry by binary search.
        AppendResponse::Conflict => Some(Err(AppendError::Conflict {
            log_id: request.prev_log_id?,
            hint: None,
        })),
        AppendResponse::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
    }
}

fn rpc_type(kind: RaftCall) -> RPCTypes {
    match kind {
        RaftCall::Append | RaftCall::Heartbeat => RPCTypes::AppendEntries,
        RaftCall::Vote => RPCTypes::Vote,
        RaftCall::PreVote => RPCTypes::PreVote,
        RaftCall::TransferLeader => RPCTypes::TransferLeader,
        RaftCall::Snapshot => RPCTypes::InstallSnapshot,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use futures::channel::mpsc;
    use openraft::entry::RaftEntry as _;

    use super::super::types::{Entry, EntryPayload, LeaderId, LogId};
    use super::*;

    type C = TypeConfig<()>;

    #[tokio::test]
    async fn a_commit_notice_is_merged_into_the_next_append_or_sent_alone() {
        let leader_id = LeaderId {
            term: 1,
            node_id: 1,
        };
        let at = |index| LogId { leader_id, index };
        let append = |committed, entries| AppendEntriesRequest::<C> {
            vote: Vote {
                leader_id,
                committed: true,
            },
            prev_log_id: Some(at(committed)),
            leader_commit: Some(at(committed)),
            entries,
        };
        let (from_raft, appends) = mpsc::unbounded();
        let mut sent = coalesce_commit_notices::<()>(appends);
        let entry = Entry::new(at(3), EntryPayload::Blank);
        for append in [append(1, vec![]), append(2, vec![entry]), append(3, vec![])] {
            from_raft.unbounded_send(append).unwrap();
        }

        let mut next = async || {
            let append = sent.next().await.unwrap();
            (append.leader_commit.unwrap().index, append.entries.len())
        };
        assert_eq!(
            next().await,
            (2, 1),
            "the second append supersedes the first"
        );

        // The stream is still open, but no further append arrives.
        assert_eq!(next().await, (3, 0));
        drop(from_raft);
        assert!(sent.next().await.is_none());
    }
}
