//! Authentication and authorization for gRPC and HTTP. Denied requests and bulk reads are recorded
//! in the access trail.

use candor_proto::tls::Caller;

use super::Api;
use super::call::require_right;
use crate::api::access::rights_for;
use crate::api::principal::Principal;
use crate::api::tokens::Credentials;
use crate::api::trail;
use crate::cluster::events;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

impl<E: Env> Api<E> {
    /// Authenticates the caller and checks that it may make this call.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` or `PERMISSION_DENIED`.
    pub fn authorize(
        &self,
        call: &str,
        authorization: Option<&str>,
        caller: &Caller,
    ) -> Result<Principal, ApiError> {
        let result = self.principal(authorization, caller);
        let result = result.and_then(|it| require_right(&it, rights_for(call)).map(|()| it));
        match &result {
            Ok(principal) => self.record_bulk_read(call, principal),
            Err(error) => {
                let holder = self.tokens.holder(credentials(authorization, caller));
                self.record_denial(call, holder.as_ref(), error);
            }
        }
        result
    }

    /// Authenticates the caller.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`
    pub fn principal(
        &self,
        authorization: Option<&str>,
        caller: &Caller,
    ) -> Result<Principal, ApiError> {
        let now = self.cluster.env.wall();
        let principal = self
            .tokens
            .authenticate(credentials(authorization, caller), now)?;
        if let Some(id) = principal.token_id()
            && self.is_revoked(id)?
        {
            let message = format!("token {id} was revoked for the whole cluster");
            return Err(ApiError::new(ErrorCode::Unauthenticated, message));
        }
        Ok(principal)
    }

    pub(super) fn is_revoked(&self, token_id: &str) -> Result<bool, ApiError> {
        let state = self.ledger.state.read();
        Ok(state.knows(events::TENANT, &events::revocation_of(token_id))?)
    }

    /// Logs and counts the error if it denies access.
    pub(super) fn record_denial(
        &self,
        call: &str,
        principal: Option<&Principal>,
        error: &ApiError,
    ) {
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
            "request denied"
        );
        let now = self.cluster.env.wall();
        self.trail.count(trail::DENIED, principal, call, now);
    }

    fn record_bulk_read(&self, call: &str, principal: &Principal) {
        let Some(event) = trail::bulk_read(call, principal) else {
            return;
        };
        let now = self.cluster.env.wall();
        if self.trail.count(event, Some(principal), call, now) {
            let Principal { tenant, actor, .. } = principal;
            tracing::info!(event, tenant, actor, "bulk read of the ledger");
        }
    }
}

fn credentials<'a>(authorization: Option<&'a str>, caller: &'a Caller) -> Credentials<'a> {
    Credentials {
        authorization,
        certificate: caller.certificate.as_deref(),
    }
}
