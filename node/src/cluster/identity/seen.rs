//! `boots-seen.json`: which of this node's boot ids its peers remember.
//!
//! A peer rejects a node whose history lacks the boot ID that it saw last. The history is bounded,
//! so these IDs are pinned in it regardless of how many starts follow.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::FILE_MODE;
use crate::env::Disk;

const PATH: &str = "boots-seen.json";
/// With two IDs per peer, this fills half of the history. Node IDs only grow, so the lowest are
/// evicted first.
const PEERS_MAX: usize = 16;
/// Represents all peers in a directory that was last used by an earlier release.
const ANY_PEER: u64 = 0;

/// The boot ids that peers may remember, by node ID.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct SeenBoots(BTreeMap<u64, PeerBootIds>);

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
struct PeerBootIds {
    /// The peer responded to a handshake that carried this ID.
    confirmed: Option<String>,
    /// This ID was sent in a response to the peer, which may not have arrived.
    sent: Option<String>,
}

impl SeenBoots {
    /// Reads the file; `None` if it is missing or damaged.
    pub(crate) fn load(disk: &impl Disk) -> Option<Self> {
        serde_json::from_slice(&disk.read(PATH).ok()??).ok()
    }

    /// Assumes that peers remember the previous start, which is most likely if the file is missing.
    pub(super) fn assume(last: Option<&String>) -> Self {
        let seen = PeerBootIds {
            confirmed: last.cloned(),
            sent: None,
        };
        Self(BTreeMap::from([(ANY_PEER, seen)]))
    }

    /// Records that a peer was sent this start's ID, and whether it confirmed it.
    pub(crate) fn note(&mut self, disk: &impl Disk, peer: u64, boot_id: &str, is_confirmed: bool) {
        let seen = self.0.entry(peer).or_default();
        let slot = if is_confirmed {
            &mut seen.confirmed
        } else {
            &mut seen.sent
        };
        if slot.as_deref() == Some(boot_id) {
            return;
        }
        *slot = Some(boot_id.to_owned());

        while self.0.len() > PEERS_MAX {
            self.0.pop_first();
        }
        self.save(disk);
    }

    pub(super) fn contains(&self, boot_id: &str) -> bool {
        self.0
            .values()
            .flat_map(|seen| [&seen.confirmed, &seen.sent])
            .flatten()
            .any(|id| id == boot_id)
    }

    /// Saves the file. A failure is only logged, because the file matters only after 64 starts and
    /// must not prevent one.
    pub(super) fn save(&self, disk: &impl Disk) {
        let bytes = serde_json::to_vec(self).map_err(std::io::Error::other);
        if let Err(error) = bytes.and_then(|bytes| disk.write_durable(PATH, &bytes, FILE_MODE)) {
            tracing::warn!(problem = %error, "cannot write `{PATH}`");
        }
    }
}
