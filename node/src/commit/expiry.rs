//! Carries what an expiry's entries have left in the state from the leader to apply.
//!
//! A declaration or removal names no subject, and apply must read no archive. So the leader reads
//! the entries, and proposes their [`Forgotten`] in the place of the record's contents.

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{DECLARATION_KIND, ExpiryRecord, Forgotten, REMOVAL_KIND};
use candor_ledger::rules::{Item, Operation};

/// Takes the [`Forgotten`] of each declaration and removal out of a command's values, by its item.
pub(super) fn take_forgotten(
    items: &[Item],
    values: &mut [Option<Bytes>],
) -> BTreeMap<usize, Forgotten> {
    let mut taken = BTreeMap::new();
    for (index, (item, value)) in items.iter().zip(values).enumerate() {
        // No client can give a value to a record without contents.
        if let Item::Client(request) = item
            && let Operation::AddRecord(add) = &request.operation
            && add.content.is_empty()
            && [DECLARATION_KIND, REMOVAL_KIND].contains(&add.kind.as_str())
            && let Some(value) = value.take()
            && let Ok(forgotten) = Forgotten::decode(&value)
        {
            taken.insert(index, forgotten);
        }
    }
    taken
}

/// Returns the position of the declaration that an entry removes, and the entry's own.
pub(super) fn removal_in(entry: &Entry) -> Option<(Seq, Seq)> {
    if !matches!(&entry.body, Body::RecordAdd(add) if add.kind == REMOVAL_KIND) {
        return None;
    }
    match ExpiryRecord::of(entry)? {
        ExpiryRecord::Removal(removal) => Some((removal.declaration, entry.seq)),
        _ => None,
    }
}
