//! Finds the contents of the time-stamp records in a node's directory.
//!
//! ```text
//! values/_anchor/00000000.pack   frames, with zeros between some of them
//! frame   "CVAL" | u32 version | 32 bytes SHA3-256 | u64 length | u32 CRC-32C | the value
//! ```
//!
//! Nothing here is trusted: the replay compares each value with the digest in its entry.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use candor_ledger::entry::reserved;

const MAGIC: &[u8; 4] = b"CVAL";

/// Far above any checkpoint or token.
const VALUE_LEN_MAX: u64 = 1 << 20;

/// The values of the anchor's tenant, which are listed at the first read.
pub(crate) struct AnchorValues {
    dir: PathBuf,
    places: Option<BTreeMap<[u8; 32], Place>>,
}

struct Place {
    pack: PathBuf,
    offset: u64,
    len: u64,
}

impl AnchorValues {
    /// `ledger` is the directory with `entries`.
    pub(crate) fn beside(ledger: &Path) -> Self {
        Self {
            dir: ledger.join("../values").join(reserved::TENANT),
            places: None,
        }
    }

    pub(crate) fn read(&mut self, digest: &[u8; 32]) -> Option<Vec<u8>> {
        let places = self.places.get_or_insert_with(|| list(&self.dir));
        let place = places.get(digest)?;
        let mut pack = File::open(&place.pack).ok()?;
        pack.seek(SeekFrom::Start(place.offset)).ok()?;

        let mut value = Vec::new();
        pack.take(place.len).read_to_end(&mut value).ok()?;
        Some(value)
    }
}

fn list(dir: &Path) -> BTreeMap<[u8; 32], Place> {
    let mut places = BTreeMap::new();
    for file in fs::read_dir(dir).into_iter().flatten().flatten() {
        let pack = file.path();
        if pack
            .extension()
            .is_some_and(|extension| extension == "pack")
        {
            // A pack ends with an error. The verdict counts the values that are then missing.
            drop(list_pack(&pack, &mut places));
        }
    }
    places
}

fn list_pack(pack: &Path, places: &mut BTreeMap<[u8; 32], Place>) -> io::Result<()> {
    let mut reader = BufReader::new(File::open(pack)?);
    loop {
        let [first, rest @ ..] = *MAGIC;
        reader.skip_until(first)?;
        if read_array(&mut reader)? != rest {
            continue;
        }

        let _version: [u8; 4] = read_array(&mut reader)?;
        let digest = read_array(&mut reader)?;
        let len = u64::from_le_bytes(read_array(&mut reader)?);
        let _checksum: [u8; 4] = read_array(&mut reader)?;
        if len <= VALUE_LEN_MAX {
            let offset = reader.stream_position()?;
            let pack = pack.to_owned();
            places.insert(digest, Place { pack, offset, len });
            reader.seek_relative(len.cast_signed())?;
        }
    }
}

fn read_array<const LEN: usize>(reader: &mut impl io::Read) -> io::Result<[u8; LEN]> {
    let mut bytes = [0; LEN];
    reader.read_exact(&mut bytes)?;
    Ok(bytes)
}
