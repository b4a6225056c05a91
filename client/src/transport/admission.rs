//! Fetches the tenant's register, and decides what it allows this client to write.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::entry::tenant::{self, Register};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_proto::record_v1::{GetRegisterRequest, GetRegisterResponse};
use tokio::time::Instant;

use crate::error::Error;
use crate::proof::unproven::{Unproven, check_equal};
use crate::request::key_ring::KeyError;
use crate::request::privacy::TenantKey;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;
use crate::transport::register::{TenantState, WriteRequirements};
use crate::verify::entry::verify_sealed_entry;

/// The longest that a write waits for a refresh of the register.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

impl Inner {
    /// Asks a node for the register. The result is the cached `Arc` if nothing has changed.
    #[compiled_once]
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
                let entry = verify_sealed_entry("the register's entry", Some(proof), checkpoint)?;
                check_equal("the entry's tenant", &self.tenant, &entry.tenant)?;
                check_equal("the entry's subject", &tenant::subject(), &entry.subject)?;
                entries.push(entry);
            }

            Ok(self
                .register
                .merge(entries, response.rules, response.genesis_rules))
        };

        // The box keeps the futures of all writes small.
        Box::pin(self.read(deadline, send, verify)).await
    }

    /// Fetches the register again if that is due. A failure does not hold up the write.
    pub(crate) async fn refresh_register(&self, deadline: Instant) {
        if !self.register.take_refresh() {
            return;
        }

        // Leave most of the time to the write itself.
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
    pub(crate) fn writing_key(
        &self,
        state: &TenantState,
        needs: &WriteRequirements,
    ) -> Option<&TenantKey> {
        let usable = |id: &&String| state.register.is_usable(id);
        let earlier = needs
            .person_keys
            .first()
            .filter(usable)
            .and_then(|id| self.key_ring.as_ref()?.key(id));
        earlier.or(self.tenant_key.as_ref()).map(Arc::as_ref)
    }

    /// Checks that searches and erasures will find what this client is about to write.
    pub(crate) fn check_writing(
        &self,
        state: &TenantState,
        needs: &WriteRequirements,
    ) -> Result<(), Error> {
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
        return match register.keys().last() {
            Some(newest) => Err(KeyError::Required(newest.id.clone())),
            None => Ok(()),
        };
    };

    let id = key.id();
    if register
        .key(&id)
        .is_none_or(|registered| registered.check != key.check())
    {
        Err(KeyError::Unregistered(id))
    } else if register.is_usable(&id) {
        Ok(())
    } else {
        Err(KeyError::Retired(id))
    }
}
