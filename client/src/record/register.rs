//! Reads and changes the tenant's register, and creates it when it is first needed.

use std::sync::Arc;

use candor_ledger::entry::tenant::{self, Change, Register, RegisteredKey};
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;
use crate::request::key_ring::{KeyError, KeyRing};
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;
use crate::transport::register::{TenantState, WriteRequirements};

impl Client {
    /// Returns this client's tenant keys.
    pub fn key_ring(&self) -> Option<&KeyRing> {
        self.inner.key_ring.as_ref()
    }

    /// Fetches the tenant's register, which is empty until its first use. Returns `None` if the
    /// ledger's rules are too old for one. As with a search, the client verifies each entry,
    /// but not that the node omitted none.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn register(&self) -> Result<Option<Register>, Error> {
        let state = self.inner.fetch_register(None).await?;
        Ok(state.can_register().then(|| state.register.clone()))
    }

    /// Checks that the register lets this client write with its tenant key. It appends no entry.
    ///
    /// # Errors
    /// [`Error::Key`] if it does not. See [`Error`] for the rest.
    #[compiled_once]
    pub(crate) async fn check_writing_key(&self) -> Result<(), Error> {
        self.inner.ensure_writer()?;
        let state = self.inner.fetch_register(None).await?;
        // The first write registers the key.
        if state.register.keys().is_empty() {
            return Ok(());
        }

        let needs = WriteRequirements {
            is_protected: true,
            ..WriteRequirements::default()
        };
        self.inner.check_writing(&state, &needs)
    }

    /// Changes the tenant's register, and waits until that is sealed. Needs the right `write`. The
    /// first change also gives both settings their defaults: on in a ledger that began with rules 4.
    ///
    /// # Errors
    /// [`KeyError::NoRegister`] if the ledger is too old. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn change_register(&self, change: Change) -> Result<Recorded, Error> {
        self.inner.ensure_writer()?;
        let state = self.inner.fetch_register(None).await?;
        if !state.can_register() {
            return Err(KeyError::NoRegister.into());
        }
        self.add_change(&state, change, ChangeOptions::default())
            .await
    }

    /// Like [`Self::admit`], but fails unless the register allows all of the writes.
    #[compiled_once]
    pub(crate) async fn admit_all(
        &self,
        needs: &[WriteRequirements],
        deadline: Instant,
    ) -> Result<Arc<TenantState>, Error> {
        let state = self.admit(needs, deadline).await?;
        let check = |needs| self.inner.check_writing(&state, needs);
        needs.iter().try_for_each(check)?;
        Ok(state)
    }

    /// Returns the state by which to judge some writes. The cached one serves while it allows them
    /// all, so a refusal never rests on an outdated register.
    pub(crate) async fn admit(
        &self,
        needs: &[WriteRequirements],
        deadline: Instant,
    ) -> Result<Arc<TenantState>, Error> {
        let inner = &*self.inner;
        if !needs.iter().any(|needs| needs.is_protected) {
            return Ok(inner.register.known());
        }

        let cached = || {
            let state = inner.register.fetched()?;
            let is_allowed = |needs| inner.check_writing(&state, needs).is_ok();
            if self.first_change(&state, needs).is_some() || !needs.iter().all(is_allowed) {
                return None;
            }
            Some(state)
        };
        inner.refresh_register(deadline).await;
        if let Some(state) = cached() {
            return Ok(state);
        }

        // A write whose time has run out goes on without the lock, and fails at once.
        let _guard = tokio::time::timeout_at(deadline, inner.register.admission.lock()).await;
        if let Some(state) = cached() {
            return Ok(state);
        }

        let state = inner.fetch_register(Some(deadline)).await?;
        match self.first_change(&state, needs) {
            Some(change) => Box::pin(self.add_first_change(&state, change, needs, deadline)).await,
            None => Ok(state),
        }
    }

    /// Returns the register's new state if a node has rejected a write, and the register has
    /// changed since the write was admitted.
    pub(crate) async fn changed_since<'e>(
        &self,
        admitted: &Arc<TenantState>,
        errors: impl IntoIterator<Item = &'e Error>,
    ) -> Option<Arc<TenantState>> {
        let is_suspect = |error: &Error| {
            matches!(error, Error::Rejected { .. })
                && error.error_code() != Some(ErrorCode::RateLimit)
        };
        if !admitted.can_register() || !errors.into_iter().any(is_suspect) {
            return None;
        }

        let state = self.inner.fetch_register(None).await.ok()?;
        if Arc::ptr_eq(&state, admitted) {
            return None;
        }
        Some(state)
    }

    /// Returns the change that creates the register or registers the tenant's first key, if these
    /// writes call for it.
    fn first_change(&self, state: &TenantState, needs: &[WriteRequirements]) -> Option<Change> {
        if !state.can_register() || !state.register.keys().is_empty() {
            return None;
        }

        let mut change = Change::default();
        let key = self.inner.tenant_key.as_ref();
        change.key = key.map(|key| RegisteredKey::new(key.id(), key.check()));
        let creates = !state.register.exists() && needs.iter().any(|needs| needs.persons > 0);
        (creates || change.key.is_some()).then_some(change)
    }

    async fn add_first_change(
        &self,
        state: &TenantState,
        change: Change,
        needs: &[WriteRequirements],
        deadline: Instant,
    ) -> Result<Arc<TenantState>, Error> {
        let options = ChangeOptions {
            wait_for: Some(WaitFor::Committed),
            timeout: Some(deadline.saturating_duration_since(Instant::now())),
        };
        match self.add_change(state, change, options).await {
            Ok(_) => Ok(self.inner.register.known()),
            // The request id is not that of the caller's write, which was never sent.
            Err(Error::OutcomeUnknown { last, .. }) => Err(Error::Unavailable { last }),
            Err(error @ Error::Rejected { .. }) => {
                // Another client may have come first.
                let state = self.inner.fetch_register(Some(deadline)).await?;
                match self.first_change(&state, needs) {
                    Some(_) => Err(error),
                    None => Ok(state),
                }
            }
            Err(error) => Err(error),
        }
    }

    async fn add_change(
        &self,
        state: &TenantState,
        mut change: Change,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        if !state.register.exists() {
            change.strict.get_or_insert(state.is_new_ledger());
            change.fold_case.get_or_insert(false);
        }

        let record = NewRecord {
            subject: tenant::subject(),
            kind: tenant::KIND.to_owned(),
            schema: tenant::SCHEMA.to_owned(),
            record: change.to_object(),
            contents: Vec::new(),
            originals: None,
            is_imported: false,
        };
        let recorded = self.add_verbatim(record, options).await?;
        self.inner.register.add(recorded.entry.clone());
        Ok(recorded)
    }
}
