//! The identity of a data directory (`identity.json`) and its record of its peers (`peers.json`).
//!
//! A wiped directory has a new incarnation. A clone that starts after its original lacks the boot
//! ID that peers remember. A rolled-back directory lacks log entries that it acknowledged.
//! [`KnownPeers::admit`] rejects each of these under its old ID, so it must rejoin as a new node.
//!
//! No peer can restore these files, so each has a redundant copy (`redundant_copy.rs`).

mod seen;

pub(crate) use seen::SeenBoots;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::redundant_copy::{self, RedundantCopy};
use crate::env::{Disk, Env};

/// Maximum number of its own boot IDs that a node keeps: those that peers saw last, and the newest.
pub(crate) const BOOT_IDS_MAX: usize = 64;
/// The only identity format so far.
pub const FORMAT: u32 = 1;
/// The number of random bytes in an incarnation or boot ID.
pub(super) const RANDOM_ID_LEN: usize = 16;
const IDENTITY_PATH: &str = "identity.json";
const PEERS_PATH: &str = "peers.json";
const FILE_MODE: u32 = 0o600;

/// `identity.json`: written before the node listens, once per start.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// Version of this file.
    pub format: u32,
    /// The configured node id at the first start.
    pub node_id: u64,
    /// 32 random hex digits, generated at the directory's first start.
    pub incarnation: String,
    /// A 32-digit ID for each start, oldest first. The last one is the current start.
    pub boot_ids: Vec<String>,
    /// Set once by genesis.
    pub cluster_id: Option<String>,
    /// Set once by genesis.
    pub origin: Option<String>,
}

/// A position in the Raft log as peers compare it: later terms first, then index.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LogMark {
    /// Term of the entry.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// The reason why a data directory's identity is rejected at startup.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The disk failed.
    #[error("`{path}`: {source}")]
    Disk {
        /// The file's path.
        path: &'static str,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The directory belongs to another node or cluster, or has another format.
    #[error(
        "the data directory does not belong to this node: {what} is `{found}`, expected \
         `{expected}`"
    )]
    Mismatch {
        /// The name of the field that differs.
        what: &'static str,
        /// The value in the directory.
        found: String,
        /// The value in the configuration or genesis.
        expected: String,
    },
    /// The file is damaged and has no intact copy.
    #[error(
        "`{path}` is damaged ({problem}) and has no intact copy: add a new node with an \
             empty data directory, and remove this one"
    )]
    Damaged {
        /// The file's path.
        path: &'static str,
        /// The parser's message.
        problem: String,
    },
}

impl Identity {
    /// Loads or creates the directory's identity, adds a boot ID for this start, and stores it
    /// durably.
    ///
    /// # Errors
    /// [`IdentityError`]. The node must not listen after an error.
    pub fn start<E: Env>(env: &E, node_id: u64) -> Result<Self, IdentityError> {
        let mut identity = match Self::load(env.disk())? {
            Some(identity) => identity,
            None => Self {
                format: FORMAT,
                node_id,
                incarnation: random_hex(env),
                boot_ids: Vec::new(),
                cluster_id: None,
                origin: None,
            },
        };
        identity.check_node_id(node_id)?;

        let seen = SeenBoots::load(env.disk()).unwrap_or_else(|| {
            let assumed = SeenBoots::assume(identity.boot_ids.last());
            assumed.save(env.disk());
            assumed
        });
        while identity.boot_ids.len() >= BOOT_IDS_MAX {
            let oldest_unseen = identity.boot_ids.iter().position(|id| !seen.contains(id));
            identity.boot_ids.remove(oldest_unseen.unwrap_or(0));
        }

        identity.boot_ids.push(random_hex(env));
        identity.save(env)?;
        Ok(identity)
    }

    /// Checks that the directory belongs to this node, without counting a start. Claims an empty
    /// directory.
    ///
    /// # Errors
    /// As [`Identity::start`].
    pub fn check<E: Env>(env: &E, node_id: u64) -> Result<(), IdentityError> {
        match Self::load(env.disk())? {
            Some(identity) => identity.check_node_id(node_id),
            None => Self::start(env, node_id).map(drop),
        }
    }

    fn check_node_id(&self, node_id: u64) -> Result<(), IdentityError> {
        check_equal("format", &self.format, &FORMAT)?;
        check_equal("node id", &self.node_id, &node_id)
    }

