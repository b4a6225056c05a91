//! Enforces legal holds, under every version of the rules.
//!
//! The leader checks an erasure just before it proposes it, while no other command is in flight. The
//! check therefore sees exactly the entries that will precede the erasure. Apply does not repeat it:
//! the check reads old entries, and damage to those on one node must not stop that node's apply.

use candor_ledger::rules::{Item, LegalHold, Operation, Request, StateView as _};
use candor_proto::error_metadata;

use super::members::Cluster;
use crate::commit::applied::Replica;
use crate::commit::precondition::Precondition;
use crate::commit::proposer::{Pending, WaitsFor};
use crate::data::holds::{HoldError, Protection};
use crate::env::{Disk, Env};
use crate::error::{ApiError, ErrorCode, SubmitError};

impl<E: Env> Cluster<E> {
    /// Returns the hold that protects a value on this node's replica, if any. Cancel-safe.
    ///
    /// Cost: the first call for a tenant reads the entries of all its held subjects.
    pub(crate) async fn legal_hold(
        &self,
        tenant: &str,
        digest: &[u8; 32],
    ) -> Result<Option<LegalHold>, ApiError> {
        loop {
            let Replica { reader, state, .. } = &self.ledger;
            let protection = match state.protection(reader, tenant, digest) {
                // Wait for the archive here, where no lock is held.
                Err(HoldError::Store(error)) => {
                    reader.load_missing(error).await?;
                    Protection::Loading
                }
                Err(HoldError::View(error)) => return Err(error.into()),
                Ok(protection) => protection,
            };
            match protection {
                Protection::Held(hold) => return Ok(Some(hold)),
                Protection::Loading => tokio::task::yield_now().await,
                Protection::None => return Ok(None),
            }
        }
    }

    /// Loads a tenant's holds before an erasure is queued, so that the proposer need not.
    pub(crate) async fn prepare_erasure(&self, tenant: &str) -> Result<(), ApiError> {
        if self.require_leader().is_ok() {
            // A lookup of any value loads all of them.
            self.legal_hold(tenant, &[0; 32]).await?;
        }
        Ok(())
    }

    /// Queues a request. An erasure is proposed only if no hold forbids it; see
    /// [`Pending::decided`].
    pub(crate) fn queue_request(
        &self,
        request: Request,
        value: Option<bytes::Bytes>,
        waits_for: WaitsFor,
    ) -> Result<Pending, SubmitError> {
        let Operation::Erase(erase) = &request.operation else {
            return self
                .proposer
                .enqueue(Item::Client(request), value, None, waits_for);
        };

        let ledger = self.ledger.clone();
        let tenant = request.tenant.clone();
        let digest = erase.digest;
        let precondition = Precondition::new(move || allow_erasure(&ledger, &tenant, &digest));
        self.proposer
            .enqueue(Item::Client(request), None, Some(precondition), waits_for)
    }
}

fn allow_erasure<D: Disk>(
    ledger: &Replica<D>,
    tenant: &str,
    digest: &[u8; 32],
) -> Result<(), ApiError> {
    // This destroys nothing, and lets the retry of an erasure get its first response.
    if ledger.state.read().is_erased(tenant, digest)? {
        return Ok(());
    }

    match protection(ledger, tenant, digest)? {
        Protection::Held(hold) => {
            let message = format!("the value belongs to {hold}: lift the hold before erasing it");
            Err(ApiError::new(ErrorCode::LegalHold, message)
                .with(error_metadata::SUBJECT, hold.subject)
                .with(error_metadata::SEQ, hold.seq))
        }
        Protection::Loading => {
            let message = "the leader is still loading the tenant's legal holds: retry";
            Err(ApiError::new(ErrorCode::QueueFull, message))
        }
        Protection::None => Ok(()),
    }
}

fn protection<D: Disk>(
    ledger: &Replica<D>,
    tenant: &str,
    digest: &[u8; 32],
) -> Result<Protection, ApiError> {
    let protection = ledger.state.protection(&ledger.reader, tenant, digest);
    protection.map_err(|error| match error {
        HoldError::Store(error) => error.into(),
        HoldError::View(error) => error.into(),
    })
}
