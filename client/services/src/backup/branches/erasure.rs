//! Carries a branch's erasures and expiries to the other branches, which hold copies of its data.
//!
//! A branch that is in use beside this one is left alone until the owner chooses, because either may
//! be a copy for practice. If a branch that was reached is chosen after all, its next run copies what it
//! lacks from its nodes again.
//!
//! ```text
//! reached/NAME    in a branch: how many entries of the branch NAME were applied to it
//! reaching/NAME   the same, but counting those whose deleted files a lock still keeps
//! ```

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use candor_ledger::entry::{Body, Entry};
use candor_ledger::internal::expiry::{ExpiryRecord, Stub, hashes_of};
use candor_ledger::internal::recovery::ACTOR;

use super::{Branch, Branches, MAIN};
use crate::backup::audit::references;
use crate::backup::damage::catch_damage;
use crate::backup::encoding::{
    Reference, ValueName, decode_prefixes, decode_values, digest_prefix, encode_references,
};
use crate::backup::expiry::is_stub;
use crate::backup::history::{History, is_change};
use crate::backup::location::{EntryReader, Location};
use crate::backup::manifest::{AbsentFile, Manifest};
use crate::backup::published::{DIGESTS, FOLDERS, TAIL, UNFINISHED, publish, remove_unlisted};
use crate::backup::tail::{self, Segment};

const REACHED: &str = "reached";
const REACHING: &str = "reaching";

/// The erasures and expiries in a part of a branch.
#[derive(Default)]
struct Deletions {
    erased: BTreeSet<ValueName>,
    has_expiry: bool,
}

/// The branches that may keep something.
#[derive(Default)]
pub(in crate::backup) struct Unreached {
    /// Those that could not be changed, each with the reason.
    pub(in crate::backup) failed: Vec<(String, String)>,
    /// Those that are in use too.
    pub(in crate::backup) contested: Vec<String>,
}

/// Applies the published generation of the branch `name`.
pub(in crate::backup) async fn reach_others(
    root: &Location,
    name: &str,
    manifest: &Manifest,
) -> anyhow::Result<Unreached> {
    let branches = Branches::read(root).await?;
    let own = branches.named(name)?;

    let mut unreached = Unreached::default();
    if branches.rejected.contains(name) {
        return Ok(unreached);
    }

    for other in branches.all().filter(|other| other.name != name) {
        let place = format!("the branch `{}`", other.name);
        let is_rejected = branches.rejected.contains(&other.name);
        let attempt = async {
            if is_rejected || !other.is_in_use_beside(own).await? {
                return reach(own, manifest, other).await;
            }

            let parted = own.parted_at().max(other.parted_at());
            let first = other.reached_by(own).await?.max(parted);
            let deletions = Deletions::find(&own.location, manifest, first).await?;
            if !deletions.is_empty() {
                unreached.contested.push(place.clone());
            }
            Ok(())
        };
        if let Err(error) = Box::pin(attempt).await {
            unreached.failed.push((place, format!("{error:#}")));
        }
    }
    Ok(unreached)
}

impl Branch {
    async fn is_in_use_beside(&self, other: &Self) -> anyhow::Result<bool> {
        if self.began() > other.began() {
            self.is_successor().await
        } else {
            self.went_on_beside(other).await
        }
    }

    /// Returns how many entries of the other branch were applied to this one.
    pub(super) async fn reached_by(&self, other: &Self) -> anyhow::Result<u64> {
        self.read_progress(REACHED, other).await
    }

    /// Like [`Self::reached_by`], with those that a later run must apply again.
    pub(super) async fn touched_by(&self, other: &Self) -> anyhow::Result<u64> {
        let begun = self.read_progress(REACHING, other).await?;
        Ok(begun.max(self.reached_by(other).await?))
    }

    async fn read_progress(&self, folder: &str, source: &Self) -> anyhow::Result<u64> {
        let file = format!("{folder}/{}", source.name);
        let stored = self.location.storage.read(&file).await?;
        let text = String::from_utf8_lossy(&stored.unwrap_or_default()).into_owned();
        Ok(text.parse().unwrap_or(0))
    }

    async fn write_progress(&self, folder: &str, source: &Self, size: u64) -> anyhow::Result<()> {
        let file = format!("{folder}/{}", source.name);
        let storage = &self.location.storage;
        storage.write(&file, size.to_string().into()).await
    }
}

async fn reach(own: &Branch, manifest: &Manifest, other: &Branch) -> anyhow::Result<()> {
    let first = other.reached_by(own).await?;
    let deletions = Deletions::find(&own.location, manifest, first).await?;
    if !deletions.is_empty() {
        if let Some(problem) = &other.problem {
            bail!("{problem}");
        }

        other.write_progress(REACHING, own, manifest.size).await?;

        // A lock that keeps an erased value must not keep the expired entries too.
        let values_removed = remove_values(other, &deletions.erased).await;
        if deletions.has_expiry {
            remove_expired(own, manifest, other).await?;
        }
        values_removed?;
    }

    other.write_progress(REACHED, own, manifest.size).await
}

impl Deletions {
    fn is_empty(&self) -> bool {
        self.erased.is_empty() && !self.has_expiry
    }

    async fn find(location: &Location, manifest: &Manifest, first: u64) -> anyhow::Result<Self> {
        let mut found = Self::default();
        let mut reader = EntryReader::new(location, &manifest.entries, first..manifest.size);
        while let Some(lines) = reader.next().await? {
            for line in lines {
                found.push(&line)?;
            }
        }
        Ok(found)
    }

