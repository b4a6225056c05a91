//! The client side of the peer protocol. It opens sessions on demand and reuses them while they
//! work.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::{NodeId, TreeSize};
use candor_ledger::note::NoteSignature;
use candor_ledger::tree::NodeHash;
use candor_proto::error_domain;
use candor_proto::internal::APPLIED_INDEX;
use candor_proto::raft_v1::peer_service_client::PeerServiceClient;
use candor_proto::raft_v1::{
    CallRequest, ClockRequest, CosignRequest, ForwardRequest, HandshakeRequest, SettleRequest,
    SettleResponse, cosign_response,
};
use candor_proto::tls::{Stream, Tls, host_of};
use candor_proto::unary::UnaryChannel;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Endpoint, Uri};
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

use super::append_stream::AppendStream;
use super::{HandshakeState, MESSAGE_LEN_MAX, Reports, WINDOW};
use crate::cluster::invitation::Invitation;
use crate::commit::consensus::{PeerError, PeerTransport, RaftCall};
use crate::commit::sealer::{COSIGN_TIMEOUT, CosignClient, CosignOutcome};
use crate::env::Env;
use crate::error::ErrorCode;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CLOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// An idle connection is pinged after this long, and closed if the ping takes this long again.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// Reconnect to a peer that has not responded to a priority call for this long. TCP backs off its
/// retransmissions during a partition, whereas a new connection sends its first packet immediately
/// and again after a second.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(2);

/// The peer to send a request to.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The node ID.
    pub node: u64,
    /// The peer address. `None` uses the address in the membership.
    pub address: Option<&'a str>,
}

impl Source<'_> {
    /// Refers to a member at its address in the membership.
    pub fn member(node: u64) -> Self {
        let address = None;
        Self { node, address }
    }
}

/// The settings for connecting to other nodes.
#[derive(Clone, Debug, Default)]
pub struct Route {
    /// This node's certificate and trusted CAs, or `None` for plain text.
    pub tls: Option<Arc<Tls>>,
    /// Peer addresses that override the membership.
    pub moved: BTreeMap<u64, String>,
}

/// The client for calls to other nodes.
#[derive(Clone)]
pub struct Peers<E: Env> {
    shared: Arc<SharedPeers<E>>,
}

struct SharedPeers<E: Env> {
    env: E,
    own: Arc<HandshakeState<E>>,
    route: Route,
    /// The peer address of each node, kept in sync with the membership.
    addresses: Mutex<BTreeMap<u64, String>>,
    /// Keyed by node and lane: a heartbeat must not queue behind a large append.
    connections: Mutex<BTreeMap<(u64, Lane), Connection>>,
    reports: Reports,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Bulk,
    Priority,
}

#[derive(Clone)]
struct Connection {
    address: String,
    client: PeerServiceClient<UnaryChannel>,
    append_stream: Arc<AppendStream>,
    session: Arc<tokio::sync::Mutex<Option<Bytes>>>,
    /// The time of the peer's last response, or of the connection's creation.
    last_response: Arc<Mutex<Instant>>,
    /// Cancels the calls on this connection.
    closed: CancellationToken,
    /// The TLS error of the last connection attempt, if any.
    tls_error: Arc<Mutex<String>>,
}

impl<E: Env> Peers<E> {
    /// Creates a plain-text client. Connections are opened on first use.
    pub fn new(env: E, own: Arc<HandshakeState<E>>) -> Self {
        Self::with_route(env, own, Route::default())
    }

    /// Creates a client with TLS settings and address overrides.
    pub fn with_route(env: E, own: Arc<HandshakeState<E>>, route: Route) -> Self {
        Self {
            shared: Arc::new(SharedPeers {
                env,
                own,
                route,
                addresses: Mutex::default(),
                connections: Mutex::default(),
                reports: Reports::default(),
            }),
        }
    }

    /// Reads the addresses that the operator gave this node when it joined, if there are any.
    pub(crate) fn stored_invitation(&self) -> BTreeMap<u64, String> {
        Invitation::load(self.shared.env.disk())
            .unwrap_or_default()
            .members()
    }

    /// Replaces the known peer addresses.
    pub(crate) fn set_addresses(&self, addresses: BTreeMap<u64, String>) {
        self.reports().retain(|node| addresses.contains_key(&node));
        *self.shared.addresses.lock() = addresses;
    }

