//! The store's directory, and its replacement.
//!
//! A deleted key stays in the store's journal and tables for an unknown time. Only a new store is
//! sure not to have it, so two directories take turns.

use std::fs;
use std::io::ErrorKind;

use candor_ledger::rules::ViewError;

use super::error::WatchError;
use super::state_dir::StateDir;
use super::store::Store;

/// Names the directory in use. Without this file, it is the first.
const CURRENT_FILE: &str = "replay/current";
const FIRST: &str = "replay/state";
const SECOND: &str = "replay/other-state";

/// Opens the store, and deletes what an interrupted replacement has left.
pub(super) fn open(dir: &StateDir) -> Result<Store, WatchError> {
    let (current, other) = names(dir)?;
    remove(dir, other)?;
    Ok(Store::open(&dir.path(current))?)
}

/// Replaces the store with a new one, which `fill` fills from the old. A crash leaves one of the two.
pub(super) fn replace(
    dir: &StateDir,
    store: &mut Store,
    fill: impl FnOnce(&Store, &mut Store) -> Result<(), ViewError>,
) -> Result<(), WatchError> {
    let (current, other) = names(dir)?;
    let mut new = Store::open(&dir.path(other))?;
    fill(store, &mut new)?;
    new.commit()?;
    candor_storage::file::sync_directory(&dir.path("replay")).map_err(WatchError::damaged)?;

    dir.write(CURRENT_FILE, other)?;
    *store = new;
    remove(dir, current)
}

/// Returns the directory in use, and the other.
fn names(dir: &StateDir) -> Result<(&'static str, &'static str), WatchError> {
    Ok(match dir.read(CURRENT_FILE)?.as_deref() {
        Some(SECOND) => (SECOND, FIRST),
        _ => (FIRST, SECOND),
    })
}

fn remove(dir: &StateDir, name: &str) -> Result<(), WatchError> {
    let path = dir.path(name);
    match fs::remove_dir_all(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(WatchError::file(&path, error)),
        _ => Ok(()),
    }
}
