//! Peer sessions: who has one, and the check of every call against it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use candor_ledger::ids::TreeSize;
use candor_ledger::tree::NodeHash;
use candor_proto::raft_v1::{CallRequest, CallResponse, ForwardRequest, MemberAddress};
use candor_proto::tls::Caller;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::admission::{Access, Claimed, access_of, need_node_certificate, not_a_member};
use super::lock;
use crate::commit::consensus::RaftCall;
use crate::commit::sealer::CosignAnswer;
use crate::error::{ApiError, ErrorCode};

/// Sessions kept: one per lane of each peer and a few that are dying.
const SESSIONS_MAX: usize = 256;

/// Where a node stands after settling.
#[derive(Clone, Debug, Default)]
pub struct Settled {
    /// Log index its marker names.
    pub applied_index: u64,
    /// Entries in its ledger.
    pub ledger_size: u64,
    /// Chain head.
    pub head: [u8; 32],
    /// Newest checkpoint.
    pub sealed_size: u64,
}

/// What the node does with what its peers ask.
pub trait Handle: Send + Sync + 'static {
    /// A consensus message.
    fn raft(
        &self,
        kind: RaftCall,
        from: u64,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, Status>> + Send;
    /// Whether the ledger has named this node and named it no more: it was removed for ever.
    ///
    /// # Errors
    /// When the state cannot be read: that is no reason to believe anybody, and no word on the peer.
    fn is_removed(&self, node: u64) -> Result<bool, Status>;
    /// What is known here about the member with this number.
    fn claimed(&self, node: u64) -> Claimed;
    /// The peer address of every member.
    fn members(&self) -> Vec<MemberAddress>;
    /// The digest of what this node's token file grants.
    fn tokens_digest(&self) -> [u8; 32];
    /// A cosignature from own files.
    ///
    /// # Errors
    /// When this node must not cosign.
    fn cosign(&self, size: TreeSize, root: NodeHash) -> Result<CosignAnswer, Status>;
    /// A client's call, answered as leader.
    fn forwarded(
        &self,
        call: ForwardRequest,
        metadata: MetadataMap,
    ) -> impl Future<Output = Result<Bytes, Status>> + Send;
    /// Whether this node would keep leadership that it was given now.
    fn can_lead(&self) -> bool;
    /// Apply up to an index and write the marker there.
    fn settle(&self, index: u64) -> impl Future<Output = Result<Settled, Status>> + Send;
}

/// The open sessions, in front of the node.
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

impl<H: Handle> Sessions<H> {
    pub(super) fn new(node: Arc<H>) -> Self {
        let open = Mutex::default();
        Self { node, open }
    }

    /// What a caller that claims this node number may do.
    pub(super) fn access_of(&self, node: u64, caller: &Caller) -> Result<Access, Status> {
        self.refuse_removed(node, caller)?;
        let certificate = caller.certificate.as_deref();
        access_of(node, &self.node.claimed(node), certificate)
            .map_err(|problem| refused(caller, Status::permission_denied(problem)))
    }

    pub(super) fn open(&self, name: Bytes, node: u64, caller: Caller, access: Access) {
        let mut open = lock(&self.open);
        if open.len() >= SESSIONS_MAX {
            open.clear();
        }
        let session = Session {
            node,
            caller,
            access,
        };
        open.insert(name, session);
    }

    /// Refuses a call unless it is made in a member's session.
    pub(super) fn need_member(&self, session: &Bytes, caller: &Caller) -> Result<(), Status> {
        match self.check(session, caller)? {
            (_, Access::Member) => Ok(()),
            (node, Access::Provisional) => Err(refused(
                caller,
                Status::permission_denied(not_a_member(node)),
            )),
        }
    }

    /// One message of the consensus.
    pub(super) async fn call(
        &self,
        request: CallRequest,
        caller: &Caller,
    ) -> Result<CallResponse, Status> {
        let (from, _) = self.check(&request.session, caller)?;
        if from != request.from {
            let status = Status::permission_denied("the session is another node's");
            return Err(refused(caller, status));
        }
        let kind = u8::try_from(request.kind)
            .ok()
            .and_then(|number| RaftCall::try_from(number).ok())
            .ok_or_else(|| Status::invalid_argument("an unknown kind of message"))?;
        let body = self.node.raft(kind, from, request.body).await?;
        Ok(CallResponse { body })
    }

    fn check(&self, name: &Bytes, caller: &Caller) -> Result<(u64, Access), Status> {
        refuse_client(caller)?;
        let session = lock(&self.open).get(name).cloned();
        let session = session.filter(|it| it.caller.certificate == caller.certificate);
        let Some(Session { node, access, .. }) = session else {
            // Not a warning: every member gets this once after this node restarts.
            tracing::info!(
                certificate = names(caller),
                "a peer call without a session was refused"
            );
            return Err(Status::unauthenticated(
                "no such session; shake hands again",
            ));
        };
        match access {
            Access::Member => self.refuse_removed(node, caller).map(|()| (node, access)),
            // The membership may have arrived since the handshake.
            Access::Provisional => self.access_of(node, caller).map(|access| (node, access)),
        }
    }

    /// Its vote is gone by Raft's own rules; this ends everything else it might ask.
    fn refuse_removed(&self, node: u64, caller: &Caller) -> Result<(), Status> {
        if self.node.is_removed(node)? {
            let problem = format!("node {node} was removed from this cluster");
            let status = ApiError::new(ErrorCode::PeerRefused, problem).into();
            return Err(refused(caller, status));
        }
        Ok(())
    }
}

/// Refuses a caller with a client certificate.
pub(super) fn refuse_client(caller: &Caller) -> Result<(), Status> {
    need_node_certificate(caller.certificate.as_deref())
        .map_err(|problem| refused(caller, Status::permission_denied(problem)))
}

/// Logs a refusal.
pub(super) fn refused(caller: &Caller, status: Status) -> Status {
    let (certificate, problem) = (names(caller), status.message());
    tracing::warn!(certificate, problem, "a peer was refused");
    status
}

fn names(caller: &Caller) -> Option<String> {
    let certificate = caller.certificate.as_ref();
    certificate.map(|certificate| certificate.names().join(", "))
}
