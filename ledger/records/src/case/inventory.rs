//! Lists what a case owns: its contents, the pieces that they are rebuilt from, and its cached answers.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::owned::provisional_id;
use candor_ledger::time::Micros;

use crate::packing::{Dependencies, KEY_ROLE};
use crate::record::schema::field;
use crate::record::view::Record;

/// The values of one case.
pub struct Inventory<'e> {
    entries: Vec<&'e Entry>,
    erased: BTreeSet<[u8; 32]>,
    /// The decisions and model calls, by trace. All of them are also under `None`.
    uses: BTreeMap<Option<&'e str>, BTreeSet<(Micros, Seq)>>,
}

impl<'e> Inventory<'e> {
    /// Reads the entries of a case, in the ledger's order.
    pub fn new(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let entries = Vec::from_iter(entries);
        let mut erased = BTreeSet::new();
        let mut uses = BTreeMap::<_, BTreeSet<_>>::new();
        for entry in &entries {
            if let Body::Erase(erase) = &entry.body {
                erased.insert(erase.digest);
            }
            if let Some(record) = Record::of(entry).filter(|record| record.is_model_use()) {
                for trace in [None, record.get(field::TRACE_ID)] {
                    let start = (record.occurred(), entry.seq);
                    uses.entry(trace).or_default().insert(start);
                }
            }
        }
        Self {
            entries,
            erased,
            uses,
        }
    }

    pub fn is_erased(&self, digest: &[u8; 32]) -> bool {
        self.erased.contains(digest)
    }

    /// Returns the role and digest of each content that a record still has, its key first.
    pub fn contents<'r>(&self, record: Record<'r>) -> Vec<(&'r String, [u8; 32])> {
        let stored = record.body.content.iter();
        let mut contents: Vec<_> = stored
            .map(|(role, content)| (role, content.digest))
            .collect();
        contents.retain(|(_, digest)| !self.is_erased(digest));
        contents.sort_by_key(|(role, _)| *role != KEY_ROLE);
        contents
    }

    /// Returns the roles of those that can be read, for which their key must remain too.
    pub fn readable<'r>(&self, record: Record<'r>) -> Vec<&'r String> {
        let key = record.body.content.get(KEY_ROLE);
        if key.is_some_and(|key| self.is_erased(&key.digest)) {
            return Vec::new();
        }
        let roles = self.contents(record).into_iter().map(|(role, _)| role);
        roles.filter(|role| *role != KEY_ROLE).collect()
    }

    /// Returns the contents and keys of earlier records, without which the kept ones are unreadable.
    pub fn pieces(&self, is_kept: impl Fn(Seq) -> bool) -> BTreeSet<[u8; 32]> {
        Dependencies::new(self.entries.iter().copied()).needed(is_kept)
    }

    /// Returns the decision IDs under which its answers are cached.
    pub fn cache_ids(&self) -> BTreeSet<&'e str> {
        let mut ids = BTreeSet::new();
        for entry in &self.entries {
            if let Subject::Decision(id) = &entry.subject {
                ids.insert(id.as_str());
            }
            ids.extend(provisional_id(entry));
        }
        ids
    }

    /// Returns the record whose fate a write under one of those IDs shares: the last call that began
    /// before it, if possible in its trace. Returns `None` only for a case without records.
    pub fn owner(&self, write: &Entry) -> Option<Seq> {
        let trace = match &write.body {
            Body::Write(write) => write.told.trace_id.as_deref(),
            _ => None,
        };
        let Some(uses) = self.uses.get(&trace).or(self.uses.get(&None)) else {
            let first = self.entries.iter().find_map(|entry| Record::of(entry))?;
            return Some(first.entry.seq);
        };

        let earlier = uses.range(..=(write.time, Seq(u64::MAX))).next_back();
        earlier.or(uses.first()).map(|(_, seq)| *seq)
    }
}
