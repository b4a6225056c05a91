//! Keeps a response out of the cache if its person or decision was erased during the call.
//!
//! The erasure could not find that response, and a gateway usually has no right to erase it later.

use std::time::Duration;

use candor_client::{Client, ErasureGuard, Error, WaitingRecord};
use candor_ledger::time::Micros;
use tokio::sync::Mutex;

/// The timeout for a check. Identical calls wait for it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The erasure requests. All calls share them, so the ledger is searched about twice a second.
pub(super) struct Erasures {
    client: Client,
    guard: Mutex<Option<ErasureGuard>>,
}

impl Erasures {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            guard: Mutex::new(None),
        }
    }

    /// Whether an erasure covers the cached response of a call that began at `occurred`.
    pub(super) async fn cover(
        &self,
        call: &WaitingRecord,
        occurred: Micros,
    ) -> Result<bool, Error> {
        let check = Box::pin(self.check(call, occurred));
        let timed_out = |_| Error::Unavailable {
            last: "the check for erasures timed out".to_owned(),
        };
        tokio::time::timeout(CHECK_TIMEOUT, check)
            .await
            .map_err(timed_out)?
    }

    async fn check(&self, call: &WaitingRecord, occurred: Micros) -> Result<bool, Error> {
        let mut shared = self.guard.lock().await;

        // A guard that fails or times out is dropped. It may be too far behind to ever catch up,
        // while a new one reads only the requests since its first call began.
        let mut guard = shared
            .take()
            .unwrap_or_else(|| ErasureGuard::new(self.client.clone()));
        guard.refresh(occurred).await?;
        let roles = guard.erased_roles(call).await?;
        *shared = Some(guard);

        // An erasure of some roles leaves cached responses.
        Ok(roles.is_some_and(|roles| roles.is_empty()))
    }
}
