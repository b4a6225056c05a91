//! Membership, and the few things an operator may ask of a node.
//!
//! The ledger names a member before Raft gives it a vote and stops naming it after Raft took the
//! vote away, so that the members whose cosignatures count are never fewer than the voters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::canonical::Value;
use candor_ledger::entry::{Genesis, Member, MemberChange, RulesChange};
use candor_ledger::ids::{NodeId, Seq};
use candor_ledger::rules::{
    self, Admin, Change, Item, LogState, Outcome, RULES_NEWEST, RULES_V1, Stamp, ViewError,
};
use candor_proto::error_metadata;
use candor_proto::tls::Tls;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::cluster::genesis::StoredGenesis;
use crate::cluster::invitation::Invitation;
use crate::cluster::keys::{COSIGNER_KEY_PATH, Keys, LOG_KEY_PATH};
use crate::cluster::peers::{Introductions, Peers, Settled, address_text, addresses};
use crate::commit::applied::Replica;
use crate::commit::apply::LedgerMachine;
use crate::commit::clock_step::{Reading, StepGuard};
use crate::commit::command::{Batch, Command};
use crate::commit::consensus::{ChangeError, Consensus, Leadership, Peer, Status};
use crate::commit::markers::MarkerRequest;
use crate::commit::outcome;
use crate::commit::proposer::Proposer;
use crate::commit::shelf::Shelf;
use crate::data::wal::Wal;
use crate::env::{Disk, Env};
use crate::error::{ApiError, ErrorCode};
use crate::metrics::Metrics;

/// Longest wait for a node to write its marker.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest wait of a question until a new leader has applied what was acknowledged before.
const TAKE_OVER_MAX: Duration = Duration::from_secs(1);
/// A learner may be promoted when it lacks at most this many log entries.
const PROMOTE_LAG_MAX: u64 = 64;

/// A node among the others: what operators, peers and its own watches work with.
pub struct Cluster<E: Env> {
    /// The node's seams.
    pub env: E,
    /// Who this node is.
    pub own: OwnNode<E>,
    /// The other nodes.
    pub peers: Peers<E>,
    /// Raft.
    pub consensus: Consensus<LedgerMachine<E>>,
    /// The Raft log on disk.
    pub log: RaftLog<E::Disk>,
    /// The way to the ledger.
    pub proposer: Proposer,
    /// The ledger as applied here.
    pub ledger: Replica<E::Disk>,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Notices steps of the wall clock.
    pub step_guard: Mutex<StepGuard>,
    /// Set until the erasures and revocations that a restore brought along are in force.
    pub is_restoring: AtomicBool,
}

/// Who this node is, and what it may sign.
pub struct OwnNode<E: Env> {
    /// Its number.
    pub node: NodeId,
    /// Where it is reached: by peers, by clients.
    pub addresses: (String, String),
    /// Its certificate, and the authorities that it believes; `None` on loopback alone.
    pub tls: Option<Arc<Tls>>,
    /// Secret keys.
    pub keys: Keys,
    /// The stored genesis body.
    pub genesis: watch::Sender<Option<Arc<Genesis>>>,
    /// Identity and what is remembered of peers.
    pub introductions: Arc<Introductions<E>>,
    /// The members that its operator named when it joined.
    pub invitation: Invitation,
}

/// The Raft log on disk, and what stands for the part that is purged.
pub struct RaftLog<D: Disk> {
    /// Its files.
    pub wal: Wal<D>,
    /// Snapshots offered and received.
    pub shelf: Shelf,
    /// Asks the marker lane.
    pub markers: mpsc::Sender<MarkerRequest>,
}

/// A member as an operator sees it.
#[derive(Clone, Debug)]
pub struct NewMember {
    /// Its number.
    pub node: NodeId,
    /// `host:port` for peers.
    pub peer_address: String,
    /// `host:port` for clients.
    pub client_address: String,
    /// Its raw Ed25519 cosigner key.
    pub cosigner: [u8; 32],
}

