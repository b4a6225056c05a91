//! Packs the index keys of one name into lists of sequence numbers.
//!
//! Most records share their actor, kind, model and tenant key with their neighbours. One stored key
//! for each would make up half of all keys that the engine writes and merges.
//!
//! ```text
//! key      that of the oldest entry in the list, which sorts after the others
//! record   0xff || for each newer entry, a varint: its distance from the one before
//! ```
//!
//! So a range read from any of the packed keys finds their list first. Lists never overlap, because
//! index keys are written once, in the ledger's order. The digest covers the unpacked keys.

use std::sync::{Arc, LazyLock};

use candor_ledger::codec::{Reader, Writer};
use candor_ledger::rules::{Key, Record};

use super::store::{
    Change, Delta, SharedBytes, StateStoreError, add_checksum, unreadable, verify_checksum,
};

/// The first byte of a list. That of a record is its version.
const LIST: u8 = 0xff;
/// The maximum number of keys in a list.
const LIST_KEYS_MAX: usize = 256;

/// The record of every index key.
static PRESENT: LazyLock<Vec<u8>> = LazyLock::new(|| Record::Present.to_bytes());

/// Returns sorted changes as they are stored, with their checksums.
pub(super) fn pack(changes: &[Delta]) -> Vec<Change> {
    changes
        .chunk_by(share_a_list)
        .flat_map(|keys| keys.chunks(LIST_KEYS_MAX))
        .filter_map(pack_list)
        .collect()
}

/// Verifies a stored record's checksum, and visits the records that it stands for, in ascending
/// order.
pub(super) fn unpack(
    key: &[u8],
    stored: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]),
) -> Result<(), StateStoreError> {
    let record = verify_checksum(key, stored)?;
    let (Some((name, mut suffix)), Some((&LIST, distances))) =
        (split_index_key(key), record.split_first())
    else {
        visit(key, record);
        return Ok(());
    };

    let mut reader = Reader::new("list of entries", distances);
    let mut suffixes = vec![suffix];
    while reader.left() > 0 {
        suffix = suffix.wrapping_sub(reader.varint().map_err(unreadable)?);
        suffixes.push(suffix);
    }

    let mut key = name.to_vec();
    for suffix in suffixes.into_iter().rev() {
        key.truncate(name.len());
        key.extend_from_slice(&suffix.to_be_bytes());
        visit(&key, &PRESENT);
    }
    Ok(())
}

fn share_a_list(delta: &Delta, next: &Delta) -> bool {
    match (new_index_key(delta), new_index_key(next)) {
        (Some((name, _)), Some((next_name, _))) => name == next_name,
        _ => false,
    }
}

/// Packs index keys of one name, newest first, into one list. A single change stays unpacked.
fn pack_list(changes: &[Delta]) -> Option<Change> {
    let (Delta { key, after, .. }, newer) = changes.split_last()?;
    if newer.is_empty() {
        let stored = after.as_ref().map(|record| add_checksum(key, record));
        return Some((Arc::clone(key), stored));
    }

    let (_, mut previous) = split_index_key(key)?;
    let mut list = Writer::default();
    list.u8(LIST);
    for (_, suffix) in newer.iter().rev().filter_map(new_index_key) {
        list.varint(previous - suffix);
        previous = suffix;
    }

    let stored: SharedBytes = add_checksum(key, &list.finish());
    Some((Arc::clone(key), Some(stored)))
}

/// Returns the parts of the index key that a change creates; `None` for any other change.
fn new_index_key(delta: &Delta) -> Option<(&[u8], u64)> {
    let parts = split_index_key(&delta.key)?;
    let is_new = delta.before.is_none() && delta.after.as_deref() == Some(&PRESENT[..]);
    is_new.then_some(parts)
}

/// Splits an index key into its name and the number at its end, which is lower for newer entries.
fn split_index_key(key: &[u8]) -> Option<(&[u8], u64)> {
    Key::indexed_entry(key)?;
    let (name, suffix) = key.split_last_chunk()?;
    Some((name, u64::from_be_bytes(*suffix)))
}
