//! Finds the entry of a request by its ID, or says why there is none.
//!
//! A caller who hears "no" sends the write again, so that answer must stay true. The request may be in
//! a leader's log, in a queue or on the network, and the ledger forgets old ones.

use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::time::Micros;

use super::Api;
use super::call::Call;
use crate::data::queries;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

impl<E: Env> Api<E> {
    /// # Errors
    /// `UNKNOWN_REQUEST` if the request has had no effect and will have none, and `OUTCOME_UNKNOWN`
    /// if this node cannot tell.
    pub(super) async fn find_request_entry(
        &self,
        call: &Call,
        text: &str,
    ) -> Result<Seq, ApiError> {
        let id = RequestId::parse(text)
            .map_err(|error| ApiError::field("request_id", error.to_string()))?;
        if let Some(seq) = self.remembered_entry(call, id)? {
            return Ok(seq);
        }

        let asked = self.cluster.env.wall();
        let last_deadline =
            Micros::from_millis(id.unix_millis()).plus_millis(self.limits.deadline_max_ms);
        if asked < last_deadline {
            return Err(cannot_tell("the request may still be on its way"));
        }

        // A later seal is committed after all that a leader has accepted until now.
        self.cluster.require_ready_leader().await?;
        self.seal_since(asked, call.deadline).await?;
        if self.ledger.applying.borrow().sealed_time < asked {
            return Err(cannot_tell(
                "the request may wait for a majority of the nodes",
            ));
        }
        if let Some(seq) = self.remembered_entry(call, id)? {
            return Ok(seq);
        }

        let tenant = &call.principal.tenant;
        if queries::may_have_forgotten(&*self.ledger.state.read(), tenant, id)? {
            return Err(cannot_tell(
                "the ledger no longer remembers requests of this age: look in the subject's history",
            ));
        }
        Err(ApiError::new(
            ErrorCode::UnknownRequest,
            "no request of yours with this ID has changed the ledger",
        ))
    }

    fn remembered_entry(&self, call: &Call, id: RequestId) -> Result<Option<Seq>, ApiError> {
        let principal = &call.principal;
        let view = self.ledger.state.read();
        Ok(queries::request_entry(
            &*view,
            &principal.tenant,
            id,
            &principal.actor,
        )?)
    }
}

fn cannot_tell(reason: &str) -> ApiError {
    ApiError::new(ErrorCode::OutcomeUnknown, reason)
}
