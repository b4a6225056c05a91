//! Reads single entries, checkpoints and values from a backup, for a node that repairs itself.
//! Nothing is verified here: the node accepts only what its signed checkpoint proves.

use std::collections::BTreeSet;

use candor_macros::compiled_once;

use super::checkpoints::CheckpointReader;
use super::damage::catch_damage;
use super::encoding::{Value, ValueName, decode_prefixes, digest_prefix};
use super::history::History;
use super::location::Location;
use super::manifest::Manifest;
use super::published::ManifestState;
use super::salvage::load_values;
use super::tail;

/// The most entries that one call returns.
const ENTRIES_MAX: usize = 16_384;

/// One branch of a backup.
pub struct Spare<'a> {
    location: &'a Location,
    manifest: Manifest,
}

impl<'a> Spare<'a> {
    /// Reads the branch's manifest.
    pub async fn open(location: &'a Location) -> anyhow::Result<Self> {
        let manifest = ManifestState::find(&location.storage).await?;
        let manifest = manifest.require(&location.storage)?;
        Ok(Self { location, manifest })
    }

    /// Returns some entries from the position `first` on, as far as they can be read.
    #[compiled_once]
    pub async fn entries(&self, first: u64) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut history = History::from(self.location, &self.manifest, first).await?;
        let mut entries = Vec::new();
        while entries.len() < ENTRIES_MAX
            && let Ok(Some(line)) = history.next().await
        {
            entries.push(line.to_vec());
        }
        Ok(entries)
    }

    /// Returns the checkpoint of this size.
    #[compiled_once]
    pub async fn note(&self, size: u64) -> anyhow::Result<Option<String>> {
        let mut reader =
            CheckpointReader::after(self.location, &self.manifest, size.saturating_sub(1));
        let mut found = reader.next_upto(size).await?;
        for first in self.segments().await? {
            if found.is_none() && first < size {
                let segment = tail::salvage(self.location, first).await?;
                let mut checkpoints = segment
                    .into_iter()
                    .flat_map(|(segment, _)| segment.checkpoints);
                found = checkpoints.find(|checkpoint| checkpoint.size == size);
            }
        }
        Ok(found.and_then(|checkpoint| String::from_utf8(checkpoint.note.into()).ok()))
    }

    /// Returns those of these values that it has, each with its tenant.
    #[compiled_once]
    pub async fn values(&self, names: &[ValueName]) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
        let prefixes: BTreeSet<_> = names.iter().map(digest_prefix).collect();
        let mut found = Vec::new();
        let mut take = |values: Vec<Value>| {
            let wanted = values
                .into_iter()
                .filter(|value| names.contains(&value.name));
            found.extend(wanted.map(|value| (value.name.0, value.bytes.to_vec())));
        };

        for stored in &self.manifest.values {
            if let Some(digests) = &stored.digests
                && let Ok(digests) = self.location.load(digests).await
                && !decode_prefixes(&digests).any(|prefix| prefixes.contains(prefix))
            {
                continue;
            }
            if let Ok((values, _)) = catch_damage(load_values(self.location, &stored.file).await)? {
                take(values);
            }
        }

        for first in self.segments().await? {
            if let Some((segment, _)) = tail::salvage(self.location, first).await? {
                take(segment.values);
            }
        }
        Ok(found)
    }

    async fn segments(&self) -> anyhow::Result<BTreeSet<u64>> {
        let after = tail::after(&self.location.storage, self.manifest.size).await?;
        Ok(after.firsts)
    }
}
