//! Rewrites the segments that have expired entries, and deletes what was derived from them.
//!
//! The [`Generation`] names the segments before the first is replaced, and whoever finds that list
//! finishes the work. A rewritten segment is verified against the ledger again when it is loaded.

use std::fs::{self, File};

use anyhow::Context as _;
use candor_ledger::digest::sha256_parts;
use candor_storage::file;

use super::{SegmentStore, encode};
use crate::replica::expiries::{Expiries, PRUNED_FILE};
use crate::replica::generation::Generation;
use crate::replica::hide::hide_in_file;

const LOCK_FILE: &str = "rewrite.lock";

/// The derived files of no segment that an expiry neither outdates nor is named in.
const KEPT_FILES: [&str; 4] = ["expiry", PRUNED_FILE, "rechecked", "retention"];

impl SegmentStore {
    /// Returns the generation of the files, after waiting for a rewrite or finishing it.
    pub(in crate::replica) fn settled_generation(&self) -> anyhow::Result<Generation> {
        let generation = self.generation();
        if generation.unfinished().is_empty() {
            return Ok(generation);
        }

        let _lock = self.lock()?;
        self.finish_rewrite(self.generation().removal())?;
        Ok(self.generation())
    }

    pub(in crate::replica) fn generation(&self) -> Generation {
        Generation::read(&self.derived.replica)
    }

    /// Hides the expired entries in the parts with these first entries, which are in order.
    pub(in crate::replica) fn rewrite(
        &self,
        starts: &[u64],
        expiries: &Expiries,
    ) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        let reflected = self.generation().removal();
        self.finish_rewrite(reflected)?;

        Generation::write(&self.derived.replica, reflected, starts)?;
        for start in starts {
            let path = self.path(*start, "parquet");
            let rewrite = || {
                if path.is_file()
                    && let Some(rows) = hide_in_file(fs::read(&path)?.into(), &expiries.positions)?
                {
                    file::replace(&path, encode(&rows)?)?;
                }
                anyhow::Ok(())
            };
            rewrite().with_context(|| {
                format!("cannot remove expired entries from `{}`", path.display())
            })?;
        }
        self.finish_rewrite(reflected.max(expiries.last_removal()))
    }

    /// Removes all segments, because they lack entries that have not expired in this ledger.
    pub(in crate::replica) fn discard_rewritten(&self) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        self.remove_from(0)?;
        self.derived.remove_outdated(|_| true, self.entries, &[])?;
        Generation::write(&self.derived.replica, 0, &[])
    }

    /// Makes everything else follow the files that the generation names.
    fn finish_rewrite(&self, removal: u64) -> anyhow::Result<()> {
        let starts = self.generation().unfinished();
        if starts.is_empty() {
            return Ok(());
        }

        for start in &starts {
            let path = self.path(*start, "parquet");
            if path.is_file() {
                let digest = sha256_parts(&[&fs::read(&path)?]);
                file::replace(&self.path(*start, "sha256"), hex::encode(digest))?;
            }
        }

        // The links hold the former files. Loading a segment links it again.
        self.partitions
            .remove(|first| starts.binary_search(&first).is_ok())?;
        self.remove_tail()?;

        let is_outdated = |seqs: std::ops::Range<u64>| {
            let next = starts.partition_point(|start| *start < seqs.start);
            starts.get(next).is_some_and(|start| *start < seqs.end)
        };
        self.derived
            .remove_outdated(is_outdated, self.entries, &KEPT_FILES)?;
        Generation::write(&self.derived.replica, removal, &[])
    }

    /// Waits until no other process rewrites the directory.
    fn lock(&self) -> anyhow::Result<File> {
        let path = self.derived.replica.join(LOCK_FILE);
        let lock = || {
            let file = File::options().create(true).append(true).open(&path)?;
            file.lock().map(|()| file)
        };
        lock().with_context(|| format!("cannot lock `{}`", path.display()))
    }
}
