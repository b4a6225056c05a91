//! The genesis body that defines a cluster. Every initial member stores it on disk before Raft
//! starts.
//!
//! The ledger's first entry repeats it. From then on, that entry is used to repair the file.

use std::sync::Arc;

use candor_ledger::canonical::{self, Value};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, Genesis};
use candor_ledger::ids::{NodeId, Seq};

use crate::cluster::keys::Keys;
use crate::data::store::{ENTRIES_PER_FILE, LedgerReader};
use crate::env::{Disk, Env, MODE_PUBLIC};

/// Never changed once written.
const PATH: &str = "genesis.json";

/// A stored genesis body and its digest, which peers compare in the handshake.
#[derive(Clone, Debug)]
pub(crate) struct StoredGenesis {
    /// The exact body that the first leader proposes.
    pub body: Arc<Genesis>,
    /// SHA3-256 of the stored bytes.
    pub digest: [u8; 32],
}

/// The reason why a genesis body was rejected. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum GenesisRefused {
    /// The disk failed.
    #[error("`{PATH}`: {0}")]
    Disk(#[from] std::io::Error),
    /// A different genesis is already stored.
    #[error("this node already has a different genesis")]
    Exists,
    /// The bytes are not a valid genesis body.
    #[error("invalid genesis body: {0}")]
    Malformed(String),
    /// The stored file is damaged, and the ledger has no entry to repair it from.
    #[error(
        "`{PATH}` is damaged ({0}), and the ledger has no entry to repair it from: delete \
             the file, start this node, and repeat `candor cluster init` or `candor cluster \
             add`"
    )]
    Damaged(String),
    /// The genesis specifies an unsupported number of entries per file.
    #[error("the genesis specifies {0} entries per file, but this program uses {ENTRIES_PER_FILE}")]
    Layout(u64),
    /// The genesis lists this node with a different cosigner key.
    #[error("the genesis lists node {0} with a cosigner key that is not this node's")]
    NotNamed(NodeId),
    /// This node lacks the log's secret keys.
    #[error("this node has no log keys: install them with `candor ops keys install`")]
    NoLogKeys,
    /// This node's log keys differ from those in the genesis.
    #[error("the log keys on this node do not match the genesis")]
    OtherLogKeys,
}

impl StoredGenesis {
    /// Loads the genesis that `cluster init` stored, or returns `None` before that. If the ledger
    /// has `recorded` it, a file that differs is rewritten.
    ///
    /// # Errors
    /// If the file cannot be parsed and the ledger has no entry yet.
    pub(crate) fn load<E: Env>(
        env: &E,
        recorded: Option<&Genesis>,
    ) -> Result<Option<Self>, GenesisRefused> {
        let stored = env.disk().read(PATH)?;
        let recorded = recorded.map(|body| Value::Object(body.to_object()).to_bytes());
        if let Some(recorded) = recorded
            && stored.as_ref() != Some(&recorded)
        {
            // A restore creates the file this way.
            if stored.is_some() {
                tracing::error!(
                    file = PATH,
                    "the file differs from the ledger's genesis entry; rewriting it"
                );
            }
            env.disk().write_durable(PATH, &recorded, MODE_PUBLIC)?;
            return Self::parse(&recorded).map(Some);
        }

        stored
            .map(|bytes| Self::parse(&bytes))
            .transpose()
            .map_err(|error| GenesisRefused::Damaged(error.to_string()))
    }

    /// Validates a proposed body against this node and stores it durably. Repeating the call with
    /// the same bytes succeeds. Different bytes are always rejected.
    pub(crate) fn prepare<E: Env>(
        env: &E,
        bytes: &[u8],
        node: NodeId,
        keys: &Keys,
    ) -> Result<Self, GenesisRefused> {
        let proposed = Self::parse(bytes)?;
        if let Some(stored) = env.disk().read(PATH)? {
            let stored = Self::parse(&stored)?;
            return if stored.digest == proposed.digest {
                Ok(stored)
            } else {
                Err(GenesisRefused::Exists)
            };
        }

        let (Some(log), Some(cosigner)) = (&keys.log, &keys.cosigner) else {
            return Err(GenesisRefused::NoLogKeys);
        };
        let genesis_keys = proposed
            .body
            .keys
            .key_set(&proposed.body.origin)
            .map_err(|error| GenesisRefused::Malformed(error.to_string()))?;

        // A node that joins later is not an initial member. Its own entry adds it.
        let own = proposed
            .body
            .members
            .iter()
            .find(|member| member.node == node);

        // Such a node has the keys in force, which a rotation may have changed since the genesis.
        let is_same_log = match own {
            Some(_) => *log.key_set() == genesis_keys,
            None => log.key_set().origin() == genesis_keys.origin(),
        };
        if !is_same_log {
            return Err(GenesisRefused::OtherLogKeys);
        }
        if own.is_some_and(|own| own.cosigner != cosigner.public().key) {
            return Err(GenesisRefused::NotNamed(node));
        }

        env.disk().write_durable(PATH, bytes, MODE_PUBLIC)?;
        Ok(proposed)
    }

    fn parse(bytes: &[u8]) -> Result<Self, GenesisRefused> {
        let malformed = |message: String| GenesisRefused::Malformed(message);
        let value =
            canonical::parse_canonical(bytes).map_err(|error| malformed(error.to_string()))?;
        let Value::Object(object) = value else {
            return Err(malformed("not an object".to_owned()));
        };

        let body = Genesis::from_object(object).map_err(|error| malformed(error.to_string()))?;
        // Writing files of another length would contradict the genesis.
        if body.params.entries_per_file != ENTRIES_PER_FILE {
            return Err(GenesisRefused::Layout(body.params.entries_per_file));
        }

        Ok(Self {
            body: Arc::new(body),
            digest: sha3_256(bytes),
        })
    }
}

/// Returns the body in the ledger's first entry, or `None` if that is missing or damaged.
pub fn recorded<D: Disk>(ledger: &LedgerReader<D>) -> Option<Genesis> {
    let first = ledger.entry(Seq(0)).ok()?;
    match Entry::parse(&first).ok()?.body {
        Body::Genesis(body) => Some(*body),
        _ => None,
    }
}
