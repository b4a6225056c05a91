//! Who this folder is: `identity.json`, and what it remembers of its peers: `peers.json`.
//!
//! A wiped folder has another incarnation, a clone started after its original lacks the boot id
//! that peers remember, a folder older than its last start lacks its last log. Each is refused
//! under the old id by [`PeerMemory::admit`] and has to come back as a new node.
//!
//! Nobody else can say what stands in these files, so each has a second copy (`copies.rs`).

mod seen;

pub use seen::SeenBoots;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::copies::{self, SecondCopy};
use crate::env::{Disk, Env};

/// Boot ids a node remembers of itself: those that peers saw last, and the newest.
pub const BOOT_IDS_MAX: usize = 64;
/// The only identity format so far.
pub const FORMAT: u32 = 1;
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
    /// 32 hex digits drawn at the first start of this folder.
    pub incarnation: String,
    /// The 32-digit ids of starts, oldest first, the current one last.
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

/// Why a folder's identity is refused at start.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The disk failed.
    #[error("`{path}`: {source}")]
    Disk {
        /// Which file.
        path: &'static str,
        /// The disk's word.
        source: std::io::Error,
    },
    /// The folder is another node's, cluster's or format's.
    #[error("this folder is not this node's: {what} is `{found}`, expected `{expected}`")]
    Mismatch {
        /// Which field.
        what: &'static str,
        /// What the folder says.
        found: String,
        /// What the configuration or genesis says.
        expected: String,
    },
    /// The file is not what this program writes, and no copy says what it was.
    #[error(
        "`{path}` is damaged ({problem}), and has no whole copy: add a new node with an empty folder, \
         and remove this one"
    )]
    Damaged {
        /// Which file.
        path: &'static str,
        /// The parser's word.
        problem: String,
    },
}

impl Identity {
    /// Reads the folder's identity or makes it, adds this start's boot id and makes that durable.
    ///
    /// # Errors
    /// [`IdentityError`]; nothing may listen then.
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
        identity.must_be(node_id)?;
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

    /// Checks that the folder is this node's without counting a start. An empty folder is claimed.
    ///
    /// # Errors
    /// As [`Identity::start`].
    pub fn check<E: Env>(env: &E, node_id: u64) -> Result<(), IdentityError> {
        match Self::load(env.disk())? {
            Some(identity) => identity.must_be(node_id),
            None => Self::start(env, node_id).map(drop),
        }
    }

    fn must_be(&self, node_id: u64) -> Result<(), IdentityError> {
        same("format", &self.format, &FORMAT)?;
        same("node id", &self.node_id, &node_id)
    }

    /// Binds the folder to a cluster, durably; a folder already bound must name the same one.
    ///
    /// # Errors
    /// [`IdentityError::Mismatch`] when it belongs elsewhere.
    pub fn bind<E: Env>(
        &mut self,
        env: &E,
        cluster_id: &str,
        origin: &str,
    ) -> Result<(), IdentityError> {
        for (what, held, wanted) in [
            ("cluster id", &mut self.cluster_id, cluster_id),
            ("origin", &mut self.origin, origin),
        ] {
            let held = held.get_or_insert_with(|| wanted.to_owned());
            same(what, held, &wanted.to_owned())?;
        }
        self.save(env)
    }

    /// The current start's id.
    pub fn boot_id(&self) -> &str {
        self.boot_ids.last().map_or("", String::as_str)
    }

    fn load<D: Disk>(disk: &D) -> Result<Option<Self>, IdentityError> {
        let file = read_json::<Self, _>(disk, IDENTITY_PATH);
        let copy = copies::read(disk, IDENTITY_PATH);
        let Some(copy) = copy.and_then(|copy| parsed::<Self>(&copy)) else {
            return file;
        };
        match file {
            Ok(Some(file)) if file == copy || file.started_after(&copy) => Ok(Some(file)),
            _ => Ok(Some(copied(IDENTITY_PATH, copy))),
        }
    }

    /// Whether a release that keeps no copies has started in this folder since.
    fn started_after(&self, copy: &Self) -> bool {
        let knows = self.boot_ids.iter().any(|id| id == copy.boot_id());
        self.incarnation == copy.incarnation && knows && self.boot_id() != copy.boot_id()
    }

    /// Whether a boot id is this start's or the last one's.
    fn is_recent(&self, boot_id: &str) -> bool {
        self.boot_ids.iter().rev().take(2).any(|id| id == boot_id)
    }

    fn save<E: Env>(&self, env: &E) -> Result<(), IdentityError> {
        write_json(env.disk(), IDENTITY_PATH, self.boot_id(), self)
    }
}

/// What one node remembers of each other node.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PeerMemory {
    peers: BTreeMap<u64, Remembered>,
    /// Of the start that remembers; stands in the copy.
    #[serde(skip)]
    boot_id: String,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
struct Remembered {
    incarnation: String,
    boot_id: String,
    acknowledged: LogMark,
}

