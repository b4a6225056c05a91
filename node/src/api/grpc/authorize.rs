//! Authentication and authorization for gRPC and HTTP. Denied requests and bulk reads are recorded
//! in the access trail.

use std::time::Duration;

use candor_ledger::entry::{Entry, reserved};
use candor_ledger::rules::RULES_V4;
use candor_proto::tls::Caller;

use super::Api;
use super::call::require_right;
use super::period;
use crate::api::access::rights_for;
use crate::api::principal::{Principal, Right};
use crate::api::tokens::{Credentials, is_generated};
use crate::api::trail;
use crate::cluster::events;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// How far beyond the longest interval between seals a node's newest entry may lie before the node
/// counts as lagging.
const LAG_MAX: Duration = Duration::from_secs(5);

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
        let principal = self.check_access(call, authorization, caller)?;
        let is_routine = self.cluster.env.gate().is_some() && trail::is_polled(call);
        if !is_routine {
            self.record_bulk_read(call, &principal);
        }
        Ok(principal)
    }

    /// Like [`Self::authorize`], but records only a denial.
    pub(super) fn check_access(
        &self,
        call: &str,
        authorization: Option<&str>,
        caller: &Caller,
    ) -> Result<Principal, ApiError> {
        let result = self.principal(authorization, caller).and_then(|principal| {
            require_right(&principal, rights_for(call))?;
            period::require_enforced(&principal, call)?;
            Ok(principal)
        });

        if let Err(error) = &result {
            let credentials = credentials(authorization, caller);
            let holder = self
                .tokens
                .holder(credentials)
                .or_else(|| self.directory.cached().tokens.holder(credentials));
            if holder.is_none() && self.may_lack_token(call, authorization) {
                let message = "this node does not know the token, and may lack the entry that \
                               created it: try another node";
                return Err(ApiError::new(ErrorCode::Behind, message));
            }
            self.record_denial(call, holder.as_ref(), error);
        }
        result
    }

    /// Returns whether an unknown token may be in entries that this node lacks. Calling it invalid
    /// would fail an application whose first endpoint is a new or partitioned node. Operators
    /// address single nodes, and get the plain verdict.
    fn may_lack_token(&self, call: &str, authorization: Option<&str>) -> bool {
        // HTTP routes start with their method, and gRPC calls with a slash.
        let is_for_operators = !call.starts_with('/') || call.starts_with("/candor.cluster.");
        if is_for_operators || !authorization.is_some_and(is_generated) {
            return false;
        }

        let applied = *self.ledger.applying.borrow();
        let Some(max_silence) = applied.max_silence else {
            return true;
        };
        let age = Duration::from_micros(self.cluster.env.wall().0.saturating_sub(applied.time.0));
        applied.rules >= RULES_V4
            && age > max_silence + LAG_MAX
            && self.cluster.require_leader().is_err()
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
        let credentials = credentials(authorization, caller);

        // The token file comes first. Only a token that it does not list is looked up in the
        // ledger.
        let (principal, directory) = match self.tokens.authenticate(credentials, now) {
            Ok(principal) => match self.directory.current(&self.ledger) {
                // An operator must be able to look into the failure.
                Err(_) if principal.may(Right::Operate) => (principal, self.directory.cached()),
                directory => (principal, directory?),
            },
            Err(error) if authorization.is_none() || self.tokens.holder(credentials).is_some() => {
                return Err(error);
            }
            Err(_) => {
                let directory = self.directory.current(&self.ledger)?;
                (directory.tokens.authenticate(credentials, now)?, directory)
            }
        };

        let principal = directory.with_expiry(principal);
        if let Some(until) = principal.until
            && until <= now
        {
            let message = format!("the credential expired at {until}");
            return Err(ApiError::new(ErrorCode::Unauthenticated, message));
        }
        if directory.is_revoked_with_tenant(&principal) {
            let message = format!("tenant `{}` was removed", principal.tenant);
            return Err(ApiError::new(ErrorCode::Unauthenticated, message));
        }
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
        Ok(state.has_subject(events::TENANT, &events::revocation_of(token_id))?)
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
            tenant = principal.map(|principal| &principal.tenant),
            actor = principal.map(|principal| &principal.actor),
            token_id = principal.and_then(Principal::token_id),
            problem = error.message,
            "request denied"
        );

        let now = self.cluster.env.wall();
        self.trail.count(trail::DENIED, principal, call, now);
    }

    /// Records a read of a directory's ledger, if it returns any tenant's entry. Its followers would
    /// otherwise keep it busy with the records of their own reads. A cluster records every read,
    /// by which the doctor sees that a feed runs.
    pub(super) fn record_page(&self, call: &str, principal: &Principal, lines: &[Vec<u8>]) {
        // The anchor is a part of the directory's server.
        if self.cluster.env.gate().is_none() || principal.may(Right::Anchor) {
            return;
        }

        let is_own =
            |entry: Entry| ["", events::TENANT, reserved::TENANT].contains(&entry.tenant.as_str());
        if !lines
            .iter()
            .all(|line| Entry::parse(line).is_ok_and(is_own))
        {
            self.record_bulk_read(call, principal);
        }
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
