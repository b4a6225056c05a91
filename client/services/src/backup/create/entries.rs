//! Copies entries, and replaces damaged files of them.

use std::ops::Range;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use candor_ledger::internal::expiry::{ExpiredSet, hashes_of};

use super::archive::ArchivedObjects;
use super::{FILE_BYTES, NEVER_CHECKED, Run, SAVE_INTERVAL};
use crate::backup::audit::Audit;
use crate::backup::encoding::{Reference, lines, push_line};
use crate::backup::expiry::{is_stub, stored_line};
use crate::backup::location::{EntryReader, digest};
use crate::backup::manifest::EntryFile;
use crate::backup::published::ENTRIES;

/// Entries that are audited, but not stored yet.
#[derive(Default)]
struct Batch {
    lines: Vec<u8>,
    references: Vec<Reference>,
    /// The size of the lines and of their values.
    bytes: u64,
}

impl Run<'_> {
    /// Fetches again the entries of damaged files, and of archived ones that the nodes have rewritten
    /// or if no archive is given.
    pub(super) async fn repair_entries(&mut self) -> anyhow::Result<()> {
        let location = self.context.location;
        let mut files = self.manifest.entries.clone();
        for EntryFile { entries, file } in &mut files {
            let storage = location.storage_for(file);
            if storage.is_ok() && !self.is_damaged(file) {
                continue;
            }

            let rewritten = if storage.is_ok() {
                location.load_rewritten(file).await?
            } else {
                None
            };

            let path = storage.map_or(format!("`{}`", file.name), |storage| {
                storage.describe(&file.name)
            });
            let fetched = self.fetch_entries(entries.clone(), &file.sha3_256).await;
            let lines = fetched.with_context(|| format!("cannot replace {path}"))?;
            if rewritten.is_some_and(|object| differs_only_by_stubs(&object, &lines)) {
                self.damaged.retain(|damaged| damaged.name != file.name);
            }
            *file = self.store(ENTRIES, lines).await?;
        }
        self.manifest.entries = files;
        Ok(())
    }

    async fn fetch_entries(
        &mut self,
        mut range: Range<u64>,
        expected_digest: &str,
    ) -> anyhow::Result<Vec<u8>> {
        let mut lines = Vec::new();
        let mut has_stubs = false;
        while !range.is_empty() {
            for line in self.context.cluster.entries(range.clone()).await? {
                has_stubs |= is_stub(&line);
                let line = stored_line(&ExpiredSet::default(), range.start, line);
                push_line(&mut lines, &line);
                range.start += 1;
            }
        }

        if digest(&lines) != expected_digest {
            ensure!(
                has_stubs,
                "the cluster's entries differ from those that were backed up"
            );
            // Only a full audit shows that they differ by an expiry.
            self.manifest.audit = None;
        }
        Ok(lines)
    }

    /// Audits the stored entries that the audit has not seen, and then copies and audits the others
    /// that the newest checkpoint covers, with their values.
    pub(super) async fn copy_entries(
        &mut self,
        audit: &mut Audit<'_>,
        expired: &ExpiredSet,
    ) -> anyhow::Result<()> {
        let location = self.context.location;
        let end = self.manifest.sealed;
        let unseen = audit.size()..self.manifest.size;
        let mut stored = EntryReader::new(location, &self.manifest.entries, unseen);
        while let Some(lines) = stored.next().await? {
            for line in lines {
                let line = stored_line(expired, audit.size(), line);
                audit.push_entry(&line).await?;
            }
        }

        let objects = ArchivedObjects::list(location).await?;
        let mut batch = Batch::default();
        while audit.size() < end {
            for line in self.context.cluster.entries(audit.size()..end).await? {
                let line = stored_line(expired, audit.size(), line);
                let references = audit.push_entry(&line).await?;
                batch.bytes += references
                    .iter()
                    .map(|reference| reference.len)
                    .sum::<u64>();
                batch.bytes += u64::try_from(line.len())?;
                batch.references.extend(references);
                push_line(&mut batch.lines, &line);

                let range = self.manifest.size..audit.size();
                let is_full = batch.bytes >= FILE_BYTES.try_into()?;
                if range.end == end || objects.ends_batch(&range, is_full) {
                    self.store_batch(range, std::mem::take(&mut batch), &objects)
                        .await?;
                }
            }
        }
        Ok(())
    }

    async fn store_batch(
        &mut self,
        entries: Range<u64>,
        batch: Batch,
        objects: &ArchivedObjects<'_>,
    ) -> anyhow::Result<()> {
        self.copy_values(&entries, batch.references, NEVER_CHECKED)
            .await?;
        let run = self.manifest.number;
        let file = match objects.find(&entries, &batch.lines, run).await? {
            Some(archived) => archived,
            None => self.store(ENTRIES, batch.lines).await?,
        };

        self.manifest.size = entries.end;
        self.manifest.entries.push(EntryFile { entries, file });
        if self.last_save.elapsed() >= SAVE_INTERVAL {
            self.save().await?;
        }
        Ok(())
    }
}

fn differs_only_by_stubs(object: &Bytes, fetched: &[u8]) -> bool {
    let fetched = Bytes::copy_from_slice(fetched);
    let hashes = |line: Bytes| hashes_of(&line);
    lines(object).map(hashes).eq(lines(&fetched).map(hashes))
}
