//! Reads a backup's checkpoints in order, and thins them as the nodes do.

use std::collections::BTreeMap;

use anyhow::Context as _;
use bytes::Bytes;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::Params;
use candor_ledger::note::Note;
use candor_ledger::time::Micros;

use super::encoding::decode_notes;
use super::location::Location;
use super::manifest::{CheckpointFile, Manifest, Tier};

const MINUTE_US: u64 = 60_000_000;
const HOUR_US: u64 = 60 * MINUTE_US;

/// A checkpoint's note with what it states, which is not verified.
#[derive(Clone, Debug)]
pub struct ParsedCheckpoint {
    pub size: u64,
    pub sealed: Micros,
    pub chain: ChainHash,
    pub note: Bytes,
}

impl ParsedCheckpoint {
    pub fn parse(note: Bytes) -> anyhow::Result<Self> {
        let parse = || anyhow::Ok(Checkpoint::parse(&Note::parse(&note)?.text)?);
        let checkpoint = parse().context("cannot parse a checkpoint")?;
        Ok(Self {
            size: checkpoint.size.0,
            sealed: checkpoint.sealed,
            chain: checkpoint.chain,
            note,
        })
    }

    /// Loads the checkpoint at which a run ended, if the backup has it in a file of its own.
    pub async fn end_at(
        location: &Location,
        manifest: &Manifest,
        size: u64,
    ) -> anyhow::Result<Option<Self>> {
        let Some(end) = manifest.end_at(size) else {
            return Ok(None);
        };
        let note = decode_notes(&location.load(&end.file).await?)?.pop();
        note.map(Self::parse).transpose()
    }
}

/// Returns the tier of a checkpoint that was sealed at `sealed`, if the next was at `next`.
pub fn tier(sealed: Micros, next: Micros) -> Tier {
    let is_last_of = |slot_us| sealed.0 / slot_us != next.0 / slot_us;
    if is_last_of(HOUR_US) {
        Tier::Hour
    } else if is_last_of(MINUTE_US) {
        Tier::Minute
    } else {
        Tier::Recent
    }
}

/// Drops the files of which a node would keep no checkpoint at ledger time `now`, and that no
/// generation ends with.
pub fn thin(manifest: &mut Manifest, params: &Params, now: Micros) {
    let generations = &manifest.generations;
    manifest.checkpoints.retain(|file| {
        let is_within = |age_ms| Micros(file.sealed).plus_millis(age_ms) >= now;
        match file.tier {
            Tier::Recent => is_within(params.thin_minute_after_ms),
            // The audit may require any checkpoint that is younger than the first age.
            Tier::Minute => is_within(params.thin_hour_after_ms.max(params.thin_minute_after_ms)),
            Tier::Hour | Tier::Change => true,
            Tier::End => generations
                .iter()
                .any(|generation| generation.entries == file.last),
        }
    });
}

/// Merges the files of all tiers. Only those that overlap the current position are in memory.
pub struct CheckpointReader<'a> {
    location: &'a Location,
    /// By descending first size.
    files: Vec<CheckpointFile>,
    loaded: BTreeMap<u64, ParsedCheckpoint>,
    position: u64,
}

impl<'a> CheckpointReader<'a> {
    /// Starts after the checkpoint of this size.
    pub fn after(location: &'a Location, manifest: &Manifest, position: u64) -> Self {
        let mut files: Vec<_> = manifest
            .checkpoints
            .iter()
            .filter(|file| file.last > position)
            .cloned()
            .collect();
        files.sort_by_key(|file| std::cmp::Reverse(file.first));
        Self {
            location,
            files,
            loaded: BTreeMap::new(),
            position,
        }
    }

    /// Returns the next checkpoint if it covers at most `size` entries.
    pub async fn next_upto(&mut self, size: u64) -> anyhow::Result<Option<ParsedCheckpoint>> {
        // Tiers overlap, so any file that starts before the next loaded checkpoint may have an
        // earlier one.
        loop {
            let next = self
                .loaded
                .keys()
                .next()
                .map_or(size, |smallest| size.min(*smallest));
            let Some(due) = self.files.pop_if(|file| file.first <= next) else {
                break;
            };
            for note in decode_notes(&self.location.load(&due.file).await?)? {
                let checkpoint = ParsedCheckpoint::parse(note)?;
                if checkpoint.size > self.position {
                    self.loaded.entry(checkpoint.size).or_insert(checkpoint);
                }
            }
        }

        match self.loaded.first_entry() {
            Some(entry) if *entry.key() <= size => {
                let checkpoint = entry.remove();
                self.position = checkpoint.size;
                Ok(Some(checkpoint))
            }
            _ => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::super::manifest::File;
    use super::*;

    #[test]
    fn old_checkpoints_are_thinned_to_one_a_minute_and_then_to_one_an_hour() {
        const STEP_US: u64 = 20_000_000;
        let mut manifest = Manifest::default();
        let end = 9 * 24 * HOUR_US;
        for time in (0..end).step_by(STEP_US.try_into().unwrap()) {
            manifest.checkpoints.push(CheckpointFile {
                tier: tier(Micros(time), Micros(time + STEP_US)),
                first: time,
                last: time,
                sealed: time,
                file: File::default(),
            });
        }

        thin(&mut manifest, &Params::DEFAULT, Micros(end));
        let in_hour = |hours_ago: u64| {
            let hour = end / HOUR_US - hours_ago;
            let files = manifest.checkpoints.iter();
            files.filter(|file| file.sealed / HOUR_US == hour).count()
        };
        assert_eq!([1, 2, 168, 169, 216].map(in_hour), [180, 60, 60, 1, 1]);
    }
}