    /// Durably binds the directory to a cluster. If it is already bound, the cluster must be the
    /// same.
    ///
    /// # Errors
    /// [`IdentityError::Mismatch`] if it belongs to another cluster.
    pub fn bind<E: Env>(
        &mut self,
        env: &E,
        cluster_id: &str,
        origin: &str,
    ) -> Result<(), IdentityError> {
        for (what, stored, expected) in [
            ("cluster id", &mut self.cluster_id, cluster_id),
            ("origin", &mut self.origin, origin),
        ] {
            let stored = stored.get_or_insert_with(|| expected.to_owned());
            check_equal(what, stored, &expected.to_owned())?;
        }
        self.save(env)
    }

    /// Returns the boot ID of the current start.
    pub(crate) fn boot_id(&self) -> &str {
        self.boot_ids.last().map_or("", String::as_str)
    }

    fn load<D: Disk>(disk: &D) -> Result<Option<Self>, IdentityError> {
        let file = read_json::<Self, _>(disk, IDENTITY_PATH);
        let copy = redundant_copy::read(disk, IDENTITY_PATH);
        let Some(copy) = copy.and_then(|copy| parse_copy::<Self>(&copy)) else {
            return file;
        };

        match file {
            Ok(Some(file)) if file == copy || file.started_after(&copy) => Ok(Some(file)),
            _ => Ok(Some(use_copy(IDENTITY_PATH, copy))),
        }
    }

    /// Checks whether a release that writes no copies has started in this directory after `copy`
    /// was written.
    fn started_after(&self, copy: &Self) -> bool {
        let has_boot_of_copy = self.boot_ids.iter().any(|id| id == copy.boot_id());
        self.incarnation == copy.incarnation && has_boot_of_copy && self.boot_id() != copy.boot_id()
    }

    /// Checks whether a boot ID belongs to this start or the previous one.
    fn is_recent(&self, boot_id: &str) -> bool {
        self.boot_ids.iter().rev().take(2).any(|id| id == boot_id)
    }

    fn save<E: Env>(&self, env: &E) -> Result<(), IdentityError> {
        write_json(env.disk(), IDENTITY_PATH, self.boot_id(), self)
    }
}

/// A node's durable record of each peer's identity and acknowledged log position.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KnownPeers {
    peers: BTreeMap<u64, KnownPeer>,
    /// This node's current boot ID, which is stored in the redundant copy.
    #[serde(skip)]
    boot_id: String,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
struct KnownPeer {
    incarnation: String,
    boot_id: String,
    acknowledged: LogMark,
}

/// The reason why a peer is rejected under its ID. In every case it must rejoin as a new node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRefused {
    /// Its data directory is not the one known under this ID.
    #[error("node {node} has a new incarnation: its data directory was wiped or replaced")]
    Incarnation {
        /// The node ID that it claims.
        node: u64,
    },
    /// Its history lacks the boot ID that this node accepted last.
    #[error("node {node} does not remember the start accepted last: its folder is a copy")]
    Boot {
        /// The node ID that it claims.
        node: u64,
    },
    /// It lost log entries it had acknowledged.
    #[error(
        "the log of node {node} ends at {last:?}, but it acknowledged {acknowledged:?}: its \
             data directory was rolled back"
    )]
    RolledBack {
        /// The node ID that it claims.
        node: u64,
        /// The last log position that it reports.
        last: LogMark,
        /// The last log position that it acknowledged as durable.
        acknowledged: LogMark,
    },
}

impl KnownPeers {
    /// Loads the record at startup. If there is none, no peers are known.
    ///
    /// # Errors
    /// If the file is damaged and has no intact copy. Without it, this node would trust a peer that
    /// has lost acknowledged entries.
    pub(crate) fn load<E: Env>(env: &E, identity: &Identity) -> Result<Self, IdentityError> {
        let file = read_json::<Self, _>(env.disk(), PEERS_PATH);
        let copy = redundant_copy::read(env.disk(), PEERS_PATH)
            .and_then(|copy| Some((parse_copy::<Self>(&copy)?, copy.boot_id)));
        let mut known = match (file, copy) {
            (Ok(None), None) => Self::default(),
            (file, None) => file?.unwrap_or_default(),
            // A release that writes no copies has updated the file since.
            (Ok(Some(file)), Some((_, boot_id))) if !identity.is_recent(&boot_id) => file,
            (Ok(Some(file)), Some((copy, _))) if file == copy => file,
            (_, Some((copy, _))) => use_copy(PEERS_PATH, copy),
        };

        identity.boot_id().clone_into(&mut known.boot_id);
        if !known.peers.is_empty() {
            known.save(env)?;
        }
        Ok(known)
    }

