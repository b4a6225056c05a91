//! Between nodes: sessions opened by a handshake, and what travels in them.
//!
//! A handshake shows that both belong to one cluster and that neither lost its memory (INV-1): a
//! wiped, cloned or rolled-back folder is refused under its old id. A session is named in every
//! call and ends with the process that gave it.

mod admission;
mod client;
mod files;
mod fitness;
mod gather;
mod reports;
mod service;
mod sessions;
mod talk;

pub use admission::Claimed;
pub use client::{Peers, Route, Source};
pub use files::{ASK_MAX, PAGE_BYTES, Page, SIZES_MAX, VALUES_MAX, ValueKey};
pub use reports::Reports;
pub use service::PeerApi;
pub use sessions::{Handle, Settled};

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use candor_proto::raft_v1::{Hello, LogPosition};
use tokio::sync::watch;

use crate::cluster::identity::{
    Identity, IdentityError, LogMark, PeerMemory, PeerRefused, SeenBoots,
};
use crate::commit::consensus::{Status, last_on_disk};
use crate::data::position::LogPos;
use crate::data::wal::Wal;
use crate::env::Env;

/// Version of the protocol between nodes; another one is refused.
pub const PROTOCOL: u32 = 1;
/// Largest message between nodes: the largest command and its framing.
pub const MESSAGE_LEN_MAX: usize = 18 << 20;
/// Bytes of one call that may be on their way; all calls of a link may have twice as many.
pub const WINDOW: u32 = 4 << 20;

/// This node towards its peers: what it says of itself and what it remembers of them.
pub struct Introductions<E: Env> {
    env: E,
    wal: Wal<E::Disk>,
    /// Owned by nobody for long: read for a hello, written by a handshake or a marker.
    inner: Mutex<Inner>,
    /// Rises when it is learnt that the cluster removed this node, which is for ever.
    removed: watch::Sender<bool>,
}

struct Inner {
    identity: Identity,
    genesis_digest: Option<[u8; 32]>,
    memory: PeerMemory,
    seen: SeenBoots,
}

