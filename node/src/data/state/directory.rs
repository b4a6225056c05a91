//! The directory of a state store.

use std::io;
use std::path::PathBuf;

use super::store::{StateStoreError, unreadable};
use crate::env::Disk;

/// The parent of all store directories, relative to the node's directory.
const STATE_DIR: &str = "state";

/// The directory `state/<engine>.<number>`. Each wipe increments the number, because an open store
/// may have background threads, which must not write into its successor's directory.
#[derive(Clone)]
pub(super) struct StoreDir<D> {
    disk: D,
    engine: &'static str,
}

impl<D: Disk> StoreDir<D> {
    /// Returns the directory for an engine; `None` on a simulated disk.
    pub(super) fn new(disk: &D, engine: &'static str) -> Option<Self> {
        disk.real_path(STATE_DIR)?;
        let disk = disk.clone();
        Some(Self { disk, engine })
    }

    /// Returns the directory for a test engine, which works on any disk.
    #[cfg(test)]
    pub(super) fn on(disk: &D, engine: &'static str) -> Self {
        let disk = disk.clone();
        Self { disk, engine }
    }

    /// Returns the store's path, and removes everything else in `state/`, including other engines'
    /// stores.
    pub(super) fn current(&self) -> Result<PathBuf, StateStoreError> {
        let fresh = false;
        let path = self.prepare(fresh).map_err(unreadable)?;
        self.disk
            .real_path(&path)
            .ok_or_else(|| unreadable("the state directory is not on a real file system"))
    }

    /// Deletes the store.
    pub(super) fn wipe(&self) -> Result<(), StateStoreError> {
        let fresh = true;
        self.prepare(fresh).map(drop).map_err(unreadable)
    }

    /// Creates the store's directory if necessary, removes all others, and returns its relative
    /// path. With `fresh`, it always uses a new number.
    pub(super) fn prepare(&self, fresh: bool) -> io::Result<String> {
        let disk = &self.disk;
        disk.create_dir_all(STATE_DIR)?;
        let entries = disk.list(STATE_DIR)?;

        let newest = entries
            .iter()
            .filter_map(|entry| {
                let (engine, number) = entry.name.rsplit_once('.')?;
                Some((engine, number.parse::<u64>().ok()?))
            })
            .max_by_key(|(_, number)| *number);
        let number = match newest {
            Some((engine, number)) if engine == self.engine && !fresh => number,
            Some((_, number)) => number.saturating_add(1),
            None => 1,
        };

        let name = format!("{}.{number}", self.engine);
        let path = format!("{STATE_DIR}/{name}");
        disk.create_dir_all(&path)?;

        for other in entries.into_iter().filter(|entry| entry.name != name) {
            let path = format!("{STATE_DIR}/{}", other.name);
            if other.is_dir {
                disk.remove_dir_all(&path)?;
            } else {
                disk.remove_file(&path)?;
            }
        }
        Ok(path)
    }
}
