//! The client's copy of the tenant's register.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use candor_ledger::entry::Entry;
use candor_ledger::entry::tenant::Register;
use candor_ledger::ids::Seq;
use tokio::time::Instant;

use crate::request::item::SetItem;

/// The first rules version with registers.
const REGISTER_RULES: u32 = 4;

/// The time for which writes rely on a register. The nodes check it too, on every write.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// A tenant's register, and the rules of its ledger. The default is that of nodes without registers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TenantState {
    pub(crate) register: Register,
    entries: BTreeMap<Seq, Entry>,
    rules: u32,
    genesis_rules: u32,
}

/// The properties of a record or cached result that the register has to allow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Needs {
    /// Whether it has a person, a digest or a content, which a tenant key protects.
    pub(crate) is_protected: bool,
    pub(crate) persons: usize,
    /// The ids of the keys with which its pseudonyms were computed before it was queued.
    pub(crate) person_keys: Vec<String>,
}

#[derive(Default)]
pub(crate) struct RegisterCache {
    /// The state, and when it was last requested.
    known: Mutex<(Arc<TenantState>, Option<Instant>)>,
    /// Held while a write fetches or creates the register, so that concurrent writes do so once.
    pub(crate) admission: tokio::sync::Mutex<()>,
}

impl TenantState {
    pub(crate) fn can_register(&self) -> bool {
        self.rules >= REGISTER_RULES
    }

    /// Returns whether the ledger has had registers since its first entry.
    pub(crate) fn is_new_ledger(&self) -> bool {
        self.genesis_rules >= REGISTER_RULES
    }

    /// Returns whether a setting was on in a new ledger, and after every change since.
    pub(crate) fn has_always(&self, setting: impl Fn(&Register) -> bool) -> bool {
        let after = |count| Register::of(self.entries.values().take(count));
        self.is_new_ledger()
            && self.register.exists()
            && (1..=self.entries.len()).all(|count| setting(&after(count)))
    }
}

impl Needs {
    pub(crate) fn of_result(item: &SetItem) -> Self {
        Self {
            is_protected: true,
            persons: item.options.told.person.iter().len(),
            person_keys: Vec::new(),
        }
    }
}

impl RegisterCache {
    /// Returns the last known state, without a call.
    pub(crate) fn known(&self) -> Arc<TenantState> {
        Arc::clone(&self.lock().0)
    }

    /// Returns the last known state, unless the register was never fetched.
    pub(crate) fn fetched(&self) -> Option<Arc<TenantState>> {
        let (state, time) = &*self.lock();
        time.map(|_| Arc::clone(state))
    }

    /// Adds an entry that this client has recorded.
    pub(crate) fn add(&self, entry: Entry) -> Arc<TenantState> {
        self.merge(vec![entry], 0, 0)
    }

    /// Merges instead of replacing, so that a node that lags takes nothing away.
    pub(super) fn merge(
        &self,
        entries: Vec<Entry>,
        rules: u32,
        genesis_rules: u32,
    ) -> Arc<TenantState> {
        let (known, time) = &mut *self.lock();
        let mut state = TenantState::clone(known);
        let entries = entries.into_iter().map(|entry| (entry.seq, entry));
        state.entries.extend(entries);
        state.register = Register::of(state.entries.values());
        state.rules = state.rules.max(rules);
        state.genesis_rules = state.genesis_rules.max(genesis_rules);
        if state != **known {
            *known = Arc::new(state);
        }
        *time = Some(Instant::now());
        Arc::clone(known)
    }

    /// Returns `true` to one caller for each interval.
    pub(super) fn take_refresh(&self) -> bool {
        let time = &mut self.lock().1;
        let is_due = time.is_some_and(|time| time.elapsed() >= REFRESH_INTERVAL);
        if is_due {
            *time = Some(Instant::now());
        }
        is_due
    }

    fn lock(&self) -> MutexGuard<'_, (Arc<TenantState>, Option<Instant>)> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
