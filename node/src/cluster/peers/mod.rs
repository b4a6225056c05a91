//! The protocol between nodes: handshakes, sessions and the calls made in them.
//!
//! A handshake verifies that both nodes belong to the same cluster and that neither has lost data
//! (INV-1): a wiped, cloned or rolled-back data directory is rejected under its old ID. Every call
//! names its session, which lasts until the process that issued it exits.

mod admission;
mod append_stream;
mod capabilities;
mod client;
mod files;
mod missing_values;
mod progress;
mod reports;
mod service;
mod sessions;

pub use admission::ClaimedMember;
pub use client::{Peers, Route, Source};
pub use files::{FETCH_TIMEOUT, PAGE_BYTES, Page, VALUES_MAX, ValueKey};
pub use reports::Reports;
pub(crate) use service::PeerApi;
pub(crate) use sessions::reject_client;
pub use sessions::{PeerHandler, Settled};

use std::sync::Arc;

use bytes::Bytes;
use candor_proto::raft_v1::{Hello, LogPosition};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cluster::identity::{
    BOOT_IDS_MAX, Identity, IdentityError, KnownPeers, LogMark, PeerRefused, RANDOM_ID_LEN,
    SeenBoots,
};
use crate::cluster::keys::store::KeyStore;
use crate::cluster::new_member::Joining;
use crate::commit::consensus::{Status, last_on_disk};
use crate::data::position::LogPos;
use crate::data::wal::Wal;
use crate::env::Env;

/// The version of the peer protocol. Other versions are rejected.
pub const PROTOCOL: u32 = 1;
/// Largest message between nodes: the largest command and its framing.
pub const MESSAGE_LEN_MAX: usize = 18 << 20;
/// The HTTP/2 flow control window of one call. A connection's window is twice as large.
pub(crate) const WINDOW: u32 = 4 << 20;

/// What this node is to others: its identity, its log keys, and its record of its peers, which
/// handshakes use.
pub struct HandshakeState<E: Env> {
    env: E,
    wal: Wal<E::Disk>,
    /// Held briefly: read for a hello, and written by a handshake or a marker.
    inner: Mutex<IdentityState>,
    /// Becomes true, permanently, when this node learns that it was removed.
    removed: watch::Sender<bool>,
    pub(crate) key_store: Arc<KeyStore>,
    /// The learner that this node has added as the leader, and that the ledger does not list yet.
    pub(crate) joining: Mutex<Option<Joining>>,
}

struct IdentityState {
    identity: Identity,
    genesis_digest: Option<[u8; 32]>,
    known_peers: KnownPeers,
    seen: SeenBoots,
}

