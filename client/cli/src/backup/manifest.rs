//! What a backup consists of.
//!
//! ```text
//! manifest                  the files that count, each with its digest; written last
//! manifest.unfinished       the same of a run that has not ended, for the next one
//! entries/000000000000      entries from this one on, one a line
//! checkpoints/000000000000  signed notes of checkpoints that cover more entries than this
//! values/000000000000       outputs and contents, the files counted from 0; `.N` after N erasures
//! ```
//! A file that a manifest names is never written again. A manifest is one line with the SHA3-256 of what
//! follows it, then JSON.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::digest::sha3_256;
use serde::{Deserialize, Serialize};

use super::storage::Place;

/// The newest backup that was verified.
pub(super) const DONE: &str = "manifest";
/// What the next run goes on from.
pub(super) const UNFINISHED: &str = "manifest.unfinished";

/// The first word of a manifest, with the version of all these files.
const HEAD: &str = "candor-backup-1";

/// An output's tenant and SHA3-256.
pub(super) type ValueName = (String, [u8; 32]);

/// The files of a backup.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// How many entries there are.
    pub(super) size: u64,
    /// How many of them the newest checkpoint covers.
    pub(super) sealed: u64,
    /// In the order of the ledger.
    pub(super) entries: Vec<File>,
    /// By ascending size.
    pub(super) checkpoints: Vec<File>,
    /// In no order.
    pub(super) values: Vec<File>,
    /// Outputs that entries name and no node held; asked for again by each run.
    pub(super) missing: Vec<Missing>,
    /// How many erasures the files of outputs have followed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) erased: u64,
    /// Files of earlier backups that hold what was erased: they go once this manifest counts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former: Vec<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A file that a manifest names.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub(super) name: String,
    sha3_256: String,
}

/// An output that was not to be had.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Missing {
    tenant: String,
    sha3_256: String,
}

impl Manifest {
    /// Reads one; `None` when there is none.
    pub(super) async fn load(place: &Place, name: &str) -> anyhow::Result<Option<Self>> {
        let Some(bytes) = place.read(name).await? else {
            return Ok(None);
        };
        let damaged = || format!("{} is damaged", place.of(name));
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let (head, body) = bytes.split_at(end.with_context(damaged)?);
        match std::str::from_utf8(head).map(|head| head.split_once(' ')) {
            Ok(Some((HEAD, digest))) if digest == hex::encode(sha3_256(body)) => {
                Ok(Some(serde_json::from_slice(body).with_context(damaged)?))
            }
            Ok(Some((other, _))) if other != HEAD && other.starts_with("candor-backup-") => {
                bail!(
                    "{} is of format `{other}`, this program reads `{HEAD}`",
                    place.of(name)
                )
            }
            _ => bail!(damaged()),
        }
    }

    /// Writes it, durable on return.
    pub(super) async fn store(&self, place: &Place, name: &str) -> anyhow::Result<()> {
        let body = format!("\n{}\n", serde_json::to_string_pretty(self)?);
        let digest = hex::encode(sha3_256(body.as_bytes()));
        let bytes = format!("{HEAD} {digest}{body}");
        place.write(name, bytes.into()).await
    }

    /// The outputs that no node held.
    pub(super) fn missing(&self) -> anyhow::Result<Vec<ValueName>> {
        let parsed = |missing: &Missing| {
            let mut hash = [0; 32];
            hex::decode_to_slice(&missing.sha3_256, &mut hash)?;
            Ok((missing.tenant.clone(), hash))
        };
        self.missing.iter().map(parsed).collect()
    }
}

impl From<ValueName> for Missing {
    fn from((tenant, hash): ValueName) -> Self {
        let sha3_256 = hex::encode(hash);
        Self { tenant, sha3_256 }
    }
}

impl File {
    /// Writes a new file, durable on return.
    pub(super) async fn store(place: &Place, name: String, bytes: Vec<u8>) -> anyhow::Result<Self> {
        let sha3_256 = hex::encode(sha3_256(&bytes));
        place.write(&name, bytes.into()).await?;
        Ok(Self { name, sha3_256 })
    }

    /// Its bytes, which are those that were written.
    pub(super) async fn load(&self, place: &Place) -> anyhow::Result<Bytes> {
        let bytes = place.read(&self.name).await?;
        let bytes = bytes.with_context(|| format!("{} is missing", place.of(&self.name)))?;
        if hex::encode(sha3_256(&bytes)) != self.sha3_256 {
            bail!("{} is damaged", place.of(&self.name));
        }
        Ok(bytes)
    }
}

/// Entries as they lie in a file.
pub(super) fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    lines.map(|line| line.strip_suffix(b"\n").unwrap_or(line))
}

/// A file of notes.
pub(super) fn notes_file(notes: &[Bytes]) -> Vec<u8> {
    let mut file = Writer::default();
    file.varint_count(notes.len());
    for note in notes {
        file.varint_bytes(note);
    }
    file.finish()
}

/// The notes of a file.
pub(super) fn notes(bytes: &[u8]) -> Result<Vec<Vec<u8>>, Malformed> {
    let mut reader = Reader::new("notes", bytes);
    let count = reader.varint()?;
    let notes = (0..count).map(|_| reader.varint_bytes().map(<[u8]>::to_vec));
    let notes: Vec<_> = notes.collect::<Result<_, _>>()?;
    reader.finish()?;
    Ok(notes)
}

/// A file of outputs, each with its tenant.
pub(super) fn values_file(values: &[(String, Bytes)]) -> Vec<u8> {
    let mut file = Writer::default();
    file.varint_count(values.len());
    for (tenant, value) in values {
        file.varint_bytes(tenant.as_bytes()).varint_bytes(value);
    }
    file.finish()
}

/// The outputs of a file.
pub(super) fn values(bytes: &[u8]) -> Result<Vec<(String, &[u8])>, Malformed> {
    let mut reader = Reader::new("outputs", bytes);
    let count = reader.varint()?;
    let values = (0..count).map(|_| Ok((reader.varint_text()?, reader.varint_bytes()?)));
    let values: Vec<_> = values.collect::<Result<_, _>>()?;
    reader.finish()?;
    Ok(values)
}
