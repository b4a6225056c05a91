//! The tail: what was sealed since the newest generation, in one segment every few seconds.
//!
//! ```text
//! tail/FIRST   "candor-tail-1\n" | SHA3-256 of the rest | varint first | entries | checkpoints
//!              | values | state of the audit
//! ```
//!
//! A segment is complete in itself, and no manifest lists it, so adding one costs the same however
//! large the backup is. Its name is taken with a conditional write, which keeps two writers apart.
//! A generation supersedes the segments below its end.

use std::collections::BTreeSet;

use anyhow::Context as _;
use bytes::Bytes;
use candor_ledger::codec::{Reader, Writer};
use candor_ledger::digest::sha3_256;
use candor_storage::Storage;

use super::checkpoints::ParsedCheckpoint;
use super::damage::{DamagedFile, catch_damage};
use super::encoding::{Value, decode_notes, encode_notes, encode_values, lines, salvage_values};
use super::location::Location;
use super::published::{TAIL, tail_first};

const MAGIC: &[u8] = b"candor-tail-1\n";

/// The deleted segments that one run looks at: more than an hour adds.
const SWEPT_MAX: usize = 10_000;

/// Entries up to a checkpoint, with their values.
pub struct Segment {
    pub first: u64,
    /// One entry a line.
    pub entries: Bytes,
    /// The first after each change of keys or members, and last the one that ends the segment.
    pub checkpoints: Vec<ParsedCheckpoint>,
    pub values: Vec<Value>,
    /// The state from which the audit of the next segment resumes. Empty if it is too large.
    pub audit: Vec<u8>,
}

/// The segments that may continue a generation.
pub struct Continuation {
    /// Where they start.
    pub firsts: BTreeSet<u64>,
    /// Why deleted ones are left out. A bucket without versioning need not permit their list.
    pub unknown: Option<anyhow::Error>,
}

/// The segments that a generation supersedes.
pub struct Superseded {
    /// Where they start, in ascending order.
    pub firsts: Vec<u64>,
    /// Why it is unknown whether a lock has kept deleted ones.
    pub unknown: Option<anyhow::Error>,
}

impl Segment {
    pub async fn load(location: &Location, first: u64) -> anyhow::Result<Self> {
        let decode = |bytes| Self::decode(&bytes).filter(|segment| segment.first == first);
        location.read(&name(first), decode).await
    }

    /// Writes the segment. Returns `false` if another one starts at the same entry.
    pub async fn store(&self, storage: &Storage) -> anyhow::Result<bool> {
        storage.create(&name(self.first), self.encode()).await
    }

    pub fn end(&self) -> &ParsedCheckpoint {
        let last = self.checkpoints.last();
        last.expect("invariant: a segment ends with a checkpoint")
    }

    pub fn lines(&self) -> impl Iterator<Item = Bytes> {
        lines(&self.entries)
    }

    pub fn encode(&self) -> Bytes {
        let notes = self.checkpoints.iter().map(|checkpoint| &checkpoint.note);
        let mut body = Writer::default();
        body.varint(self.first)
            .varint_bytes(&self.entries)
            .varint_bytes(&encode_notes(notes))
            .varint_bytes(&encode_values(&self.values))
            .varint_bytes(&self.audit);

        let body = body.finish();
        [MAGIC, &sha3_256(&body), &body].concat().into()
    }

    fn decode(bytes: &Bytes) -> Option<Self> {
        let (digest, body) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<32>()?;
        if *digest != sha3_256(body) {
            return None;
        }
        Self::decode_unchecked(bytes).filter(|segment| !segment.checkpoints.is_empty())
    }

    fn decode_unchecked(bytes: &Bytes) -> Option<Self> {
        let body = bytes.get(MAGIC.len() + 32..)?;
        let mut body = Reader::new("segment", body);
        let first = body.varint().ok()?;
        let mut part = || Some(bytes.slice_ref(body.varint_bytes().ok()?));
        let entries = part()?;
        let notes = decode_notes(&part()?).ok()?.into_iter();
        Some(Self {
            first,
            entries,
            checkpoints: notes.flat_map(ParsedCheckpoint::parse).collect(),
            values: salvage_values(&part()?),
            audit: part()?.to_vec(),
        })
    }
}

pub fn name(first: u64) -> String {
    format!("{TAIL}/{first:012}")
}

async fn list(storage: &Storage) -> anyhow::Result<BTreeSet<u64>> {
    let names = storage.list(TAIL).await?.unwrap_or_default();
    Ok(names.keys().filter_map(|name| tail_first(name)).collect())
}

/// Returns the newest segment that is intact, if it goes beyond the first `size` entries.
pub async fn newest(location: &Location, size: u64) -> anyhow::Result<Option<Segment>> {
    for first in list(&location.storage).await?.into_iter().rev() {
        if let Ok(segment) = catch_damage(Segment::load(location, first).await)? {
            return Ok((segment.end().size > size).then_some(segment));
        }
    }
    Ok(None)
}

