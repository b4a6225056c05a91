//! Reads the manifests that releases up to 0.1.0 wrote. Their files have today's encodings.
//!
//! ```text
//! entries/000000000000      entries from this sequence number on
//! checkpoints/000000000000  checkpoints with a tree size above this number
//! values/000000000000       numbered from 0; suffix `.N` after N erasures
//! ```

use std::ops::Range;

use serde::Deserialize;

use super::{CheckpointFile, EntryFile, File, Manifest, Tier, ValueFile};
use crate::backup::Generation;
use crate::backup::encoding::ValueName;

pub(super) const MAGIC: &str = "candor-backup-1";

#[derive(Deserialize)]
struct OldManifest {
    size: u64,
    sealed: u64,
    entries: Vec<File>,
    checkpoints: Vec<File>,
    values: Vec<File>,
    missing: Vec<MissingValue>,
    #[serde(default)]
    former: Vec<String>,
}

#[derive(Deserialize)]
struct MissingValue {
    tenant: String,
    sha3_256: String,
}

/// Converts a manifest's JSON to a backup with one generation.
pub(super) fn parse(json: &[u8]) -> Option<Manifest> {
    let old: OldManifest = serde_json::from_slice(json).ok()?;
    let entries = ranges(old.entries, old.size)?.map(|(entries, file)| EntryFile { entries, file });
    let checkpoints = ranges(old.checkpoints, old.sealed)?.map(|(sizes, file)| CheckpointFile {
        tier: Tier::Hour,
        first: sizes.start,
        last: sizes.end,
        sealed: 0,
        file,
    });
    let values = old.values.into_iter().map(|file| ValueFile {
        entries: 0..old.size,
        file,
        digests: None,
    });

    Some(Manifest {
        size: old.size,
        sealed: old.sealed,
        generations: vec![Generation::from_format1(old.size)],
        entries: entries.collect(),
        checkpoints: checkpoints.collect(),
        values: values.collect(),
        obsolete: old.former,
        format1_absent: old
            .missing
            .into_iter()
            .map(parse_value_name)
            .collect::<Option<_>>()?,
        ..Manifest::default()
    })
}

/// Pairs each file with the range from the number in its name to that of the next.
fn ranges(files: Vec<File>, end: u64) -> Option<impl Iterator<Item = (Range<u64>, File)>> {
    let start = |file: &File| file.name.split_once('/')?.1.parse().ok();
    let starts: Vec<u64> = files.iter().map(start).collect::<Option<_>>()?;
    let ends = starts.clone().into_iter().skip(1).chain([end]);
    let ranges = starts.into_iter().zip(ends).map(|(start, end)| start..end);
    Some(ranges.zip(files))
}

fn parse_value_name(missing: MissingValue) -> Option<ValueName> {
    let mut digest = [0; 32];
    hex::decode_to_slice(&missing.sha3_256, &mut digest).ok()?;
    Some((missing.tenant, digest))
}
