//! Who is calling and whether they may, over gRPC or HTTP. Denials and bulk reads leave a trail.

use candor_proto::tls::Caller;

use super::Api;
use super::call::need;
use crate::api::access::rights_for;
use crate::api::principal::Principal;
use crate::api::tokens::Shown;
use crate::api::trail;
use crate::cluster::events;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

impl<E: Env> Api<E> {
    /// The caller, if it may make this call.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` or `PERMISSION_DENIED`.
    pub fn authorize(
        &self,
        call: &str,
        authorization: Option<&str>,
        caller: &Caller,
    ) -> Result<Principal, ApiError> {
        let admitted = self.principal(authorization, caller);
        let admitted = admitted.and_then(|it| need(&it, rights_for(call)).map(|()| it));
        match &admitted {
            Ok(principal) => self.note_bulk_read(call, principal),
            Err(error) => {
                let holder = self.tokens.holder(shown(authorization, caller));
                self.note_denial(call, holder.as_ref(), error);
            }
        }
        admitted
    }

    /// Who is asking.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`
    pub fn principal(
        &self,
        authorization: Option<&str>,
        caller: &Caller,
    ) -> Result<Principal, ApiError> {
        let now = self.cluster.env.wall();
        let principal = self.tokens.admit(shown(authorization, caller), now)?;
        if let Some(id) = principal.token_id()
            && self.is_revoked(id)?
        {
            let problem = format!("token {id} was revoked for the whole cluster");
            return Err(ApiError::new(ErrorCode::Unauthenticated, problem));
        }
        Ok(principal)
    }

    pub(super) fn is_revoked(&self, token_id: &str) -> Result<bool, ApiError> {
        let state = self.ledger.state.read();
        Ok(state.knows(events::TENANT, &events::revocation_of(token_id))?)
    }

    /// Logs and counts the error if it denies access.
    pub(super) fn note_denial(&self, call: &str, principal: Option<&Principal>, error: &ApiError) {
        if !matches!(
            error.code,
            ErrorCode::Unauthenticated | ErrorCode::PermissionDenied
        ) {
            return;
        }
        tracing::warn!(
            call,
            tenant = principal.map(|it| &it.tenant),
            actor = principal.map(|it| &it.actor),
            token_id = principal.and_then(Principal::token_id),
            problem = error.message,
            "a request was denied"
        );
        let now = self.cluster.env.wall();
        self.trail.count(trail::DENIED, principal, call, now);
    }

    fn note_bulk_read(&self, call: &str, principal: &Principal) {
        let Some(event) = trail::bulk_read(call, principal) else {
            return;
        };
        let now = self.cluster.env.wall();
        if self.trail.count(event, Some(principal), call, now) {
            let Principal { tenant, actor, .. } = principal;
            tracing::info!(event, tenant, actor, "the ledger is read in bulk");
        }
    }
}

fn shown<'a>(authorization: Option<&'a str>, caller: &'a Caller) -> Shown<'a> {
    Shown {
        authorization,
        certificate: caller.certificate.as_deref(),
    }
}
