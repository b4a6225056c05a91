//! The values under a legal hold, in memory.
//!
//! A tenant's holds are loaded when they are first needed, from the state's indexes and the entries
//! that those name. Apply then keeps them current. Nothing is stored, and memory grows only with the
//! subjects that were put on hold and their values.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::HoldsExt as _;
use candor_ledger::internal::expiry::Positions;
use candor_ledger::internal::owned::provisional_id;
use candor_ledger::rules::{
    self, HOLD_KIND, HoldFact, Holds, Index, Key, LegalHold, Prefix, RULES_V2, ViewError,
};

use crate::data::state::LiveState;
use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;

/// The number of entries that one step reads from an index.
const PAGE_LEN: usize = 32;
/// The number of steps in one lookup, during which apply may have to wait.
const STEPS_MAX: usize = 8;

/// The holds of the tenants that needed them so far.
#[derive(Default)]
pub(crate) struct HoldIndex {
    holds: Holds,
    /// The tracked tenants, each with the entries that remain to be read.
    unread: BTreeMap<String, Vec<EntryScan>>,
    /// By tenant and provisional ID, the calls of held cases that had it.
    provisional: BTreeMap<(String, String), BTreeMap<Subject, Seq>>,
}

/// A call that may have cached its answer under another ID than that of its case.
pub(super) struct MovedCall {
    tenant: String,
    provisional_id: String,
    case: Subject,
    seq: Seq,
}

/// Whether a value is under a legal hold.
pub(crate) enum Protection {
    Held(LegalHold),
    /// The tenant's holds are not completely loaded. Each lookup loads more of them.
    Loading,
    None,
}

/// The holds could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HoldError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    View(#[from] ViewError),
}

/// A series of entries, read newest first, with the last one read.
#[derive(Clone)]
enum EntryScan {
    /// The entries under a name in an index. A decision's include the writes that name it.
    Indexed(Index, String, Option<Seq>),
    /// A model's own entries, with the next to read. Its index also lists all of its decisions.
    Lifecycle(Subject, Option<Seq>),
}

impl MovedCall {
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        Some(Self {
            provisional_id: provisional_id(entry)?.to_owned(),
            tenant: entry.tenant.clone(),
            case: entry.subject.clone(),
            seq: entry.seq,
        })
    }
}

impl HoldIndex {
    /// Tracks an entry that is already in the state.
    pub(super) fn observe(&mut self, fact: &HoldFact) {
        let Some(unread) = self.unread.get_mut(&fact.tenant) else {
            return;
        };

        if let Subject::Decision(id) = &fact.subject
            && !self.provisional.is_empty()
            && let Some(calls) = self.provisional.get(&(fact.tenant.clone(), id.clone()))
        {
            for case in calls.keys() {
                let mut owned = fact.clone();
                owned.subject = case.clone();
                owned.action = None;
                self.holds.add(&owned);
            }
        }

        let was_held = self.holds.is_held(&fact.tenant, &fact.subject);
        if was_held || fact.action.is_some() {
            self.holds.add(fact);
        }

        // A new hold also protects the values of the subject's earlier entries.
        if !was_held && self.holds.is_held(&fact.tenant, &fact.subject) {
            // A scan without a position starts at the newest entry.
            unread.push(match &fact.subject {
                Subject::Decision(id) => EntryScan::Indexed(Index::Decision, id.clone(), None),
                other => EntryScan::Lifecycle(other.clone(), None),
            });
        }
    }

    /// Extends the hold on a call's case to what is stored under its provisional ID.
    pub(super) fn observe_call(&mut self, call: MovedCall) {
        let Some(unread) = self.unread.get_mut(&call.tenant) else {
            return;
        };
        if !self.holds.is_held(&call.tenant, &call.case) {
            return;
        }

        let key = (call.tenant, call.provisional_id.clone());
        let calls = self.provisional.entry(key).or_default();
        if calls.insert(call.case, call.seq).is_none() {
            unread.push(EntryScan::Indexed(
                Index::Decision,
                call.provisional_id,
                None,
            ));
        }
    }

