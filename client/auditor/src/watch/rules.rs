//! The ledger's rules over a state on disk. A full audit keeps the same state in memory, where it
//! grows with the number of subjects.

use candor_ledger::entry::{Body, Entry};
use candor_ledger::rules::{
    self, EvolveError, HoldFact, Holds, Key, LogState, Prefix, RULES_NEWEST, Record, StateView,
    ViewError,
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

/// Returns the log's state; `None` before genesis.
pub(super) fn log_state(store: &Store) -> Result<Option<LogState>, ViewError> {
    let holds = Holds::default();
    rules::log(&View { store, holds })
}

/// Checks the next entry against the rules and applies it.
pub(super) fn apply(store: &mut Store, entry: &Entry, line: &[u8]) -> Result<(), EvolveError> {
    let holds = match &entry.body {
        Body::Erase(erase) => holds_on(store, &entry.tenant, erase.digest)?,
        _ => Holds::default(),
    };
    let changes = rules::evolve(&View { store, holds }, entry, line)?;
    for (key, record) in changes.by_bytes() {
        store.put(key, record.map(Record::to_bytes));
    }

    for fact in changes.hold_facts() {
        let subject = fact.subject.to_string();
        for digest in &fact.digests {
            let key = [&value_prefix(&fact.tenant, digest), subject.as_bytes()].concat();
            store.put(&key, Some(Vec::new()));
        }
        if fact.action.is_some() {
            let key = hold_key(&fact.tenant, subject.as_bytes());
            store.put(&key, Some(line.to_vec()));
        }
    }
    Ok(())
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
