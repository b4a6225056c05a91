//! The tenant keys that were registered under rules 4, which decide whether an entry names one.
//!
//! The file `keys` is written before any leaf that depends on it. After a crash it may be ahead of
//! the leaves, so each key has the position of its registration.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

use candor_verify::digest::sha256_parts;
use candor_verify::ids::Seq;

use super::storage::{IndexError, Storage};

const FILE: &str = "keys";

/// The position at which each key was registered, by tenant and key id.
#[derive(Default)]
pub(super) struct Keys(BTreeMap<String, BTreeMap<String, Seq>>);

impl Keys {
    /// Reads the keys that were registered before `next`, and forgets the others.
    pub(super) fn open(storage: &dyn Storage, next: Seq) -> Result<Self, IndexError> {
        let damaged = || IndexError::Corrupt("`keys` fails its checksum".to_owned());
        let file = storage.open(FILE)?;
        let mut bytes = vec![0; usize::try_from(file.size()).map_err(|_| damaged())?];
        file.read_at(0, &mut bytes)?;

        let (text, checksum) = bytes.split_last_chunk().ok_or_else(damaged)?;
        if sha256_parts(&[text]) != *checksum {
            return Err(damaged());
        }

        let mut keys = Self::default();
        let mut is_ahead = false;
        for line in String::from_utf8_lossy(text).lines() {
            let (seq, id, tenant) = parse_line(line).ok_or_else(damaged)?;
            if seq < next {
                keys.insert(tenant, id, seq);
            } else {
                is_ahead = true;
            }
        }

        if is_ahead {
            keys.save(storage)?;
        }
        Ok(keys)
    }

    pub(super) fn contains(&self, tenant: &str, id: &str) -> bool {
        self.0.get(tenant).is_some_and(|ids| ids.contains_key(id))
    }

    pub(super) fn insert(&mut self, tenant: &str, id: &str, seq: Seq) {
        let ids = self.0.entry(tenant.to_owned()).or_default();
        ids.entry(id.to_owned()).or_insert(seq);
    }

    pub(super) fn save(&self, storage: &dyn Storage) -> io::Result<()> {
        let mut text = String::new();
        for (tenant, ids) in &self.0 {
            for (id, seq) in ids {
                _ = writeln!(text, "{seq} {id} {tenant}");
            }
        }

        let checksum = sha256_parts(&[text.as_bytes()]);
        storage.replace(FILE, &[text.as_bytes(), &checksum].concat())
    }
}

/// Parses a line of the file into the registration's position, the key id and the tenant.
fn parse_line(line: &str) -> Option<(Seq, &str, &str)> {
    let (seq, rest) = line.split_once(' ')?;
    let (id, tenant) = rest.split_once(' ')?;
    Some((Seq(seq.parse().ok()?), id, tenant))
}
