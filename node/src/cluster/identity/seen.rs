//! `boots-seen.json`: which of this node's boot ids its peers remember.
//!
//! A peer refuses a node whose history lacks the boot id that it saw last. The history is bounded,
//! so these ids are kept in it however many starts come after them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::FILE_MODE;
use crate::env::Disk;

const PATH: &str = "boots-seen.json";
/// Two ids for each fill half of the history. Node numbers only grow, so the lowest go first.
const PEERS_MAX: usize = 16;
/// Stands for all peers in a folder that an earlier release used last.
const ANY_PEER: u64 = 0;

/// The boot ids that peers may remember, by node number.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct SeenBoots(BTreeMap<u64, PeerBootIds>);

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
struct PeerBootIds {
    /// The peer answered a handshake that carried this id.
    confirmed: Option<String>,
    /// This id was in a reply to the peer, which may not have arrived.
    sent: Option<String>,
}

impl SeenBoots {
    /// Reads the file; `None` if it is missing or damaged.
    pub fn load(disk: &impl Disk) -> Option<Self> {
        serde_json::from_slice(&disk.read(PATH).ok()??).ok()
    }

    /// Without a file, peers most likely remember the last start.
    pub(super) fn assume(last: Option<&String>) -> Self {
        let seen = PeerBootIds {
            confirmed: last.cloned(),
            sent: None,
        };
        Self(BTreeMap::from([(ANY_PEER, seen)]))
    }

    /// Notes that a peer was shown this start's id, and whether it answered.
    pub fn note(&mut self, disk: &impl Disk, peer: u64, boot_id: &str, is_confirmed: bool) {
        let seen = self.0.entry(peer).or_default();
        let slot = if is_confirmed {
            &mut seen.confirmed
        } else {
            &mut seen.sent
        };
        if slot.replace(boot_id.to_owned()).as_deref() == Some(boot_id) {
            return;
        }
        while self.0.len() > PEERS_MAX {
            self.0.pop_first();
        }
        self.save(disk);
    }

    pub(super) fn contains(&self, boot_id: &str) -> bool {
        let ids = self
            .0
            .values()
            .flat_map(|seen| [&seen.confirmed, &seen.sent]);
        ids.flatten().any(|id| id == boot_id)
    }

    /// A failure is only logged: the file matters after 64 starts, and must not prevent one.
    pub(super) fn save(&self, disk: &impl Disk) {
        let bytes = serde_json::to_vec(self).map_err(std::io::Error::other);
        if let Err(problem) = bytes.and_then(|bytes| disk.write_durable(PATH, &bytes, FILE_MODE)) {
            tracing::warn!(%problem, "`{PATH}` was not written");
        }
    }
}
