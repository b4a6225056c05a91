//! The accounting of expiries, kept in the store together with the state of the rules.

use std::collections::BTreeSet;

use candor_ledger::codec::{Reader, Writer};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::Entry;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{Accounting, Declared, Expiring, Expiry, ExpiryRecord, Stub};
use candor_ledger::rules::{EvolveError, ViewError};
use candor_ledger::verify::{Fault, Finding};
use candor_records::judge::expiry::is_context;
use serde::{Deserialize, Serialize};

use super::rules;
use super::store::Store;

const ACCOUNTING_KEY: &[u8] = b"\xf0accounting";
const TALLY_KEY: &[u8] = b"\xf0expiries";
/// The first byte of the keys of the entries that verdicts depend on.
const CONTEXT: u8 = 0xe2;
/// The first byte of the keys that list, for a declaration, its entries' keys about holds.
const HOLD_KEYS: u8 = 0xe3;

/// Applies entries and stubs to a store, and requires an expiry for every stub.
#[derive(Default)]
pub(super) struct Expiries {
    accounting: Accounting,
    has_unsaved_accounting: bool,
    /// Whether a release that knew no expiry has replayed some of the entries.
    has_gap: bool,
    /// The declarations that stubs have named since the store was opened, until their removal.
    pub(super) named: BTreeSet<Seq>,
    pub(super) tally: Tally,
}

/// What the removals so far amount to.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Tally {
    /// The number of entries that the saved accounting has seen.
    size: u64,
    /// A smaller head may precede the removal of entries that this replay has not checked.
    pub(super) checked_from: u64,
    /// The size up to which a checker has recomputed the index, perhaps in an earlier replay.
    pub(super) vouched: u64,
    /// The declarations with false counts that can still be removed. A checker's cosignature would
    /// vouch for them.
    pub(super) miscounted: BTreeSet<u64>,
    /// The expired entries that have passed this replay's check, and the others.
    pub(super) checked: u64,
    pub(super) unchecked: u64,
    /// Whether files may still name expired subjects.
    pub(super) needs_purge: bool,
}

impl Expiries {
    pub(super) fn load(store: &Store) -> Result<Self, ViewError> {
        let mut tally: Tally = match store.get(TALLY_KEY)? {
            Some(json) => {
                serde_json::from_slice(&json).map_err(|error| ViewError(error.to_string()))?
            }
            None => Tally::default(),
        };
        let accounting = match store.get(ACCOUNTING_KEY)? {
            Some(bytes) => Accounting::decode(&bytes)?,
            None => Accounting::default(),
        };

        let size = rules::size(store)?.0;
        let has_gap = tally.size != size;
        if has_gap {
            // That release took no stub, and so has recomputed the whole index.
            tally.vouched = tally.vouched.max(size);
        }

        Ok(Self {
            accounting,
            has_gap,
            tally,
            ..Self::default()
        })
    }

    /// Adds its own changes to the store's next commit.
    pub(super) fn save(&mut self, store: &mut Store) -> Result<(), ViewError> {
        if !self.has_gap {
            self.tally.size = rules::size(store)?.0;
        }
        let json = serde_json::to_vec(&self.tally).expect("invariant: numbers are valid JSON");
        store.put(TALLY_KEY, Some(json));

        if std::mem::take(&mut self.has_unsaved_accounting) {
            store.put(ACCOUNTING_KEY, Some(self.accounting.encode()));
        }
        Ok(())
    }

    /// Returns whether it has seen all that it needs for this entry, or with `None` for a stub. So a
    /// ledger without expiries is not replayed again after an upgrade.
    pub(super) fn can_apply(&self, entry: Option<&Entry>) -> bool {
        let is_ordinary = |entry: &Entry| {
            !matches!(
                ExpiryRecord::of(entry),
                Some(ExpiryRecord::Declaration(_) | ExpiryRecord::Removal(_))
            )
        };
        !self.has_gap || entry.is_some_and(is_ordinary)
    }

    /// Checks the next entry against the rules and applies it.
    pub(super) fn apply(
        &mut self,
        store: &mut Store,
        entry: &Entry,
        line: &[u8],
    ) -> Result<(), EvolveError> {
        if is_context(entry) {
            let mut key = context_prefix(&entry.tenant);
            key.extend(entry.seq.0.to_be_bytes());
            store.put(&key, Some(line.to_vec()));
        }
        if !Accounting::concerns(entry) {
            rules::apply(store, entry, line, &self.accounting.context())?;
            self.close_miscounted(entry);
            return Ok(());
        }

        let was_settled = self.is_settled();
        self.has_unsaved_accounting = true;
        let step = self.accounting.push(entry)?;
        rules::apply(store, entry, line, &step.context)?;

        if let Some((expiry, _)) = step.removed {
            if !was_settled {
                self.tally.checked_from = entry.seq.0 + 1;
            }
            self.forget(store, &expiry)?;
        }
        self.close_miscounted(entry);
        Ok(())
    }

    /// Like [`Expiries::apply`], for a stub.
    pub(super) fn apply_stub(&mut self, store: &mut Store, stub: &Stub) -> Result<(), EvolveError> {
        let log = rules::log_state(store)?;
        let (seq, head) = log.map_or((Seq(0), ChainHash::EMPTY), |log| {
            (Seq(log.size.0), log.head)
        });

        self.named.insert(stub.expiry);
        self.has_unsaved_accounting = true;
        self.accounting.push_stub(seq, head, stub)?;
        rules::apply_stub(store, stub)
    }

    /// See [`Accounting::wanted`].
    pub(super) fn wanted(&self, size: TreeSize) -> Option<&Declared> {
        self.accounting.wanted(size)
    }