    /// Returns the result of the last exchange with each peer.
    pub fn reports(&self) -> &Reports {
        &self.shared.reports
    }

    /// Returns the configured address override for a node, if any.
    pub(crate) fn address_override(&self, node: u64) -> Option<&str> {
        self.shared.route.moved.get(&node).map(String::as_str)
    }

    /// Requests a peer's wall clock time, in microseconds.
    pub async fn clock(&self, node: u64) -> Option<u64> {
        let response = self
            .call_in_session(
                Source::member(node),
                Lane::Priority,
                CLOCK_TIMEOUT,
                |mut client, session| async move {
                    let response = client.clock(ClockRequest { session }).await?;
                    let header = response.metadata().get(APPLIED_INDEX);
                    let applied = header.and_then(|value| value.to_str().ok()?.parse().ok());
                    let now = self.shared.env.monotonic();
                    self.reports().note_applied(applied.unwrap_or(0), now);
                    Ok(response)
                },
            )
            .await;

        let wall = response.as_ref().ok().map(|reply| reply.wall_us);
        self.reports().set_response(node, response.ok());
        wall
    }

    /// Asks a peer to apply the log up to an index and write its marker.
    pub async fn settle(
        &self,
        node: u64,
        index: u64,
        timeout: Duration,
    ) -> Result<SettleResponse, Status> {
        self.call_in_session(Source::member(node), Lane::Priority, timeout, |mut client, session| async move {
            client.settle(SettleRequest { session, index }).await
        })
        .await
    }

    /// Forwards a client's request to the leader at `address`, and returns the encoded response.
    pub async fn forward(
        &self,
        node: u64,
        address: &str,
        request: ForwardRequest,
        timeout: Duration,
    ) -> Result<Bytes, Status> {
        let address = Some(address);
        let to = Source { node, address };
        let response = self
            .call_in_session(to, Lane::Bulk, timeout, |mut client, session| {
                let mut request = Request::new(ForwardRequest {
                    session,
                    ..request.clone()
                });
                request.set_timeout(timeout);
                async move { client.forward(request).await }
            })
            .await?;
        Ok(response.message)
    }

    /// Makes one call in a session. If the peer does not know the session, opens a new one and
    /// retries once.
    pub(super) async fn call_in_session<T, F>(
        &self,
        to: Source<'_>,
        lane: Lane,
        timeout: Duration,
        call: impl Fn(PeerServiceClient<UnaryChannel>, Bytes) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let Source { node, address } = to;
        let connection = self.connection(node, address, lane)?;
        let work = async {
            let session = self.session(node, &connection, None).await?;
            match call(connection.client.clone(), session.clone()).await {
                Err(status) if status.code() == Code::Unauthenticated => {
                    let session = self.session(node, &connection, Some(&session)).await?;
                    call(connection.client.clone(), session).await
                }
                other => other,
            }
        };

        tokio::select! {
            biased;
            result = work => {
                if result.as_ref().is_err_and(reports_removal) {
                    self.shared.own.mark_removed();
                }
                if !matches!(&result, Err(status) if status.code() == Code::Unavailable) {
                    *connection.last_response.lock() = self.shared.env.monotonic();
                }
                result.map(tonic::Response::into_inner)
            }
            () = connection.closed.cancelled() => {
                Err(Status::unavailable("the peer is unresponsive; reconnecting"))
            }
            () = tokio::time::sleep(timeout) => {
                let silent_for = self.shared.env.monotonic() - *connection.last_response.lock();
                if lane == Lane::Priority && silent_for > UNRESPONSIVE_AFTER {
                    self.disconnect(node);
                }
                Err(Status::deadline_exceeded("the request to the peer timed out"))
            }
        }
    }

    /// Closes both connections to a node and cancels their calls. The next call reconnects.
    fn disconnect(&self, node: u64) {
        let mut connections = self.shared.connections.lock();
        for lane in [Lane::Bulk, Lane::Priority] {
            if let Some(connection) = connections.remove(&(node, lane)) {
                connection.closed.cancel();
            }
        }
    }

