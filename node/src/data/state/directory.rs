//! The directory of a state store.

use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::store::{StateStoreError, unreadable};
use crate::env::{DirEntry, Disk, MODE_PUBLIC};

/// The parent of all store directories, relative to the node's directory.
const STATE_DIR: &str = "state";

/// The suffix of the empty file that marks the directory of the same name as an incomplete copy.
const UNFINISHED: &str = ".unfinished";

/// The directory `state/<engine>.<number>`. Each wipe or copy increments the number, because an open
/// store may have background threads, which must not write into its successor's directory.
pub(super) struct StoreDir<D> {
    disk: D,
    engine: &'static str,
    /// Apply may wipe the store while another thread begins or ends a copy.
    changing: Mutex<()>,
}

impl<D: Disk> StoreDir<D> {
    /// Returns the directory for an engine; `None` on a simulated disk.
    pub(super) fn new(disk: &D, engine: &'static str) -> Option<Self> {
        disk.real_path(STATE_DIR)?;
        Some(Self::on(disk, engine))
    }

    /// Returns the directory for an engine that works on any disk.
    pub(super) fn on(disk: &D, engine: &'static str) -> Self {
        Self {
            disk: disk.clone(),
            engine,
            changing: Mutex::default(),
        }
    }

    /// Returns the store's path, and removes everything else in `state/`, including other engines'
    /// stores.
    pub(super) fn current(&self) -> Result<PathBuf, StateStoreError> {
        let _changing = self.lock();
        let fresh = false;
        self.real_path(&self.prepare(fresh).map_err(unreadable)?)
    }

    /// Deletes the store.
    pub(super) fn wipe(&self) -> Result<(), StateStoreError> {
        let _changing = self.lock();
        let fresh = true;
        self.prepare(fresh).map(drop).map_err(unreadable)
    }

    /// Creates a directory for a copy of the store, and returns its path.
    pub(super) fn begin_copy(&self) -> Result<PathBuf, StateStoreError> {
        let _changing = self.lock();
        let disk = &self.disk;
        let create = || -> io::Result<String> {
            let number = next_number(&disk.list(STATE_DIR)?);
            let path = format!("{STATE_DIR}/{}.{number}", self.engine);
            disk.write_durable(&format!("{path}{UNFINISHED}"), &[], MODE_PUBLIC)?;
            disk.create_dir_all(&path)?;
            Ok(path)
        };
        self.real_path(&create().map_err(unreadable)?)
    }

    /// See [`super::Engine::end_copy`].
    pub(super) fn end_copy(&self, is_complete: bool) -> Result<(), StateStoreError> {
        let _changing = self.lock();
        let disk = &self.disk;
        let end = || -> io::Result<()> {
            for entry in disk.list(STATE_DIR)? {
                if is_complete && entry.name.ends_with(UNFINISHED) {
                    disk.remove_file(&format!("{STATE_DIR}/{}", entry.name))?;
                    disk.sync_dir(STATE_DIR)?;
                }
            }

            let fresh = false;
            self.prepare(fresh)?;
            disk.sync_dir(STATE_DIR)
        };
        end().map_err(unreadable)
    }

    /// Creates the store's directory if necessary, removes all others, and returns its relative
    /// path. With `fresh`, it always uses a new number.
    pub(super) fn prepare(&self, fresh: bool) -> io::Result<String> {
        let disk = &self.disk;
        disk.create_dir_all(STATE_DIR)?;
        let entries = disk.list(STATE_DIR)?;

        let is_unfinished = |name: &str| {
            let mut names = entries.iter().map(|entry| entry.name.as_str());
            names.any(|other| other.strip_suffix(UNFINISHED) == Some(name))
        };
        let newest = entries
            .iter()
            .filter(|entry| !is_unfinished(&entry.name))
            .filter_map(engine_and_number)
            .max_by_key(|(_, number)| *number);
        let number = match newest {
            Some((engine, number)) if engine == self.engine && !fresh => number,
            _ => next_number(&entries),
        };

        let name = format!("{}.{number}", self.engine);
        let path = format!("{STATE_DIR}/{name}");
        disk.create_dir_all(&path)?;

        let others = entries.iter().filter(|entry| entry.name != name);
        let (dirs, files): (Vec<_>, Vec<_>) = others.partition(|entry| entry.is_dir);
        for dir in dirs {
            disk.remove_dir_all(&format!("{STATE_DIR}/{}", dir.name))?;
        }
        for file in files {
            // An incomplete copy must not outlast its mark.
            disk.sync_dir(STATE_DIR)?;
            disk.remove_file(&format!("{STATE_DIR}/{}", file.name))?;
        }
        Ok(path)
    }

    fn real_path(&self, path: &str) -> Result<PathBuf, StateStoreError> {
        self.disk
            .real_path(path)
            .ok_or_else(|| unreadable("the state directory is not on a real file system"))
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the length of all files in `state/`.
pub(crate) fn stored_bytes<D: Disk>(disk: &D) -> io::Result<u64> {
    let mut bytes = 0;
    let mut dirs = vec![STATE_DIR.to_owned()];
    while let Some(dir) = dirs.pop() {
        let entries = match disk.list(&dir) {
            // The engine removes files meanwhile, and one in memory has none.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            bytes += entry.len;
            if entry.is_dir {
                dirs.push(format!("{dir}/{}", entry.name));
            }
        }
    }
    Ok(bytes)
}

fn engine_and_number(entry: &DirEntry) -> Option<(&str, u64)> {
    let (engine, number) = entry.name.rsplit_once('.')?;
    Some((engine, number.parse().ok()?))
}

/// Returns a number above those of all directories.
fn next_number(entries: &[DirEntry]) -> u64 {
    let numbers = entries.iter().filter_map(engine_and_number);
    let greatest = numbers.map(|(_, number)| number).max();
    greatest.unwrap_or(0).saturating_add(1)
}
