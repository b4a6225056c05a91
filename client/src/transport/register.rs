//! Fetches and caches the tenant's register, and decides what it allows this client to write.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use candor_ledger::entry::Entry;
use candor_ledger::entry::tenant::{self, Register};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_proto::record_v1::{GetRegisterRequest, GetRegisterResponse};
use tokio::time::Instant;

use crate::error::Error;
use crate::proof::unproven::{Unproven, same};
use crate::request::item::SetItem;
use crate::request::key_ring::KeyError;
use crate::request::privacy::TenantKey;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;
use crate::verify::entry::proved;

/// The first rules version with registers.
const REGISTER_RULES: u32 = 4;

/// The time for which writes rely on a register. The nodes check it too, on every write.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The longest that a write waits for such a refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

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
    fn merge(&self, entries: Vec<Entry>, rules: u32, genesis_rules: u32) -> Arc<TenantState> {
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
    fn take_refresh(&self) -> bool {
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

impl Inner {
    /// Asks a node for the register. The result is the cached `Arc` if nothing has changed.
    pub(crate) async fn fetch_register(
        &self,
        deadline: Option<Instant>,
    ) -> Result<Arc<TenantState>, Error> {
        let send = |channel: NodeChannel, _| {
            let known_size = channel.known_size();
            let request = channel.request(GetRegisterRequest { known_size });
            async move { channel.tenant().get_register(request).await }
        };
        let verify = |channel: NodeChannel, _, response: GetRegisterResponse| async move {
            let checkpoint = self
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let mut entries = Vec::new();
            for proof in &response.entries {
                let checkpoint = checkpoint.as_ref();
                let checkpoint =
                    checkpoint.ok_or(Unproven::Missing("the register's checkpoint"))?;
                let entry = proved("the register's entry", Some(proof), checkpoint)?;
                same("the entry's tenant", &self.tenant, &entry.tenant)?;
                same("the entry's subject", &tenant::subject(), &entry.subject)?;
                entries.push(entry);
            }
            let (rules, genesis_rules) = (response.rules, response.genesis_rules);
            Ok(self.register.merge(entries, rules, genesis_rules))
        };
        // The box keeps the futures of all writes small.
        match Box::pin(self.read(deadline, send, verify)).await {
            Err(error) if error.code() == "UNIMPLEMENTED" => {
                Ok(self.register.merge(Vec::new(), 0, 0))
            }
            state => state,
        }
    }

    /// Fetches the register again if that is due. A failure does not hold up the write.
    pub(crate) async fn refresh_register(&self, deadline: Instant) {
        if !self.register.take_refresh() {
            return;
        }
        let now = Instant::now();
        let timeout = REFRESH_TIMEOUT.min(deadline.saturating_duration_since(now) / 4);
        if let Err(error) = self.fetch_register(Some(now + timeout)).await {
            tracing::debug!(problem = %error, "failed to refresh the tenant's register");
        }
    }

    pub(crate) fn ensure_writer(&self) -> Result<(), KeyError> {
        match &self.tenant_key {
            Some(key) if key.is_for_auditor() => Err(KeyError::Auditor),
            _ => Ok(()),
        }
    }

    /// Returns the current key, or the key of a queued pseudonym while that may still write, so that
    /// the record has only one.
    pub(crate) fn writing_key(&self, state: &TenantState, needs: &Needs) -> Option<&TenantKey> {
        let usable = |id: &&String| state.register.is_usable(id);
        let earlier = needs.person_keys.first().filter(usable);
        let earlier = earlier.and_then(|id| self.key_ring.as_ref()?.key(id));
        earlier.or(self.tenant_key.as_ref()).map(Arc::as_ref)
    }

    /// Checks that searches and erasures will find what this client is about to write.
    pub(crate) fn check_writing(&self, state: &TenantState, needs: &Needs) -> Result<(), Error> {
        if needs.persons > 1 && !state.can_register() {
            let problem = "names several persons, which this ledger cannot index: upgrade its \
                           nodes, and run `candor cluster upgrade`";
            return Err(FieldError::new("person", problem).into());
        }
        if !needs.is_protected || !state.can_register() {
            return Ok(());
        }
        let register = &state.register;
        check_key(register, self.writing_key(state, needs))?;
        let is_unregistered = |id: &&String| register.key(id).is_none();
        match needs.person_keys.iter().find(is_unregistered) {
            Some(id) => Err(KeyError::UnregisteredPerson(id.clone()).into()),
            None => Ok(()),
        }
    }
}

fn check_key(register: &Register, key: Option<&TenantKey>) -> Result<(), KeyError> {
    let Some(key) = key else {
        let newest = register.keys().last();
        return newest.map_or(Ok(()), |key| Err(KeyError::Required(key.id.clone())));
    };
    let id = key.id();
    if register.key(&id).is_none_or(|it| it.check != key.check()) {
        Err(KeyError::Unregistered(id))
    } else if register.is_usable(&id) {
        Ok(())
    } else {
        Err(KeyError::Retired(id))
    }
}
