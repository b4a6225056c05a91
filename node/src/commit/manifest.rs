//! The snapshot manifest: the only part of a snapshot that Raft sends, or that is stored as a file.
//!
//! ```text
//! file   "CANDORSN" | u32 format = 1 | u32 length of the body | body | SHA3-256 of all before
//! body   u64 term | u64 leader | u64 index                the closing command's log id, j
//!        | u32 length | bytes                             Raft membership at j, opaque
//!        | u64 size | u64 sealed                          s, and the newest checkpoint at j
//!        | varint count | count x (varint size - previous size, u32 CRC-32C)     retained at j
//!        | u32 length | bytes                             the signed note of s
//! ```
//! Integers are little-endian, varints LEB128.

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::codec::Writer;
use candor_ledger::ids::TreeSize;
use candor_ledger::note::Note;

use crate::data::position::LogPos;
use crate::data::store::framed::{self, FrameError};
use crate::env::{Disk, MODE_PUBLIC};

/// The file with the snapshot that covers the purged part of the Raft log.
pub(crate) const FILE: &str = "snapshot";

const MAGIC: [u8; 8] = *b"CANDORSN";
const FORMAT: u32 = 1;

/// A snapshot (j, s): the ledger at sealed size s, and the other state at the log id j that made
/// it.
///
/// That other state is a function of the Raft log up to j, but is in no ledger entry: the
/// membership, and which checkpoints are retained. The receiver fetches the entries and notes
/// separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// j: the closing command that brought the ledger to size s.
    pub at: LogPos,
    /// The Raft membership at j; opaque.
    pub membership: Bytes,
    /// s: the sealed ledger size.
    pub size: TreeSize,
    /// The size of the newest checkpoint accepted by j. The checkpoint of s came later.
    pub sealed: TreeSize,
    /// The checkpoints retained at j, with the CRC-32C of each note.
    pub kept: BTreeMap<u64, u32>,
    /// The signed note of s.
    pub note: String,
}

impl Manifest {
    /// Parses the note's checkpoint; `None` if the note is invalid or has another size.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        let note = Note::parse(self.note.as_bytes()).ok()?;
        let checkpoint = Checkpoint::parse(&note.text).ok()?;
        (checkpoint.size == self.size).then_some(checkpoint)
    }

    /// Returns whether a receiver may leave the entries below `end` in the archive. As for any
    /// archived file, a checkpoint must cover a later entry, so that no restart seals them again.
    pub(crate) fn may_adopt_until(&self, end: TreeSize) -> bool {
        end < self.sealed
    }

    /// Encodes the manifest.
    pub fn encode(&self) -> Vec<u8> {
        let mut body = Writer::default();
        body.u64_le(self.at.term).u64_le(self.at.leader);
        body.u64_le(self.at.index).bytes_le(&self.membership);
        body.u64_le(self.size.0).u64_le(self.sealed.0);

        body.varint_count(self.kept.len());
        let mut previous = 0;
        for (size, crc) in &self.kept {
            body.varint(size - previous).u32_le(*crc);
            previous = *size;
        }

        body.bytes_le(self.note.as_bytes());
        framed::encode(MAGIC, FORMAT, &body.finish())
    }

    /// Decodes the output of [`Manifest::encode`]; `None` for any other input.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let manifest = Self::decode_fields(bytes).ok()?;
        let newest = manifest.kept.last_key_value().map_or(0, |(size, _)| *size);
        let is_valid = manifest.sealed < manifest.size && newest < manifest.size.0;
        (is_valid && manifest.checkpoint().is_some()).then_some(manifest)
    }

    fn decode_fields(bytes: &[u8]) -> Result<Self, FrameError> {
        let mut body = framed::decode(bytes, MAGIC, FORMAT)?;
        let at = LogPos {
            term: body.u64_le()?,
            leader: body.u64_le()?,
            index: body.u64_le()?,
        };
        let membership = Bytes::copy_from_slice(body.bytes_le()?);
        let size = TreeSize(body.u64_le()?);
        let sealed = TreeSize(body.u64_le()?);

        let mut retained = BTreeMap::new();
        let mut previous = 0_u64;
        for _ in 0..body.varint()? {
            let size = previous.checked_add(body.varint()?);
            previous = size.ok_or_else(|| body.refused("checkpoint size overflows"))?;
            retained.insert(previous, body.u32_le()?);
        }

        let note = body.bytes_le()?;
        let note = body.utf8(note)?;
        body.finish()?;

        Ok(Self {
            at,
            membership,
            size,
            sealed,
            kept: retained,
            note,
        })
    }

    /// Reads a manifest file; `None` if it is missing or damaged.
    pub(crate) fn load<D: Disk>(disk: &D, file: &str) -> std::io::Result<Option<Self>> {
        let Some(bytes) = disk.read(file)? else {
            return Ok(None);
        };

        let manifest = Self::decode(&bytes);
        if manifest.is_none() {
            tracing::error!(file, "ignoring a damaged snapshot manifest");
        }
        Ok(manifest)
    }

    /// Writes the manifest durably.
    pub(crate) fn store<D: Disk>(&self, disk: &D, file: &str) -> std::io::Result<()> {
        disk.write_durable(file, &self.encode(), MODE_PUBLIC)
    }
}
