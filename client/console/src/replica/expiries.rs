//! The declarations and removals in the replica.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{self, Accounting, Declared, ExpiredSet, Expiry};
use candor_records::judge::expiry::Verdicts;

/// The derived file with the [concerned](Expiries::concerns) lines among the pruned entries.
pub(super) const PRUNED_FILE: &str = "pruned-expiries";

/// The expiries of all tenants that the replica shows. It is empty until one of them uses expiry.
#[derive(Clone, Default)]
pub(crate) struct Expiries {
    pub(crate) accounting: Accounting,
    /// The version of the ledger's rules.
    pub(crate) rules: u32,
    /// The records of [`Verdicts`] whose declarations have no removal yet.
    verdicts: Vec<Entry>,
    /// Oldest first. Each has the counts of its verdicts, if it has any.
    pub(crate) removed: Vec<Expiry>,
    pub(crate) positions: ExpiredSet,
    /// The position of each removal, by that of its declaration.
    removals: BTreeMap<Seq, Seq>,
    /// The first record of expiry that breaks the rules. Nothing is removed because of such a one.
    pub(super) violation: Option<String>,
}

impl Expiries {
    pub(crate) fn is_in_use(&self) -> bool {
        self.rules != 0
    }

    pub(crate) fn is_removal(&self, seq: u64) -> bool {
        let mut removed = self.removed.iter().rev();
        removed.any(|expiry| expiry.removed.0 == seq)
    }

    /// Returns the position of the newest removal, or 0.
    pub(crate) fn last_removal(&self) -> u64 {
        self.removed.last().map_or(0, |expiry| expiry.removed.0)
    }

    /// Returns whether a removal after the entry `after` has ended one of these entries.
    pub(crate) fn has_any_since(&self, seqs: Range<u64>, after: u64) -> bool {
        self.positions.runs_in(seqs).any(|(_, declaration)| {
            let removal = self.removals.get(&declaration);
            removal.is_some_and(|removal| removal.0 > after)
        })
    }

    pub(crate) fn is_expired(&self, seq: u64) -> bool {
        self.positions.expiry_of(Seq(seq)).is_some()
    }

    /// Returns a tenant's declarations that have no removal yet, oldest first.
    pub(crate) fn open<'e>(&'e self, tenant: &'e str) -> impl Iterator<Item = &'e Declared> {
        let open = self.accounting.open().map(|(declared, _)| declared);
        open.filter(move |declared| declared.tenant == tenant)
    }

    pub(super) fn concerns(entry: &Entry) -> bool {
        Accounting::concerns(entry) || Verdicts::of(entry).is_some()
    }

    /// Takes the next entry that [concerns](Self::concerns) it.
    pub(super) fn push(&mut self, entry: &Entry) {
        if entry.subject == Verdicts::subject() {
            return self.verdicts.push(entry.clone());
        }

        match &entry.body {
            Body::Genesis(genesis) => self.rules = genesis.rules,
            Body::Rules(change) => self.rules = change.rules,
            _ => {}
        }

        // An error spoils the accounting, and only these records can cause one.
        let may_fail = matches!(&entry.body, Body::RecordAdd(add)
            if add.kind == expiry::DECLARATION_KIND || add.kind == expiry::REMOVAL_KIND);
        let before = may_fail.then(|| self.accounting.clone());
        match self.accounting.push(entry) {
            Ok(step) => {
                if let Some((mut expiry, positions)) = step.removed {
                    self.apply_verdicts(&mut expiry);
                    self.positions.insert(expiry.declared, &positions);
                    self.removals.insert(expiry.declared, expiry.removed);
                    self.removed.push(expiry);
                }
            }
            Err(error) => {
                self.violation.get_or_insert_with(|| error.to_string());
                if let Some(before) = before {
                    self.accounting = before;
                }
            }
        }
    }

    fn apply_verdicts(&mut self, expiry: &mut Expiry) {
        let own = self
            .verdicts
            .iter()
            .filter(|entry| entry.tenant == expiry.tenant);
        if let Some(found) = Verdicts::find(own, &expiry.declaration, expiry.declared) {
            self.verdicts
                .retain(|entry| Verdicts::of(entry).as_ref() != Some(&found));
            expiry.declaration.counts = found.counts;
        }
    }
}
