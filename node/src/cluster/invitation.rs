//! `invitation.json`: the existing members, as the operator reported them to a node that is about
//! to join.
//!
//! Until the node receives the membership through the Raft log, it accepts peers based on this file
//! alone.

use std::collections::BTreeMap;
use std::io;

use parking_lot::RwLock;

use crate::env::{Disk, MODE_PUBLIC};

const PATH: &str = "invitation.json";

/// Peer addresses by node ID.
#[derive(Debug, Default)]
pub struct Invitation(RwLock<BTreeMap<u64, String>>);

impl Invitation {
    /// Loads the file. A damaged file is treated as listing one impossible member, so that damage
    /// never admits a stranger.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn load(disk: &impl Disk) -> io::Result<Self> {
        let Some(bytes) = disk.read(PATH)? else {
            return Ok(Self::default());
        };
        let members = serde_json::from_slice(&bytes).unwrap_or_else(|error| {
            tracing::error!(problem = %error, "`{PATH}` is damaged: if this node is not a voter yet, add it again");
            BTreeMap::from([(0, String::new())])
        });
        Ok(Self(RwLock::new(members)))
    }

    /// Replaces the members, durably.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn replace(&self, disk: &impl Disk, members: BTreeMap<u64, String>) -> io::Result<()> {
        disk.write_durable(PATH, &serde_json::to_vec(&members)?, MODE_PUBLIC)?;
        *self.0.write() = members;
        Ok(())
    }

    /// Returns the members, which are empty if the operator listed none.
    pub fn members(&self) -> BTreeMap<u64, String> {
        self.0.read().clone()
    }
}
