//! Finds the branches of a backup: each restore begins one, in a folder of its own.
//!
//! Nothing here is trusted: it only selects the branch that is then audited.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry, MemberChange};
use candor_ledger::internal::recovery::{Recoveries, Recovery};
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;

use super::checkpoints::ParsedCheckpoint;
use super::damage::catch_damage;
use super::location::Location;
use super::manifest::Manifest;
use super::published::ManifestState;
use super::tail;

/// The folder with the receipts of each later branch's changes of members and keys.
pub const LIST: &str = "branches";
const FOLDER_PREFIX: &str = "branch-";

/// Returns the branch whose nodes a policy names, or the one with the newest checkpoint if it names
/// none. A damaged branch keeps no other from being chosen.
pub async fn of_policy(root: &Location, policy: &Policy) -> anyhow::Result<Location> {
    let main = root.branch(None, false)?;
    let (later, _) = later_branches(root).await?;
    let mut latest = None;
    if policy.members().is_none() {
        latest = sealed(&main).await;
    }

    let mut chosen = main;
    for (name, location) in later {
        let time = if policy.members().is_none() {
            sealed(&location).await
        } else {
            let changes = read_changes(root, &name).await.unwrap_or_default();
            if !has_member_of(&changes, policy) {
                continue;
            }
            last_restore(&changes).map(|restore| restore.time)
        };
        if time > latest {
            latest = time;
            chosen = location;
        }
    }
    Ok(chosen)
}

/// Returns the time of a branch's last checkpoint, unless it is damaged.
async fn sealed(branch: &Location) -> Option<Micros> {
    let manifest = ManifestState::find(&branch.storage).await.ok()?.manifest?;
    let end = ends_of(branch, &manifest).await.ok()?.pop()?;
    Some(end.sealed)
}

/// Returns the branches after the first, and the names of those whose folders are gone.
pub async fn later_branches(
    root: &Location,
) -> anyhow::Result<(Vec<(String, Location)>, Vec<String>)> {
    let listed = names(root).await?.unwrap_or_default();
    let mut later = Vec::new();
    let mut deleted = Vec::new();
    for name in &listed {
        match root.branch(Some(&folder(name)), false) {
            Ok(location) => later.push((name.clone(), location)),
            Err(_) => deleted.push(name.clone()),
        }
    }

    // Otherwise the loss of one small file would bring an old history back, with what was erased.
    for found in root.storage.folders().await? {
        if let Some(name) = found.strip_prefix(FOLDER_PREFIX)
            && is_name(name)
            && !listed.contains(name)
        {
            let location = root.branch(Some(&found), false)?;
            let published = ManifestState::find(&location.storage).await?;
            if published.manifest.is_some() {
                later.push((name.to_owned(), location));
            }
        }
    }
    Ok((later, deleted))
}

/// Reads the receipts of a later branch's changes of members and keys.
pub async fn read_changes(root: &Location, name: &str) -> anyhow::Result<Vec<Receipt>> {
    let file = format!("{LIST}/{name}");
    root.read(&file, |bytes| decode_changes(&bytes)).await
}

/// Returns whether a policy names a node that has joined since the last restore among these changes.
/// No other branch has such a node.
pub fn has_member_of(changes: &[Receipt], policy: &Policy) -> bool {
    let first = last_restore(changes).map(|restore| restore.seq);
    let members = policy.members().unwrap_or_default();
    let mut entries = changes
        .iter()
        .filter_map(|change| Entry::parse(&change.entry).ok());
    entries.any(|entry| match &entry.body {
        Body::Member(MemberChange::Join(joined)) if Some(entry.seq) >= first => {
            members.iter().any(|member| member.key == joined.cosigner)
        }
        _ => false,
    })
}

/// Returns the number of entries in the newest generation.
fn published_size(manifest: &Manifest) -> u64 {
    let newest = manifest.generations.last();
    newest.map_or(0, |generation| generation.entries)
}

/// Returns the checkpoints that end the newest generation and the tail, unless they are damaged.
/// Two clusters may each have written one of them.
pub async fn ends_of(
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<Vec<ParsedCheckpoint>> {
    let size = published_size(manifest);
    let of_generation = ParsedCheckpoint::end_at(location, manifest, size).await;
    let of_generation = catch_damage(of_generation)?.unwrap_or_default();

    let segment = tail::newest(location, size).await?;
    let of_tail = segment.map(|segment| segment.end().clone());
    Ok(of_generation.into_iter().chain(of_tail).collect())
}

pub fn folder(name: &str) -> String {
    format!("{FOLDER_PREFIX}{name}")
}

/// A name becomes a part of a path.
fn is_name(name: &str) -> bool {
    name.bytes()
        .all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

/// Returns the names of the later branches, or `None` if the location cannot list its files.
pub async fn names(root: &Location) -> anyhow::Result<Option<BTreeSet<String>>> {
    let Some(files) = root.list_with_deleted(LIST).await? else {
        return Ok(None);
    };

    let names = files
        .iter()
        .filter_map(|file| file.strip_prefix(LIST)?.strip_prefix('/'));
    Ok(Some(
        names
            .filter(|name| is_name(name))
            .map(str::to_owned)
            .collect(),
    ))
}

pub fn last_restore(changes: &[Receipt]) -> Option<Recovery> {
    Recoveries::in_receipts(changes)
        .into_iter()
        .rfind(|recovery| recovery.is_restore)
}

fn decode_changes(bytes: &[u8]) -> Option<Vec<Receipt>> {
    let texts: Vec<String> = serde_json::from_slice(bytes).ok()?;
    texts
        .iter()
        .map(|text| Receipt::parse(text.as_bytes()).ok())
        .collect()
}
