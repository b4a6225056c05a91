//! Holds a call back until the caller's earlier requests are in the ledger.
//!
//! The wait is on the node that received the call. What that node has applied is committed, so any
//! leader appends the call's entries after it.

use std::time::Duration;

use candor_ledger::ids::RequestId;
use candor_proto::header;
use tonic::metadata::MetadataMap;

use super::Api;
use super::call::Call;
use crate::api::principal::Principal;
use crate::data::queries;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// The requests of one batch.
const REQUESTS_MAX: usize = 256;

/// A call learns only by this timeout that the requests before it were rejected.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Returns the requests in [`header::AFTER`].
pub(super) fn earlier_requests(metadata: &MetadataMap) -> Result<Vec<RequestId>, ApiError> {
    let Some(value) = metadata.get_bin(header::AFTER) else {
        return Ok(Vec::new());
    };

    let invalid = || {
        let problem = format!("expected at most {REQUESTS_MAX} request IDs of 16 bytes");
        ApiError::field(header::AFTER, problem)
    };
    let bytes = value.to_bytes().map_err(|_| invalid())?;
    let (ids, rest) = bytes.as_chunks();
    if ids.len() > REQUESTS_MAX || !rest.is_empty() {
        return Err(invalid());
    }
    ids.iter()
        .map(|id| RequestId::from_bytes(*id).map_err(|_| invalid()))
        .collect()
}

impl<E: Env> Api<E> {
    /// Waits until each of the caller's requests has an entry.
    ///
    /// # Errors
    /// `DEADLINE_PASSED` if one has none in time.
    pub(super) async fn wait_for_requests(
        &self,
        call: &Call,
        requests: &[RequestId],
    ) -> Result<(), ApiError> {
        let Some(last) = requests.last() else {
            return Ok(());
        };
        let Principal { tenant, actor, .. } = &call.principal;
        let has_entry = |id: &RequestId| {
            let found = queries::request_entry(&*self.ledger.state.read(), tenant, *id, actor);
            found.map(|seq| seq.is_some())
        };

        // A call that is admitted too late would end with an unknown outcome.
        let now = self.cluster.env.monotonic();
        let until = now + WAIT_MAX.min(call.deadline.saturating_duration_since(now) / 2);
        let mut applying = self.ledger.applying.clone();
        while !has_entry(last)? {
            let changed = tokio::time::timeout_at(until, applying.changed()).await;
            if !matches!(changed, Ok(Ok(()))) {
                break;
            }
        }

        // A batch is applied in order, so the others have had their turn.
        for id in requests {
            if !has_entry(id)? {
                let message = format!("request {id}, which must come first, is not in the ledger");
                return Err(ApiError::new(ErrorCode::DeadlinePassed, message));
            }
        }
        Ok(())
    }
}
