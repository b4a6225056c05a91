//! Going on alone: for a node whose majority is lost for good, and for a folder made of a backup.
//!
//! Offline, the Raft log gets an end that names this node as the only member. Once the node runs and
//! leads, the ledger says the same: that it joined, if it is new, and that the others left
//! (`cluster/duties/alone.rs`).

use candor_ledger::ids::{NodeId, TreeSize};
use candor_ledger::rules::{self, LogState, ViewError};

use crate::cluster::duties::alone::Left;
use crate::cluster::identity::{Identity, IdentityError};
use crate::cluster::keys::{Keys, KeysError};
use crate::cluster::peers::address_text;
use crate::cluster::restore::NotBegun;
use crate::commit::consensus::{LogPos, Peer, end_log_alone, last_on_disk};
use crate::config::{Config, KeysInMemory};
use crate::data::fold::Fold;
use crate::data::state::{self, StateError};
use crate::data::store::{Ledger, StoreError};
use crate::data::wal::{self, Recovered, Wal, WalError};
use crate::env::{Disk, Env};

/// Why a node cannot go on alone.
#[derive(Debug, thiserror::Error)]
pub enum AloneError {
    /// Another process holds the folder, or the disk failed.
    #[error("the node's folder: {0}")]
    Folder(#[from] std::io::Error),
    /// A restore into this folder did not end.
    #[error(transparent)]
    HalfMade(NotBegun),
    /// There is no ledger.
    #[error("the folder holds no ledger")]
    Empty,
    /// The number belongs to another node, or did.
    #[error(
        "number {node} was given out before, and is never used again: set `node.id` above {node_max}"
    )]
    UsedNumber {
        /// As configured.
        node: NodeId,
        /// The greatest one given out.
        node_max: NodeId,
    },
    /// This node cannot sign for the log.
    #[error(
        "the log's keys are missing here, or are others: `candor keys install` puts them there"
    )]
    NoLogKeys,
    /// The folder is another node's.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The keys cannot be used.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// The ledger's files.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The fold of the ledger's files.
    #[error(transparent)]
    State(#[from] StateError),
    /// Its store.
    #[error(transparent)]
    View(#[from] ViewError),
    /// The Raft log.
    #[error(transparent)]
    Wal(#[from] WalError),
}

/// A stopped node that could go on alone.
pub struct Survivor<E: Env> {
    env: E,
    node: NodeId,
    peer: Peer,
    keys: Option<KeysInMemory>,
    log: LogState,
    size: TreeSize,
    applied: Option<LogPos>,
    wal: Wal<E::Disk>,
    recovered: Recovered,
    last: Option<LogPos>,
    _lock: <E::Disk as Disk>::Lock,
}

impl<E: Env> Survivor<E> {
    /// Looks at a node's folder, as a start would.
    ///
    /// # Errors
    /// [`AloneError`] when it is in no state to go on.
    pub fn look(env: E, config: &Config) -> Result<Self, AloneError> {
        let lock = env.disk().lock("lock")?;
        if let Some(half_made @ NotBegun::HalfMade) = NotBegun::find(env.disk())? {
            return Err(AloneError::HalfMade(half_made));
        }
        let opened = Ledger::open(env.disk().clone())?;
        let (engine, limits) = state::engine_in(env.disk(), &config.state);
        let reader = opened.ledger.reader();
        let (state, _) = state::open(engine.as_ref(), limits, &reader, &opened.marker)?;
        let log = rules::log(&*Fold::new(state, engine).read())?.ok_or(AloneError::Empty)?;
        let (wal, recovered) = Wal::open(&env, "raft", wal::Limits::default())?;
        let (peer, client) = config.advertised();
        Ok(Self {
            node: NodeId(config.node.id),
            peer: Peer {
                address: address_text(&peer, &client),
            },
            keys: config.keys.in_memory.clone(),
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

    /// Entries of its ledger; those that the Raft log holds beyond them follow at the start.
    pub fn size(&self) -> TreeSize {
        self.size
    }

    /// Term and index of the Raft log's last entry: of several survivors, the one with the greatest has
    /// most.
    pub fn last(&self) -> (u64, u64) {
        self.last.map_or((0, 0), |last| (last.term, last.index))
    }

    /// The members that will be removed.
    pub fn others(&self) -> Vec<NodeId> {
        let members = self.log.members.iter().map(|member| member.node);
        members.filter(|node| *node != self.node).collect()
    }

    /// Makes this node the only member, from its next start on.
    ///
    /// # Errors
    /// [`AloneError`]; then the same may be tried again.
    pub async fn go_on_alone(mut self) -> Result<(), AloneError> {
        let is_member = self
            .log
            .members
            .iter()
            .any(|member| member.node == self.node);
        let node_max = self.log.node_max;
        if !is_member && self.node <= node_max {
            let node = self.node;
            return Err(AloneError::UsedNumber { node, node_max });
        }
        // A folder of a backup has neither yet. A member's own key is the one that the ledger names.
        Identity::start(&self.env, self.node.0)?;
        let keys = Keys::load_with(&self.env, self.node, self.keys.as_ref())?;
        let held = keys.log.as_ref().map(|keys| keys.key_set().id());
        if held != Some(self.log.keyset.id) {
            return Err(AloneError::NoLogKeys);
        }
        let own = keys.cosigner.as_ref().map(|key| key.public().key);
        let mut members = self.log.members.iter();
        let named = members.find(|member| member.node == self.node);
        if named.is_some_and(|named| Some(named.cosigner) != own) {
            let node = self.node;
            return Err(AloneError::UsedNumber { node, node_max });
        }
        let own = (self.node.0, self.peer.clone());
        end_log_alone(&self.wal, &mut self.recovered, self.applied, own).await?;
        self.wal.close().await;
        Left(self.others()).store(self.env.disk())?;
        Ok(NotBegun::end(self.env.disk())?)
    }
}
