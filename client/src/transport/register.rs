//! The client's copy of the tenant's register.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use candor_ledger::entry::Entry;
use candor_ledger::entry::tenant::Register;
use candor_ledger::ids::Seq;
use candor_ledger::rules::RULES_V6;
use candor_runtime::locked;
use tokio::time::Instant;

use crate::request::item::SetItem;

/// The first rules version with registers.
const REGISTER_RULES: u32 = 4;

/// The first version of the rules under which contents may be packed.
const PACKING_RULES: u32 = 5;

/// The first version of the rules under which every node obeys the header that orders calls.
const ORDERING_RULES: u32 = 5;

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
pub(crate) struct WriteRequirements {
    /// Whether it has a person, a digest or a content, which a tenant key protects.
    pub(crate) is_protected: bool,
    pub(crate) persons: usize,
    /// The ids of the keys with which its pseudonyms were computed before it was queued.
    pub(crate) person_keys: Vec<String>,
}

#[derive(Default)]
pub(crate) struct RegisterCache {
    cached: Mutex<CachedRegister>,
    /// Held while a write fetches or creates the register, so that concurrent writes do so once.
    pub(crate) admission: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct CachedRegister {
    state: Arc<TenantState>,
    /// When the register was last requested, or `None` if it was never fetched.
    requested_at: Option<Instant>,
}

impl TenantState {
    pub(crate) fn can_register(&self) -> bool {
        self.rules >= REGISTER_RULES
    }

    pub(crate) fn allows_packing(&self) -> bool {
        self.rules >= PACKING_RULES
    }

    pub(crate) fn orders_calls(&self) -> bool {
        self.rules >= ORDERING_RULES
    }

    /// Returns whether every node has `ResultService`, and outputs may have their own keys.
    pub(crate) fn has_result_service(&self) -> bool {
        self.rules >= RULES_V6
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

impl WriteRequirements {
    pub(crate) fn for_result(item: &SetItem) -> Self {
        Self {
            is_protected: true,
            persons: match item.options.told.person {
                Some(_) => 1,
                None => 0,
            },
            person_keys: Vec::new(),
        }
    }
}

impl RegisterCache {
    /// Returns the last known state, without a call.
    pub(crate) fn known(&self) -> Arc<TenantState> {
        Arc::clone(&self.lock().state)
    }

    /// Returns the last known state, unless the register was never fetched.
    pub(crate) fn fetched(&self) -> Option<Arc<TenantState>> {
        let cached = self.lock();
        cached
            .requested_at
            .is_some()
            .then(|| Arc::clone(&cached.state))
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
        let mut cached = self.lock();
        let mut state = TenantState::clone(&cached.state);
        let entries = entries.into_iter().map(|entry| (entry.seq, entry));
        state.entries.extend(entries);
        state.register = Register::of(state.entries.values());
        state.rules = state.rules.max(rules);
        state.genesis_rules = state.genesis_rules.max(genesis_rules);

        // Callers detect a change by comparing the pointers.
        if state != *cached.state {
            cached.state = Arc::new(state);
        }
        cached.requested_at = Some(Instant::now());
        Arc::clone(&cached.state)
    }

    /// Returns `true` to one caller for each interval.
    pub(super) fn take_refresh(&self) -> bool {
        let mut cached = self.lock();
        let is_due = cached
            .requested_at
            .is_some_and(|time| time.elapsed() >= REFRESH_INTERVAL);
        if is_due {
            cached.requested_at = Some(Instant::now());
        }
        is_due
    }

    fn lock(&self) -> MutexGuard<'_, CachedRegister> {
        locked(&self.cached)
    }
}