    /// Checks the declaration at `seq`, which was applied last, against its entries. `records` must
    /// have the records and writes among them. Returns `false` if some have expired.
    pub(super) fn supply(
        &mut self,
        store: &mut Store,
        seq: Seq,
        entries: Expiring,
        records: &[Entry],
    ) -> Result<bool, EvolveError> {
        self.has_unsaved_accounting = true;
        let size = TreeSize(seq.0 + 1);
        if !self.accounting.supply(&rules::view(store), size, entries)? {
            return Ok(false);
        }

        // The entries may be gone by the time that their removal is replayed.
        let keys: BTreeSet<_> = records.iter().flat_map(rules::hold_keys).collect();
        let mut list = Writer::default();
        list.count(keys.len());
        for key in &keys {
            list.bytes(key);
        }
        store.put(&hold_list_key(seq), Some(list.finish()));
        Ok(true)
    }

    /// Returns a stub that awaits its removal, and the declaration that it names.
    pub(super) fn unaccounted(&self) -> Option<(Seq, Seq)> {
        self.accounting.unaccounted()
    }

    /// Returns whether no stub awaits its removal, and every open declaration is checked.
    pub(super) fn is_settled(&self) -> bool {
        self.is_settled_before(Seq(u64::MAX))
    }

    /// Like [`Expiries::is_settled`], but ignores the declarations from `seq` on.
    pub(super) fn is_settled_before(&self, seq: Seq) -> bool {
        let mut open = self.accounting.open();
        !self.accounting.context().awaits_removal
            && open.all(|(declared, is_checked)| is_checked || declared.seq >= seq)
    }

    /// Returns what is wrong if the ledger ends here.
    pub(super) fn finding_at_end(&self) -> Option<Finding> {
        if let Some((seq, declaration)) = self.unaccounted() {
            let problem = format!(
                "the entry was removed without an expiry: its stub names entry {declaration}, \
                 which has no removal under a checkpoint"
            );
            return Some(Finding::tampered("stub-without-expiry", seq, problem));
        }

        let (declared, _) = self.accounting.open().find(|(_, is_checked)| !is_checked)?;
        let problem = "the entries that it declares cannot be read again";
        let fault = Fault::NotUnderstood;
        Some(Finding::at(fault, "not-readable", declared.seq, problem))
    }

    /// Drops the declarations with false counts that can no longer be removed after this entry. A head
    /// that covers the entry vouches for none of them.
    fn close_miscounted(&mut self, entry: &Entry) {
        if self.tally.miscounted.is_empty() {
            return;
        }

        let removable: BTreeSet<u64> = self
            .accounting
            .open()
            .map(|(declared, _)| declared)
            .filter(|declared| self.tally.miscounted.contains(&declared.seq.0))
            .filter(|declared| !self.is_voided(declared, entry))
            .map(|declared| declared.seq.0)
            .collect();
        if removable != self.tally.miscounted {
            self.tally.miscounted = removable;
            self.tally.checked_from = entry.seq.0 + 1;
        }
    }

    /// Returns whether, after this entry, even a replay of stubs would reject the removal: the entry
    /// continues one of the declaration's subjects, or newer settings are confirmed.
    fn is_voided(&self, declared: &Declared, entry: &Entry) -> bool {
        let is_declared = |seq: Seq| declared.positions().contains(seq);
        if entry.subject_prev.is_some_and(is_declared) {
            return true;
        }

        let cited = declared.declaration.revision;
        let policy = self.accounting.policy(&declared.tenant);
        policy.is_some_and(|policy| {
            let mut revisions = policy.revisions().iter();
            revisions.any(|revision| revision.number > cited && revision.confirmed.is_some())
        })
    }

    /// Deletes what the rules do not: the keys about holds, and the lists of them.
    fn forget(&mut self, store: &mut Store, expiry: &Expiry) -> Result<(), ViewError> {
        self.named.remove(&expiry.declared);
        self.tally.needs_purge |= expiry.is_checked;
        if expiry.is_checked && !self.tally.miscounted.contains(&expiry.declared.0) {
            self.tally.checked += expiry.declaration.entries;
        } else {
            self.tally.unchecked += expiry.declaration.entries;
        }

        if let Some(list) = store.get(&hold_list_key(expiry.declared))? {
            let mut list = Reader::new("keys about holds", &list);
            for key in list.list(Reader::bytes)? {
                store.put(key, None);
            }
        }

        // The removal has also voided each declaration that shares an entry with it.
        let open = self.accounting.open();
        let open: BTreeSet<_> = open
            .map(|(declared, _)| hold_list_key(declared.seq))
            .collect();
        let mut after = vec![HOLD_KEYS];
        while let Some((key, _)) = store.next(&[HOLD_KEYS], Some(&after))? {
            if !open.contains(&key) {
                store.put(&key, None);
            }
            after = key;
        }
        Ok(())
    }
}

/// Returns a tenant's entries that verdicts depend on.
pub(super) fn context(store: &Store, tenant: &str) -> Result<Vec<Entry>, ViewError> {
    let prefix = context_prefix(tenant);
    let mut entries = Vec::new();
    let mut after = prefix.clone();
    while let Some((key, line)) = store.next(&prefix, Some(&after))? {
        entries.push(Entry::parse(&line).map_err(|error| ViewError(error.to_string()))?);
        after = key;
    }
    Ok(entries)
}

fn context_prefix(tenant: &str) -> Vec<u8> {
    [&[CONTEXT], tenant.as_bytes(), &[0]].concat()
}

fn hold_list_key(declaration: Seq) -> Vec<u8> {
    [&[HOLD_KEYS], declaration.0.to_be_bytes().as_slice()].concat()
}
