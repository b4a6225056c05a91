//! The manifest: which published files count, and as of which checkpoint.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use candor_ledger::digest::sha256_parts;
use candor_ledger::time::Micros;
use serde::{Deserialize, Serialize};

use super::days::day;
use super::tables::Table;
use crate::numbering::Numbering;
use crate::replica::Snapshot;

/// One publication of one tenant of one ledger. It is stored as one line of JSON.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Manifest {
    pub(crate) origin: String,
    pub(crate) tenant: String,
    /// Counts the publications, from 1.
    pub(super) version: u64,
    /// When all of its files had been uploaded. A query that started earlier must not use it.
    pub(super) written: String,
    /// The size and the time of the checkpoint.
    pub(crate) entries: u64,
    pub(crate) sealed: String,
    /// The leaf hash of the last entry, which identifies all earlier ones.
    leaf: String,
    /// The first entry that was not pruned, and its day.
    pub(crate) first_entry: u64,
    pub(super) first_day: String,
    /// Earlier entries count in the table `entries`, and the others in `recent`.
    pub(crate) merged: u64,
    /// The result of [`super::sample_pseudonyms`]. It is empty if the console could not compute it.
    pub(crate) pseudonyms: Vec<String>,
    /// By source, the absent sequence numbers whose records may have expired.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) expired_numbers: BTreeMap<String, i64>,
    /// The files of all tables, each named `TABLE-BLOCK-VERSION-RANDOM`, or `entries-day=DAY/BLOCK`
    /// if merged.
    pub(super) files: BTreeSet<String>,
    /// A digest of what each block's files were made from.
    pub(super) bases: BTreeMap<String, String>,
}

impl Manifest {
    /// Returns the state before the first publication.
    pub(super) fn empty(origin: &str, tenant: &str) -> Self {
        Self {
            origin: origin.to_owned(),
            tenant: tenant.to_owned(),
            ..Self::default()
        }
    }

    /// Returns the directory of this ledger and tenant within each table. Engines disagree on how
    /// to escape an origin in a path.
    pub(crate) fn directory(&self) -> String {
        let digest = sha256_parts(&[self.origin.as_bytes(), b"\n", self.tenant.as_bytes()]);
        format!("ledger={}", hex::encode(digest.split_at(8).0))
    }

    /// Returns whether the ledger begins with the entries that were published.
    pub(super) fn is_prefix_of(&self, snapshot: &Snapshot) -> anyhow::Result<bool> {
        if self.entries <= snapshot.first.0 {
            return Ok(true);
        }
        Ok(last_leaf(snapshot, self.entries)?.as_ref() == Some(&self.leaf))
    }

    /// Starts the next manifest, without any files.
    pub(super) fn successor(&self, snapshot: &Snapshot) -> anyhow::Result<Self> {
        let entries = snapshot.tail.seqs.end;
        let mut next = Self {
            version: self.version.checked_add(1).context("invalid manifest")?,
            entries,
            sealed: snapshot.checkpoint.sealed().to_string(),
            leaf: last_leaf(snapshot, entries)?.unwrap_or_default(),
            first_entry: self.first_entry,
            first_day: self.first_day.clone(),
            expired_numbers: Numbering::expired_by_source(snapshot)?,
            ..Self::empty(&self.origin, &self.tenant)
        };

        // The files of pruned entries may be gone, so the verdicts must not count on them.
        ensure!(
            snapshot.first.0 >= self.first_entry,
            "the published tables were pruned up to entry {}, but this replica was not: run \
             `retention run`, or choose another prefix with `--publish`",
            self.first_entry
        );
        if snapshot.first.0 > self.first_entry {
            let recorded = snapshot.parts().find_map(|part| part.outline.recorded);
            let time = recorded.map_or(snapshot.checkpoint.sealed(), |span| Micros(span.first));
            next.first_entry = snapshot.first.0;
            next.first_day = day(time);
        }
        Ok(next)
    }

    /// Lists the files of a table, optionally of one block only.
    pub(crate) fn files_of(
        &self,
        table: Table,
        block: Option<u64>,
    ) -> impl Iterator<Item = &String> {
        let prefix = match block {
            Some(block) => format!("{}-{block:012}-", table.name()),
            None => format!("{}-", table.name()),
        };
        self.files
            .range(prefix.clone()..)
            .take_while(move |name| name.starts_with(&prefix))
    }

    /// Adds a file, and returns its name, which no other attempt uses.
    pub(super) fn add_file(&mut self, table: Table, block: u64) -> String {
        let random: u64 = rand::random();
        let name = format!(
            "{}-{block:012}-{}-{random:016x}",
            table.name(),
            self.version
        );
        self.files.insert(name.clone());
        name
    }

    /// Returns whether neither this nor any later manifest can name a file.
    pub(super) fn has_outlived(&self, name: &str) -> bool {
        let version = name.split('-').nth(2).and_then(|text| text.parse().ok());
        version.is_some_and(|version: u64| version <= self.version) && !self.files.contains(name)
    }
}

/// Returns the leaf hash of the last of so many entries, if the replica has it.
fn last_leaf(snapshot: &Snapshot, entries: u64) -> anyhow::Result<Option<String>> {
    let seq = entries.saturating_sub(1);
    let part = snapshot.parts().find(|part| part.seqs.contains(&seq));
    let leaf = part.map(|part| part.leaf_at(seq)).transpose()?;
    Ok(leaf.map(|leaf| hex::encode(leaf.0)))
}