    /// Returns the values that a tenant's holds protect, as far as lookups have loaded them.
    pub(super) fn protected(&self, tenant: &str) -> BTreeSet<[u8; 32]> {
        self.holds.protected(tenant)
    }

    /// Forgets the entries that a removal has ended.
    pub(super) fn forget(&mut self, positions: &Positions) {
        self.holds.forget(positions);
        self.provisional.retain(|_, calls| {
            calls.retain(|_, seq| !positions.contains(*seq));
            !calls.is_empty()
        });
    }

    /// Looks a value up, after a bounded amount of loading.
    pub(super) fn lookup<D: Disk>(
        &mut self,
        state: &LiveState,
        ledger: &LedgerReader<D>,
        tenant: &str,
        digest: &[u8; 32],
    ) -> Result<Protection, HoldError> {
        for _ in 0..STEPS_MAX {
            let all_holds = || vec![EntryScan::Indexed(Index::Kind, HOLD_KIND.to_owned(), None)];
            let unread = self
                .unread
                .entry(tenant.to_owned())
                .or_insert_with(all_holds);
            let Some(scan) = unread.last() else {
                let hold = self.holds.protecting(tenant, digest);
                return Ok(hold.map_or(Protection::None, Protection::Held));
            };

            // The scan is removed only after it was read, so an error loses nothing.
            let (entries, rest) = scan.read(state, ledger, tenant)?;
            unread.pop();
            if let Some(rest) = rest {
                unread.push(rest);
            }

            // Only entries from rules version 2 on are indexed.
            for fact in entries
                .iter()
                .filter_map(|entry| HoldFact::of(entry, RULES_V2))
            {
                self.observe(&fact);
            }
            for call in entries.iter().filter_map(MovedCall::of) {
                self.observe_call(call);
            }
        }
        Ok(Protection::Loading)
    }
}

impl EntryScan {
    /// Reads the next entries, and returns them with the rest of the scan.
    fn read<D: Disk>(
        &self,
        state: &LiveState,
        ledger: &LedgerReader<D>,
        tenant: &str,
    ) -> Result<(Vec<Entry>, Option<Self>), HoldError> {
        // The indexes name expired entries until the store is rewritten.
        let expired = ledger.expired();
        let remains = |seq: &Seq| expired.expiry_of(*seq).is_none();

        match self {
            Self::Indexed(by, name, after) => {
                let after = after.map(|seq| Key::Indexed {
                    tenant: tenant.to_owned(),
                    by: *by,
                    name: name.clone(),
                    seq,
                });

                let prefix = Prefix::indexed(tenant, *by, name);
                let mut seqs = Vec::new();
                for key in state.keys(&prefix, after.as_ref(), PAGE_LEN)? {
                    if let Key::Indexed { seq, .. } = key {
                        seqs.push(seq);
                    }
                }

                let remaining = seqs.iter().copied().filter(remains);
                let entries = remaining.map(|seq| read_entry(ledger, seq));
                let entries = entries.collect::<Result<_, _>>()?;

                // Only a full page can have a successor.
                let last = seqs.get(PAGE_LEN - 1);
                let rest = last.map(|last| Self::Indexed(*by, name.clone(), Some(*last)));
                Ok((entries, rest))
            }
            Self::Lifecycle(subject, next) => {
                let newest = rules::lifecycle(state, tenant, subject)?;
                let next = next.or(newest.map(|newest| newest.last));
                let Some(seq) = next.filter(remains) else {
                    return Ok((Vec::new(), None));
                };

                let entry = read_entry(ledger, seq)?;
                let rest = entry
                    .subject_prev
                    .map(|seq| Self::Lifecycle(subject.clone(), Some(seq)));
                Ok((vec![entry], rest))
            }
        }
    }
}

fn read_entry<D: Disk>(ledger: &LedgerReader<D>, seq: Seq) -> Result<Entry, HoldError> {
    let entry = Entry::parse(&ledger.entry(seq)?);
    Ok(entry.map_err(|error| ViewError(format!("invalid ledger entry `{seq}`: {error}")))?)
}
