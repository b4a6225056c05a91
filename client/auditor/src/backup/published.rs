//! Finds and publishes the manifest, and removes what it no longer lists.
//!
//! A run publishes by creating `manifests/N`, where N follows the number that it started from. Of
//! two overlapping runs only one can, and only that one removes files. It leaves those of runs after
//! N alone, so no lock is needed, and none can be left behind.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use candor_storage::Storage;

use super::damage::{DamagedFile, DamagedManifests, catch_damage};
use super::manifest::Manifest;

const COPY: &str = "manifest";
pub const UNFINISHED: &str = "manifest.unfinished";
const MANIFESTS: &str = "manifests";

pub const ENTRIES: &str = "entries";
pub const CHECKPOINTS: &str = "checkpoints";
pub const VALUES: &str = "values";
pub const DIGESTS: &str = "digests";
pub const TAIL: &str = "tail";
pub const FOLDERS: [&str; 4] = [ENTRIES, CHECKPOINTS, VALUES, DIGESTS];

pub const OVERTAKEN: &str =
    "another run updated the backup in the meantime; the work of this one is discarded";

/// The state of a backup's manifest, which is stored twice.
pub struct ManifestState {
    /// The newest manifest that is intact.
    pub manifest: Option<Manifest>,
    /// The highest number in use.
    pub number: u64,
    pub damaged: Vec<DamagedFile>,
}

impl ManifestState {
    pub async fn find(storage: &Storage) -> anyhow::Result<Self> {
        let copy = catch_damage(Manifest::load(storage, COPY).await)?;
        let has_copy = !matches!(copy, Ok(None));
        let (mut manifest, mut damaged) = match copy {
            Ok(manifest) => (manifest, Vec::new()),
            Err(damage) => (None, vec![damage]),
        };

        let copy_number = manifest.as_ref().map_or(0, |copy| copy.number);
        let number = highest_from(storage, copy_number).await?;
        if number > 0 {
            let name = manifest_name(number);
            match catch_damage(Manifest::load(storage, &name).await)? {
                Ok(Some(newest)) if newest.number == number => manifest = Some(newest),
                Ok(Some(_)) => damaged.push(DamagedFile::corrupt(storage, &name)),
                Ok(None) => damaged.push(DamagedFile::missing(storage, &name)),
                Err(damage) => damaged.push(damage),
            }
            if !has_copy {
                damaged.push(DamagedFile::missing(storage, COPY));
            }
        }

        let mut state = Self {
            manifest,
            number,
            damaged,
        };
        if state.manifest.is_none() {
            // A bucket without versioning need not permit this.
            drop(state.find_in_versions(storage).await);
        }
        Ok(state)
    }

    /// Looks behind delete markers, and below what overwrote the manifest.
    async fn find_in_versions(&mut self, storage: &Storage) -> anyhow::Result<()> {
        let mut numbers = BTreeSet::new();
        let add = |name: String| {
            numbers.extend(run_number(&name));
            true
        };
        storage.visit_versioned(MANIFESTS, add).await?;

        // An older manifest lists files that have been removed for good.
        let Some(&number) = numbers.last() else {
            return Ok(());
        };
        let name = manifest_name(number);
        let decode = |bytes: Bytes| Manifest::decode(storage, &name, &bytes).ok();
        if let Some(manifest) = storage.find_version(&name, decode).await? {
            self.manifest = Some(manifest);
            self.number = self.number.max(number);
            if self.damaged.is_empty() {
                self.damaged.push(DamagedFile::missing(storage, COPY));
            }
        }
        Ok(())
    }

    /// Fails if either copy is damaged.
    pub fn require_intact(&self) -> anyhow::Result<()> {
        ensure!(
            self.damaged.is_empty(),
            DamagedManifests(self.damaged.clone())
        );
        Ok(())
    }

    /// Returns the manifest, of which one intact copy is enough.
    pub fn require(self, storage: &Storage) -> anyhow::Result<Manifest> {
        if self.manifest.is_none() {
            self.require_intact()?;
        }

        self.manifest.with_context(|| {
            let done = storage.describe(COPY);
            let unfinished = storage.describe(UNFINISHED);
            format!(
                "{done} does not exist; if {unfinished} exists, no backup run has completed yet: \
                 run `candor backup create` again. If it was deleted from a bucket with versioning, \
                 permit listing and reading versions"
            )
        })
    }

    /// Fails unless a run may start from nothing, which would remove the files that it finds.
    pub async fn require_unused(&self, storage: &Storage) -> anyhow::Result<()> {
        const ADVICE: &str = "put it back, or use an empty location";
        self.require_intact()
            .with_context(|| format!("the backup has no intact manifest: {ADVICE}"))?;

        let entries = storage.list(ENTRIES).await?.unwrap_or_default();
        if !entries.is_empty() && storage.len(UNFINISHED).await?.is_none() {
            let manifest = storage.describe(COPY);
            bail!("there are files of a backup, but {manifest} is missing: {ADVICE}");
        }
        Ok(())
    }
}