/// Why a peer is refused under its id. The remedy is the same for all: rejoin as a new node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerRefused {
    /// Its folder is not the one known under this id.
    #[error("node {node} came back with another incarnation: its folder was wiped or replaced")]
    Incarnation {
        /// The id it claims.
        node: u64,
    },
    /// The start we accepted last is not in its history.
    #[error("node {node} does not remember the start accepted last: its folder is a copy")]
    Boot {
        /// The id it claims.
        node: u64,
    },
    /// It lost log entries it had acknowledged.
    #[error(
        "node {node} has its log up to {last:?}, but acknowledged {acknowledged:?}: \
         its folder was rolled back"
    )]
    RolledBack {
        /// The id it claims.
        node: u64,
        /// What it says it has.
        last: LogMark,
        /// What it is known to have had on disk.
        acknowledged: LogMark,
    },
}

impl PeerMemory {
    /// Reads the memory at a start; a folder without one has met nobody.
    ///
    /// # Errors
    /// When it is damaged and has no whole copy: without it this node would believe a peer that lost
    /// what it had acknowledged.
    pub fn load<E: Env>(env: &E, identity: &Identity) -> Result<Self, IdentityError> {
        let file = read_json::<Self, _>(env.disk(), PEERS_PATH);
        let copy = copies::read(env.disk(), PEERS_PATH);
        let copy = copy.and_then(|copy| Some((parsed::<Self>(&copy)?, copy.boot_id)));
        let mut memory = match (file, copy) {
            (Ok(None), None) => Self::default(),
            (file, None) => file?.unwrap_or_default(),
            // A release that keeps no copies has written the file since.
            (Ok(Some(file)), Some((_, boot_id))) if !identity.is_recent(&boot_id) => file,
            (Ok(Some(file)), Some((copy, _))) if file == copy => file,
            (_, Some((copy, _))) => copied(PEERS_PATH, copy),
        };
        identity.boot_id().clone_into(&mut memory.boot_id);
        if !memory.peers.is_empty() {
            memory.save(env)?;
        }
        Ok(memory)
    }

    /// Accepts a start of a peer and remembers it, or says why not. The caller saves.
    pub fn admit(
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
            // Within one start a hello may be older than what was acknowledged beside it, in
            // another session; a folder that was rolled back has started since, under a new boot
            // id.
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
        let entry = self.peers.entry(node).or_insert_with(|| Remembered {
            incarnation: incarnation.to_owned(),
            boot_id: String::new(),
            acknowledged: LogMark::default(),
        });
        entry.boot_id = boot_ids.last().cloned().unwrap_or_default();
        Ok(())
    }

    /// Notes that a peer has its log on disk up to here.
    pub fn acknowledged(&mut self, node: u64, mark: LogMark) {
        if let Some(known) = self.peers.get_mut(&node) {
            known.acknowledged = known.acknowledged.max(mark);
        }
    }

    /// Makes the memory durable.
    pub fn save<E: Env>(&self, env: &E) -> Result<(), IdentityError> {
        write_json(env.disk(), PEERS_PATH, &self.boot_id, self)
    }
}

fn same<T: PartialEq + ToString>(
    what: &'static str,
    found: &T,
    expected: &T,
) -> Result<(), IdentityError> {
    if found == expected {
        return Ok(());
    }
    let (found, expected) = (found.to_string(), expected.to_string());
    Err(IdentityError::Mismatch {
        what,
        found,
        expected,
    })
}

fn read_json<T: for<'de> Deserialize<'de>, D: Disk>(
    disk: &D,
    path: &'static str,
) -> Result<Option<T>, IdentityError> {
    let bytes = disk
        .read(path)
        .map_err(|source| IdentityError::Disk { path, source })?;
    let damaged = |e: serde_json::Error| IdentityError::Damaged {
        path,
        problem: e.to_string(),
    };
    bytes
        .map(|bytes| serde_json::from_slice(&bytes).map_err(damaged))
        .transpose()
}

/// What a copy holds; `None` for what another release wrote.
fn parsed<T: for<'de> Deserialize<'de>>(copy: &SecondCopy) -> Option<T> {
    serde_json::from_slice(&copy.bytes).ok()
}

fn copied<T>(path: &str, copy: T) -> T {
    tracing::error!(
        file = path,
        "it is not what was written last: its copy is used"
    );
    copy
}

fn write_json<T: Serialize, D: Disk>(
    disk: &D,
    path: &'static str,
    boot_id: &str,
    value: &T,
) -> Result<(), IdentityError> {
    let mut bytes = serde_json::to_vec_pretty(value).map_err(|e| IdentityError::Damaged {
        path,
        problem: e.to_string(),
    })?;
    bytes.push(b'\n');
    copies::write(disk, path, boot_id, &bytes, FILE_MODE)
        .map_err(|source| IdentityError::Disk { path, source })
}

fn random_hex<E: Env>(env: &E) -> String {
    let mut bytes = [0; 16];
    env.fill_random(&mut bytes);
    hex::encode(bytes)
}

#[cfg(test)]
mod tests;