/// Finds the segments that may have entries after the first `size`, deleted ones too.
pub async fn after(storage: &Storage, size: u64) -> anyhow::Result<Continuation> {
    let mut firsts = BTreeSet::new();
    let mut last_below = None;
    let mut add = |first: u64| {
        if first < size {
            last_below = last_below.max(Some(first));
        } else {
            firsts.insert(first);
        }
    };

    list(storage).await?.into_iter().for_each(&mut add);
    let add_version = |name: String| {
        if let Some(first) = tail_first(&name) {
            add(first);
        }
        true
    };
    let unknown = storage.visit_versioned(TAIL, add_version).await.err();

    if !firsts.contains(&size) {
        firsts.extend(last_below);
    }
    Ok(Continuation { firsts, unknown })
}

/// Loads a segment that [`after`] named, unless a generation of `size` entries supersedes it.
pub async fn load_after(
    location: &Location,
    first: u64,
    size: u64,
) -> anyhow::Result<Option<Segment>> {
    match Segment::load(location, first).await {
        Ok(segment) => {
            forget_if_superseded(location, &segment, size);
            Ok((segment.end().size > size).then_some(segment))
        }
        Err(error) if first < size && error.is::<DamagedFile>() => Ok(None),
        Err(error) => Err(error),
    }
}

/// A segment that a generation of `size` entries supersedes was deleted on purpose. If a lock has
/// kept its old version, reading that shows no damage.
pub fn forget_if_superseded(location: &Location, segment: &Segment, size: u64) {
    if segment
        .checkpoints
        .last()
        .is_some_and(|end| end.size <= size)
    {
        location.forget_read_from_version(&name(segment.first));
    }
}

/// Loads a segment with its damage, if it has any. Nothing in a corrupt one can be trusted, and one
/// whose lengths are damaged too is empty. Returns `None` if it is missing.
pub async fn salvage(
    location: &Location,
    first: u64,
) -> anyhow::Result<Option<(Segment, Option<DamagedFile>)>> {
    let damage = match catch_damage(Segment::load(location, first).await)? {
        Ok(segment) => return Ok(Some((segment, None))),
        Err(damage) => damage,
    };

    let bytes = location.storage.read(&name(first)).await?;
    let empty = || Segment {
        first,
        entries: Bytes::new(),
        checkpoints: Vec::new(),
        values: Vec::new(),
        audit: Vec::new(),
    };
    Ok(bytes.map(|bytes| {
        (
            Segment::decode_unchecked(&bytes).unwrap_or_else(empty),
            Some(damage),
        )
    }))
}

/// Finds the segments that a generation of `size` entries supersedes. Call it after a write, whose
/// response shows whether the bucket has versions.
pub async fn superseded(location: &Location, size: u64) -> anyhow::Result<Superseded> {
    let mut firsts: Vec<_> = list(&location.storage)
        .await?
        .range(..size)
        .copied()
        .collect();
    let mut end = size;
    if let Some(&last) = firsts.last()
        && load_after(location, last, size).await?.is_some()
    {
        firsts.pop();
        end = last;
    }
    if !firsts.is_empty() {
        return Ok(Superseded {
            firsts,
            unknown: None,
        });
    }

    // Without new segments, the last one that a lock has kept stands for those before it.
    let mut kept: Option<u64> = None;
    let note_version = |name: String| {
        kept = kept.max(tail_first(&name).filter(|first| *first < end));
        true
    };
    let listed = location.storage.visit_versioned(TAIL, note_version).await;
    if let Some(last) = kept
        && load_after(location, last, size).await?.is_none()
    {
        firsts.push(last);
    }

    // A bucket without versioning need not permit the list.
    let unknown = if location.storage.has_versions() {
        listed.err()
    } else {
        None
    };
    Ok(Superseded { firsts, unknown })
}

/// Removes segments with their versions, and those that a lock has kept since an earlier run.
pub async fn remove(storage: &Storage, superseded: &[u64]) -> anyhow::Result<()> {
    let Some(&last) = superseded.last() else {
        return Ok(());
    };

    // In a directory, a suffix `#N` marks an interrupted write.
    for file in storage.list(TAIL).await?.unwrap_or_default().keys() {
        let first = file.split_once('#').and_then(|(name, _)| tail_first(name));
        if first.is_some_and(|first| first <= last) {
            storage.remove(file).await?;
        }
    }

    let mut firsts: BTreeSet<_> = superseded.iter().copied().collect();
    let add_version = |name: String| match tail_first(&name) {
        Some(first) if first > last => false,
        first => {
            firsts.extend(first);
            firsts.len() < superseded.len() + SWEPT_MAX
        }
    };
    let lists_versions = storage.visit_versioned(TAIL, add_version).await;
    let lists_versions = lists_versions.unwrap_or(false);

    // Locks end in the order of the segments, so the first refusal stands for the rest. A segment
    // may leave the list of files only if the list of versions will show it again.
    let mut is_refused = false;
    for first in firsts {
        if !is_refused {
            is_refused = storage.purge(&name(first)).await?.is_some();
        } else if lists_versions && superseded.binary_search(&first).is_ok() {
            let removed = storage.remove(&name(first)).await;
            removed.context("cannot remove a superseded segment")?;
        }
    }
    Ok(())
}