    fn connection(
        &self,
        node: u64,
        address: Option<&str>,
        lane: Lane,
    ) -> Result<Connection, Status> {
        let address = match self.address_override(node).or(address) {
            Some(address) => address.to_owned(),
            None => self
                .shared
                .addresses
                .lock()
                .get(&node)
                .cloned()
                .ok_or_else(|| Status::unavailable(format!("node {node} has no known address")))?,
        };

        let mut connections = self.shared.connections.lock();
        if let Some(connection) = connections.get(&(node, lane))
            && connection.address == address
        {
            return Ok(connection.clone());
        }

        let connection = self.dial(address)?;
        connections.insert((node, lane), connection.clone());
        Ok(connection)
    }

    fn dial(&self, address: String) -> Result<Connection, Status> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| Status::unavailable(format!("invalid address `{address}`")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(2 * WINDOW);

        let tls_error = Arc::default();
        let connector = Arc::new(Connector {
            env: self.shared.env.clone(),
            tls: self.shared.route.tls.clone(),
            tls_error: Arc::clone(&tls_error),
        });
        let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let connector = Arc::clone(&connector);
            async move {
                let address = uri.authority().map_or("", |authority| authority.as_str());
                connector.connect(address).await.map(TokioIo::new)
            }
        }));

        let append_stream = Arc::new(AppendStream::new(channel.clone()));
        let client = PeerServiceClient::new(UnaryChannel(channel))
            .max_decoding_message_size(MESSAGE_LEN_MAX)
            .max_encoding_message_size(MESSAGE_LEN_MAX);
        Ok(Connection {
            address,
            client,
            append_stream,
            session: Arc::default(),
            last_response: Arc::new(Mutex::new(self.shared.env.monotonic())),
            closed: CancellationToken::new(),
            tls_error,
        })
    }

    /// Returns the connection's session. Opens a new one if there is none or it equals `stale`.
    async fn session(
        &self,
        node: u64,
        connection: &Connection,
        stale: Option<&Bytes>,
    ) -> Result<Bytes, Status> {
        let mut current = connection.session.lock().await;
        if let Some(session) = current.as_ref()
            && Some(session) != stale
        {
            return Ok(session.clone());
        }

        *current = None;
        let request = HandshakeRequest {
            hello: Some(self.shared.own.hello()),
            to: node,
        };
        let response = connection
            .client
            .clone()
            .handshake(Request::new(request))
            .await
            .inspect_err(|status| {
                let message = refusal(node, connection, status);
                self.reports().set_refusal(node, message);
            })?
            .into_inner();

        let hello = response.hello.unwrap_or_default();
        if let Err(error) = self.shared.own.admit(&hello, Some(node)) {
            let message = format!("rejected node {node}: {error}");
            self.reports().set_refusal(node, Some(message.clone()));
            return Err(Status::failed_precondition(message));
        }

        self.reports().set_refusal(node, None);
        *current = Some(response.session.clone());
        Ok(response.session)
    }
}

/// Opens, and reopens, the transport of one connection.
struct Connector<E: Env> {
    env: E,
    tls: Option<Arc<Tls>>,
    /// The TLS error of the last connection attempt, if any.
    tls_error: Arc<Mutex<String>>,
}

impl<E: Env> Connector<E> {
    async fn connect(&self, address: &str) -> io::Result<Stream<E::Stream>> {
        let connected = self.env.connect(address).await;
        let stream = connected.inspect_err(|_| self.tls_error.lock().clear())?;
        let Some(tls) = &self.tls else {
            return Ok(Stream::Plain(stream));
        };

        let secured = tls.connect(host_of(address), stream).await;
        // A closed connection means that the peer is down or partitioned, not that its certificate
        // is bad.
        let message = match &secured {
            Err(error) if !is_disconnect(error.kind()) => error.to_string(),
            _ => String::new(),
        };

        // Log each error once, although reconnects happen several times per second.
        let previous = std::mem::replace(&mut *self.tls_error.lock(), message.clone());
        if !message.is_empty() && message != previous {
            tracing::error!(address, problem = message, "a peer cannot be trusted");
        }
        secured
    }
}

