//! The server side of the peer protocol.

use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::RULES_NEWEST;
use candor_ledger::tree::NodeHash;
use candor_proto::internal::APPLIED_INDEX;
use candor_proto::raft_v1::peer_service_server::PeerService;
use candor_proto::raft_v1::{
    CallRequest, CallResponse, ClockRequest, ClockResponse, CosignRequest, CosignResponse, Differs,
    FetchCheckpointRequest, FetchCheckpointResponse, FetchEntriesRequest, FetchEntriesResponse,
    FetchValuesRequest, FetchValuesResponse, ForwardRequest, ForwardResponse, HandshakeRequest,
    HandshakeResponse, ListCheckpointsRequest, ListCheckpointsResponse, NotYet, SettleRequest,
    SettleResponse, cosign_response,
};
use candor_proto::tls::Caller;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

use super::sessions::{PeerHandler, Sessions, log_rejection, reject_client};
use super::{HandshakeState, files};
use crate::commit::sealer::CosignOutcome;
use crate::data::store::LedgerReader;
use crate::env::Env;

/// The peer service. It checks sessions and passes requests to a [`PeerHandler`].
pub(crate) struct PeerApi<E: Env, H> {
    env: E,
    own: Arc<HandshakeState<E>>,
    reader: LedgerReader<E::Disk>,
    sessions: Arc<Sessions<H>>,
    stopping: watch::Receiver<bool>,
}

impl<E: Env, H: PeerHandler> PeerApi<E, H> {
    /// Creates the service with no open sessions. Append streams end once `stopping` is true.
    pub(crate) fn new(
        env: E,
        own: Arc<HandshakeState<E>>,
        node: Arc<H>,
        reader: LedgerReader<E::Disk>,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        Self {
            env,
            own,
            reader,
            sessions: Arc::new(Sessions::new(node)),
            stopping,
        }
    }

    /// Checks that a request belongs to a member's session, and returns its message.
    fn member_request<M>(
        &self,
        request: Request<M>,
        session: impl Fn(&M) -> &Bytes,
    ) -> Result<M, Status> {
        let caller = request_caller(&request);
        let message = request.into_inner();
        self.sessions.require_member(session(&message), &caller)?;
        Ok(message)
    }
}

fn request_caller<M>(request: &Request<M>) -> Caller {
    request.extensions().get().cloned().unwrap_or_default()
}

#[tonic::async_trait]
impl<E: Env, H: PeerHandler> PeerService for PeerApi<E, H> {
    type TalkStream = BoxStream<'static, Result<CallResponse, Status>>;

    async fn handshake(
        &self,
        request: Request<HandshakeRequest>,
    ) -> Result<Response<HandshakeResponse>, Status> {
        let caller = request_caller(&request);
        reject_client(&caller)?;

        let request = request.into_inner();
        let hello = request.hello.unwrap_or_default();
        let own = self.own.hello();
        let reject = |message: String| log_rejection(&caller, Status::failed_precondition(message));
        if request.to != own.node_id {
            let message = format!("this is node {}, not {}", own.node_id, request.to);
            return Err(reject(message));
        }

        // Check the cluster first: a node of another cluster must not be told that it was removed.
        self.own
            .check_cluster(&hello)
            .map_err(|error| reject(error.to_string()))?;

        // Check access next, so that nothing is recorded about an unauthorized caller.
        let access = self.sessions.determine_access(hello.node_id, &caller)?;
        let node = self
            .own
            .admit(&hello, None)
            .map_err(|error| reject(error.to_string()))?;

        let mut session_id = [0; 16];
        self.env.fill_random(&mut session_id);
        let session = Bytes::copy_from_slice(&session_id);
        self.sessions.open(session.clone(), node, caller, access);
        Ok(Response::new(HandshakeResponse {
            hello: Some(own),
            session,
        }))
    }

    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallResponse>, Status> {
        let caller = request_caller(&request);
        let response = self.sessions.call(request.into_inner(), &caller).await?;
        Ok(Response::new(response))
    }