/// Publishes a manifest atomically. Returns a warning if the storage cannot keep runs apart.
pub async fn publish(storage: &Storage, manifest: &Manifest) -> anyhow::Result<Option<String>> {
    let name = manifest_name(manifest.number);
    let bytes = manifest.encode()?;
    let mut warning = None;
    let created = storage.create(&name, bytes.clone()).await;

    // A request whose response was lost is repeated, and then finds its own object.
    let is_ours = match (created, storage.read(&name).await?) {
        (_, Some(found)) => found == bytes,
        (Ok(_), None) => false,
        (Err(error), None) if !Storage::lacks_conditional_writes(&error) => return Err(error),
        (Err(error), None) => {
            storage.write(&name, bytes.clone()).await?;
            warning = Some(format!(
                "the location has no conditional writes, so never start two runs at once: {error:#}"
            ));
            true
        }
    };

    // After two later runs, this number is free again.
    ensure!(
        is_ours && highest_from(storage, manifest.number).await? == manifest.number,
        OVERTAKEN
    );

    storage.write(COPY, bytes).await?;
    Ok(warning)
}

/// Removes the files of this run and earlier ones that a published manifest does not list. Returns
/// the files with erased or expired data that the bucket keeps, each with the reason.
pub async fn remove_unlisted(
    storage: &Storage,
    manifest: &mut Manifest,
) -> anyhow::Result<Vec<(String, String)>> {
    let mut listed: BTreeSet<_> = manifest.files().map(|file| file.name.clone()).collect();
    listed.insert(manifest_name(manifest.number));
    let obsolete: BTreeSet<_> = manifest.obsolete.iter().cloned().collect();
    let mut unlisted = obsolete.clone();
    for folder in FOLDERS.into_iter().chain([MANIFESTS]) {
        let names = storage.list(folder).await?.unwrap_or_default().into_keys();
        unlisted.extend(names);
    }

    // A file that a lock has kept is no longer among the current ones.
    let add = |name| {
        unlisted.insert(name);
        true
    };
    let lists_versions = storage.visit_versioned(VALUES, add).await.unwrap_or(false);

    let mut retained = Vec::new();
    for name in unlisted.difference(&listed) {
        let is_segment = tail_first(name).is_some();
        if !is_segment && run_number(name).is_none_or(|run| run > manifest.number) {
            continue;
        }
        if !is_segment && !name.starts_with(VALUES) && !obsolete.contains(name) {
            storage.remove(name).await?;
            continue;
        }

        // A file that was only merged has a successor, whose lock ends later. An erasure reports that.
        if let Some(reason) = storage.purge(name).await?
            && (!lists_versions || obsolete.contains(name))
        {
            retained.push((storage.describe(name), reason));
        }
    }

    storage.remove(UNFINISHED).await?;
    Ok(retained)
}

/// Returns the first entry of a segment of the tail, or `None` for any other name.
pub fn tail_first(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(TAIL)?.strip_prefix('/')?;
    let is_number = digits.len() == 12 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { digits.parse().ok() } else { None }
}

/// Returns the number of the run that wrote a file, or `None` if it is not a backup's. A suffix
/// `#N` marks an interrupted write.
pub fn run_number(name: &str) -> Option<u64> {
    let (folder, file) = name.split_once('/')?;
    let (digits, rest) = file.split_at_checked(12)?;
    let number = digits.parse().ok()?;

    let is_plain = |byte: u8| byte.is_ascii_hexdigit() || b"-.#".contains(&byte);
    match folder {
        _ if !rest.bytes().all(is_plain) => None,
        MANIFESTS => Some(number),
        _ if !FOLDERS.contains(&folder) => None,
        _ if rest.starts_with('-') => Some(number),
        // Format 1 numbers its files in other ways.
        _ => Some(0),
    }
}

pub fn manifest_name(number: u64) -> String {
    format!("{MANIFESTS}/{number:012}")
}

/// Returns the highest number of a manifest, at least `known`.
pub async fn highest_from(storage: &Storage, mut known: u64) -> anyhow::Result<u64> {
    if let Some(names) = storage.list(MANIFESTS).await? {
        let number = |name: &String| run_number(name).filter(|run| manifest_name(*run) == *name);
        return Ok(names.keys().filter_map(number).fold(known, u64::max));
    }

    while storage.len(&manifest_name(known + 1)).await?.is_some() {
        known += 1;
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn manifest(number: u64, size: u64) -> Manifest {
        Manifest {
            number,
            size,
            ..Manifest::default()
        }
    }

    #[tokio::test]
    async fn a_run_that_was_overtaken_publishes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path().to_str().unwrap(), false).unwrap();
        let newest = async || {
            ManifestState::find(&storage)
                .await
                .unwrap()
                .manifest
                .unwrap()
        };
        publish(&storage, &manifest(1, 10)).await.unwrap();
        publish(&storage, &manifest(1, 11)).await.unwrap_err();
        assert_eq!(newest().await.size, 10);

        let mut second = manifest(2, 20);
        publish(&storage, &second).await.unwrap();
        remove_unlisted(&storage, &mut second).await.unwrap();
        publish(&storage, &manifest(1, 12)).await.unwrap_err();
        assert_eq!(newest().await.size, 20);
    }

    #[tokio::test]
    async fn the_files_of_a_later_run_and_of_strangers_are_not_removed() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path().to_str().unwrap(), false).unwrap();
        let kept = ["values/000000000003-ab", "values/notes.txt", "log.key"];
        let removed = ["values/000000000002-ab", "values/000000000007.1"];
        for name in kept.iter().chain(&removed) {
            storage.write(name, "x".into()).await.unwrap();
        }

        let mut second = manifest(2, 0);
        second.obsolete = vec!["log.key".to_owned(), "values/../log.key".to_owned()];
        remove_unlisted(&storage, &mut second).await.unwrap();
        let exists = |name: &&str| folder.path().join(name).exists();
        assert!(kept.iter().all(exists) && !removed.iter().any(exists));
    }
}
