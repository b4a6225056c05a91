//! The keys of the secondary indexes that are not in the store yet.
//!
//! Apply only queues its entries here. Their keys are derived by whoever needs them first: usually
//! the marker thread, and otherwise a reader. So a reader sees every applied entry.
#![allow(
    clippy::disallowed_types,
    reason = "keys are sorted before anything reads them in order"
)]

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::internal::search_names;
use candor_ledger::rules::{Index, Key, Prefix, RULES_V5, names};
use parking_lot::{Mutex, MutexGuard};

use super::packing::{PRESENT, index_key};
use super::store::{Change, SharedBytes, lower_bound};

/// The memory that a parsed JSON value takes beside its text.
const VALUE_OVERHEAD_BYTES: usize = 64;

/// Consecutive entries that are to be indexed.
#[derive(Default)]
pub(crate) struct UnindexedEntries {
    entries: Vec<Entry>,
    /// Their memory use, which exceeds that of their keys.
    pub(super) bytes: usize,
}

/// The index keys of the entries that the store lacks. A key stays until the store holds it.
#[derive(Default)]
pub(super) struct IndexBuffer {
    /// The entries whose keys are not derived yet. Apply takes only this lock.
    queue: Mutex<Vec<Entry>>,
    /// Locked before `queue`.
    keys: Mutex<IndexKeys>,
}

#[derive(Default)]
pub(super) struct IndexKeys {
    /// The entries under each name, oldest first, by the name's [`Prefix`].
    pub(super) lists: HashMap<SharedBytes, Vec<Seq>>,
    /// Each [`Key::Content`], erased or not, with the first entry that names it.
    pub(super) contents: BTreeMap<SharedBytes, Seq>,
}

/// Returns the index keys of the `ledger.rules` entries that changed to a version with expiry.
pub(crate) fn upgrades_with_expiry() -> Prefix {
    Prefix::indexed("", Index::Kind, "ledger.rules")
}

fn is_upgrade_with_expiry(entry: &Entry) -> bool {
    matches!(&entry.body, Body::Rules(change) if change.rules >= RULES_V5)
}

impl UnindexedEntries {
    /// Adds the next entry, given with its bytes, unless it is of a kind that no index lists.
    pub(crate) fn push(&mut self, entry: Entry, line: &[u8]) {
        let is_listed = matches!(
            entry.body,
            Body::RecordAdd(_)
                | Body::Write(_)
                | Body::Revoke(_)
                | Body::Reinstate(_)
                | Body::ModelSupersede(_)
        );
        if is_listed || is_upgrade_with_expiry(&entry) {
            let values = memchr::memchr_iter(b',', line).count();
            self.bytes += line.len() + values * VALUE_OVERHEAD_BYTES;
            self.entries.push(entry);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn last_seq(&self) -> Option<Seq> {
        self.entries.last().map(|entry| entry.seq)
    }
}

impl IndexBuffer {
    pub(super) fn enqueue(&self, mut unindexed: UnindexedEntries) {
        self.queue.lock().append(&mut unindexed.entries);
    }

    /// Derives the keys of the queued entries, and returns all keys.
    pub(super) fn keys(&self) -> MutexGuard<'_, IndexKeys> {
        let mut keys = self.keys.lock();
        let entries = std::mem::take(&mut *self.queue.lock());
        for entry in entries {
            keys.add(&entry);
        }
        keys
    }

    /// Removes the keys of the entries up to `last`.
    ///
    /// Returns the former keys. Freeing them takes long, so drop them without holding a lock.
    pub(super) fn release(&self, last: Option<Seq>) -> IndexKeys {
        let mut keys = self.keys.lock();
        let rest = keys.select(|seq| Some(seq) > last);
        std::mem::replace(&mut *keys, rest)
    }
}

impl IndexKeys {
    /// Returns a copy with the keys of some entries.
    pub(super) fn select(&self, is_wanted: impl Fn(Seq) -> bool) -> Self {
        // Growing a map hashes all its names again.
        let mut selected = Self::default();
        selected.lists.reserve(self.lists.len());
        for (name, seqs) in &self.lists {
            let seqs: Vec<_> = seqs.iter().copied().filter(|seq| is_wanted(*seq)).collect();
            if !seqs.is_empty() {
                selected.lists.insert(Arc::clone(name), seqs);
            }
        }

        let contents = self.contents.iter().filter(|(_, seq)| is_wanted(**seq));
        selected.contents = contents.map(|(key, seq)| (Arc::clone(key), *seq)).collect();
        selected
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        match (Key::indexed_entry(key), key.split_last_chunk::<8>()) {
            (Some(seq), Some((name, _))) => self
                .lists
                .get(name)
                .is_some_and(|seqs| seqs.binary_search(&seq).is_ok()),
            _ => self.contents.contains_key(key),
        }
    }

    /// Returns the first key after `after` among the contents, or under one name.
    pub(super) fn next(&self, prefix: &[u8], after: Option<&[u8]>) -> Option<Change> {
        let key = if Key::index_of(prefix).is_some() {
            // The newest entry sorts first.
            let seqs = self.lists.get(prefix)?;
            let after = after.and_then(Key::indexed_entry);
            let older = seqs.partition_point(|seq| after.is_none_or(|after| *seq < after));
            index_key(prefix, *seqs.get(older.checked_sub(1)?)?)
        } else {
            let range = (lower_bound(prefix, after), Bound::Unbounded);
            let (key, _) = self.contents.range::<[u8], _>(range).next()?;
            Arc::clone(key)
        };
        Some((key, Some(Arc::clone(&PRESENT))))
    }

    fn add(&mut self, entry: &Entry) {
        let further = search_names::of(entry)
            .into_iter()
            .map(|name| (Index::Trace, name));
        let names = names(entry).into_iter().chain(further);
        let prefixes = names.map(|(by, name)| Prefix::indexed(&entry.tenant, by, &name));
        let upgrade = is_upgrade_with_expiry(entry).then(upgrades_with_expiry);
        for prefix in prefixes.chain(upgrade) {
            match self.lists.get_mut(prefix.as_bytes()) {
                // An entry can have one name in several fields.
                Some(seqs) if seqs.last() == Some(&entry.seq) => {}
                Some(seqs) => seqs.push(entry.seq),
                None => {
                    self.lists.insert(prefix.as_bytes().into(), vec![entry.seq]);
                }
            }
        }

        if let Body::RecordAdd(record) = &entry.body {
            for content in record.content.values() {
                let key = Key::Content {
                    tenant: entry.tenant.clone(),
                    digest: content.digest,
                };
                self.contents
                    .entry(key.to_bytes().into())
                    .or_insert(entry.seq);
            }
        }
    }
}
