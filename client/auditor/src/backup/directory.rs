//! Identifies the directory of a ledger, so that it is told from its copies and its restores.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::location::Location;

/// The file in which a branch names the directory that writes to it.
pub const FILE: &str = "directory";

/// A copy has another path, or on another machine most likely another inode.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct DirectoryId {
    /// The absolute path.
    pub path: PathBuf,
    /// As text, because TOML has no integers of 64 unsigned bits.
    inode: String,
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
        Ok(Self {
            path: path.canonicalize()?,
            inode: path.metadata()?.ino().to_string(),
        })
    }

    /// Returns the directory that last added a generation to a branch, if one did.
    pub async fn of_branch(branch: &Location) -> anyhow::Result<Option<Self>> {
        Ok(Writer::of(branch).await?.map(|writer| writer.id))
    }

    /// Returns whether the directory is on this machine, with a ledger in it.
    pub fn has_records(&self) -> bool {
        Self::of(&self.path).is_ok_and(|found| found == *self)
            && self.path.join("data/node").exists()
    }
}
