//! An ordered key-value store on disk, whose changes become durable together.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::Path;

use candor_ledger::rules::ViewError;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};

/// The limits that bound the store's memory, whatever the size of the ledger.
const CACHE_BYTES: u64 = 64 << 20;
const MEMTABLE_BYTES: u64 = 16 << 20;
const JOURNAL_BYTES: u64 = 64 << 20;
const UNCOMMITTED_BYTES_MAX: usize = 4 << 20;
const FRONTS_MAX: usize = 4_096;

type Pair = (Vec<u8>, Vec<u8>);

/// The committed pairs, with the changes since the last commit on top.
pub(super) struct Store {
    database: Database,
    pairs: Keyspace,
    /// `None` is a deletion.
    uncommitted: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    uncommitted_bytes: usize,
    /// For each scanned prefix, a key before which it has no pair; `None` if it has none at all.
    /// The rules use ranges as queues, and each scan would otherwise pass all earlier deletions.
    /// No scanned prefix starts with another.
    fronts: RefCell<BTreeMap<Vec<u8>, Option<Vec<u8>>>>,
}

fn view_error(error: impl std::fmt::Display) -> ViewError {
    ViewError(error.to_string())
}

impl Store {
    pub(super) fn open(path: &Path) -> Result<Self, ViewError> {
        let database = Database::builder(path)
            .cache_size(CACHE_BYTES)
            .max_journaling_size(JOURNAL_BYTES)
            .worker_threads(1)
            .open()
            .map_err(view_error)?;
        let options = || KeyspaceCreateOptions::default().max_memtable_size(MEMTABLE_BYTES);
        Ok(Self {
            pairs: database.keyspace("state", options).map_err(view_error)?,
            database,
            uncommitted: BTreeMap::new(),
            uncommitted_bytes: 0,
            fronts: RefCell::default(),
        })
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, ViewError> {
        if let Some(value) = self.uncommitted.get(key) {
            return Ok(value.clone());
        }
        let value = self.pairs.get(key).map_err(view_error)?;
        Ok(value.map(|value| value.to_vec()))
    }

    /// Sets a key's value, or deletes the key.
    pub(super) fn put(&mut self, key: &[u8], value: Option<Vec<u8>>) {
        // A new key before the front of its prefix becomes that front.
        let not_greater = (Bound::Unbounded, Bound::Included(key));
        let mut fronts = self.fronts.get_mut().range_mut::<[u8], _>(not_greater);
        if let Some((prefix, front)) = fronts.next_back()
            && value.is_some()
            && key.starts_with(prefix)
            && front.as_deref().is_none_or(|front| key < front)
        {
            *front = Some(key.to_vec());
        }

        self.uncommitted_bytes += key.len() + value.as_ref().map_or(0, Vec::len);
        if let Some(replaced) = self.uncommitted.insert(key.to_vec(), value) {
            self.uncommitted_bytes -= key.len() + replaced.map_or(0, |value| value.len());
        }
    }

    /// Returns the first pair with this prefix, or the first whose key is greater than `after`.
    pub(super) fn next(
        &self,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> Result<Option<Pair>, ViewError> {
        if let Some(after) = after {
            return self.first(prefix, Bound::Excluded(after));
        }

        let mut fronts = self.fronts.borrow_mut();
        let first = match fronts.get(prefix) {
            Some(None) => return Ok(None),
            Some(Some(front)) => self.first(prefix, Bound::Included(front))?,
            None => self.first(prefix, Bound::Included(prefix))?,
        };

        if fronts.len() >= FRONTS_MAX {
            fronts.clear();
        }
        fronts.insert(prefix.to_vec(), first.as_ref().map(|(key, _)| key.clone()));
        Ok(first)
    }

    /// Returns the first pair with this prefix from `start` on. Uncommitted changes take
    /// precedence.
    fn first(&self, prefix: &[u8], start: Bound<&[u8]>) -> Result<Option<Pair>, ViewError> {
        let range = (start, Bound::Unbounded);
        let first_uncommitted = self
            .uncommitted
            .range::<[u8], _>(range)
            .take_while(|(key, _)| key.starts_with(prefix))
            .find_map(|(key, value)| Some((key.clone(), value.clone()?)));

        // Without an upper bound, the scan would pass the deletions under the following prefixes.
        let end = match &first_uncommitted {
            Some((key, _)) => Some(key.clone()),
            None => successor(prefix),
        };
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        if matches!((start, end), (Bound::Included(start), Bound::Excluded(end)) if start == end) {
            return Ok(first_uncommitted);
        }

        for guard in self.pairs.range::<&[u8], _>((start, end)) {
            let (key, value) = guard.into_inner().map_err(view_error)?;
            if !self.uncommitted.contains_key(&*key) {
                return Ok(Some((key.to_vec(), value.to_vec())));
            }
        }
        Ok(first_uncommitted)
    }

    /// Returns whether the uncommitted changes have reached their limit.
    pub(super) fn is_full(&self) -> bool {
        self.uncommitted_bytes >= UNCOMMITTED_BYTES_MAX
    }

    /// Adds the committed pairs to another store.
    pub(super) fn copy_to(&self, other: &mut Self) -> Result<(), ViewError> {
        for guard in self.pairs.iter() {
            let (key, value) = guard.into_inner().map_err(view_error)?;
            other.put(&key, Some(value.to_vec()));
            if other.is_full() {
                other.commit()?;
            }
        }
        Ok(())
    }

    /// Stores all changes durably. After a crash, either all of them are there or none.
    pub(super) fn commit(&mut self) -> Result<(), ViewError> {
        let mut batch = self.database.batch();
        for (key, value) in std::mem::take(&mut self.uncommitted) {
            match value {
                Some(value) => batch.insert(&self.pairs, key, value),
                None => batch.remove(&self.pairs, key),
            }
        }
        self.uncommitted_bytes = 0;

        batch.commit().map_err(view_error)?;
        self.database
            .persist(PersistMode::SyncData)
            .map_err(view_error)
    }
}

/// Returns the smallest key that is greater than all keys with this prefix, if there is one.
fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut key = prefix.get(..=last)?.to_vec();
    *key.last_mut()? += 1;
    Some(key)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::digest::sha3_256;

    use super::*;

    #[test]
    fn scans_agree_with_a_map_across_deletions_commits_and_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::open(dir.path()).unwrap();
        let mut model = BTreeMap::new();
        for step in 0..3_000_u32 {
            let [prefix, rest, action, other, ..] = sha3_256(&step.to_be_bytes());
            let key = vec![prefix % 3 + 253, rest % 6];
            let value = (action % 2 == 0).then(|| step.to_be_bytes().to_vec());
            store.put(&key, value.clone());
            model.insert(key, value);
            if step % 100 == 0 {
                store.commit().unwrap();
            }
            if step == 1_500 {
                drop(store);
                store = Store::open(dir.path()).unwrap();
            }

            let prefix = [other % 3 + 253];
            let after = [other % 3 + 253, other % 7];
            for after in [None, Some(after.as_slice())] {
                let expected = model
                    .iter()
                    .filter(|(key, _)| key.starts_with(&prefix) && Some(key.as_slice()) > after)
                    .find_map(|(key, value)| Some((key.clone(), value.clone()?)));
                assert_eq!(store.next(&prefix, after).unwrap(), expected, "step {step}");
            }
        }
    }
}
