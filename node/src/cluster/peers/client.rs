//! The dialling side: one session per peer, kept while it works.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::{NodeId, TreeSize};
use candor_ledger::note::NoteSignature;
use candor_ledger::tree::NodeHash;
use candor_proto::error_domain;
use candor_proto::raft_v1::peer_service_client::PeerServiceClient;
use candor_proto::raft_v1::{
    CallRequest, ClockRequest, CosignRequest, ForwardRequest, HandshakeRequest, SettleRequest,
    SettleResponse, cosign_response,
};
use candor_proto::tls::{Stream, Tls, host_of};
use candor_proto::whole::Whole;
use hyper_util::rt::TokioIo;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Endpoint, Uri};
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

use super::talk::Talk;
use super::{Introductions, MESSAGE_LEN_MAX, Reports, WINDOW, lock};
use crate::commit::consensus::{PeerError, PeerTransport, RaftCall};
use crate::commit::sealer::{AskCosign, COSIGN_TIMEOUT, CosignAnswer};
use crate::env::Env;
use crate::error::ErrorCode;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A link that is silent for so long is asked whether it lives, and given up after as long again.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// A peer that has answered no prompt call for so long is dialled anew. The longer a cut has
/// lasted, the later TCP sends again; of a new connection it sends the first packet at once and
/// after a second.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Whom to ask.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// Its number.
    pub node: u64,
    /// Where it listens for peers; as the membership has it when `None`.
    pub address: Option<&'a str>,
}

impl Source<'_> {
    /// A member, at the address that the membership has.
    pub fn member(node: u64) -> Self {
        let address = None;
        Self { node, address }
    }
}

/// How this node gets to the others.
#[derive(Clone, Debug, Default)]
pub struct Route {
    /// Its certificate, and the authorities that it believes; `None` over plain text.
    pub tls: Option<Arc<Tls>>,
    /// Where nodes listen for their peers, whatever the membership says.
    pub moved: BTreeMap<u64, String>,
}

/// Calls to the other nodes.
#[derive(Clone)]
pub struct Peers<E: Env> {
    shared: Arc<SharedPeers<E>>,
}

struct SharedPeers<E: Env> {
    env: E,
    own: Arc<Introductions<E>>,
    route: Route,
    /// Where each node listens for its peers, kept current from the membership.
    addresses: Mutex<BTreeMap<u64, String>>,
    /// Keyed by node and lane: a heartbeat must not queue behind a large append.
    links: Mutex<BTreeMap<(u64, Lane), Link>>,
    reports: Reports,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Bulk,
    Prompt,
}

#[derive(Clone)]
struct Link {
    address: String,
    client: PeerServiceClient<Whole>,
    talk: Arc<Talk>,
    session: Arc<tokio::sync::Mutex<Option<Bytes>>>,
    /// When the peer last answered on it, or it was made.
    heard: Arc<Mutex<Instant>>,
    /// Its calls end with it.
    given_up: CancellationToken,
    /// Why a certificate kept it from opening, the last time.
    tls_problem: Arc<Mutex<String>>,
}

impl<E: Env> Peers<E> {
    /// Over plain text. Nobody is dialled before the first call.
    pub fn new(env: E, own: Arc<Introductions<E>>) -> Self {
        Self::by(env, own, Route::default())
    }

    /// By another way than over plain text to where the membership has each.
    pub fn by(env: E, own: Arc<Introductions<E>>, route: Route) -> Self {
        Self {
            shared: Arc::new(SharedPeers {
                env,
                own,
                route,
                addresses: Mutex::default(),
                links: Mutex::default(),
                reports: Reports::default(),
            }),
        }
    }

    /// Learns where each node listens for its peers.
    pub fn listen_at(&self, addresses: BTreeMap<u64, String>) {
        self.reports().retain(|node| addresses.contains_key(&node));
        *lock(&self.shared.addresses) = addresses;
    }

