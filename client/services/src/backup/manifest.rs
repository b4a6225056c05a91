//! The file format of a backup.
//!
//! ```text
//! manifest                  the files of the backup, each with its digest; written last
//! manifest.unfinished       the manifest of an incomplete run, from which the next resumes
//! entries/000000000000      entries from this sequence number on, one per line
//! checkpoints/000000000000  signed checkpoints with a tree size above this number
//! values/000000000000       outputs and contents, numbered from 0; suffix `.N` after N erasures
//! ```
//! A file listed in a manifest is never rewritten. A manifest consists of one line with the
//! SHA3-256 of the rest of the file, followed by JSON.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::digest::sha3_256;
use candor_storage::Storage;
use serde::{Deserialize, Serialize};

/// Manifest of the latest verified backup.
pub(super) const MANIFEST: &str = "manifest";
/// Manifest from which the next run resumes.
pub(super) const UNFINISHED_MANIFEST: &str = "manifest.unfinished";

/// The first word of a manifest, which includes the version of the backup format.
const MAGIC: &str = "candor-backup-1";

/// An output's tenant and SHA3-256.
pub(super) type ValueName = (String, [u8; 32]);

/// The files of a backup.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// Number of entries.
    pub(super) size: u64,
    /// Number of entries that the latest checkpoint covers.
    pub(super) sealed: u64,
    /// Entry files, in ledger order.
    pub(super) entries: Vec<File>,
    /// Checkpoint files, by ascending tree size.
    pub(super) checkpoints: Vec<File>,
    /// Value files, unordered.
    pub(super) values: Vec<File>,
    /// Outputs that entries refer to but no node had. Each run requests them again.
    pub(super) missing: Vec<MissingValue>,
    /// Number of erasures that have been applied to the value files.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) erased: u64,
    /// Files of earlier backups that contain erased values. They are removed once this manifest is
    /// committed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "former")]
    pub(super) obsolete: Vec<String>,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde requires this signature"
)]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A file listed in a manifest.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub(super) name: String,
    sha3_256: String,
}

/// An output that no node could provide.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MissingValue {
    tenant: String,
    sha3_256: String,
}

impl Manifest {
    /// Loads a manifest, or returns `None` if it does not exist.
    pub(super) async fn load(storage: &Storage, name: &str) -> anyhow::Result<Option<Self>> {
        let Some(bytes) = storage.read(name).await? else {
            return Ok(None);
        };
        let corrupt = || format!("{} is corrupt", storage.describe(name));
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let (head, body) = bytes.split_at(end.with_context(corrupt)?);
        match std::str::from_utf8(head).map(|head| head.split_once(' ')) {
            Ok(Some((MAGIC, digest))) if digest == hex::encode(sha3_256(body)) => {
                Ok(Some(serde_json::from_slice(body).with_context(corrupt)?))
            }
            Ok(Some((other, _))) if other != MAGIC && other.starts_with("candor-backup-") => {
                bail!(
                    "{} has format `{other}`, but this version reads `{MAGIC}`",
                    storage.describe(name)
                )
            }
            _ => bail!(corrupt()),
        }
    }

    /// Writes the manifest durably.
    pub(super) async fn store(&self, storage: &Storage, name: &str) -> anyhow::Result<()> {
        let body = format!("\n{}\n", serde_json::to_string_pretty(self)?);
        let digest = hex::encode(sha3_256(body.as_bytes()));
        let bytes = format!("{MAGIC} {digest}{body}");
        storage.write(name, bytes.into()).await
    }

    /// Returns the outputs that no node had.
    pub(super) fn missing(&self) -> anyhow::Result<Vec<ValueName>> {
        let parsed = |missing: &MissingValue| {
            let mut hash = [0; 32];
            hex::decode_to_slice(&missing.sha3_256, &mut hash)?;
            Ok((missing.tenant.clone(), hash))
        };
        self.missing.iter().map(parsed).collect()
    }
}

impl From<ValueName> for MissingValue {
    fn from((tenant, hash): ValueName) -> Self {
        let sha3_256 = hex::encode(hash);
        Self { tenant, sha3_256 }
    }
}

impl File {
    /// Writes a new file durably.
    pub(super) async fn store(
        storage: &Storage,
        name: String,
        bytes: Vec<u8>,
    ) -> anyhow::Result<Self> {
        let sha3_256 = hex::encode(sha3_256(&bytes));
        storage.write(&name, bytes.into()).await?;
        Ok(Self { name, sha3_256 })
    }

    /// Reads the file and verifies its digest.
    pub(super) async fn load(&self, storage: &Storage) -> anyhow::Result<Bytes> {
        let bytes = storage.read(&self.name).await?;
        let bytes =
            bytes.with_context(|| format!("{} is missing", storage.describe(&self.name)))?;
        if hex::encode(sha3_256(&bytes)) != self.sha3_256 {
            bail!("{} is corrupt", storage.describe(&self.name));
        }
        Ok(bytes)
    }
}

/// Splits an entry file into lines.
pub(super) fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    lines.map(|line| line.strip_suffix(b"\n").unwrap_or(line))
}

/// Encodes a file of checkpoint notes.
pub(super) fn encode_notes(notes: &[Bytes]) -> Vec<u8> {
    let mut file = Writer::default();
    file.varint_count(notes.len());
    for note in notes {
        file.varint_bytes(note);
    }
    file.finish()
}

/// Decodes a file of checkpoint notes.
pub(super) fn notes(bytes: &[u8]) -> Result<Vec<Vec<u8>>, Malformed> {
    let mut reader = Reader::new("notes", bytes);
    let count = reader.varint()?;
    let notes = (0..count).map(|_| reader.varint_bytes().map(<[u8]>::to_vec));
    let notes: Vec<_> = notes.collect::<Result<_, _>>()?;
    reader.finish()?;
    Ok(notes)
}

/// Encodes a file of outputs, each with its tenant.
pub(super) fn encode_values(values: &[(String, Bytes)]) -> Vec<u8> {
    let mut file = Writer::default();
    file.varint_count(values.len());
    for (tenant, value) in values {
        file.varint_bytes(tenant.as_bytes()).varint_bytes(value);
    }
    file.finish()
}

/// Decodes a file of outputs.
pub(super) fn values(bytes: &[u8]) -> Result<Vec<(String, &[u8])>, Malformed> {
    let mut reader = Reader::new("outputs", bytes);
    let count = reader.varint()?;
    let values = (0..count).map(|_| Ok((reader.varint_text()?, reader.varint_bytes()?)));
    let values: Vec<_> = values.collect::<Result<_, _>>()?;
    reader.finish()?;
    Ok(values)
}
