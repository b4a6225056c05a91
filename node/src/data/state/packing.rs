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
//! index keys are written once, in the ledger's order. Checksums cover the unpacked keys.

use std::sync::{Arc, LazyLock};

use candor_ledger::codec::{Reader, Writer};
use candor_ledger::ids::Seq;
use candor_ledger::rules::{Key, Record};

use super::store::{
    Change, SharedBytes, StateStoreError, add_checksum, unreadable, verify_checksum,
};

/// The first byte of a list. That of a record is its version.
const LIST: u8 = 0xff;
/// The maximum number of keys in a list.
const LIST_KEYS_MAX: usize = 256;

/// The record of every index key.
pub(super) static PRESENT: LazyLock<SharedBytes> =
    LazyLock::new(|| Arc::from(Record::Present.to_bytes()));

/// Returns the entries under a name, given oldest first, as they are stored, with their checksums.
pub(super) fn pack(name: &[u8], seqs: &[Seq]) -> impl Iterator<Item = Change> {
    seqs.chunks(LIST_KEYS_MAX)
        .filter_map(|seqs| pack_list(name, seqs))
}

/// Returns the encoded [`Key::Indexed`] of an entry under a name, given as its prefix.
pub(super) fn index_key(name: &[u8], seq: Seq) -> SharedBytes {
    Arc::from([name, &(u64::MAX - seq.0).to_be_bytes()].concat())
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

/// Packs entries into one list. A single entry stays unpacked.
fn pack_list(name: &[u8], seqs: &[Seq]) -> Option<Change> {
    let (oldest, newer) = seqs.split_first()?;
    let key = index_key(name, *oldest);
    if newer.is_empty() {
        let stored = add_checksum(&key, &PRESENT);
        return Some((key, Some(stored)));
    }

    let mut list = Writer::default();
    list.u8(LIST);
    for (previous, seq) in seqs.iter().zip(newer) {
        list.varint(seq.0 - previous.0);
    }

    let stored = add_checksum(&key, &list.finish());
    Some((key, Some(stored)))
}

/// Splits an index key into its name and the number at its end, which is lower for newer entries.
fn split_index_key(key: &[u8]) -> Option<(&[u8], u64)> {
    Key::indexed_entry(key)?;
    let (name, suffix) = key.split_last_chunk()?;
    Some((name, u64::from_be_bytes(*suffix)))
}
