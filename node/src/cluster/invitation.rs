//! `invitation.json`: the members that the operator named to a node that is about to join them.
//!
//! Until the node has the membership from the Raft log, this is all it knows about who may call.

use std::collections::BTreeMap;
use std::io;
use std::sync::{PoisonError, RwLock};

use crate::env::{Disk, MODE_PUBLIC};

const PATH: &str = "invitation.json";

/// Peer addresses by node number.
#[derive(Debug, Default)]
pub struct Invitation(RwLock<BTreeMap<u64, String>>);

impl Invitation {
    /// Reads the file. A damaged one names a single member that nobody can be, so that damage lets
    /// no stranger in.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn load(disk: &impl Disk) -> io::Result<Self> {
        let Some(bytes) = disk.read(PATH)? else {
            return Ok(Self::default());
        };
        let members = serde_json::from_slice(&bytes).unwrap_or_else(|problem| {
            tracing::error!(%problem, "`{PATH}` is damaged: if this node does not vote yet, add it again");
            BTreeMap::from([(0, String::new())])
        });
        Ok(Self(RwLock::new(members)))
    }

    /// Replaces the members, durably.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn replace(&self, disk: &impl Disk, members: BTreeMap<u64, String>) -> io::Result<()> {
        disk.write_durable(PATH, &serde_json::to_vec(&members)?, MODE_PUBLIC)?;
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = members;
        Ok(())
    }

    /// The members; empty if none were named.
    pub fn members(&self) -> BTreeMap<u64, String> {
        let members = self.0.read().unwrap_or_else(PoisonError::into_inner);
        members.clone()
    }
}
