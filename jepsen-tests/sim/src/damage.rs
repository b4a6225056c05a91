//! Silent corruption of files at rest, and detecting that a node has repaired it.

use candor_node::env::sim::{SECTOR_BYTES, SimDisk};
use candor_node::env::{Disk as _, DiskFile as _, OpenMode};
use candor_proto::cluster_v1 as wire;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::seq::IndexedRandom as _;

/// The directories that a node must be able to repair: everything except its keys and genesis body.
const REPAIRABLE: [&str; 4] = ["ledger", "values", "values-keys", "raft"];
const MARKERS: [&str; 2] = ["marker.0", "marker.1"];
/// The maximum number of corruptions at once.
const PLACES_MAX: u64 = 24;

/// Corrupts a disk in several places and returns their number. `older` is an earlier copy of the
/// disk.
pub(crate) fn corrupt(disk: &SimDisk, older: Option<&SimDisk>, rng: &mut Rng) -> u64 {
    let mut files = Vec::new();
    for dir in REPAIRABLE {
        list_recursively(disk, dir, &mut files);
    }
    files.extend(MARKERS.map(str::to_owned));

    let places = rng.random_range(1..=PLACES_MAX);
    let mut corrupted = 0;
    for _ in 0..places {
        if corrupt_one(disk, older, &files, rng).is_some() {
            corrupted += 1;
        }
    }
    corrupted
}

/// Corrupts one place. Returns `None` if nothing changed.
fn corrupt_one(
    disk: &SimDisk,
    older: Option<&SimDisk>,
    files: &[String],
    rng: &mut Rng,
) -> Option<()> {
    let path = files.choose(rng)?;
    let file = disk.open(path, OpenMode::Read).ok()?;
    let len = usize::try_from(file.len().ok()?)
        .ok()
        .filter(|len| *len > 0)?;

    let offset = rng.random_range(0..len);
    let sector = offset - offset % SECTOR_BYTES;
    let bytes = match rng.random_range(0..5) {
        0 | 1 => {
            disk.flip_bit(path, offset, rng.random_range(0..8)).ok()?;
            tracing::info!(path, at = offset, "a bit flipped");
            return Some(());
        }
        2 => [0; SECTOR_BYTES],
        // A lost write: the sector reverts to its earlier contents.
        3 => read_sector(older?, path, sector)?,
        // A misdirected write: the sector gets the contents of another.
        _ => {
            let other = files.choose(rng)?;
            let len = disk.stat(other).ok()??.len;
            let offset = rng.random_range(0..=usize::try_from(len).ok()?);
            read_sector(disk, other, offset - offset % SECTOR_BYTES)?
        }
    };

    let current = read_sector(disk, path, sector)?;
    let len_in_file = (len - sector).min(SECTOR_BYTES);
    if current.get(..len_in_file) == bytes.get(..len_in_file) {
        return None;
    }

    disk.overwrite(path, sector, &bytes).ok()?;
    tracing::info!(path, sector, "a sector was replaced");
    Some(())
}

/// Reads the sector at an offset, padded with zeros beyond the end of the file.
fn read_sector(disk: &SimDisk, path: &str, offset: usize) -> Option<[u8; SECTOR_BYTES]> {
    let mut bytes = [0; SECTOR_BYTES];
    let file = disk.open(path, OpenMode::Read).ok()?;
    file.read_at(&mut bytes, u64::try_from(offset).ok()?).ok()?;
    Some(bytes)
}

/// Collects all files under a directory, recursively.
pub(crate) fn list_recursively(disk: &SimDisk, dir: &str, files: &mut Vec<String>) {
    for entry in disk.list(dir).unwrap_or_default() {
        let path = format!("{dir}/{}", entry.name);
        if entry.is_dir {
            list_recursively(disk, &path, files);
        } else {
            files.push(path);
        }
    }
}

/// The status of a node's verifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VerifierStatus {
    /// Completed passes.
    pub(crate) passes: u64,
    /// Entries covered by the last pass.
    pub(crate) entries: u64,
    /// Entries in the node's ledger.
    pub(crate) ledger_size: u64,
    /// Whether the node reports corruption.
    pub(crate) knows_damage: bool,
}

impl VerifierStatus {
    /// Reads it from a node's metrics and status.
    pub(crate) fn read(metrics: &str, status: &wire::GetStatusResponse) -> Self {
        let metric = |name: &str| {
            metrics
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
                .and_then(|value| value.parse().ok())
                .unwrap_or_default()
        };

        Self {
            passes: metric("candor_verifier_passes_total"),
            entries: metric("candor_verifier_entries"),
            ledger_size: status.ledger_size,
            knows_damage: !status.damages.is_empty(),
        }
    }

    /// Whether all corruption from before `since` is repaired. One pass may already have been in
    /// progress, so a second must have covered all entries.
    pub(crate) fn is_repaired_since(self, since: Self) -> bool {
        !self.knows_damage && self.passes >= since.passes + 2 && self.entries >= since.ledger_size
    }
}
