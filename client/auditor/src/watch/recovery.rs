//! Goes back before entries that a recovery lost, once the auditor's policy has accepted it.
//!
//! The replay is usually ahead of the heads that were cosigned. Only those bind the watcher, so it
//! can give up the rest and keep its keys. The entries that survived must not change: their root
//! becomes a pin.

use std::fs;
use std::io::ErrorKind;

use candor_ledger::head::Head;
use candor_ledger::internal::recovery::abandoned_from;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::tree::root_at;

use super::error::WatchError;
use super::follower::CHECKPOINT_FILE;
use super::state_dir::StateDir;
use super::tree::TreeFile;
use super::witness;

/// The pins of all recoveries, as lines of a policy.
const PINS_FILE: &str = "recovered.pins";

/// Discards a replay that went beyond an accepted recovery. Returns the policy to follow by.
pub(super) fn rewind(dir: &StateDir, origin: &str, policy: Policy) -> Result<Policy, WatchError> {
    let mut pins = dir.read(PINS_FILE)?.unwrap_or_default();
    let replayed = dir.read(CHECKPOINT_FILE)?.unwrap_or_default();
    if let Ok(note) = Note::parse(replayed.as_bytes())
        && let Some(end) = abandoned_from(&policy, &note)
        && cosigned_size(dir, origin)? <= end.0
    {
        // After a crash further down, the pin exists and the tree does not.
        let pin = format!("pin {origin} {end} ");
        if !pins.contains(&pin) {
            let path = dir.path("replay/tree");
            let tree = TreeFile::open(&path).map_err(|error| WatchError::file(&path, error))?;
            let root = root_at(&tree, end).map_err(WatchError::damaged)?;
            pins = format!("{pins}{pin}{root}\n");
            dir.write(PINS_FILE, &pins)?;
        }

        let kept = format!("lost-after-{end}.checkpoint");
        discard_replay(dir, &kept).map_err(|error| WatchError::file(&dir.path("replay"), error))?;
        eprintln!(
            "candor-audit: RECOVERY: your policy accepts that the entries from {end} on were lost. \
             None of them was cosigned. `{kept}` proves that they existed; replaying the ledger again"
        );
    }

    let known = policy.to_text();
    let new = pins
        .split_inclusive('\n')
        .filter(|pin| !known.contains(pin));
    match new.collect::<String>().as_str() {
        "" => Ok(policy),
        lines => policy
            .with_lines(lines)
            .map_err(|error| WatchError::file(&dir.path(PINS_FILE), error)),
    }
}

fn cosigned_size(dir: &StateDir, origin: &str) -> Result<u64, WatchError> {
    let name = witness::file_name(origin);
    let Some(text) = dir.read(&name)? else {
        return Ok(0);
    };
    let head = Head::parse_prefix(&text).map_err(|error| WatchError::file(&dir.path(&name), error));
    Ok(head?.size.0)
}

/// The checkpoint goes last, so that an interrupted call is repeated.
fn discard_replay(dir: &StateDir, kept: &str) -> std::io::Result<()> {
    let replay = dir.path("replay");
    match fs::remove_dir_all(&replay) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed?,
    }
    candor_storage::file::create_private_directory(&replay)?;
    fs::rename(dir.path(CHECKPOINT_FILE), dir.path(kept))?;
    candor_storage::file::sync_parent(&replay)
}