impl<E: Env> Cluster<E> {
    /// Whether the ledger has named this node and names it no more: it was removed for ever.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn has_removed(&self, node: NodeId) -> Result<bool, ViewError> {
        let log = rules::log(&*self.ledger.state.read())?;
        Ok(log.is_some_and(|log| node <= log.node_max && !names(&log, node)))
    }

    /// The file of a key that is not the one which the ledger names, so that nothing is sealed under
    /// this node. Before there is a ledger, or where its state cannot be read, nothing speaks
    /// against its keys.
    pub fn foreign_key(&self) -> Option<&'static str> {
        let log = rules::log(&*self.ledger.state.read()).ok()??;
        let held = self.own.keys.log.as_ref().map(|keys| keys.key_set().id());
        if held != Some(log.keyset.id) {
            return Some(LOG_KEY_PATH);
        }
        let mut members = log.members.iter();
        let own = members.find(|member| member.node == self.own.node)?;
        let held = self.own.keys.cosigner.as_ref();
        (held.map(|key| key.public().key) != Some(own.cosigner)).then_some(COSIGNER_KEY_PATH)
    }

    /// Whether this node holds the keys that the ledger names.
    pub fn signs(&self) -> bool {
        self.foreign_key().is_none()
    }

    /// The step of the wall clock that nobody has accepted, in milliseconds.
    pub fn check_clock(&self, now: Reading) -> Option<i64> {
        let applying = *self.ledger.applying.borrow();
        let ledger_time = (applying.size.0 > 0).then_some(applying.time);
        let mut guard = self
            .step_guard
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        guard.check(now, ledger_time)
    }

    /// Trusts the wall clock as it is now; returns the step that this accepts, in milliseconds.
    pub fn accept_clock(&self) -> Option<i64> {
        let mut guard = self
            .step_guard
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        guard.accept(Reading::now(&self.env))
    }

    /// Stores the genesis body and binds the folder to the cluster, durably.
    ///
    /// # Errors
    /// `BOOTSTRAP_REFUSED`; nothing was changed.
    pub fn prepare_genesis(&self, bytes: &[u8]) -> Result<[u8; 32], ApiError> {
        let refused = |problem: String| ApiError::new(ErrorCode::BootstrapRefused, problem);
        let stored = StoredGenesis::prepare(&self.env, bytes, self.own.node, &self.own.keys)
            .map_err(|problem| refused(problem.to_string()))?;
        self.own
            .introductions
            .bind(
                &stored.body.cluster_id.to_string(),
                &stored.body.origin,
                stored.digest,
            )
            .map_err(|problem| refused(problem.to_string()))?;
        self.own
            .genesis
            .send_replace(Some(Arc::clone(&stored.body)));
        Ok(stored.digest)
    }

    /// The stored genesis body, as it is hashed; empty before there is one.
    pub fn genesis_bytes(&self) -> Bytes {
        let genesis = self.own.genesis.borrow();
        genesis.as_ref().map_or_else(Bytes::new, |body| {
            Value::Object(body.to_object()).to_bytes().into()
        })
    }

    /// Starts Raft among the members that genesis names.
    pub async fn initialize(
        &self,
        members: &[NewMember],
        digest: [u8; 32],
    ) -> Result<String, ApiError> {
        let refused = |problem: String| ApiError::new(ErrorCode::BootstrapRefused, problem);
        if self.own.introductions.genesis_digest() != Some(digest) {
            return Err(refused("this node has not stored that genesis".to_owned()));
        }
        let genesis = self.own.genesis.borrow().clone();
        let genesis = genesis.ok_or_else(|| refused("no genesis is stored".to_owned()))?;
        let named: BTreeSet<NodeId> = genesis.members.iter().map(|member| member.node).collect();
        let given: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
        if named != given {
            return Err(refused(format!(
                "genesis names the members {named:?}, not {given:?}"
            )));
        }
        let peers: BTreeMap<u64, Peer> = members
            .iter()
            .map(|member| (member.node.0, peer(member)))
            .collect();
        match self.consensus.initialize(peers).await {
            // A repeated init finds its own work done.
            Ok(()) | Err(ChangeError::AlreadyInitialized) => Ok(genesis.cluster_id.to_string()),
            Err(problem) => Err(refused(problem.to_string())),
        }
    }

    /// Adds a node as a learner whose cosignature counts from its entry on.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED`, or what a submission may end with.
    pub async fn add(&self, actor: &str, member: NewMember) -> Result<Option<Seq>, ApiError> {
        let seq = self.join(actor, &member).await?;
        let added = self
            .consensus
            .add_learner(member.node.0, peer(&member))
            .await;
        added.map_err(|problem| self.change_refused(&problem))?;
        Ok(seq)
    }

    /// Has the ledger name a member, if it does not yet.
    pub(super) async fn join(
        &self,
        actor: &str,
        member: &NewMember,
    ) -> Result<Option<Seq>, ApiError> {
        self.need_leader()?;
        let joining = Member {
            node: member.node,
            cosigner: member.cosigner,
        };
        if let Some(log) = rules::log(&*self.ledger.state.read())?
            && joining.node <= log.node_max
            && !log.members.contains(&joining)
        {
            let problem = format!(
                "number {} was given out before, and is never used again: start the new node with \
                 an empty folder and a number above {}",
                joining.node, log.node_max
            );
            return Err(ApiError::new(ErrorCode::MembershipRefused, problem));
        }
        self.record(actor, MemberChange::Join(joining)).await
    }

    /// Has all members reach one of them at other addresses. It is the same node: a handshake refuses any
    /// other there.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED` for a node that is no member.
    pub async fn relocate(&self, member: NewMember) -> Result<(), ApiError> {
        self.need_leader()?;
        let id = member.node.0;
        if !self.consensus.status().peers.contains_key(&id) {
            return Err(no_node(id));
        }
        let log = rules::log(&*self.ledger.state.read())?;
        let is_same = log.is_none_or(|log| {
            let known = log.members.iter().find(|known| known.node == member.node);
            known.is_none_or(|known| known.cosigner == member.cosigner)
        });
        if !is_same {
            let problem =
                format!("another node answers there under the number {id}: its keys differ");
            return Err(ApiError::new(ErrorCode::MembershipRefused, problem));
        }
        let moved = self.consensus.move_member(id, peer(&member)).await;
        moved.map_err(|problem| self.change_refused(&problem))?;
        Ok(())
    }

    /// Gives a learner that has caught up its vote.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED` while it lags.
    pub async fn promote(&self, node: u64) -> Result<BTreeSet<u64>, ApiError> {
        self.need_leader()?;
        let status = self.consensus.status();
        let Some(peer) = status.peers.get(&node) else {
            return Err(no_node(node));
        };
        let matched = peer.matched.map_or(0, |at| at.index);
        let lag = status.last_log.unwrap_or(0).saturating_sub(matched);
        if lag > PROMOTE_LAG_MAX {
            let problem = format!("node {node} still lacks {lag} log entries");
            return Err(ApiError::new(ErrorCode::MembershipRefused, problem).with("lag", lag));
        }
        let changed = self.consensus.promote(BTreeSet::from([node])).await;
        changed.map_err(|problem| self.change_refused(&problem))?;
        Ok(self.consensus.status().voters)
    }

    /// Takes a node's vote and then its place in the ledger, for ever.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED`, or what a submission may end with.
    pub async fn remove(
        &self,
        actor: &str,
        node: u64,
    ) -> Result<(Option<Seq>, BTreeSet<u64>), ApiError> {
        self.need_leader()?;
        if node == self.own.node.0 {
            let problem = "this node leads; transfer leadership first";
            return Err(ApiError::new(ErrorCode::MembershipRefused, problem));
        }
        let is_member = self.consensus.status().peers.contains_key(&node);
        if !is_member && !self.has_named(NodeId(node))? {
            return Err(no_node(node));
        }
        match self.consensus.remove(node).await {
            // A repeated removal goes on with the ledger's half.
            Ok(_) | Err(ChangeError::UnknownMember(_)) => {}
            Err(problem) => return Err(self.change_refused(&problem)),
        }
        let seq = self
            .record(actor, MemberChange::Leave(NodeId(node)))
            .await?;
        Ok((seq, self.consensus.status().voters))
    }

    /// Goes on under the newest rules that this program knows, if every member knows them.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED`, or what a submission may end with.
    pub async fn upgrade_rules(&self, actor: &str) -> Result<(u32, Option<Seq>), ApiError> {
        self.need_leader()?;
        for node in self.consensus.status().peers.into_keys() {
            let known = match node {
                own if own == self.own.node.0 => Some(RULES_NEWEST),
                other => self.peers.rules(other).await,
            };
            let problem = match known {
                Some(known) if known >= RULES_NEWEST => continue,
                Some(_) => format!("node {node} runs an older program: upgrade it first"),
                None => format!("node {node} does not answer, so nobody knows what it can follow"),
            };
            return Err(ApiError::new(ErrorCode::MembershipRefused, problem));
        }
        let change = Change::Rules(RulesChange {
            rules: RULES_NEWEST,
        });
        Ok((RULES_NEWEST, self.change_log(actor, change).await?))
    }

    /// Hands leadership to `to`, or to the voter that is furthest of those that can lead, and waits
    /// until another leads.
    ///
    /// # Errors
    /// `MEMBERSHIP_REFUSED` when none can; `NO_LEADER` when nobody took over before the deadline.
    pub async fn transfer(&self, to: u64, deadline: Instant) -> Result<(u64, u64), ApiError> {
        self.need_leader()?;
        let status = self.consensus.status();
        if to == self.own.node.0 {
            return Ok((to, status.term));
        }
        let to = match to {
            0 => self.successor(&status).await.ok_or_else(|| {
                let problem = "no other voter can lead now";
                ApiError::new(ErrorCode::MembershipRefused, problem)
            })?,
            to if self.peers.can_lead(to).await == Some(false) => {
                let problem = format!("node {to} cannot lead now: see its trouble in the status");
                return Err(ApiError::new(ErrorCode::MembershipRefused, problem));
            }
            to => to,
        };
        self.consensus
            .transfer_leader(to)
            .await
            .map_err(|problem| self.change_refused(&problem))?;
        let taken_over = self.other_leader(self.own.node.0);
        if let Ok(Some(taken_over)) = tokio::time::timeout_at(deadline, taken_over).await {
            return Ok(taken_over);
        }
        Err(ApiError::new(
            ErrorCode::NoLeader,
            "nobody has taken over yet",
        ))
    }

    /// The voter that is furthest of those that say they can lead.
    async fn successor(&self, status: &Status) -> Option<u64> {
        let others = status.voters.iter().copied();
        let mut others: Vec<u64> = others.filter(|voter| *voter != self.own.node.0).collect();
        let matched = |voter: &u64| status.peers.get(voter).and_then(|peer| peer.matched);
        others.sort_by_key(|voter| std::cmp::Reverse(matched(voter)));
        for voter in others {
            if self.peers.can_lead(voter).await == Some(true) {
                return Some(voter);
            }
        }
        None
    }

    /// Brings every member to one log index with its marker there.
    ///
    /// # Errors
    /// `NOT_LEADER`; `NOT_SEALED` when the last group is not sealed before the deadline.
    pub async fn settle_all(
        &self,
        deadline: Instant,
    ) -> Result<Vec<(u64, Result<Settled, String>)>, ApiError> {
        self.need_leader()?;
        let mut applying = self.ledger.applying.clone();
        let quiet =
            applying.wait_for(|now| now.waiting_seal().is_none() && !now.unsealed_entries());
        if !matches!(tokio::time::timeout_at(deadline, quiet).await, Ok(Ok(_))) {
            let problem = "entries were still being written and sealed at the deadline";
            return Err(ApiError::new(ErrorCode::NotSealed, problem));
        }
        let index = self.boundary().await?;
        let members: BTreeSet<u64> = self.consensus.status().peers.into_keys().collect();
        let left = deadline.saturating_duration_since(self.env.monotonic());
        let asks = members.into_iter().map(|member| async move {
            let result = if member == self.own.node.0 {
                self.settle(index)
                    .await
                    .map_err(|problem| problem.to_string())
            } else {
                let reply = self
                    .peers
                    .settle(member, index, left.min(SETTLE_TIMEOUT))
                    .await;
                reply
                    .map_err(|status| status.message().to_owned())
                    .map(|reply| Settled {
                        applied_index: reply.applied_index,
                        ledger_size: reply.ledger_size,
                        head: <[u8; 32]>::try_from(&reply.head[..]).unwrap_or_default(),
                        sealed_size: reply.sealed_size,
                    })
            };
            (member, result)
        });
        Ok(futures::future::join_all(asks).await)
    }

    /// An empty command: it changes nothing and makes every node offer a marker at its index.
    async fn boundary(&self) -> Result<u64, ApiError> {
        let Leadership::Leader { term, .. } = *self.consensus.leadership().borrow() else {
            return Err(ApiError::new(ErrorCode::NoLeader, "leadership is changing"));
        };
        let stamp = Stamp {
            time: self.env.wall(),
            seed: [0; 32],
            rules: RULES_V1,
        };
        let batch = Batch {
            stamp,
            closes: false,
            items: Vec::new(),
        };
        let proposed = self
            .consensus
            .propose(Command::Batch(batch).encode(), term)
            .await;
        proposed.map(|done| done.at.index).map_err(|problem| {
            ApiError::new(
                ErrorCode::NoLeader,
                format!("nothing can be proposed: {problem}"),
            )
        })
    }

    /// Applies up to an index and writes the marker there.
    pub async fn settle(&self, index: u64) -> Result<Settled, ApiError> {
        let late = || {
            ApiError::new(
                ErrorCode::DeadlinePassed,
                "the marker was not written in time",
            )
        };
        let work = async {
            let mut applying = self.ledger.applying.clone();
            applying
                .wait_for(|now| now.index >= index)
                .await
                .map_err(|_| late())?;
            let (reply, written) = oneshot::channel();
            self.log
                .markers
                .send(MarkerRequest::At { index, reply })
                .await
                .map_err(|_| late())?;
            written.await.map_err(|_| late())
        };
        let applied_index = tokio::time::timeout(SETTLE_TIMEOUT, work)
            .await
            .map_err(|_| late())??;
        Ok(Settled {
            applied_index,
            ledger_size: self.ledger.reader.size().0,
            head: self.ledger.reader.head().0,
            sealed_size: self.ledger.applying.borrow().sealed.0,
        })
    }

    /// Peer and client address of every member, from the membership.
    pub fn addresses(&self) -> BTreeMap<u64, (String, String)> {
        let peers = self.consensus.status().peers;
        let split = |text: &str| {
            let (peer, client) = addresses(text);
            (peer.to_owned(), client.to_owned())
        };
        peers
            .into_iter()
            .map(|(id, peer)| (id, split(&peer.address)))
            .collect()
    }

    /// Tells the calls to peers where each member listens, as this node knows it now.
    pub fn know_addresses(&self) {
        let addresses = self.addresses().into_iter();
        let listening = addresses.map(|(id, (peer, _))| (id, peer));
        self.peers.listen_at(listening.collect());
    }

    /// Peer and client address of one member; `None` as long as this node has not heard of it.
    pub fn address(&self, node: u64) -> Option<(String, String)> {
        self.addresses().remove(&node)
    }

    /// Who leads and in which term, once this node hears of another leader than `than`; `None` when
    /// consensus ends before.
    pub async fn other_leader(&self, than: u64) -> Option<(u64, u64)> {
        let mut leadership = self.consensus.leadership();
        loop {
            let now = match *leadership.borrow_and_update() {
                Leadership::None => None,
                Leadership::Follower { term, leader, .. } => Some((leader, term)),
                Leadership::Leader { term, .. } => Some((self.own.node.0, term)),
            };
            if let Some(other) = now.filter(|(leader, _)| *leader != than) {
                return Some(other);
            }
            leadership.changed().await.ok()?;
        }
    }

    /// Whether this number was ever given out.
    fn has_named(&self, node: NodeId) -> Result<bool, ViewError> {
        let log = rules::log(&*self.ledger.state.read())?;
        Ok(log.is_none_or(|log| node <= log.node_max))
    }

    /// `None`: the ledger says so already.
    async fn record(&self, actor: &str, change: MemberChange) -> Result<Option<Seq>, ApiError> {
        self.change_log(actor, Change::Member(change)).await
    }

    /// As [`Cluster::record`], of any change.
    async fn change_log(&self, actor: &str, change: Change) -> Result<Option<Seq>, ApiError> {
        let admin = Admin {
            actor: actor.to_owned(),
            request_id: None,
            change,
        };
        let applied = self
            .proposer
            .submit(Item::Admin(Box::new(admin)), None)
            .await?;
        match applied.outcome {
            Outcome::Done { seq } => Ok(seq),
            Outcome::ChangeRefused(problem) => Err(ApiError::new(
                ErrorCode::MembershipRefused,
                problem.to_string(),
            )),
            other => {
                let problem = format!("the ledger answers `{}`", outcome::name(&other));
                Err(ApiError::new(ErrorCode::MembershipRefused, problem))
            }
        }
    }

    /// # Errors
    /// `NOT_LEADER` or `NO_LEADER` on a node that does not lead.
    pub fn need_leader(&self) -> Result<(), ApiError> {
        let status = self.consensus.status();
        match status.leader {
            Some(leader) if leader == self.own.node.0 => Ok(()),
            Some(leader) => {
                let error = ApiError::new(ErrorCode::NotLeader, "this node does not lead");
                let error = error.with(error_metadata::LEADER_ID, leader);
                Err(match status.peers.get(&leader) {
                    Some(peer) => {
                        error.with(error_metadata::LEADER_ADDRESS, addresses(&peer.address).1)
                    }
                    None => error,
                })
            }
            None => Err(ApiError::new(
                ErrorCode::NoLeader,
                "no leader is known here",
            )),
        }
    }

    /// Before an answer that has to hold all that anybody was told is recorded: the leader has applied it, while
    /// another node may lack the newest entries. Where nobody is known to lead, each node tells what it has, and its
    /// checkpoint shows how old that is.
    ///
    /// # Errors
    /// `NOT_LEADER`: ask the leader instead.
    pub async fn need_newest(&self) -> Result<(), ApiError> {
        match self.need_ready_leader().await {
            Err(error) if error.code == ErrorCode::NotLeader => Err(error),
            _ => Ok(()),
        }
    }

    /// Goes on only where this node leads and has applied all entries of earlier terms.
    ///
    /// # Errors
    /// `NOT_LEADER` or `NO_LEADER`.
    pub(crate) async fn need_ready_leader(&self) -> Result<(), ApiError> {
        self.need_leader()?;
        // Whoever has just been elected first applies what its predecessor acknowledged.
        let mut leadership = self.consensus.leadership();
        let applied =
            leadership.wait_for(|now| !matches!(now, Leadership::Leader { since: None, .. }));
        // A majority that is gone again never lets it.
        if tokio::time::timeout(TAKE_OVER_MAX, applied).await.is_err() {
            return Err(ApiError::new(ErrorCode::NoLeader, "leadership is changing"));
        }
        self.need_leader()
    }

    fn change_refused(&self, problem: &ChangeError) -> ApiError {
        match problem {
            ChangeError::NotLeader { .. } => match self.need_leader() {
                Err(error) => error,
                Ok(()) => ApiError::new(ErrorCode::NoLeader, "leadership is changing"),
            },
            ChangeError::NoQuorum => ApiError::new(ErrorCode::NoLeader, problem.to_string()),
            ChangeError::Unknown => ApiError::new(ErrorCode::OutcomeUnknown, problem.to_string()),
            ChangeError::Stopped => ApiError::new(ErrorCode::ShuttingDown, problem.to_string()),
            other => ApiError::new(ErrorCode::MembershipRefused, other.to_string()),
        }
    }
}

fn no_node(node: u64) -> ApiError {
    let problem = format!("this cluster has no node {node}");
    ApiError::new(ErrorCode::MembershipRefused, problem)
}

fn names(log: &LogState, node: NodeId) -> bool {
    log.members.iter().any(|member| member.node == node)
}

fn peer(member: &NewMember) -> Peer {
    Peer {
        address: address_text(&member.peer_address, &member.client_address),
    }
}
