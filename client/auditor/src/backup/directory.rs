//! Identifies the directory of a ledger, so that it is told from its copies and its restores.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use candor_ledger::digest::sha3_256;
use serde::{Deserialize, Serialize};

use super::location::Location;

/// The file in which a branch names the directory that writes to it.
pub const FILE: &str = "directory";

/// A copy has another inode, on another machine most likely too.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct DirectoryId {
    /// The absolute path.
    pub path: PathBuf,
    /// As text, because TOML has no integers of 64 unsigned bits.
    inode: String,
    /// A digest of the machine's ID, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    machine: Option<String>,
}

/// What a branch knows of the directory that writes to it.
#[derive(Deserialize, Serialize)]
pub struct Writer {
    #[serde(flatten)]
    pub id: DirectoryId,
    /// Whether the directory has stored its keys in the branch.
    #[serde(default)]
    pub has_keys: bool,
    /// Whether `candor restore` has made it, as the ledger's successor.
    #[serde(default)]
    pub is_restored: bool,
}

impl Writer {
    pub async fn of(branch: &Location) -> anyhow::Result<Option<Self>> {
        let text = branch.storage.read(FILE).await?.unwrap_or_default();
        Ok(serde_json::from_slice(&text).ok())
    }

    pub async fn save(&self, branch: &Location) -> anyhow::Result<()> {
        branch
            .storage
            .write(FILE, serde_json::to_vec(self)?.into())
            .await?;
        Ok(())
    }
}

impl DirectoryId {
    /// Identifies a directory of this machine.
    pub fn of(path: &Path) -> io::Result<Self> {
        let machine = std::fs::read("/etc/machine-id").ok();
        Ok(Self {
            path: path.canonicalize()?,
            inode: path.metadata()?.ino().to_string(),
            machine: machine.map(|id| format!("{:.16}", hex::encode(sha3_256(&id)))),
        })
    }

    /// Returns whether `present` is this directory, in its place or renamed.
    ///
    /// A snapshot of the disk has the same inode. So after a change of the path, the machine must be
    /// the same, and the ledger must have left the old path.
    pub fn is(&self, present: &Self) -> bool {
        let is_same_machine = self.machine.is_none() || self.machine == present.machine;
        self.inode == present.inode
            && (self.path == present.path || (is_same_machine && !self.has_records()))
    }

    /// Returns the directory that last added a generation to a branch, if one did.
    pub async fn of_branch(branch: &Location) -> anyhow::Result<Option<Self>> {
        Ok(Writer::of(branch).await?.map(|writer| writer.id))
    }

    /// Returns whether the directory is on this machine, with a ledger in it.
    pub fn has_records(&self) -> bool {
        Self::of(&self.path).is_ok_and(|found| found.inode == self.inode)
            && self.path.join("data/node").exists()
    }
}
