//! The stubs of an export, and the expiries that it shows.
//!
//! Only a full audit can tell whether an expiry was due. So a stub never counts for more than a hidden
//! entry, and this only refutes one that no expiry covers.

use std::collections::BTreeMap;

use crate::audit::verify::Finding;
use crate::entry::Entry;
use crate::entry::expiry::{ExpiryRecord, Positions, Totals};
use crate::format::ids::Seq;

#[derive(Default)]
pub(super) struct Expiries {
    /// The stubs that await their removal, by their declaration.
    stubs: BTreeMap<Seq, Positions>,
    /// The lists that no declaration has cited so far.
    lists: BTreeMap<Seq, Positions>,
    /// The lists and the size of each declaration that awaits its removal.
    declared: BTreeMap<Seq, (Vec<Positions>, Totals)>,
    /// The lists of the removals.
    removed: Vec<Positions>,
    totals: Totals,
}

impl Expiries {
    pub(super) fn push_stub(&mut self, seq: Seq, declaration: Seq) {
        self.stubs.entry(declaration).or_default().push(seq);
    }

    pub(super) fn push(&mut self, entry: &Entry) {
        match ExpiryRecord::of(entry) {
            Some(ExpiryRecord::List(list)) => {
                self.lists.insert(entry.seq, list);
            }
            Some(ExpiryRecord::Declaration(declaration)) => {
                let is_cited = |seq: &Seq| declaration.lists.contains(*seq);
                let cited: Vec<Seq> = self.lists.keys().copied().filter(is_cited).collect();
                let lists = cited.iter().filter_map(|seq| self.lists.remove(seq));
                let declared = (lists.collect(), declaration.totals());
                self.declared.insert(entry.seq, declared);
            }
            Some(ExpiryRecord::Removal(removal)) => self.remove(removal.declaration),
            _ => (),
        }
    }

    /// Returns whether a removal so far has ended the entry at this position.
    pub(super) fn has_removed(&self, seq: Seq) -> bool {
        self.removed.iter().any(|list| list.contains(seq))
    }

    /// Returns whether a stub that awaits its removal is at this position.
    pub(super) fn has_stub(&self, seq: Seq) -> bool {
        self.stubs.values().any(|stubs| stubs.contains(seq))
    }

    /// Returns a finding for a stub that no removal so far accounts for.
    pub(super) fn unaccounted(&self) -> Option<Finding> {
        let (declaration, stubs) = self.stubs.first_key_value()?;
        let problem = format!(
            "the entry was removed without an expiry: its stub names entry {declaration}, which has \
             no removal of it under the checkpoint"
        );
        Some(Finding::tampered(
            "stub-without-expiry",
            stubs.first()?,
            problem,
        ))
    }

    /// Says what has expired.
    pub(super) fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::new();
        let Totals {
            cases,
            violations,
            results,
            entries,
        } = self.totals;
        if entries > 0 {
            caveats.push(format!(
                "expired, as removals in this range state: cases: {cases} (violations: {violations}), \
                 cached results: {results}, entries: {entries}"
            ));
        }

        let stubs: u64 = self.stubs.values().map(Positions::count).sum();
        if stubs > 0 {
            caveats.push(format!(
                "hashes that only the exporter says have expired, after this range: {stubs}"
            ));
        }
        caveats
    }

    fn remove(&mut self, declaration: Seq) {
        let Some((lists, totals)) = self.declared.remove(&declaration) else {
            return;
        };

        let is_listed = |seq: Seq| lists.iter().any(|list| list.contains(seq));
        let stubs = self.stubs.get(&declaration);
        if stubs.is_some_and(|stubs| stubs.iter().all(is_listed)) {
            self.stubs.remove(&declaration);
        }
        self.removed.extend(lists);
        self.totals = self.totals.plus(totals);
    }
}