    /// What the last exchange with each peer brought.
    pub fn reports(&self) -> &Reports {
        &self.shared.reports
    }

    /// Where the configuration has a node, if the membership is out of date.
    pub fn moved_to(&self, node: u64) -> Option<&str> {
        self.shared.route.moved.get(&node).map(String::as_str)
    }

    /// A peer's wall clock in microseconds.
    pub async fn clock(&self, node: u64) -> Option<u64> {
        let answer = self
            .ask(
                Source::member(node),
                Lane::Prompt,
                Duration::from_secs(1),
                |mut client, session| async move { client.clock(ClockRequest { session }).await },
            )
            .await;
        let wall = answer.as_ref().ok().map(|reply| reply.wall_us);
        self.reports().set_answer(node, answer.ok());
        wall
    }

    /// Asks a peer to apply the log up to an index and write its marker.
    pub async fn settle(
        &self,
        node: u64,
        index: u64,
        timeout: Duration,
    ) -> Result<SettleResponse, Status> {
        self.ask(Source::member(node), Lane::Prompt, timeout, |mut client, session| async move {
            client.settle(SettleRequest { session, index }).await
        })
        .await
    }

    /// Sends a client's call on to the leader, whose peer address this is, and returns the encoded
    /// reply.
    pub async fn forward(
        &self,
        node: u64,
        address: &str,
        request: ForwardRequest,
        timeout: Duration,
    ) -> Result<Bytes, Status> {
        let address = Some(address);
        let to = Source { node, address };
        let reply = self
            .ask(to, Lane::Bulk, timeout, |mut client, session| {
                let mut request = Request::new(ForwardRequest {
                    session,
                    ..request.clone()
                });
                request.set_timeout(timeout);
                async move { client.forward(request).await }
            })
            .await?;
        Ok(reply.message)
    }

    /// One call in a session; a session the peer does not know is opened anew, once.
    pub(super) async fn ask<T, F>(
        &self,
        to: Source<'_>,
        lane: Lane,
        timeout: Duration,
        call: impl Fn(PeerServiceClient<Whole>, Bytes) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let Source { node, address } = to;
        let link = self.link(node, address, lane)?;
        let work = async {
            let session = self.session(node, &link, None).await?;
            match call(link.client.clone(), session.clone()).await {
                Err(status) if status.code() == Code::Unauthenticated => {
                    let session = self.session(node, &link, Some(&session)).await?;
                    call(link.client.clone(), session).await
                }
                other => other,
            }
        };
        tokio::select! {
            biased;
            result = work => {
                if result.as_ref().is_err_and(says_removed) {
                    self.shared.own.learn_removed();
                }
                if !matches!(&result, Err(status) if status.code() == Code::Unavailable) {
                    *lock(&link.heard) = self.shared.env.monotonic();
                }
                result.map(tonic::Response::into_inner)
            }
            () = link.given_up.cancelled() => {
                Err(Status::unavailable("the peer was silent, and is dialled anew"))
            }
            () = tokio::time::sleep(timeout) => {
                let silent = self.shared.env.monotonic() - *lock(&link.heard);
                if lane == Lane::Prompt && silent > SILENCE_MAX {
                    self.give_up(node);
                }
                Err(Status::deadline_exceeded("the peer did not answer in time"))
            }
        }
    }

    /// Ends both links to a node, and the calls on them; the next call dials.
    fn give_up(&self, node: u64) {
        let mut links = lock(&self.shared.links);
        for lane in [Lane::Bulk, Lane::Prompt] {
            if let Some(link) = links.remove(&(node, lane)) {
                link.given_up.cancel();
            }
        }
    }

