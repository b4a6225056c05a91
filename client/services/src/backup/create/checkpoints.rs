//! Copies checkpoints into the files of their tiers.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};

use super::{FILE_BYTES, Run};
use crate::backup::checkpoints::{ParsedCheckpoint, tier};
use crate::backup::encoding::encode_notes;
use crate::backup::manifest::{CheckpointFile, Tier};
use crate::backup::published::{CHECKPOINTS, run_number};

impl Run<'_> {
    /// Starts the checkpoints anew if one of their files is damaged or has format 1, which has no
    /// tiers. The cluster has all that a backup keeps, except those at which generations end.
    pub(super) async fn repair_checkpoints(&mut self) -> anyhow::Result<()> {
        let is_usable = |stored: &CheckpointFile| {
            !self.is_damaged(&stored.file)
                && run_number(&stored.file.name).is_some_and(|run| run > 0)
        };
        if self.manifest.checkpoints.iter().all(is_usable) {
            return Ok(());
        }

        self.manifest.checkpoints = self
            .manifest
            .checkpoints
            .iter()
            .filter(|stored| stored.tier == Tier::End && is_usable(stored))
            .cloned()
            .collect();
        self.manifest.sealed = 0;
        self.manifest.audit = None;

        for generation in std::mem::take(&mut self.manifest.generations) {
            let number = generation.number;
            let size = generation.entries;
            if self.manifest.end_at(size).is_none() {
                let Some(end) = self.context.cluster.checkpoint(size).await? else {
                    self.warnings.push(format!(
                        "generation {number} is dropped, because the cluster no longer has its \
                         checkpoint; the later ones contain its entries"
                    ));
                    continue;
                };
                self.store_checkpoints(Tier::End, &[end]).await?;
            }
            self.manifest.generations.push(generation);
        }
        Ok(())
    }

    /// Copies every checkpoint that is newer than the backup's.
    pub(super) async fn copy_checkpoints(&mut self) -> anyhow::Result<()> {
        let location = self.context.location;
        let mut size = self.manifest.sealed;
        // A checkpoint's tier depends on the next one, so the last of the previous run has none yet.
        let mut newest = ParsedCheckpoint::end_at(location, &self.manifest, size).await?;
        // For each tier: the checkpoints that are not stored yet, and their size in bytes.
        let mut pending: BTreeMap<Tier, (Vec<ParsedCheckpoint>, usize)> = BTreeMap::new();

        loop {
            let page = self.context.cluster.checkpoints(size).await?;
            if page.is_empty() {
                break;
            }

            for next in page {
                ensure!(next.size > size, "a node returned checkpoints out of order");
                let next_sealed = next.sealed;
                size = next.size;
                let Some(previous) = newest.replace(next) else {
                    continue;
                };

                let tier = tier(previous.sealed, next_sealed);
                let (batch, bytes) = pending.entry(tier).or_default();
                *bytes += previous.note.len();
                batch.push(previous);
                if *bytes >= FILE_BYTES {
                    self.store_checkpoints(tier, batch).await?;
                    pending.remove(&tier);
                }
            }
        }

        let stored_entries = self.manifest.size;
        ensure!(
            size >= stored_entries,
            "the backup has {stored_entries} entries, but the cluster's newest checkpoint \
             covers {size}"
        );

        for (tier, (batch, _)) in pending {
            self.store_checkpoints(tier, &batch).await?;
        }

        // Written even if nothing is new: the response shows whether the bucket keeps versions.
        let is_same_end = |stored: &CheckpointFile| stored.tier == Tier::End && stored.last == size;
        self.manifest
            .checkpoints
            .retain(|stored| !is_same_end(stored));
        let newest = newest.context("the cluster has no checkpoint")?;
        self.store_checkpoints(Tier::End, &[newest]).await?;
        self.manifest.sealed = size;
        Ok(())
    }

    /// Keeps the checkpoints that follow a change of keys or members, which no audit can do without.
    pub(super) async fn keep_changes(
        &mut self,
        changes: &[ParsedCheckpoint],
    ) -> anyhow::Result<()> {
        for change in changes {
            let is_kept =
                |stored: &CheckpointFile| stored.tier == Tier::Change && stored.last == change.size;
            if !self.manifest.checkpoints.iter().any(is_kept) {
                self.store_checkpoints(Tier::Change, std::slice::from_ref(change))
                    .await?;
            }
        }
        Ok(())
    }

    pub(super) async fn store_checkpoints(
        &mut self,
        tier: Tier,
        checkpoints: &[ParsedCheckpoint],
    ) -> anyhow::Result<()> {
        let (Some(first), Some(last)) = (checkpoints.first(), checkpoints.last()) else {
            return Ok(());
        };

        let contents = encode_notes(checkpoints.iter().map(|checkpoint| &checkpoint.note));
        let file = self.store(CHECKPOINTS, contents).await?;
        self.manifest.checkpoints.push(CheckpointFile {
            tier,
            first: first.size,
            last: last.size,
            sealed: last.sealed.0,
            file,
        });
        Ok(())
    }
}
