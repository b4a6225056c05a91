//! Single-node recovery (`--force-new-cluster`), for a cluster that has permanently lost its
//! majority and for a data directory restored from a backup.
//!
//! While the node is stopped, this appends a membership to the Raft log that contains only this
//! node. Once the node is running and leads, `cluster/monitors/recovery.rs` records the same change
//! in the ledger: that this node joined, if it is new, and that the others left.

use candor_ledger::ids::{NodeId, TreeSize};
use candor_ledger::rules::{self, LogState, ViewError};

use crate::cluster::archiver;
use crate::cluster::identity::{Identity, IdentityError};
use crate::cluster::keys::store::ConfiguredSecrets;
use crate::cluster::keys::{COSIGNER_KEY_PATH, Keys, KeysError};
use crate::cluster::monitors::recovery::RemovedMembers;
use crate::cluster::peers::address_text;
use crate::cluster::restore::UnfinishedRestore;
use crate::commit::consensus::{LogPos, Peer, force_single_member, last_on_disk};
use crate::config::{Config, KeysInMemory};
use crate::data::shared_state::SharedState;
use crate::data::state::{self, StateError};
use crate::data::store::{Ledger, LedgerReader, StoreError};
use crate::data::wal::{self, Recovered, Wal, WalError};
use crate::env::{Disk, Env};

/// The reason why single-node recovery failed.
#[derive(Debug, thiserror::Error)]
pub enum ForceNewClusterError {
    /// Another process has locked the data directory, or the disk failed.
    #[error("cannot use the data directory: {0}")]
    Folder(#[from] std::io::Error),
    /// A restore into this directory did not finish.
    #[error(transparent)]
    HalfMade(UnfinishedRestore),
    /// There is no ledger.
    #[error("the data directory contains no ledger")]
    Empty,
    /// The node ID belongs, or belonged, to another node.
    #[error(
        "node ID {node} has been used before and cannot be reused: set `node.id` above \
             {node_max}"
    )]
    UsedNumber {
        /// The configured ID.
        node: NodeId,
        /// The highest ID assigned so far.
        node_max: NodeId,
    },
    /// This node cannot sign for the log.
    #[error(
        "the log keys are missing or belong to another log: install them with `candor ops keys \
             install`; after a rotation, use the keys that were in force at this ledger's last entry"
    )]
    NoLogKeys,
    /// The data directory belongs to another node.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The keys cannot be used.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// The ledger's files cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The state cannot be loaded or rebuilt.
    #[error(transparent)]
    State(#[from] StateError),
    /// The state cannot be read.
    #[error(transparent)]
    View(#[from] ViewError),
    /// The Raft log cannot be opened.
    #[error(transparent)]
    Wal(#[from] WalError),
}

/// A stopped node from which a new single-node cluster can be formed.
pub struct Survivor<E: Env> {
    env: E,
    node: NodeId,
    peer: Peer,
    keys: Option<KeysInMemory>,
    secrets: ConfiguredSecrets,
    ledger: LedgerReader<E::Disk>,
    log: LogState,
    size: TreeSize,
    applied: Option<LogPos>,
    wal: Wal<E::Disk>,
    recovered: Recovered,
    last: Option<LogPos>,
    _lock: <E::Disk as Disk>::Lock,
}

impl<E: Env> Survivor<E> {
    /// Opens a node's data directory, as a normal start would.
    ///
    /// # Errors
    /// [`ForceNewClusterError`] if the directory cannot be recovered from.
    pub fn open(env: E, config: &Config) -> Result<Self, ForceNewClusterError> {
        let lock = env.disk().lock("lock")?;
        if UnfinishedRestore::find(env.disk())? == Some(UnfinishedRestore::HalfMade) {
            return Err(ForceNewClusterError::HalfMade(UnfinishedRestore::HalfMade));
        }

        let opened = Ledger::open(env.disk().clone())?;
        let (engine, limits) = state::engine_in(env.disk(), &config.state);
        let reader = opened.ledger.reader();
        archiver::attach(&env, &config.archive, &reader)?;
        let (state, _) = state::open(engine.as_ref(), limits, &reader, &opened.marker)?;
        let log = rules::log(&*SharedState::new(state, engine).read())?
            .ok_or(ForceNewClusterError::Empty)?;

        let (wal, recovered) = Wal::open(&env, "raft", wal::Limits::default())?;
        let (peer, client) = config.advertised();
        Ok(Self {
            node: NodeId(config.node.id),
            peer: Peer {
                address: address_text(&peer, &client),
            },
            keys: config.keys.in_memory.clone(),
            secrets: ConfiguredSecrets::default(),
            ledger: reader,
            log,
            size: opened.marker.size,
            applied: opened.marker.last_applied,
            last: last_on_disk(&wal)?.or(opened.marker.last_applied),
            wal,
            recovered,
            env,
            _lock: lock,
        })
    }

    /// Adds the secrets with which the keys of a rotation are read.
    pub(crate) fn with_secrets(self, secrets: ConfiguredSecrets) -> Self {
        Self { secrets, ..self }
    }

    /// Returns the number of ledger entries. Later entries in the Raft log are applied at the next
    /// start.
    pub fn size(&self) -> TreeSize {
        self.size
    }

    /// Returns the term and index of the last Raft log entry. Among several survivors, the one with
    /// the highest has the most data.
    pub fn last(&self) -> (u64, u64) {
        self.last.map_or((0, 0), |last| (last.term, last.index))
    }

    /// Closes the directory, and returns the highest ID that a node of its ledger has had.
    pub async fn into_node_max(self) -> NodeId {
        self.wal.close().await;
        self.log.node_max
    }

    /// Returns the members that will be removed.
    pub fn others(&self) -> Vec<NodeId> {
        let members = self.log.members.iter().map(|member| member.node);
        members.filter(|node| *node != self.node).collect()
    }

    /// Makes this node the only member, from its next start on.
    ///
    /// # Errors
    /// [`ForceNewClusterError`]. The call can be retried.
    pub async fn force_new_cluster(mut self) -> Result<(), ForceNewClusterError> {
        let node = self.node;
        let node_max = self.log.node_max;
        let member = self.log.members.iter().find(|member| member.node == node);
        // A restored directory must not get a member's identity, or it could never take another.
        let is_restored = UnfinishedRestore::find(self.env.disk())?.is_some();
        let lacks_key = is_restored && self.env.disk().stat(COSIGNER_KEY_PATH)?.is_none();
        if (member.is_none() || lacks_key) && node <= node_max {
            return Err(ForceNewClusterError::UsedNumber { node, node_max });
        }

        // A restored directory has no identity or cosigner key yet. An existing member's key must
        // match the one in the ledger.
        Identity::start(&self.env, self.node.0)?;
        let in_memory = self.keys.as_ref();
        let (keys, store) = Keys::load_all(&self.env, self.node, in_memory, &self.secrets)?;
        if !store.can_seal(&self.ledger, &self.log) {
            return Err(ForceNewClusterError::NoLogKeys);
        }

        let own_key = keys.cosigner.as_ref().map(|key| key.public().key);
        if member.is_some_and(|member| Some(member.cosigner) != own_key) {
            return Err(ForceNewClusterError::UsedNumber { node, node_max });
        }

        let own = (self.node.0, self.peer.clone());
        force_single_member(&self.wal, &mut self.recovered, self.applied, own).await?;
        self.wal.close().await;
        RemovedMembers(self.others()).store(self.env.disk())?;
        Ok(UnfinishedRestore::end(self.env.disk())?)
    }
}