    fn link(&self, node: u64, address: Option<&str>, lane: Lane) -> Result<Link, Status> {
        let address = self.moved_to(node).or(address);
        let address = match address {
            Some(address) => address.to_owned(),
            None => lock(&self.shared.addresses)
                .get(&node)
                .cloned()
                .ok_or_else(|| Status::unavailable(format!("node {node} has no known address")))?,
        };
        let mut links = lock(&self.shared.links);
        if let Some(link) = links
            .get(&(node, lane))
            .filter(|link| link.address == address)
        {
            return Ok(link.clone());
        }
        let link = self.dial(address)?;
        links.insert((node, lane), link.clone());
        Ok(link)
    }

    fn dial(&self, address: String) -> Result<Link, Status> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| Status::unavailable(format!("`{address}` is no address")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(2 * WINDOW);
        let tls_problem = Arc::default();
        let way = Arc::new(Way {
            env: self.shared.env.clone(),
            tls: self.shared.route.tls.clone(),
            problem: Arc::clone(&tls_problem),
        });
        let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let way = Arc::clone(&way);
            async move {
                let address = uri.authority().map_or("", |authority| authority.as_str());
                way.connect(address).await.map(TokioIo::new)
            }
        }));
        let talk = Arc::new(Talk::on(channel.clone()));
        let client = PeerServiceClient::new(Whole(channel))
            .max_decoding_message_size(MESSAGE_LEN_MAX)
            .max_encoding_message_size(MESSAGE_LEN_MAX);
        Ok(Link {
            address,
            client,
            talk,
            session: Arc::default(),
            heard: Arc::new(Mutex::new(self.shared.env.monotonic())),
            given_up: CancellationToken::new(),
            tls_problem,
        })
    }

    /// The link's session, opened when there is none or when `stale` is what it has.
    async fn session(
        &self,
        node: u64,
        link: &Link,
        stale: Option<&Bytes>,
    ) -> Result<Bytes, Status> {
        let mut held = link.session.lock().await;
        if let Some(session) = held.as_ref().filter(|session| Some(*session) != stale) {
            return Ok(session.clone());
        }
        *held = None;
        let request = HandshakeRequest {
            hello: Some(self.shared.own.hello()),
            to: node,
        };
        let reply = link.client.clone().handshake(Request::new(request)).await;
        let reply = reply
            .inspect_err(|status| {
                let problem = refusal(node, link, status);
                self.reports().set_refusal(node, problem);
            })?
            .into_inner();
        let hello = reply.hello.unwrap_or_default();
        let admitted = self.shared.own.admit(&hello, Some(node));
        let problem = admitted
            .err()
            .map(|why| format!("node {node} is refused: {why}"));
        self.reports().set_refusal(node, problem.clone());
        if let Some(problem) = problem {
            return Err(Status::failed_precondition(problem));
        }
        *held = Some(reply.session.clone());
        Ok(reply.session)
    }
}

/// How a link is opened, again and again.
struct Way<E: Env> {
    env: E,
    tls: Option<Arc<Tls>>,
    /// Why a certificate kept it from opening, the last time.
    problem: Arc<Mutex<String>>,
}

impl<E: Env> Way<E> {
    async fn connect(&self, address: &str) -> io::Result<Stream<E::Stream>> {
        let connected = self.env.connect(address).await;
        let stream = connected.inspect_err(|_| lock(&self.problem).clear())?;
        let Some(tls) = &self.tls else {
            return Ok(Stream::Plain(stream));
        };
        let secured = tls.connect(host_of(address), stream).await;
        // One that says no word has ended, or is cut off.
        let refused = secured.as_ref().err();
        let refused = refused.filter(|problem| !is_silence(problem.kind()));
        let problem = refused.map(ToString::to_string).unwrap_or_default();
        // Dialled several times a second, and said once.
        let former = std::mem::replace(&mut *lock(&self.problem), problem.clone());
        if !problem.is_empty() && problem != former {
            tracing::error!(address, problem, "a peer cannot be trusted");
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
            _ => Lane::Prompt,
        };
        let address = Some(super::addresses(address).0);
        let own = self.shared.own.identity().node_id;
        let asked = async {
            let talk = match kind {
                RaftCall::Append => Some(self.link(to, address, lane)?.talk),
                _ => None,
            };
            let to = Source { node: to, address };
            self.ask(to, lane, timeout, |mut client, session| {
                let request = CallRequest {
                    session,
                    kind: i32::from(u8::from(kind)),
                    from: own,
                    body: body.clone(),
                };
                let talk = talk.as_ref();
                async move {
                    if let Some(talk) = talk
                        && let Some(answer) = talk.ask(&request).await?
                    {
                        return Ok(answer);
                    }
                    client.call(request).await
                }
            })
            .await
        };
        asked
            .await
            .map(|reply| reply.body)
            .map_err(|status| match status.code() {
                Code::DeadlineExceeded => PeerError::Timeout(timeout),
                Code::Unavailable => PeerError::Unreachable(status.message().to_owned()),
                _ => PeerError::Refused(status.message().to_owned()),
            })
    }
}