/// Why a peer's hello is refused.
#[derive(Debug, thiserror::Error)]
pub enum HelloRefused {
    /// Another release's protocol.
    #[error("protocol {found} is not {PROTOCOL}")]
    Protocol {
        /// What it speaks.
        found: u32,
    },
    /// Not this cluster.
    #[error("it belongs to another cluster or genesis")]
    Foreign,
    /// Not the node that was meant.
    #[error("node {found} answered where node {expected} was expected")]
    Other {
        /// Who answered.
        found: u64,
        /// Who was meant.
        expected: u64,
    },
    /// Fields that are not what they should be.
    #[error("a malformed hello")]
    Malformed,
    /// It lost its memory.
    #[error(transparent)]
    Memory(#[from] PeerRefused),
    /// Ours could not be made durable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

impl<E: Env> Introductions<E> {
    /// Starts from what the folder says.
    pub fn new(
        env: E,
        identity: Identity,
        genesis_digest: Option<[u8; 32]>,
        wal: Wal<E::Disk>,
    ) -> Result<Self, IdentityError> {
        let memory = PeerMemory::load(&env, &identity)?;
        let inner = Inner {
            identity,
            genesis_digest,
            memory,
            seen: SeenBoots::load(env.disk()).unwrap_or_default(),
        };
        Ok(Self {
            env,
            wal,
            inner: Mutex::new(inner),
            removed: watch::Sender::new(false),
        })
    }

    /// Whether the cluster is known to have removed this node, as it changes.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Whether the cluster is known to have removed this node: what it holds is out of date.
    pub fn is_removed(&self) -> bool {
        *self.removed.borrow()
    }

    /// Takes note of what the ledger says, here or at a peer: this node is no member any more.
    pub fn learn_removed(&self) {
        let is_new = |removed: &mut bool| !std::mem::replace(removed, true);
        self.removed.send_if_modified(is_new);
    }

    /// Binds the folder to a cluster once genesis is stored.
    ///
    /// # Errors
    /// When the folder belongs elsewhere or the disk fails.
    pub fn bind(
        &self,
        cluster_id: &str,
        origin: &str,
        genesis_digest: [u8; 32],
    ) -> Result<(), IdentityError> {
        let mut inner = self.lock();
        inner.identity.bind(&self.env, cluster_id, origin)?;
        inner.genesis_digest = Some(genesis_digest);
        Ok(())
    }

    /// A copy of the folder's identity.
    pub fn identity(&self) -> Identity {
        self.lock().identity.clone()
    }

    /// Digest of the stored genesis body.
    pub fn genesis_digest(&self) -> Option<[u8; 32]> {
        self.lock().genesis_digest
    }

    /// Notes, at a marker, what peers acknowledged, and makes it durable. Only what is committed:
    /// the tail that a peer acknowledged beyond it may still be replaced.
    pub fn note_acknowledged(&self, status: &Status) {
        let Some(committed) = status.committed else {
            return;
        };
        let mut inner = self.lock();
        let before = inner.memory.clone();
        for (node, peer) in &status.peers {
            if let Some(matched) = peer.matched.filter(|_| *node != status.node) {
                let LogPos { term, index, .. } = matched.min(committed);
                inner.memory.acknowledged(*node, LogMark { term, index });
            }
        }
        if inner.memory == before {
            return;
        }
        if let Err(problem) = inner.memory.save(&self.env) {
            tracing::warn!(%problem, "what peers acknowledged was not written");
        }
    }

    /// What this node says of itself.
    pub fn hello(&self) -> Hello {
        let inner = self.lock();
        let identity = &inner.identity;
        let bytes = |hex_text: &String| Bytes::from(hex::decode(hex_text).unwrap_or_default());
        // What cannot be read is not claimed: the peer then refuses, which is the safe side.
        let last_log = last_on_disk(&self.wal).unwrap_or_default();
        Hello {
            protocol: PROTOCOL,
            cluster_id: identity.cluster_id.clone().unwrap_or_default(),
            genesis_digest: Bytes::copy_from_slice(&inner.genesis_digest.unwrap_or_default()),
            node_id: identity.node_id,
            incarnation: bytes(&identity.incarnation),
            last_log: last_log.map(|at| LogPosition {
                term: at.term,
                leader: at.leader,
                index: at.index,
            }),
            boot_ids: identity.boot_ids.iter().map(bytes).collect(),
        }
    }

    /// Checks that a hello is from this cluster, and remembers nothing.
    ///
    /// # Errors
    /// [`HelloRefused::Protocol`] or [`HelloRefused::Foreign`].
    pub fn check_cluster(&self, hello: &Hello) -> Result<(), HelloRefused> {
        if hello.protocol != PROTOCOL {
            return Err(HelloRefused::Protocol {
                found: hello.protocol,
            });
        }
        let inner = self.lock();
        let own_cluster = inner.identity.cluster_id.as_deref();
        let same_genesis = inner
            .genesis_digest
            .is_some_and(|own| own[..] == hello.genesis_digest);
        if own_cluster != Some(hello.cluster_id.as_str()) || !same_genesis {
            return Err(HelloRefused::Foreign);
        }
        Ok(())
    }

    /// Checks a peer's hello, remembers its start durably and returns its number. `expected` is the
    /// node that was dialled, if the hello is its reply.
    ///
    /// # Errors
    /// [`HelloRefused`]; nothing else of the peer may be believed then.
    pub fn admit(&self, hello: &Hello, expected: Option<u64>) -> Result<u64, HelloRefused> {
        self.check_cluster(hello)?;
        let mut inner = self.lock();
        if let Some(expected) = expected
            && expected != hello.node_id
        {
            return Err(HelloRefused::Other {
                found: hello.node_id,
                expected,
            });
        }
        if hello.node_id == inner.identity.node_id
            || hello.incarnation.len() != 16
            || hello.boot_ids.is_empty()
            || hello.boot_ids.len() > crate::cluster::identity::BOOT_IDS_MAX
        {
            return Err(HelloRefused::Malformed);
        }
        let incarnation = hex::encode(&hello.incarnation);
        let boot_ids: Vec<String> = hello.boot_ids.iter().map(hex::encode).collect();
        let last = hello
            .last_log
            .as_ref()
            .map_or(LogMark::default(), |at| LogMark {
                term: at.term,
                index: at.index,
            });
        let before = inner.memory.clone();
        inner
            .memory
            .admit(hello.node_id, &incarnation, &boot_ids, last)?;
        if inner.memory != before {
            inner.memory.save(&self.env)?;
        }
        let Inner { identity, seen, .. } = &mut *inner;
        let is_reply = expected.is_some();
        seen.note(self.env.disk(), hello.node_id, identity.boot_id(), is_reply);
        Ok(hello.node_id)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        lock(&self.inner)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A member's two addresses as the membership carries them: `<peer> <client>`.
pub fn addresses(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// The membership's text for two addresses; the inverse of [`addresses`].
pub fn address_text(peer: &str, client: &str) -> String {
    format!("{peer} {client}")
}