    async fn talk(
        &self,
        request: Request<Streaming<CallRequest>>,
    ) -> Result<Response<Self::TalkStream>, Status> {
        let sessions = Arc::clone(&self.sessions);
        let caller = request_caller(&request);
        reject_client(&caller)?;
        let responses = request.into_inner().then(move |request| {
            let sessions = Arc::clone(&sessions);
            let caller = caller.clone();
            async move { sessions.call(request?, &caller).await }
        });

        // End the stream on shutdown, because a shutdown waits for open calls.
        let mut stopping = self.stopping.clone();
        let stop = async move { stopping.wait_for(|stopping| *stopping).await.is_ok() };
        Ok(Response::new(responses.take_until(Box::pin(stop)).boxed()))
    }

    async fn cosign(
        &self,
        request: Request<CosignRequest>,
    ) -> Result<Response<CosignResponse>, Status> {
        let request = self.member_request(request, |message| &message.session)?;
        let root = <[u8; 32]>::try_from(&request.root[..])
            .map_err(|_| Status::invalid_argument("expected a root of 32 bytes"))?;

        let answer = match self
            .sessions
            .node
            .cosign(TreeSize(request.size), NodeHash(root))?
        {
            CosignOutcome::Cosigned(line) => cosign_response::Answer::Line(line.to_string()),
            CosignOutcome::Differs(root) => cosign_response::Answer::Differs(Differs {
                root: Bytes::copy_from_slice(&root.0),
            }),
            CosignOutcome::NotYet => cosign_response::Answer::NotYet(NotYet { size: 0 }),
            CosignOutcome::Passed => {
                return Err(Status::failed_precondition(
                    "this node already has a newer checkpoint",
                ));
            }
        };
        Ok(Response::new(CosignResponse {
            answer: Some(answer),
        }))
    }

    async fn clock(
        &self,
        request: Request<ClockRequest>,
    ) -> Result<Response<ClockResponse>, Status> {
        self.member_request(request, |message| &message.session)?;
        let node = &self.sessions.node;
        let mut response = Response::new(ClockResponse {
            wall_us: self.env.system_wall().0,
            cannot_lead: !node.can_lead(),
            rules: RULES_NEWEST,
            members: node.members(),
            tokens_digest: Bytes::copy_from_slice(&node.tokens_digest()),
        });
        let headers = response.metadata_mut();
        headers.insert(APPLIED_INDEX, node.applied_index().into());
        Ok(response)
    }

    async fn forward(
        &self,
        request: Request<ForwardRequest>,
    ) -> Result<Response<ForwardResponse>, Status> {
        let caller = request_caller(&request);
        let (metadata, _, call) = request.into_parts();
        self.sessions.require_member(&call.session, &caller)?;
        let message = self.sessions.node.forwarded(call, metadata).await?;
        Ok(Response::new(ForwardResponse { message }))
    }

    async fn settle(
        &self,
        request: Request<SettleRequest>,
    ) -> Result<Response<SettleResponse>, Status> {
        let request = self.member_request(request, |message| &message.session)?;
        let settled = self.sessions.node.settle(request.index).await?;
        Ok(Response::new(SettleResponse {
            applied_index: settled.applied_index,
            ledger_size: settled.ledger_size,
            head: Bytes::copy_from_slice(&settled.head),
            sealed_size: settled.sealed_size,
        }))
    }

    async fn fetch_entries(
        &self,
        request: Request<FetchEntriesRequest>,
    ) -> Result<Response<FetchEntriesResponse>, Status> {
        let request = self.member_request(request, |message| &message.session)?;
        Ok(Response::new(files::entries(&self.reader, &request).await?))
    }

    async fn fetch_checkpoint(
        &self,
        request: Request<FetchCheckpointRequest>,
    ) -> Result<Response<FetchCheckpointResponse>, Status> {
        let request = self.member_request(request, |message| &message.session)?;
        Ok(Response::new(files::note(&self.reader, request.size)?))
    }

    async fn list_checkpoints(
        &self,
        request: Request<ListCheckpointsRequest>,
    ) -> Result<Response<ListCheckpointsResponse>, Status> {
        let request = self.member_request(request, |message| &message.session)?;
        Ok(Response::new(files::sizes(&self.reader, request.after)))
    }

    async fn fetch_values(
        &self,
        request: Request<FetchValuesRequest>,
    ) -> Result<Response<FetchValuesResponse>, Status> {
        let request = self.member_request(request, |message| &message.session)?;
        Ok(Response::new(files::values(&self.reader, &request).await?))
    }
}
