//! Peer sessions, and the check of every call against them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::ids::TreeSize;
use candor_ledger::tree::NodeHash;
use candor_proto::raft_v1::{CallRequest, CallResponse, ForwardRequest, MemberAddress};
use candor_proto::tls::Caller;
use parking_lot::Mutex;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::admission::{
    Access, ClaimedMember, determine_access, not_a_member, require_node_certificate,
};
use crate::commit::consensus::RaftCall;
use crate::commit::sealer::CosignOutcome;
use crate::error::{ApiError, ErrorCode};

/// Maximum number of sessions: enough for each lane of each peer, plus some stale ones.
const SESSIONS_MAX: usize = 256;

/// A node's position after settling.
#[derive(Clone, Debug, Default)]
pub struct Settled {
    /// The log index of its marker.
    pub applied_index: u64,
    /// Entries in its ledger.
    pub ledger_size: u64,
    /// Chain head.
    pub head: [u8; 32],
    /// The size of its latest checkpoint.
    pub sealed_size: u64,
}

/// The node's handler for peer requests.
pub trait PeerHandler: Send + Sync + 'static {
    /// Handles a consensus message.
    fn raft(
        &self,
        kind: RaftCall,
        from: u64,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, Status>> + Send;
    /// Checks whether a node has been permanently removed from the ledger's membership.
    ///
    /// # Errors
    /// If the state cannot be read. The peer is then neither trusted nor reported as removed.
    fn is_removed(&self, node: u64) -> Result<bool, Status>;
    /// Returns what this node knows about the member with this ID.
    fn claimed(&self, node: u64) -> ClaimedMember;
    /// The peer address of every member.
    fn members(&self) -> Vec<MemberAddress>;
    /// The digest of what this node's token file grants.
    fn tokens_digest(&self) -> [u8; 32];
    /// Cosigns a root after checking it against the local ledger.
    ///
    /// # Errors
    /// If this node must not cosign.
    fn cosign(&self, size: TreeSize, root: NodeHash) -> Result<CosignOutcome, Status>;
    /// Handles a forwarded client request as the leader.
    fn forwarded(
        &self,
        call: ForwardRequest,
        metadata: MetadataMap,
    ) -> impl Future<Output = Result<Bytes, Status>> + Send;
    /// Checks whether this node would keep leadership if it received it now.
    fn can_lead(&self) -> bool;
    /// The index of the last log entry that this node has applied.
    fn applied_index(&self) -> u64 {
        0
    }
    /// Applies the log up to an index and writes the marker there.
    fn settle(&self, index: u64) -> impl Future<Output = Result<Settled, Status>> + Send;
}

/// The open sessions, and the handler that they give access to.
pub(super) struct Sessions<H> {
    pub(super) node: Arc<H>,
    open: Mutex<BTreeMap<Bytes, Session>>,
}

#[derive(Clone)]
struct Session {
    node: u64,
    caller: Caller,
    access: Access,
}

impl<H: PeerHandler> Sessions<H> {
    pub(super) fn new(node: Arc<H>) -> Self {
        let open = Mutex::default();
        Self { node, open }
    }

    /// Determines the access of a caller that claims this node ID.
    pub(super) fn determine_access(&self, node: u64, caller: &Caller) -> Result<Access, Status> {
        self.reject_removed(node, caller)?;
        let certificate = caller.certificate.as_deref();
        determine_access(node, &self.node.claimed(node), certificate)
            .map_err(|error| log_rejection(caller, Status::permission_denied(error)))
    }

    pub(super) fn open(&self, name: Bytes, node: u64, caller: Caller, access: Access) {
        let mut open = self.open.lock();
        if open.len() >= SESSIONS_MAX {
            // A peer whose session is dropped repeats the handshake.
            open.clear();
        }

        let session = Session {
            node,
            caller,
            access,
        };
        open.insert(name, session);
    }

    /// Rejects a call unless it belongs to a member's session.
    pub(super) fn require_member(&self, session: &Bytes, caller: &Caller) -> Result<(), Status> {
        match self.check(session, caller)? {
            (_, Access::Member) => Ok(()),
            (node, Access::Provisional) => Err(log_rejection(
                caller,
                Status::permission_denied(not_a_member(node)),
            )),
        }
    }

    /// Handles one consensus message.
    pub(super) async fn call(
        &self,
        request: CallRequest,
        caller: &Caller,
    ) -> Result<CallResponse, Status> {
        let (from, _) = self.check(&request.session, caller)?;
        if from != request.from {
            let status = Status::permission_denied("the session belongs to another node");
            return Err(log_rejection(caller, status));
        }

        let kind = u8::try_from(request.kind)
            .ok()
            .and_then(|number| RaftCall::try_from(number).ok())
            .ok_or_else(|| Status::invalid_argument("unknown kind of consensus message"))?;
        let body = self.node.raft(kind, from, request.body).await?;
        Ok(CallResponse { body })
    }

    fn check(&self, name: &Bytes, caller: &Caller) -> Result<(u64, Access), Status> {
        reject_client(caller)?;
        let session = self
            .open
            .lock()
            .get(name)
            .cloned()
            .filter(|session| session.caller.certificate == caller.certificate);
        let Some(Session { node, access, .. }) = session else {
            // This is not a warning, because it happens once for every member after this node
            // restarts.
            tracing::info!(
                certificate = certificate_names(caller),
                "rejected a peer call without a session"
            );
            return Err(Status::unauthenticated(
                "unknown session: repeat the handshake",
            ));
        };

        match access {
            Access::Member => self.reject_removed(node, caller).map(|()| (node, access)),
            // The membership may have arrived since the handshake.
            Access::Provisional => self
                .determine_access(node, caller)
                .map(|access| (node, access)),
        }
    }

    /// Rejects all calls from a removed node. Raft has already taken away its vote.
    fn reject_removed(&self, node: u64, caller: &Caller) -> Result<(), Status> {
        if self.node.is_removed(node)? {
            let message = format!("node {node} was removed from this cluster");
            let status = ApiError::new(ErrorCode::PeerRefused, message).into();
            return Err(log_rejection(caller, status));
        }
        Ok(())
    }
}

/// Rejects a caller with a client certificate.
pub(crate) fn reject_client(caller: &Caller) -> Result<(), Status> {
    require_node_certificate(caller.certificate.as_deref())
        .map_err(|error| log_rejection(caller, Status::permission_denied(error)))
}

/// Logs a rejection and returns its status.
pub(super) fn log_rejection(caller: &Caller, status: Status) -> Status {
    let certificate = certificate_names(caller);
    let problem = status.message();
    tracing::warn!(certificate, problem, "rejected a peer");
    status
}

fn certificate_names(caller: &Caller) -> Option<String> {
    let certificate = caller.certificate.as_ref();
    certificate.map(|certificate| certificate.names().join(", "))
}