impl<E: Env> AskCosign for Peers<E> {
    async fn cosign(&self, member: NodeId, size: TreeSize, root: NodeHash) -> Option<CosignAnswer> {
        let reply = self
            .ask(
                Source::member(member.0),
                Lane::Prompt,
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
        match reply.answer? {
            cosign_response::Answer::NotYet(_) => Some(CosignAnswer::NotYet),
            cosign_response::Answer::Differs(differs) => {
                let root = <[u8; 32]>::try_from(&differs.root[..]).ok()?;
                Some(CosignAnswer::Differs(NodeHash(root)))
            }
            cosign_response::Answer::Line(line) => {
                NoteSignature::parse(&line).ok().map(CosignAnswer::Cosigned)
            }
        }
    }
}

/// Why a handshake failed, unless the peer is simply down.
fn refusal(node: u64, link: &Link, status: &Status) -> Option<String> {
    let tls_problem = lock(&link.tls_problem);
    match status.code() {
        Code::FailedPrecondition | Code::PermissionDenied => Some(format!(
            "node {node} refused this node: {}",
            status.message()
        )),
        _ if tls_problem.is_empty() => None,
        _ => Some(format!("node {node} is refused: {tls_problem}")),
    }
}

fn is_silence(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        kind,
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

/// Whether a peer refuses this node because the ledger there names it no more.
fn says_removed(status: &Status) -> bool {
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
    async fn a_peer_that_stays_silent_is_dialled_anew_and_what_waits_for_it_ends() {
        let folder = tempfile::tempdir().unwrap();
        let env = RealEnv::open(folder.path()).unwrap();
        let (wal, _) = Wal::open(&env, "raft", Limits::default()).unwrap();
        let identity = Identity::start(&env, 1).unwrap();
        let own = Arc::new(Introductions::new(env.clone(), identity, None, wal).unwrap());
        // It accepts and says nothing, like a machine behind a cut.
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let peers = Peers::new(env, own);
        peers.listen_at(BTreeMap::from([(2, address.clone())]));

        let long = Duration::from_hours(1);
        let waits = peers.forward(2, &address, ForwardRequest::default(), long);
        let asks = async {
            loop {
                let _ = peers.settle(2, 1, Duration::from_millis(50)).await;
            }
        };
        let accepts = async {
            let mut held = Vec::new();
            // Both links, and one of them once more.
            while held.len() < 3 {
                held.push(silent.accept().await.unwrap());
            }
        };
        let both = async { tokio::join!(waits, accepts) };
        let (waited, ()) = tokio::select! {
            done = both => done,
            () = asks => unreachable!("it asks for ever"),
            () = tokio::time::sleep(Duration::from_mins(1)) => panic!("it is not given up"),
        };
        // A connection that died, which takes ten seconds, would say otherwise.
        let ended = waited.unwrap_err();
        assert!(ended.message().contains("dialled anew"), "{ended:?}");
    }
}