/// The reason why a peer's hello is rejected.
#[derive(Debug, thiserror::Error)]
pub enum HelloRefused {
    /// The peer uses another protocol version.
    #[error("unsupported protocol version {found}, expected {PROTOCOL}")]
    Protocol {
        /// The peer's version.
        found: u32,
    },
    /// The peer belongs to another cluster.
    #[error("the peer belongs to another cluster or genesis")]
    Foreign,
    /// A different node responded than the one that was dialled.
    #[error("expected node {expected}, but node {found} responded")]
    Other {
        /// The node that responded.
        found: u64,
        /// The node that was dialled.
        expected: u64,
    },
    /// The hello has invalid fields.
    #[error("malformed hello")]
    Malformed,
    /// The peer has lost data.
    #[error(transparent)]
    Memory(#[from] PeerRefused),
    /// This node's record of its peers could not be stored.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

impl<E: Env> HandshakeState<E> {
    /// Loads the state from the data directory.
    pub fn new(
        env: E,
        identity: Identity,
        genesis_digest: Option<[u8; 32]>,
        wal: Wal<E::Disk>,
    ) -> Result<Self, IdentityError> {
        let known_peers = KnownPeers::load(&env, &identity)?;
        let inner = IdentityState {
            identity,
            genesis_digest,
            known_peers,
            seen: SeenBoots::load(env.disk()).unwrap_or_default(),
        };
        Ok(Self {
            env,
            wal,
            inner: Mutex::new(inner),
            removed: watch::Sender::new(false),
            key_store: Arc::default(),
            joining: Mutex::default(),
        })
    }

    /// Subscribes to whether this node is known to have been removed.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Checks whether this node is known to have been removed, which makes its data stale.
    pub fn is_removed(&self) -> bool {
        *self.removed.borrow()
    }

    /// Records that this node has been removed, according to the local ledger or a peer's.
    pub(crate) fn mark_removed(&self) {
        let is_new = |removed: &mut bool| !std::mem::replace(removed, true);
        self.removed.send_if_modified(is_new);
    }

    /// Binds the data directory to a cluster once the genesis is stored.
    ///
    /// # Errors
    /// If the directory belongs to another cluster, or the disk fails.
    pub fn bind(
        &self,
        cluster_id: &str,
        origin: &str,
        genesis_digest: [u8; 32],
    ) -> Result<(), IdentityError> {
        let mut inner = self.inner.lock();
        inner.identity.bind(&self.env, cluster_id, origin)?;
        inner.genesis_digest = Some(genesis_digest);
        Ok(())
    }

    /// Returns a copy of the node's identity.
    pub fn identity(&self) -> Identity {
        self.inner.lock().identity.clone()
    }

    /// Digest of the stored genesis body.
    pub fn genesis_digest(&self) -> Option<[u8; 32]> {
        self.inner.lock().genesis_digest
    }

    /// Durably records what the peers have acknowledged. Called at each marker. Only committed
    /// entries count, because an acknowledged tail beyond them may still be replaced.
    pub(crate) fn record_acknowledged(&self, status: &Status) {
        let Some(committed) = status.committed else {
            return;
        };

        let mut inner = self.inner.lock();
        let before = inner.known_peers.clone();
        for (node, peer) in &status.peers {
            if *node != status.node
                && let Some(matched) = peer.matched
            {
                let LogPos { term, index, .. } = matched.min(committed);
                inner
                    .known_peers
                    .acknowledged(*node, LogMark { term, index });
            }
        }

        if inner.known_peers == before {
            return;
        }
        if let Err(error) = inner.known_peers.save(&self.env) {
            tracing::warn!(problem = %error, "cannot store the peers' acknowledged log positions");
        }
    }

    /// Builds this node's hello message.
    pub fn hello(&self) -> Hello {
        let inner = self.inner.lock();
        let identity = &inner.identity;
        let decode_hex = |hex_text: &String| Bytes::from(hex::decode(hex_text).unwrap_or_default());

        // If the log cannot be read, claim nothing. The peer then rejects this node, which is safe.
        let last_log = last_on_disk(&self.wal).unwrap_or_default();
        Hello {
            protocol: PROTOCOL,
            cluster_id: identity.cluster_id.clone().unwrap_or_default(),
            genesis_digest: Bytes::copy_from_slice(&inner.genesis_digest.unwrap_or_default()),
            node_id: identity.node_id,
            incarnation: decode_hex(&identity.incarnation),
            last_log: last_log.map(|position| LogPosition {
                term: position.term,
                leader: position.leader,
                index: position.index,
            }),
            boot_ids: identity.boot_ids.iter().map(decode_hex).collect(),
        }
    }

    /// Checks that a hello comes from this cluster, without recording anything.
    ///
    /// # Errors
    /// [`HelloRefused::Protocol`] or [`HelloRefused::Foreign`].
    pub(crate) fn check_cluster(&self, hello: &Hello) -> Result<(), HelloRefused> {
        if hello.protocol != PROTOCOL {
            return Err(HelloRefused::Protocol {
                found: hello.protocol,
            });
        }

        let inner = self.inner.lock();
        let own_cluster = inner.identity.cluster_id.as_deref();
        let same_genesis = inner
            .genesis_digest
            .is_some_and(|own| own[..] == hello.genesis_digest);
        if own_cluster != Some(hello.cluster_id.as_str()) || !same_genesis {
            return Err(HelloRefused::Foreign);
        }
        Ok(())
    }

    /// Checks a peer's hello, durably records its boot ID, and returns its node ID. If the hello is
    /// a response, `expected` is the node that was dialled.
    ///
    /// # Errors
    /// [`HelloRefused`]. Nothing else from the peer may be trusted after an error.
    pub fn admit(&self, hello: &Hello, expected: Option<u64>) -> Result<u64, HelloRefused> {
        self.check_cluster(hello)?;
        let mut inner = self.inner.lock();
        if let Some(expected) = expected
            && expected != hello.node_id
        {
            return Err(HelloRefused::Other {
                found: hello.node_id,
                expected,
            });
        }

        if hello.node_id == inner.identity.node_id
            || hello.incarnation.len() != RANDOM_ID_LEN
            || hello.boot_ids.is_empty()
            || hello.boot_ids.len() > BOOT_IDS_MAX
        {
            return Err(HelloRefused::Malformed);
        }

        let incarnation = hex::encode(&hello.incarnation);
        let boot_ids: Vec<String> = hello.boot_ids.iter().map(hex::encode).collect();
        let last = hello
            .last_log
            .as_ref()
            .map_or(LogMark::default(), |position| LogMark {
                term: position.term,
                index: position.index,
            });

        let before = inner.known_peers.clone();
        inner
            .known_peers
            .admit(hello.node_id, &incarnation, &boot_ids, last)?;
        if inner.known_peers != before {
            inner.known_peers.save(&self.env)?;
        }

        let IdentityState { identity, seen, .. } = &mut *inner;
        let is_reply = expected.is_some();
        seen.note(self.env.disk(), hello.node_id, identity.boot_id(), is_reply);
        Ok(hello.node_id)
    }
}

/// Splits a member's address text, `<peer> <client>`, as stored in the membership.
pub fn addresses(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// Joins two addresses for the membership. The inverse of [`addresses`].
pub(crate) fn address_text(peer: &str, client: &str) -> String {
    format!("{peer} {client}")
}
