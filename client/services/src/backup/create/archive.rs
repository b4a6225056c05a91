//! Refers to the entry files in the nodes' archive, in place of copies.
//!
//! An object counts only once it was read and found equal to audited entries. Archived contents are
//! of no use to a backup: their keys stay on the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Context as _;
use candor_ledger::internal::expiry::ExpiredSet;
use candor_storage::Storage;

use super::{Run, SAVE_INTERVAL};
use crate::backup::encoding::push_line;
use crate::backup::expiry::stored_file;
use crate::backup::location::{EntryReader, Location, digest, unpack};
use crate::backup::manifest::{EntryFile, File};
use crate::backup::published::ENTRIES;

/// The number of entries in an archived object.
pub(super) const OBJECT_ENTRIES: u64 = 65_536;

/// The entry files in an archive.
pub(super) struct ArchivedObjects<'a> {
    archive: Option<&'a Storage>,
    /// By first entry. After a restore, an archive may have objects of two histories.
    names: BTreeMap<u64, Vec<String>>,
}

impl<'a> ArchivedObjects<'a> {
    pub(super) async fn list(location: &'a Location) -> anyhow::Result<Self> {
        let archive = location.archive.as_ref();
        let mut names = BTreeMap::<_, Vec<_>>::new();
        if let Some(archive) = archive {
            let listed = archive.list("").await?;
            for name in listed.context("cannot list the archive")?.into_keys() {
                let stem = name.strip_suffix(".jsonl.gz").unwrap_or_default();
                if let Some((first, _)) = stem.split_once('-')
                    && let Ok(first) = first.parse()
                {
                    names.entry(first).or_default().push(name);
                }
            }
        }
        Ok(Self { archive, names })
    }

    /// Decides whether a batch of entries ends here, so that no file spans the end of an object, and
    /// one batch matches each object that exists.
    pub(super) fn ends_batch(&self, entries: &Range<u64>, is_full: bool) -> bool {
        if self.names.contains_key(&entries.start) {
            entries.end - entries.start == OBJECT_ENTRIES
        } else {
            is_full || entries.end.is_multiple_of(OBJECT_ENTRIES)
        }
    }

    /// Returns the object that has exactly these lines, apart from the padding of stubs.
    pub(super) async fn find(
        &self,
        entries: &Range<u64>,
        lines: &[u8],
        run: u64,
    ) -> anyhow::Result<Option<File>> {
        let Some(archive) = self.archive else {
            return Ok(None);
        };
        if entries.end - entries.start != OBJECT_ENTRIES {
            return Ok(None);
        }

        for name in self.names.get(&entries.start).into_iter().flatten() {
            let object = archive.read(name).await?.unwrap_or_default();
            if let Some(unpacked) = unpack(&object)
                && (unpacked == lines || stored_file(&ExpiredSet::default(), 0, &unpacked) == lines)
            {
                return Ok(Some(File {
                    name: name.clone(),
                    sha3_256: digest(&unpacked),
                    len: Some(object.len().try_into()?),
                    checked: run,
                    archived: true,
                }));
            }
        }
        Ok(None)
    }
}

impl Run<'_> {
    /// Replaces every reference to the archive with a copy. An expiry after this run would put stubs
    /// into the objects, and a backup that has stubs without their removal cannot be restored.
    pub(super) async fn copy_from_archive(&mut self) -> anyhow::Result<()> {
        let location = self.context.location;
        if location.archive.is_none() {
            return Ok(());
        }
        let warning = "the backup keeps its own copies of archived entries, because a tenant has \
                       turned expiry on, which changes the archive";
        self.warnings.push(warning.to_owned());

        let run = self.manifest.number;
        loop {
            let mut files = self.manifest.entries.iter_mut();
            let Some(stored) = files.find(|stored| stored.file.archived) else {
                return Ok(());
            };

            let contents = location.load(&stored.file).await?;
            let copy = stored_file(&ExpiredSet::default(), 0, &contents);
            stored.file = location.store(ENTRIES, run, copy).await?;
            if self.last_save.elapsed() >= SAVE_INTERVAL {
                self.save().await?;
            }
        }
    }

    /// Replaces the copies of the entries that were archived after they were backed up.
    pub(super) async fn refer_to_archive(&mut self) -> anyhow::Result<()> {
        let location = self.context.location;
        let manifest = &mut self.manifest;
        let objects = ArchivedObjects::list(location).await?;
        let mut referred: BTreeSet<_> = manifest
            .entries
            .iter()
            .filter(|stored| stored.file.archived)
            .map(|stored| stored.entries.start)
            .collect();

        for &first in objects.names.keys() {
            let entries = first..first.saturating_add(OBJECT_ENTRIES);
            if referred.contains(&first) || entries.end > manifest.size {
                continue;
            }

            let mut reader = EntryReader::new(location, &manifest.entries, entries.clone());
            let mut copy = Vec::new();
            while let Some(lines) = reader.next().await? {
                for line in lines {
                    push_line(&mut copy, &line);
                }
            }

            if let Some(file) = objects.find(&entries, &copy, manifest.number).await? {
                manifest.entries.push(EntryFile { entries, file });
                manifest.entries.sort_by_key(|stored| stored.entries.start);
                referred.insert(first);
            } else {
                self.warnings.push(format!(
                    "the archive's file with the entries from {first} differs from the ledger or \
                     still has expired ones, so the backup keeps its own copy"
                ));
            }
        }

        // A copy is still needed unless archived objects cover all of its entries.
        manifest.entries.retain(|EntryFile { entries, file }| {
            let mut objects = entries.start / OBJECT_ENTRIES..entries.end.div_ceil(OBJECT_ENTRIES);
            file.archived || !objects.all(|index| referred.contains(&(index * OBJECT_ENTRIES)))
        });
        Ok(())
    }
}