impl<E: Env> PeerTransport for Peers<E> {
    async fn call(
        &self,
        to: u64,
        address: &str,
        kind: RaftCall,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let lane = match kind {
            RaftCall::Append => Lane::Bulk,
            _ => Lane::Priority,
        };
        let address = Some(super::addresses(address).0);
        let own = self.shared.own.identity().node_id;

        let pending = async {
            let append_stream = match kind {
                RaftCall::Append => Some(self.connection(to, address, lane)?.append_stream),
                _ => None,
            };
            let to = Source { node: to, address };
            self.call_in_session(to, lane, timeout, |mut client, session| {
                let request = CallRequest {
                    session,
                    kind: i32::from(u8::from(kind)),
                    from: own,
                    body: body.clone(),
                };
                let append_stream = append_stream.as_ref();
                async move {
                    match append_stream {
                        Some(stream) => stream.send(&request).await,
                        None => client.call(request).await,
                    }
                }
            })
            .await
        };

        pending
            .await
            .map(|reply| reply.body)
            .map_err(|status| match status.code() {
                Code::DeadlineExceeded => PeerError::Timeout(timeout),
                Code::Unavailable => PeerError::Unreachable(status.message().to_owned()),
                _ => PeerError::Refused(status.message().to_owned()),
            })
    }
}

impl<E: Env> CosignClient for Peers<E> {
    async fn cosign(
        &self,
        member: NodeId,
        size: TreeSize,
        root: NodeHash,
    ) -> Option<CosignOutcome> {
        let response = self
            .call_in_session(
                Source::member(member.0),
                Lane::Priority,
                COSIGN_TIMEOUT,
                |mut client, session| {
                    let root = Bytes::copy_from_slice(&root.0);
                    async move {
                        client
                            .cosign(CosignRequest {
                                session,
                                size: size.0,
                                root,
                            })
                            .await
                    }
                },
            )
            .await
            .ok()?;

        match response.answer? {
            cosign_response::Answer::NotYet(_) => Some(CosignOutcome::NotYet),
            cosign_response::Answer::Differs(differs) => {
                let root = <[u8; 32]>::try_from(&differs.root[..]).ok()?;
                Some(CosignOutcome::Differs(NodeHash(root)))
            }
            cosign_response::Answer::Line(line) => NoteSignature::parse(&line)
                .ok()
                .map(CosignOutcome::Cosigned),
        }
    }
}

/// Describes why a handshake failed. Returns `None` if the peer is simply down.
fn refusal(node: u64, connection: &Connection, status: &Status) -> Option<String> {
    let tls_error = connection.tls_error.lock();
    match status.code() {
        Code::FailedPrecondition | Code::PermissionDenied => Some(format!(
            "node {node} rejected this node: {}",
            status.message()
        )),
        _ if tls_error.is_empty() => None,
        _ => Some(format!("rejected node {node}: {tls_error}")),
    }
}

fn is_disconnect(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        kind,
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

/// Checks whether a peer rejected this node because its ledger shows this node as removed.
fn reports_removal(status: &Status) -> bool {
    let details = status.get_error_details();
    details.error_info().is_some_and(|info| {
        info.domain == error_domain::CANDOR && info.reason == ErrorCode::PeerRefused.as_str()
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::cluster::identity::Identity;
    use crate::data::wal::{Limits, Wal};
    use crate::env::real::RealEnv;

    #[tokio::test]
    async fn an_unresponsive_peer_is_reconnected_and_its_pending_calls_fail() {
        let folder = tempfile::tempdir().unwrap();
        let env = RealEnv::open(folder.path()).unwrap();
        let (wal, _) = Wal::open(&env, "raft", Limits::default()).unwrap();
        let identity = Identity::start(&env, 1).unwrap();
        let own = Arc::new(HandshakeState::new(env.clone(), identity, None, wal).unwrap());

        // This listener accepts connections but never responds, like a partitioned machine.
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let peers = Peers::new(env, own);
        peers.set_addresses(BTreeMap::from([(2, address.clone())]));

        let long = Duration::from_hours(1);
        let waits = peers.forward(2, &address, ForwardRequest::default(), long);
        let requests = async {
            loop {
                let _ = peers.settle(2, 1, Duration::from_millis(50)).await;
            }
        };
        let accepts = async {
            let mut current = Vec::new();
            // Expect both connections, and one reconnect.
            while current.len() < 3 {
                current.push(silent.accept().await.unwrap());
            }
        };
        let both = async { tokio::join!(waits, accepts) };
        let (waited, ()) = tokio::select! {
            done = both => done,
            () = requests => unreachable!("the loop never ends"),
            () = tokio::time::sleep(Duration::from_mins(1)) => panic!("the connection was not closed"),
        };

        // A keepalive failure, which takes ten seconds, would give a different message.
        let ended = waited.unwrap_err();
        assert!(ended.message().contains("reconnecting"), "{ended:?}");
    }
}