    /// Checks a peer's identity and records its current boot ID. The caller must save the record.
    pub(crate) fn admit(
        &mut self,
        node: u64,
        incarnation: &str,
        boot_ids: &[String],
        last: LogMark,
    ) -> Result<(), PeerRefused> {
        if let Some(known) = self.peers.get(&node) {
            if known.incarnation != incarnation {
                return Err(PeerRefused::Incarnation { node });
            }
            if !boot_ids.contains(&known.boot_id) {
                return Err(PeerRefused::Boot { node });
            }

            // Within one start, a hello may be older than an acknowledgement from a concurrent
            // session. A rolled-back directory, however, has always restarted with a new boot ID.
            let is_new_start = boot_ids.last() != Some(&known.boot_id);
            if is_new_start && last < known.acknowledged {
                let acknowledged = known.acknowledged;
                return Err(PeerRefused::RolledBack {
                    node,
                    last,
                    acknowledged,
                });
            }
        }

        let entry = self.peers.entry(node).or_insert_with(|| KnownPeer {
            incarnation: incarnation.to_owned(),
            boot_id: String::new(),
            acknowledged: LogMark::default(),
        });
        entry.boot_id = boot_ids.last().cloned().unwrap_or_default();
        Ok(())
    }

    /// Records that a peer's log is durable up to `mark`.
    pub(crate) fn acknowledged(&mut self, node: u64, mark: LogMark) {
        if let Some(known) = self.peers.get_mut(&node) {
            known.acknowledged = known.acknowledged.max(mark);
        }
    }

    /// Stores the record durably.
    pub(crate) fn save<E: Env>(&self, env: &E) -> Result<(), IdentityError> {
        write_json(env.disk(), PEERS_PATH, &self.boot_id, self)
    }
}

fn check_equal<T: PartialEq + ToString>(
    what: &'static str,
    found: &T,
    expected: &T,
) -> Result<(), IdentityError> {
    if found == expected {
        return Ok(());
    }
    Err(IdentityError::Mismatch {
        what,
        found: found.to_string(),
        expected: expected.to_string(),
    })
}

fn read_json<T: for<'de> Deserialize<'de>, D: Disk>(
    disk: &D,
    path: &'static str,
) -> Result<Option<T>, IdentityError> {
    let bytes = disk
        .read(path)
        .map_err(|source| IdentityError::Disk { path, source })?;
    let damaged = |error: serde_json::Error| IdentityError::Damaged {
        path,
        problem: error.to_string(),
    };
    bytes
        .map(|bytes| serde_json::from_slice(&bytes).map_err(damaged))
        .transpose()
}

/// Parses a copy. Returns `None` for a format from another release.
fn parse_copy<T: for<'de> Deserialize<'de>>(copy: &RedundantCopy) -> Option<T> {
    serde_json::from_slice(&copy.bytes).ok()
}

fn use_copy<T>(path: &str, copy: T) -> T {
    tracing::error!(
        file = path,
        "the file is damaged or outdated; using its redundant copy"
    );
    copy
}

fn write_json<T: Serialize, D: Disk>(
    disk: &D,
    path: &'static str,
    boot_id: &str,
    value: &T,
) -> Result<(), IdentityError> {
    let mut bytes = serde_json::to_vec_pretty(value).map_err(|error| IdentityError::Damaged {
        path,
        problem: error.to_string(),
    })?;
    bytes.push(b'\n');
    redundant_copy::write(disk, path, boot_id, &bytes, FILE_MODE)
        .map_err(|source| IdentityError::Disk { path, source })
}

fn random_hex<E: Env>(env: &E) -> String {
    let mut bytes = [0; RANDOM_ID_LEN];
    env.fill_random(&mut bytes);
    hex::encode(bytes)
}

#[cfg(test)]
mod tests;
