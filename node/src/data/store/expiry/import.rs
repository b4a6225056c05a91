//! Finds the expiries in a snapshot or a backup, whose entries are appended without being applied.
//!
//! The signed root proves the removals, but only the leaves of stubs. So each stub must be at a
//! position of a removed expiry, and those of one expiry must give its digest.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::Declared;
use candor_ledger::rules::RULES_V5;

use super::release::StubSummary;
use crate::data::store::expired::{ExpiryTraces, Record};
use crate::data::store::ledger::Import;
use crate::data::store::lengths::to_u64;
use crate::data::store::{Ledger, LedgerReader, StoreError};
use crate::env::Disk;

/// The bytes of entries that are read at once.
const PAGE_BYTES: u64 = 1 << 20;

impl<D: Disk> Ledger<D> {
    /// Accepts stubs until [`Ledger::finish_import`]. Does nothing if an import has begun.
    pub(crate) fn begin_import(&mut self) {
        let is_importing = &self.files.expiries.is_importing;
        is_importing.store(true, Ordering::Release);

        let from = self.size().0;
        self.import.get_or_insert_with(|| Import {
            from,
            adopted: None,
            traces: ExpiryTraces::default(),
        });
    }

    /// Adds the imported expiries, and releases those that may have come as stubs. They are durable
    /// with the next marker. Blocks the thread for archived entries.
    ///
    /// # Errors
    /// [`StoreError::BadEntry`] for a stub that no removal accounts for. After any error, the ledger
    /// must be opened again.
    pub(crate) fn finish_import(&mut self) -> Result<(), StoreError> {
        if let Some(import) = self.import.take() {
            futures::executor::block_on(self.reader().account_for(&import))?;
        }

        let is_importing = &self.files.expiries.is_importing;
        is_importing.store(false, Ordering::Release);
        Ok(())
    }
}

impl<D: Disk> LedgerReader<D> {
    async fn account_for(&self, import: &Import) -> Result<(), StoreError> {
        let added = self.add_removals(import).await?;

        let view = self.files.expiries.view();
        for (declaration, stubs) in &import.traces.stubs {
            // An adopted file can also have the stubs of an expiry that this node has applied.
            let expiry_of = |seq: Seq| {
                if added.contains_key(declaration) {
                    return view.removed.expiry_of(seq);
                }
                view.released_under(seq.0)
            };
            let mut positions = stubs.iter();
            if let Some(seq) = positions.find(|seq| expiry_of(*seq) != Some(*declaration)) {
                return Err(invalid(seq, "it is a stub that no removal accounts for"));
            }
        }
        drop(view);

        for (declaration, (removal, declared)) in added {
            // The other nodes may replace an adopted object at any moment.
            let is_adopted = |adopted: &Range<u64>| declared.positions().has_any_of(adopted);
            if import.traces.stubs.contains_key(&declaration)
                || import.adopted.as_ref().is_some_and(is_adopted)
            {
                let summary = self.summarize(declaration, declared.positions()).await?;
                self.release_as_declared(removal, &declared, summary)?;
            }
        }
        Ok(())
    }

    /// Returns each expiry with its removal, by its declaration.
    async fn add_removals(
        &self,
        import: &Import,
    ) -> Result<BTreeMap<Seq, (Seq, Declared)>, StoreError> {
        let traces = &import.traces;
        let mut added = BTreeMap::new();
        let mut rules_at_start = None;
        for (&removal, &declaration) in traces.removals.range(Seq(import.from)..) {
            let imported_rules = traces.rules.range(..removal).next_back();
            let rules = match imported_rules.map(|(_, rules)| *rules).or(rules_at_start) {
                Some(rules) => rules,
                None => *rules_at_start.insert(self.rules_before(import.from)?),
            };

            if rules >= RULES_V5 {
                let declared = self.read_declared(declaration).await?;
                let positions = declared.positions();
                self.files.expire(declaration, removal, positions)?;
                added.insert(declaration, (removal, declared));
            }
        }
        Ok(added)
    }

    /// Returns the version of the rules after `size` entries, or 5 for any that has expiries.
    ///
    /// Cost: reads all local entries, but only before the node's first expiry.
    fn rules_before(&self, size: u64) -> Result<u32, StoreError> {
        if !self.expired().declarations().is_empty() {
            return Ok(RULES_V5);
        }

        let archived = &self.files.archived;
        let mut traces = ExpiryTraces::default();
        let mut next = 0;
        while next < size {
            if archived.holds(next) {
                let index = archived.index(&self.files.disk, next)?;
                for (seq, line) in &index.resident {
                    traces.push(*seq, &[line]);
                }
                next += archived.per_file;
            } else {
                let lines = self.entries(Seq(next)..Seq(size), PAGE_BYTES)?;
                traces.push(next, &lines);
                next += to_u64(lines.len());
            }
        }

        let last = traces.rules.range(..Seq(size)).next_back();
        Ok(last.map_or(0, |(_, rules)| *rules))
    }

    pub(in crate::data::store) async fn read_declared(
        &self,
        seq: Seq,
    ) -> Result<Declared, StoreError> {
        let declared = Declared::of(&self.read_record(seq).await?);
        let mut declared = declared.ok_or_else(|| invalid(seq, "it is not a declaration"))?;
        while let Some(list) = declared.next_list() {
            let pushed = declared.push_list(&self.read_record(list).await?);
            pushed.map_err(|obstacle| invalid(seq, &obstacle.to_string()))?;
        }
        Ok(declared)
    }

    async fn read_record(&self, seq: Seq) -> Result<Entry, StoreError> {
        let line = self.fetching(|| self.entry(seq)).await?;
        Entry::parse(&line).map_err(|error| invalid(seq, &error.to_string()))
    }

    /// Releases an expiry by stubs that this node did not make, if they give the declared digest.
    pub(in crate::data::store) fn release_as_declared(
        &self,
        removal: Seq,
        declared: &Declared,
        summary: StubSummary,
    ) -> Result<(), StoreError> {
        let has_other_tenant = summary.tenants.iter().any(|name| *name != declared.tenant);
        if summary.digest != declared.declaration.digest || has_other_tenant {
            let problem = "the stubs that name it are not those of the entries that it declares";
            return Err(invalid(declared.seq, problem));
        }

        let record = Record {
            declaration: declared.seq,
            removal,
            positions: declared.positions().clone(),
            sums: Some(summary.sums),
        };
        Ok(self.files.expiries.put(&self.files.disk, record)?)
    }
}

fn invalid(seq: Seq, problem: &str) -> StoreError {
    let problem = problem.to_owned();
    StoreError::BadEntry { seq, problem }
}
