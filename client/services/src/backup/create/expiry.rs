//! Removes what has expired from the files of all generations.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::ExpiredSet;

use super::Run;
use crate::backup::audit::{Audit, references};
use crate::backup::encoding::{ValueName, decode_references, decode_values, lines};
use crate::backup::expiry::{is_stub, parse_entry, stored_file};
use crate::backup::location::EntryReader;
use crate::backup::manifest::EntryFile;
use crate::backup::published::{ENTRIES, run_number};

impl Run<'_> {
    /// Gives a resumed audit the expired entries that precede it. It reads only their files.
    pub(super) async fn push_earlier_stubs(
        &self,
        audit: &mut Audit<'_>,
        expired: &ExpiredSet,
    ) -> anyhow::Result<()> {
        let location = self.context.location;
        let end = audit.size();
        let first_from = |seq| expired.runs_in(seq..end).next().map(|(run, _)| run.start);

        let mut seq = 0;
        while let Some(first) = first_from(seq) {
            seq = first;
            let mut reader = EntryReader::new(location, &self.manifest.entries, first..end);
            let Some(lines) = reader.next().await? else {
                break;
            };
            for line in lines {
                if let Some(expiry) = expired.expiry_of(Seq(seq)) {
                    audit.push_earlier_stub(&line, expiry)?;
                }
                seq += 1;
            }
        }
        Ok(())
    }

    /// Rewrites the files that hold expired entries. An archived one becomes a copy.
    pub(super) async fn remove_expired_entries(
        &mut self,
        expired: &ExpiredSet,
    ) -> anyhow::Result<()> {
        if expired.declarations().is_empty() {
            return Ok(());
        }
        self.has_expired = true;

        let mut files = self.manifest.entries.clone();
        for EntryFile { entries, file } in &mut files {
            if expired.count_in(entries.clone()) == 0 {
                continue;
            }

            let contents = self.context.location.load(file).await?;
            let is_done = (entries.start..)
                .zip(lines(&contents))
                .all(|(seq, line)| expired.expiry_of(Seq(seq)).is_none() || is_stub(&line));
            if is_done {
                continue;
            }

            if !file.archived {
                self.replaced.push(file.name.clone());
            }
            let rewritten = stored_file(expired, entries.start, &contents);
            *file = self.store(ENTRIES, rewritten).await?;
        }
        self.manifest.entries = files;
        Ok(())
    }

    /// Drops the generations that end at these sizes, because they can no longer be restored.
    pub(super) fn drop_generations_at(&mut self, invalid_sizes: &[RangeInclusive<u64>]) {
        let mut dropped = Vec::new();
        self.manifest.generations.retain(|generation| {
            let mut ranges = invalid_sizes.iter();
            let is_invalid = ranges.any(|sizes| sizes.contains(&generation.entries));
            if is_invalid {
                dropped.push(generation.number.to_string());
            }
            !is_invalid
        });

        if !dropped.is_empty() {
            self.warnings.push(format!(
                "generations that are dropped, because some of their entries have expired: {}; the \
                 newest contains their other entries",
                dropped.join(", ")
            ));
        }
    }

    /// Drops the values that only expired entries referred to. A cached output expires without an
    /// erasure, and another result may share it.
    pub(super) async fn remove_expired_values(
        &mut self,
        expired: &ExpiredSet,
    ) -> anyhow::Result<()> {
        let of_values = self.manifest.values.iter().map(|stored| &stored.entries);
        let of_lists = self.manifest.absent.iter().map(|list| &list.entries);
        let mut ranges = BTreeSet::new();
        for entries in of_values.chain(of_lists) {
            if expired.count_in(entries.clone()) > 0 {
                ranges.insert((entries.start, entries.end));
            }
        }

        // The entries outside a file's range have their own copies.
        for (start, end) in ranges {
            let entries = start..end;
            let needed = self.referred_values(&entries).await?;
            self.retain_values(&entries, &needed).await?;
            self.retain_absent(&entries, &needed).await?;
        }
        Ok(())
    }

    async fn referred_values(&self, entries: &Range<u64>) -> anyhow::Result<BTreeSet<ValueName>> {
        let location = self.context.location;
        let mut reader = EntryReader::new(location, &self.manifest.entries, entries.clone());
        let mut names = BTreeSet::new();
        while let Some(page) = reader.next().await? {
            for line in page {
                if let Some(entry) = parse_entry(&line)? {
                    let referred = references(&entry).into_iter();
                    names.extend(referred.map(|reference| reference.name));
                }
            }
        }
        Ok(names)
    }

    async fn retain_values(
        &mut self,
        entries: &Range<u64>,
        needed: &BTreeSet<ValueName>,
    ) -> anyhow::Result<()> {
        for stored in std::mem::take(&mut self.manifest.values) {
            if stored.entries == *entries {
                let mut values = decode_values(&self.context.location.load(&stored.file).await?)?;
                let count = values.len();
                values.retain(|value| needed.contains(&value.name));
                if values.len() < count {
                    self.store_values(entries, &values).await?;
                    self.replaced.push(stored.file.name);
                    self.replaced.extend(stored.digests.map(|file| file.name));
                    continue;
                }
            }
            self.manifest.values.push(stored);
        }
        Ok(())
    }

    async fn retain_absent(
        &mut self,
        entries: &Range<u64>,
        needed: &BTreeSet<ValueName>,
    ) -> anyhow::Result<()> {
        for list in std::mem::take(&mut self.manifest.absent) {
            if list.entries == *entries {
                let mut absent = decode_references(&self.context.location.load(&list.file).await?)?;
                let count = absent.len();
                absent.retain(|reference| needed.contains(&reference.name));
                if absent.len() < count {
                    self.store_absent(entries, &absent, list.file.checked)
                        .await?;
                    self.replaced.push(list.file.name);
                    continue;
                }
            }
            self.manifest.absent.push(list);
        }
        Ok(())
    }

    /// Marks every earlier file of entries as replaced. One that was merged, or that an interrupted
    /// run wrote, may have had the expired entries too, and a bucket keeps its versions.
    pub(super) async fn replace_earlier_entry_files(&mut self) -> anyhow::Result<()> {
        let storage = &self.context.location.storage;
        let current = storage.list(ENTRIES).await?.unwrap_or_default();
        let mut names: BTreeSet<_> = current.into_keys().collect();
        let add = |name| {
            names.insert(name);
            true
        };

        // A bucket without versioning need not permit the list.
        if let Err(error) = storage.visit_versioned(ENTRIES, add).await
            && storage.has_versions()
        {
            let place = format!("old versions in {}", storage.describe(ENTRIES));
            self.report_retained(&place, &format!("{error:#}"));
        }

        let run = self.manifest.number;
        names.retain(|name| run_number(name).is_some_and(|number| number <= run));
        self.replaced.extend(names);
        Ok(())
    }
}
