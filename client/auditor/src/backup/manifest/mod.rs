//! The manifest, which lists the files and generations of a backup.
//!
//! ```text
//! manifests/N           the manifest that run N published
//! manifest              a copy of it
//! manifest.unfinished   the manifest of an incomplete run, from which the next resumes
//! entries/N-DIGEST      entries, one per line
//! checkpoints/N-DIGEST  signed checkpoints
//! values/N-DIGEST       outputs and contents
//! digests/N-DIGEST      which values one such file has, or which ones no node had
//! tail/FIRST            what was sealed since the newest generation (`tail.rs`)
//! ```
//! N is the number of the run that wrote the file. A file is never changed. The ledger only grows,
//! so all generations share the files, and each is a prefix of the newest. A manifest consists of
//! one line with the SHA3-256 of the rest of the file, followed by JSON.

use std::ops::Range;

use anyhow::bail;
use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use candor_ledger::time::Micros;
use candor_storage::Storage;
use serde::{Deserialize, Serialize};

use super::damage::DamagedFile;
use super::encoding::ValueName;
use super::{Generation, Status};

mod format1;

/// The first word of a manifest, which includes the version of the backup format.
const MAGIC: &str = "candor-backup-2";

/// A scheduled check reads all of a backup up to this size, and a share of a larger one.
const CHECKED_WHOLE_BYTES_MAX: u64 = 64 << 20;

/// The files and generations of a backup.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The number under which it is published; 0 in format 1.
    pub number: u64,
    /// The number of entries.
    pub size: u64,
    /// The number of entries that the newest checkpoint covers.
    pub sealed: u64,
    /// Oldest first.
    pub generations: Vec<Generation>,
    /// In ledger order. An archived file may overlap its neighbours.
    pub entries: Vec<EntryFile>,
    pub checkpoints: Vec<CheckpointFile>,
    pub values: Vec<ValueFile>,
    pub absent: Vec<AbsentFile>,
    /// Files with erased values or expired entries, of which no version may remain.
    pub obsolete: Vec<String>,
    /// The state of the audit at the newest generation, in hexadecimal.
    pub audit: Option<String>,
    /// The times of the last scheduled verification and trial restore.
    pub verified: Option<u64>,
    pub rehearsed: Option<u64>,
    /// The outputs that no node had, which format 1 lists in the manifest itself.
    #[serde(skip)]
    pub format1_absent: Vec<ValueName>,
}

/// A file listed in a manifest.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    pub name: String,
    /// The digest of the contents; of an archived file, after decompression.
    pub sha3_256: String,
    /// The stored length, which format 1 lacks.
    pub len: Option<u64>,
    /// The run that last wrote or verified it.
    #[serde(default)]
    pub checked: u64,
    /// Whether it is an object in the nodes' archive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub archived: bool,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct EntryFile {
    pub entries: Range<u64>,
    pub file: File,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CheckpointFile {
    pub tier: Tier,
    /// Bounds for the tree sizes of its checkpoints.
    pub first: u64,
    pub last: u64,
    /// The ledger time of the last.
    pub sealed: u64,
    pub file: File,
}

/// How long checkpoints are kept. A file has one tier, so that thinning never rewrites it.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
pub enum Tier {
    /// Followed by another in the same minute.
    Recent,
    /// The last of their minutes.
    Minute,
    /// The last of their hours, kept for good.
    Hour,
    /// The first after a change of keys or members, kept for good.
    Change,
    /// The newest of a run, kept as long as its generation.
    End,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ValueFile {
    /// The entries that refer to its values.
    pub entries: Range<u64>,
    pub file: File,
    /// The first bytes of each value's digest, by which an erasure finds the file. Format 1 has none.
    pub digests: Option<File>,
}

/// A list of values that entries refer to, but that no node had.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AbsentFile {
    pub entries: Range<u64>,
    pub count: u64,
    pub file: File,
}

impl Manifest {
    /// Loads a manifest, or returns `None` if it does not exist.
    pub async fn load(storage: &Storage, name: &str) -> anyhow::Result<Option<Self>> {
        let bytes = storage.read(name).await?;
        bytes
            .map(|bytes| Self::decode(storage, name, &bytes))
            .transpose()
    }

    pub fn decode(storage: &Storage, name: &str, bytes: &[u8]) -> anyhow::Result<Self> {
        let corrupt = || DamagedFile::corrupt(storage, name);
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let (head, body) = bytes.split_at(end.ok_or_else(corrupt)?);
        let head = std::str::from_utf8(head).unwrap_or_default();
        let (magic, digest) = head.split_once(' ').ok_or_else(corrupt)?;

        let version = magic.strip_prefix("candor-backup-");
        let manifest = match magic {
            _ if digest != hex::encode(sha3_256(body)) => None,
            MAGIC => serde_json::from_slice(body).ok(),
            format1::MAGIC => format1::parse(body),
            _ if version.is_some_and(|version| version.parse::<u32>().is_ok()) => bail!(
                "{} has format `{magic}`, but this version reads `{MAGIC}`",
                storage.describe(name)
            ),
            _ => None,
        };
        Ok(manifest.ok_or_else(corrupt)?)
    }

    pub fn encode(&self) -> anyhow::Result<Bytes> {
        let body = format!("\n{}\n", serde_json::to_string(self)?);
        let digest = hex::encode(sha3_256(body.as_bytes()));
        Ok(format!("{MAGIC} {digest}{body}").into())
    }

    /// Returns every file that the backup needs.
    pub fn files(&mut self) -> impl Iterator<Item = &mut File> {
        let entries = self.entries.iter_mut().map(|stored| &mut stored.file);
        let checkpoints = self.checkpoints.iter_mut().map(|stored| &mut stored.file);
        let values = self
            .values
            .iter_mut()
            .flat_map(|stored| std::iter::once(&mut stored.file).chain(&mut stored.digests));
        let absent = self.absent.iter_mut().map(|list| &mut list.file);
        entries.chain(checkpoints).chain(values).chain(absent)
    }

    /// Returns the file with the checkpoint at which a run ended.
    pub fn end_at(&self, size: u64) -> Option<&CheckpointFile> {
        self.checkpoints
            .iter()
            .find(|file| file.tier == Tier::End && file.last == size)
    }

    /// Returns the size of the entries and values.
    pub fn bytes(&self) -> u64 {
        let entries = self.entries.iter().map(|stored| &stored.file);
        let values = self.values.iter().map(|stored| &stored.file);
        entries.chain(values).filter_map(|file| file.len).sum()
    }

    pub fn is_checked_in_shares(&self) -> bool {
        self.bytes() > CHECKED_WHOLE_BYTES_MAX
    }

    /// Counts the values that no node had.
    pub fn absent_count(&self) -> u64 {
        self.absent.iter().map(|list| list.count).sum()
    }

    pub fn status(&self) -> Status {
        Status {
            entries: self.size,
            generations: self.generations.len(),
            created: self.generations.last().and_then(Generation::created),
            is_checked_in_shares: self.is_checked_in_shares(),
            verified: self.verified.map(Micros),
            rehearsed: self.rehearsed.map(Micros),
        }
    }
}
