//! Keeps the values of a batch of lookups within the size of one response.
//!
//! A lookup that does not fit is postponed before it gets an entry, which would count as a delivery.

use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::rules::{self, ResultStatus};
use candor_proto::cache_v1::GetItem;

use super::call::Call;
use super::{Api, MESSAGE_LEN_MAX};
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// The rest of a message is for the entries and proofs of 256 hits, and for the checkpoint.
const VALUE_BYTES_MAX: usize = MESSAGE_LEN_MAX - (2 << 20);

/// The bytes of the values in a response so far.
#[derive(Default)]
pub(super) struct ResponseRoom(usize);

impl ResponseRoom {
    /// Counts a value if it fits. The first always does.
    pub(super) fn take(&mut self, len: usize) -> bool {
        let total = self.0.saturating_add(len);
        let fits = self.0 == 0 || total <= VALUE_BYTES_MAX;
        if fits {
            self.0 = total;
        }
        fits
    }
}

impl<E: Env> Api<E> {
    /// Returns how many of the first lookups fit into one response, as their results are now.
    pub(super) fn lookups_that_fit(&self, call: &Call, items: &[GetItem]) -> usize {
        if items.len() == 1 {
            return 1;
        }

        let state = self.ledger.state.read();
        // The lookup itself reports any error.
        let value_len = |item: &GetItem| {
            let fingerprint = Fingerprint::parse(&item.fingerprint).ok()?;
            let record = rules::lookup(&*state, &call.principal.tenant, fingerprint).ok()??;
            match record.standing {
                ResultStatus::Active(stored) => usize::try_from(stored.output_len).ok(),
                _ => None,
            }
        };

        let mut room = ResponseRoom::default();
        let fits = |item: &&GetItem| room.take(value_len(item).unwrap_or(0));
        items.iter().take_while(fits).count()
    }
}

/// Returns the error of a postponed lookup. Clients of every version resend an item with this code.
pub(super) fn postponed() -> ApiError {
    let message = "the response has no room for this value: send the lookup again";
    ApiError::new(ErrorCode::QueueFull, message)
}
