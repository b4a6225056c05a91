//! Applies a token's rate limit to whole requests.
//!
//! The nodes count calls, of which one request makes several. If they refused a later one, the request
//! would fail although its record was written. So a request is refused before it starts or not at all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use candor_client::Caller;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::problem::{Code, Problem};

/// The turns of each actor and rate. The tenant's tokens bound its size.
#[derive(Default)]
pub(super) struct Rates(Mutex<BTreeMap<(String, u32), Arc<Semaphore>>>);

/// One of a token's requests. It counts for a second, or until it ends if that is later.
pub(super) type Turn = Arc<OwnedSemaphorePermit>;

impl Rates {
    /// Returns `None` for a token without a limit.
    pub(super) fn admit(&self, caller: &Caller) -> Result<Option<Turn>, Problem> {
        let Some(rate) = caller.rate else {
            return Ok(None);
        };

        let actor = &caller.actor;
        let new = || {
            Arc::new(Semaphore::new(
                rate.try_into().unwrap_or(Semaphore::MAX_PERMITS),
            ))
        };
        let turns = Arc::clone(
            self.0
                .lock()
                .entry((actor.clone(), rate))
                .or_insert_with(new),
        );
        let turn = Arc::new(turns.try_acquire_owned().map_err(|_| {
            let detail = format!(
                "`{actor}` is limited to {rate} calls per second, so nothing was done: retry later"
            );
            Problem::new(Code::RateLimit, detail)
        })?);

        let for_a_second = Arc::clone(&turn);
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(for_a_second);
        });
        Ok(Some(turn))
    }
}
