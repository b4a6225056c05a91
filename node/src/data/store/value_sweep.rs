//! Removes archived values whose hashes are unknown. A key table has only the start of each hash.

use std::collections::{BTreeMap, BTreeSet};

use super::values::ArchivedPack;
use super::{LedgerReader, StoreError};
use crate::env::Disk;

/// The first bytes of a value's hash.
pub(crate) type HashStart = [u8; 16];

/// The archived values that are marked for removal.
///
/// A value that is stored again gets a new copy, in a pack that is not among these. So nothing needs
/// to clear its mark.
#[derive(Default)]
pub(crate) struct ArchivedMarks {
    packs: Vec<ArchivedPack>,
    /// By tenant, of which none is without a mark.
    marked: BTreeMap<String, BTreeSet<HashStart>>,
}

impl ArchivedMarks {
    /// Marks the values of all packs that are archived by now, if `is_wanted` accepts them.
    pub(crate) fn mark_if<D: Disk>(
        reader: &LedgerReader<D>,
        is_wanted: impl Fn(&str, &HashStart) -> bool,
    ) -> Result<Self, StoreError> {
        let packs = &reader.files.values.packs;
        let mut marks = Self::default();
        for pack in packs.archived() {
            for row in packs.rows(&pack.id.table(&pack.tenant, pack.number))? {
                if is_wanted(&pack.tenant, &row.hash_start) {
                    let marked = marks.marked.entry(pack.tenant.clone()).or_default();
                    marked.insert(row.hash_start);
                }
            }
            marks.packs.push(pack);
        }
        Ok(marks)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.marked.is_empty()
    }

    pub(crate) fn contains(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        let marked = self.marked.get(tenant);
        marked.is_some_and(|marked| marked.contains(&start_of(hash)))
    }

    pub(crate) fn unmark(&mut self, tenant: &str, hash: &[u8; 32]) {
        if let Some(marked) = self.marked.get_mut(tenant) {
            marked.remove(&start_of(hash));
            if marked.is_empty() {
                self.marked.remove(tenant);
            }
        }
    }

    /// Destroys the keys of the marked values that `is_wanted` still accepts, and returns their
    /// number. That is durable with the next marker.
    pub(crate) fn sweep<D: Disk>(
        &self,
        reader: &LedgerReader<D>,
        is_wanted: impl Fn(&str, &HashStart) -> bool,
    ) -> Result<usize, StoreError> {
        let files = &*reader.files;
        let mut removed = 0;
        for pack in &self.packs {
            let Some(marked) = self.marked.get(&pack.tenant) else {
                continue;
            };

            let table = pack.id.table(&pack.tenant, pack.number);
            for row in files.values.packs.rows(&table)? {
                if marked.contains(&row.hash_start) && is_wanted(&pack.tenant, &row.hash_start) {
                    let slot = row.slot(pack.number);
                    let writer = files.packs.lock();
                    writer.remove_archived(&files.values, &files.dirty, &table, slot)?;
                    removed += 1;
                }
            }
        }
        Ok(removed)
    }
}

fn start_of(hash: &[u8; 32]) -> HashStart {
    hash.first_chunk().copied().unwrap_or_default()
}
