//! Copies outputs and contents, replaces damaged files of them, and removes the erased ones.

use std::collections::BTreeSet;
use std::ops::Range;

use candor_ledger::internal::expiry::ExpiredSet;

use super::{FILE_BYTES, NEVER_CHECKED, Run};
use crate::backup::audit;
use crate::backup::encoding::{
    Reference, Value, ValueName, decode_prefixes, decode_references, decode_values, digest_prefix,
    encode_prefixes, encode_references,
};
use crate::backup::expiry::parse_entry;
use crate::backup::location::{EntryReader, overlap};
use crate::backup::manifest::AbsentFile;
use crate::backup::published::{DIGESTS, run_number};

impl Run<'_> {
    /// Copies the values that these entries refer to, and lists those that no node has. They are
    /// requested again when the list is verified. It counts as last verified by the run `checked`.
    pub(super) async fn copy_values(
        &mut self,
        entries: &Range<u64>,
        wanted: Vec<Reference>,
        checked: u64,
    ) -> anyhow::Result<()> {
        let is_erased =
            |reference: &Reference| self.context.erased_by_rivals.contains(&reference.name);
        let (mut absent, wanted): (Vec<_>, Vec<_>) =
            distinct(wanted).into_iter().partition(is_erased);
        let mut wanted = wanted.into_iter().peekable();
        while wanted.peek().is_some() {
            let mut part = Vec::new();
            let mut bytes = 0;
            while bytes < FILE_BYTES
                && let Some(reference) = wanted.next()
            {
                bytes += usize::try_from(reference.len)?;
                part.push(reference);
            }

            let (fetched, not_found) = self.context.cluster.values(part).await?;
            absent.extend(not_found);
            self.new_values += u64::try_from(fetched.len())?;
            self.store_values(entries, &fetched).await?;
        }
        self.store_absent(entries, &absent, checked).await
    }

    /// Whether the backup has to find out which values it has lost.
    pub(super) fn has_damaged_values(&self) -> bool {
        let values = self.manifest.values.iter().map(|stored| &stored.file);
        let lists = self.manifest.absent.iter().map(|list| &list.file);
        values.chain(lists).any(|file| self.is_damaged(file))
    }

    /// Brings the stored values in line with the audited entries.
    pub(super) async fn update_values(
        &mut self,
        erased: &BTreeSet<ValueName>,
        expired: &ExpiredSet,
    ) -> anyhow::Result<()> {
        self.repair_values(erased).await?;
        self.remove_expired_values(expired).await?;
        self.remove_erased(erased).await?;
        self.update_absent(erased).await
    }

    async fn repair_values(&mut self, erased: &BTreeSet<ValueName>) -> anyhow::Result<()> {
        let absent_before = self.manifest.absent_count();
        let (lost, intact): (Vec<_>, Vec<_>) = self
            .manifest
            .values
            .iter()
            .cloned()
            .partition(|stored| self.is_damaged(&stored.file));
        self.manifest.values = intact;

        let (lost_lists, intact_lists): (Vec<_>, Vec<_>) = self
            .manifest
            .absent
            .iter()
            .cloned()
            .partition(|list| self.is_damaged(&list.file));
        self.manifest.absent = intact_lists;

        let ranges = lost.iter().map(|stored| &stored.entries);
        for entries in ranges.chain(lost_lists.iter().map(|list| &list.entries)) {
            self.copy_unlisted(entries, erased).await?;
        }

        let names = lost.iter().map(|stored| stored.file.name.clone());
        self.replaced.extend(names);

        let count = self.manifest.absent_count().saturating_sub(absent_before);
        if count > 0 {
            let storage = &self.context.location.storage;
            let files = lost
                .iter()
                .map(|stored| storage.describe(&stored.file.name));
            self.failures.push(format!(
                "{count} outputs are lost with the damaged {}: no node has them either",
                files.collect::<Vec<_>>().join(", ")
            ));
        }
        Ok(())
    }

    /// Copies the values of these entries that the backup neither has nor lists as absent.
    async fn copy_unlisted(
        &mut self,
        entries: &Range<u64>,
        erased: &BTreeSet<ValueName>,
    ) -> anyhow::Result<()> {
        let location = self.context.location;
        let manifest = &self.manifest;
        let mut known = BTreeSet::new();
        for stored in &manifest.values {
            if !overlap(&stored.entries, entries) {
                continue;
            }
            let stored = decode_values(&location.load(&stored.file).await?)?;
            known.extend(stored.into_iter().map(|value| value.name));
        }

        for list in &manifest.absent {
            if !overlap(&list.entries, entries) {
                continue;
            }
            let absent = decode_references(&location.load(&list.file).await?)?;
            known.extend(absent.into_iter().map(|reference| reference.name));
        }

        let mut reader = EntryReader::new(location, &manifest.entries, entries.clone());
        let mut wanted = Vec::new();
        while let Some(lines) = reader.next().await? {
            for line in lines {
                let Some(entry) = parse_entry(&line)? else {
                    continue;
                };
                for reference in audit::references(&entry) {
                    if !erased.contains(&reference.name) && known.insert(reference.name.clone()) {
                        wanted.push(reference);
                    }
                }
            }
        }
        self.copy_values(entries, wanted, NEVER_CHECKED).await
    }

    /// Rewrites the files that hold erased values, and adds the digests that a file lacks.
    async fn remove_erased(&mut self, erased: &BTreeSet<ValueName>) -> anyhow::Result<()> {
        let location = self.context.location;
        let erased_prefixes: BTreeSet<_> = erased.iter().map(digest_prefix).collect();
        for mut stored in std::mem::take(&mut self.manifest.values) {
            stored.digests.take_if(|digests| self.is_damaged(digests));
            let is_unaffected = match &stored.digests {
                Some(_) if erased.is_empty() => true,
                Some(digests) => !decode_prefixes(&location.load(digests).await?)
                    .any(|prefix| erased_prefixes.contains(prefix)),
                None => false,
            };

            if !is_unaffected {
                let mut values = decode_values(&location.load(&stored.file).await?)?;
                if values.iter().any(|value| erased.contains(&value.name)) {
                    values.retain(|value| !erased.contains(&value.name));
                    self.store_values(&stored.entries, &values).await?;
                    self.replaced.push(stored.file.name);
                    continue;
                }
                if stored.digests.is_none() {
                    stored.digests = Some(self.store(DIGESTS, encode_prefixes(&values)).await?);
                }
            }
            self.manifest.values.push(stored);
        }
        Ok(())
    }

    /// Takes erased values off the lists of absent ones, and asks again for those on the lists that
    /// this run verified.
    async fn update_absent(&mut self, erased: &BTreeSet<ValueName>) -> anyhow::Result<()> {
        let run = self.manifest.number;
        for list in std::mem::take(&mut self.manifest.absent) {
            let is_due = list.file.checked == run && run_number(&list.file.name) != Some(run);
            if is_due || !erased.is_empty() {
                let mut absent = decode_references(&self.context.location.load(&list.file).await?)?;
                absent.retain(|reference| !erased.contains(&reference.name));
                if is_due {
                    self.copy_values(&list.entries, absent, run).await?;
                    continue;
                }
                if u64::try_from(absent.len())? < list.count {
                    self.store_absent(&list.entries, &absent, list.file.checked)
                        .await?;
                    continue;
                }
            }
            self.manifest.absent.push(list);
        }
        Ok(())
    }

    pub(super) async fn store_values(
        &mut self,
        entries: &Range<u64>,
        values: &[Value],
    ) -> anyhow::Result<()> {
        let location = self.context.location;
        let stored = location
            .store_values(self.manifest.number, entries, values)
            .await?;
        self.manifest.values.extend(stored);
        Ok(())
    }

    pub(super) async fn store_absent(
        &mut self,
        entries: &Range<u64>,
        absent: &[Reference],
        checked: u64,
    ) -> anyhow::Result<()> {
        if !absent.is_empty() {
            let mut file = self.store(DIGESTS, encode_references(absent)).await?;
            file.checked = checked;
            self.manifest.absent.push(AbsentFile {
                entries: entries.clone(),
                count: absent.len().try_into()?,
                file,
            });
        }
        Ok(())
    }

    /// Moves the absent values that a manifest of format 1 lists into a file. It has no lengths, so
    /// each is taken to be large.
    pub(super) async fn convert_format1_absent(&mut self) -> anyhow::Result<()> {
        const ASSUMED_LEN: u64 = 256 << 10;

        let absent: Vec<_> = std::mem::take(&mut self.manifest.format1_absent)
            .into_iter()
            .map(|name| Reference {
                name,
                len: ASSUMED_LEN,
            })
            .collect();
        self.store_absent(&(0..self.manifest.size), &absent, NEVER_CHECKED)
            .await
    }
}

/// Keeps the first reference to each value.
pub(super) fn distinct(mut references: Vec<Reference>) -> Vec<Reference> {
    let mut seen = BTreeSet::new();
    references.retain(|reference| seen.insert(reference.name.clone()));
    references
}