    fn push(&mut self, line: &[u8]) -> anyhow::Result<()> {
        if let Some(stub) = Stub::parse(line) {
            self.erased.extend(stub.erased);
            return Ok(());
        }

        let entry = Entry::parse(line)?;
        self.has_expiry |= matches!(ExpiryRecord::of(&entry), Some(ExpiryRecord::Removal(_)));
        // A restore erases what it could not find, and another branch may have the last copy.
        if let Body::Erase(erase) = entry.body
            && erase.approver != ACTOR
        {
            self.erased.insert((entry.tenant, erase.digest));
        }
        Ok(())
    }
}

/// The branch's own entries do not erase these values, so it lists them as absent.
async fn remove_values(branch: &Branch, erased: &BTreeSet<ValueName>) -> anyhow::Result<()> {
    let location = &branch.location;
    let prefixes: BTreeSet<_> = erased.iter().map(digest_prefix).collect();
    let mut manifest = branch.manifest().await?;
    let run = manifest.number + 1;
    // The files of an interrupted run go only with a manifest of its number.
    let mut is_changed = location.storage.len(UNFINISHED).await?.is_some();

    for stored in std::mem::take(&mut manifest.values) {
        let digests = match &stored.digests {
            Some(file) => catch_damage(location.load(file).await)?.ok(),
            None => None,
        };
        let may_have = digests.is_none_or(|digests| {
            decode_prefixes(&digests).any(|prefix| prefixes.contains(prefix))
        });
        let mut values = if may_have {
            decode_values(&location.load(&stored.file).await?)?
        } else {
            Vec::new()
        };
        let mut absent = Vec::new();
        for value in values.extract_if(.., |value| erased.contains(&value.name)) {
            absent.push(Reference {
                len: value.bytes.len().try_into()?,
                name: value.name,
            });
        }
        if absent.is_empty() {
            manifest.values.push(stored);
            continue;
        }

        is_changed = true;
        let mut file = location
            .store(DIGESTS, run, encode_references(&absent))
            .await?;
        // If the branch has a writer, that asks its nodes for these first.
        file.checked = 0;
        manifest
            .values
            .extend(location.store_values(run, &stored.entries, &values).await?);
        manifest.absent.push(AbsentFile {
            entries: stored.entries,
            count: absent.len().try_into()?,
            file,
        });
        manifest.obsolete.push(stored.file.name);
    }

    if is_changed {
        manifest.number = run;
        publish(&location.storage, &manifest).await?;
    }
    let from_tail = remove_from_tail(location, manifest.size, erased).await;
    purge_unlisted(location, &mut manifest).await.and(from_tail)
}

async fn remove_from_tail(
    location: &Location,
    size: u64,
    erased: &BTreeSet<ValueName>,
) -> anyhow::Result<()> {
    // The tail of an emptied branch is obsolete. Rewriting a segment would renew its lock.
    if size == 0 {
        return Ok(());
    }

    let storage = &location.storage;
    tail::remove(storage, &tail::superseded(location, size).await?.firsts).await?;

    let mut refusal = None;
    for first in tail::after(storage, size).await?.firsts {
        // Its entries decide, and not its values, so that a version which a lock kept is tried again.
        if let Some(mut segment) = tail::load_after(location, first, size).await?
            && refers_to_any(&segment, erased)
        {
            segment.values.retain(|value| !erased.contains(&value.name));
            refusal = refusal.or(storage
                .overwrite(&tail::name(first), segment.encode())
                .await?);
        }
    }
    refusal.map_or(Ok(()), |reason| Err(anyhow::Error::msg(reason)))
}

fn refers_to_any(segment: &Segment, names: &BTreeSet<ValueName>) -> bool {
    let entries = segment.lines().filter_map(|line| Entry::parse(&line).ok());
    entries
        .flat_map(|entry| references(&entry))
        .any(|reference| names.contains(&reference.name))
}

/// Empties the other branch if it has expired lines, because stubs are valid only with their
/// removal. It never destroys a record that only that branch has.
async fn remove_expired(own: &Branch, manifest: &Manifest, other: &Branch) -> anyhow::Result<()> {
    let location = &other.location;
    let mut former = other.manifest().await?;
    let mut ours = History::from(&own.location, manifest, 0).await?;
    let mut theirs = History::from(location, &former, 0).await?;

    let mut has_expired = false;
    let mut has_own_records = false;
    while let Some(line) = theirs.next().await? {
        let Some(same) = ours
            .next()
            .await?
            .filter(|own| hashes_of(own) == hashes_of(&line))
        else {
            has_own_records = is_change(&line) || theirs.has_change().await?;
            break;
        };
        has_expired |= is_stub(&same) && !is_stub(&line);
    }
    if !has_expired {
        return Ok(());
    }

    let path = location.storage.location();
    let files = if other.name == MAIN {
        "all but `branch*` in "
    } else {
        ""
    };
    ensure!(
        !has_own_records,
        "it also has records of its own; if you do not need them, delete {files}`{path}`"
    );

    let mut empty = Manifest {
        number: former.number + 1,
        obsolete: std::mem::take(&mut former.obsolete),
        ..Manifest::default()
    };
    let folders = FOLDERS.into_iter().chain([TAIL]);
    for folder in folders {
        empty.obsolete.extend(
            location
                .list_with_deleted(folder)
                .await?
                .context("the location cannot list its files")?,
        );
    }
    publish(&location.storage, &empty).await?;
    purge_unlisted(location, &mut empty).await
}

async fn purge_unlisted(location: &Location, manifest: &mut Manifest) -> anyhow::Result<()> {
    match remove_unlisted(&location.storage, manifest).await?.first() {
        Some((file, reason)) => bail!("{file}: {reason}"),
        None => Ok(()),
    }
}
