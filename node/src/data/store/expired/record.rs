//! The file of one expiry. No peer can repair it, so it is stored twice.
//!
//! ```text
//! expired/<position of the removal, 12 digits>, and the same with `.copy`
//! file   "CANDOREX" | u32 format = 1 | u32 length of the body | body | SHA3-256 of all before
//! body   varint declaration | varint removal | count x (varint gap, varint length)     positions
//!        | u8 0, or 1 and count x (varint first entry of a file, varint declaration,
//!                                  SHA3-256)                                once it is released
//! ```

use std::collections::BTreeSet;
use std::io;

use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::Positions;

use super::super::framed::{self, FrameError};
use super::super::{StoreError, names, truncate};
use super::sums::StubSums;
use crate::env::{Disk, MODE_PUBLIC};

const MAGIC: [u8; 8] = *b"CANDOREX";
const FORMAT: u32 = 1;

/// An expiry whose removal is in the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::data::store) struct Record {
    pub(in crate::data::store) declaration: Seq,
    pub(in crate::data::store) removal: Seq,
    pub(in crate::data::store) positions: Positions,
    /// `None` until it is released.
    pub(in crate::data::store) sums: Option<StubSums>,
}

impl Record {
    /// Writes both files durably.
    pub(super) fn store<D: Disk>(&self, disk: &D) -> io::Result<()> {
        if disk.stat(names::EXPIRED)?.is_none() {
            disk.create_dir_all(names::EXPIRED)?;
            disk.sync_dir("")?;
        }

        let bytes = self.encode();
        for path in paths(self.removal) {
            disk.write_durable(&path, &bytes, MODE_PUBLIC)?;
        }
        Ok(())
    }

    /// Returns the removals among `size` entries, and deletes the files of all later ones.
    pub(super) fn list<D: Disk>(disk: &D, size: TreeSize) -> io::Result<BTreeSet<Seq>> {
        let mut removals = BTreeSet::new();
        for file in truncate::list(disk, names::EXPIRED)? {
            let (stem, kind) = file.name.split_once('.').unwrap_or((&file.name, ""));
            let Ok(removal) = stem.parse().map(Seq) else {
                continue;
            };

            if size.covers(removal) && matches!(kind, "" | "copy") {
                removals.insert(removal);
            } else {
                disk.remove_file(&format!("{}/{}", names::EXPIRED, file.name))?;
            }
        }
        Ok(removals)
    }

    /// Reads an expiry, and writes it again if one of its files is damaged or behind.
    pub(super) fn load<D: Disk>(disk: &D, removal: Seq) -> Result<Self, StoreError> {
        let copies = paths(removal).map(|path| {
            let bytes = disk.read(&path).ok().flatten()?;
            let record = Self::decode(&bytes).ok()?;
            (record.removal == removal).then_some(record)
        });

        // A release is never undone.
        let readable = copies.iter().flatten();
        let Some(record) = readable.max_by_key(|record| record.sums.is_some()) else {
            let [path, _] = paths(removal);
            let found = "neither this file nor its copy readable";
            return Err(StoreError::damaged(path, removal.0, "an expiry", found));
        };

        if copies.iter().any(|copy| copy.as_ref() != Some(record)) {
            record.store(disk)?;
        }
        Ok(record.clone())
    }

    fn encode(&self) -> Vec<u8> {
        let mut body = Writer::default();
        body.varint(self.declaration.0).varint(self.removal.0);
        write_positions(&mut body, &self.positions);

        body.flag(self.sums.is_some());
        if let Some(sums) = &self.sums {
            sums.write(&mut body);
        }
        framed::encode(MAGIC, FORMAT, &body.finish())
    }

    fn decode(bytes: &[u8]) -> Result<Self, FrameError> {
        let mut body = framed::decode(bytes, MAGIC, FORMAT)?;
        let record = Self {
            declaration: Seq(body.varint()?),
            removal: Seq(body.varint()?),
            positions: read_positions(&mut body)?,
            sums: body.option(StubSums::read)?,
        };
        body.finish()?;
        Ok(record)
    }
}

fn paths(removal: Seq) -> [String; 2] {
    ["", ".copy"].map(|ending| format!("{}/{:012}{ending}", names::EXPIRED, removal.0))
}

pub(super) fn write_positions(out: &mut Writer, positions: &Positions) {
    out.count(positions.runs().len());
    let mut end = 0;
    for run in positions.runs() {
        out.varint(run.start - end).varint(run.end - run.start);
        end = run.end;
    }
}

pub(super) fn read_positions(input: &mut Reader<'_>) -> Result<Positions, Malformed> {
    let mut positions = Positions::default();
    let mut end = 0_u64;
    for _ in 0..input.u32()? {
        let start = end.saturating_add(input.varint()?);
        end = start.saturating_add(input.varint()?);
        positions.push_run(start..end);
    }
    Ok(positions)
}
