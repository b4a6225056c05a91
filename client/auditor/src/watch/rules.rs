//! The ledger's rules over a state on disk. A full audit keeps the same state in memory, where it
//! grows with the number of subjects.

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::TreeSize;
use candor_ledger::internal::expiry::{Context, Stub};
use candor_ledger::internal::{evolve_stub, evolve_with};
use candor_ledger::rules::{
    self, Changes, EvolveError, HoldFact, Holds, Key, LogState, Prefix, RULES_NEWEST, Record,
    StateView, ViewError,
};

use super::store::Store;

/// The first byte of a key of the watcher's own. The rules' keys start with smaller ones.
const HOLD_RECORD: u8 = 0xe0;
const VALUE_SUBJECT: u8 = 0xe1;

/// The state as the rules see it.
struct View<'a> {
    store: &'a Store,
    /// The holds that concern the entry being checked.
    holds: Holds,
}

/// Returns the state without its holds, which only an erasure needs.
pub(super) fn view(store: &Store) -> impl StateView {
    let holds = Holds::default();
    View { store, holds }
}

/// Returns the log's state; `None` before genesis.
pub(super) fn log_state(store: &Store) -> Result<Option<LogState>, ViewError> {
    rules::log(&view(store))
}

/// Returns the number of entries that were applied.
pub(super) fn size(store: &Store) -> Result<TreeSize, ViewError> {
    Ok(log_state(store)?.map(|log| log.size).unwrap_or_default())
}

/// Checks the next entry against the rules and applies it.
pub(super) fn apply(
    store: &mut Store,
    entry: &Entry,
    line: &[u8],
    context: &Context,
) -> Result<(), EvolveError> {
    let holds = match &entry.body {
        Body::Erase(erase) => holds_on(store, &entry.tenant, erase.digest)?,
        _ => Holds::default(),
    };
    let changes = evolve_with(&View { store, holds }, entry, line, context)?;
    put_changes(store, &changes);

    for key in changes.hold_facts().iter().flat_map(keys_of) {
        let is_hold = key.first() == Some(&HOLD_RECORD);
        let value = if is_hold { line.to_vec() } else { Vec::new() };
        store.put(&key, Some(value));
    }
    Ok(())
}

/// Applies the next stub.
pub(super) fn apply_stub(store: &mut Store, stub: &Stub) -> Result<(), EvolveError> {
    let changes = evolve_stub(&view(store), stub)?;
    put_changes(store, &changes);
    Ok(())
}

/// Returns the watcher's own keys that an entry has set. They name its case.
pub(super) fn hold_keys(entry: &Entry) -> Vec<Vec<u8>> {
    let fact = HoldFact::of(entry, RULES_NEWEST);
    fact.as_ref().map(keys_of).unwrap_or_default()
}

fn put_changes(store: &mut Store, changes: &Changes) {
    for (key, record) in changes.by_bytes() {
        store.put(key, record.map(Record::to_bytes));
    }
}

fn keys_of(fact: &HoldFact) -> Vec<Vec<u8>> {
    let subject = fact.subject.to_string();
    let mut keys = Vec::new();
    for digest in &fact.digests {
        keys.push([&value_prefix(&fact.tenant, digest), subject.as_bytes()].concat());
    }
    if fact.action.is_some() {
        keys.push(hold_key(&fact.tenant, subject.as_bytes()));
    }
    keys
}

/// The key of a subject's latest `hold` record.
fn hold_key(tenant: &str, subject: &[u8]) -> Vec<u8> {
    [&[HOLD_RECORD], tenant.as_bytes(), &[0], subject].concat()
}

/// The prefix of the keys that list the subjects which refer to a value.
fn value_prefix(tenant: &str, digest: &[u8; 32]) -> Vec<u8> {
    [&[VALUE_SUBJECT], tenant.as_bytes(), &[0], digest].concat()
}

/// Collects the latest `hold` record of each subject that refers to a value.
fn holds_on(store: &Store, tenant: &str, digest: [u8; 32]) -> Result<Holds, ViewError> {
    let prefix = value_prefix(tenant, &digest);
    let mut holds = Holds::default();
    let mut after = prefix.clone();
    while let Some((key, _)) = store.next(&prefix, Some(&after))? {
        let subject = key.get(prefix.len()..).unwrap_or_default();
        if let Some(line) = store.get(&hold_key(tenant, subject))? {
            let mut fact = Entry::parse(&line)
                .ok()
                .and_then(|entry| HoldFact::of(&entry, RULES_NEWEST))
                .ok_or_else(|| ViewError("a stored hold is invalid".to_owned()))?;
            fact.digests = vec![digest];
            holds.add(&fact);
        }
        after = key;
    }
    Ok(holds)
}

impl StateView for View<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, ViewError> {
        let bytes = self.store.get(&key.to_bytes())?;
        Ok(bytes.map(|bytes| Record::from_bytes(&bytes)).transpose()?)
    }

    fn next(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, ViewError> {
        let after = after.map(Key::to_bytes);
        let Some((key, record)) = self.store.next(within.as_bytes(), after.as_deref())? else {
            return Ok(None);
        };
        Ok(Some((Key::from_bytes(&key)?, Record::from_bytes(&record)?)))
    }

    fn finds_again(&self) -> bool {
        // No rule reads the secondary indexes, so the watcher stores none.
        false
    }

    fn holds(&self) -> Option<&Holds> {
        Some(&self.holds)
    }
}
