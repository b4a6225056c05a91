//! Identifies callers by their Candor tokens.
//!
//! The cluster decides whose a token is, so expiry and revocation apply here as they do on the
//! nodes. The gateway asks a node with the token itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use candor_client::internal::ClientExt as _;
use candor_client::{Caller, Client, ClientBuilder, Error, ErrorCode as NodeErrorCode};
use candor_ledger::digest::sha3_256;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::api_error::{ApiError, ErrorCode};
use crate::credentials::{credentials, is_candor_token};
use crate::providers::Api;

/// The time for which the cluster's verdict on a token is reused. A revocation takes this long.
const VERDICT_TTL: Duration = Duration::from_secs(10);

/// The pause after a check that the cluster did not answer.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The timeout of one check, including its wait for a permit.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of unknown tokens that are checked at once. It bounds the load that callers without
/// a valid token can put on the nodes.
const MAX_FIRST_CHECKS: usize = 8;

/// The number of tokens at which those that are not valid are forgotten. A node's token file holds
/// half as many.
const MAX_TOKENS: usize = 20_000;

/// Checks tokens with the cluster, and remembers its verdicts.
pub(crate) struct Authenticator {
    /// The gateway's own client settings, to be used with each caller's token.
    builder: ClientBuilder,
    grace: Duration,
    /// The state of each token, by its digest. The inner lock makes concurrent calls share a check.
    tokens: Mutex<HashMap<[u8; 32], Arc<tokio::sync::Mutex<TokenState>>>>,
    first_checks: Semaphore,
}

#[derive(Default)]
struct TokenState {
    /// The last verdict and its time.
    verdict: Option<(Instant, Result<Caller, Rejection>)>,
    next_check: Option<Instant>,
    /// The client of a valid token, retained for its connection.
    client: Option<Client>,
}

type Rejection = (ErrorCode, &'static str);

const UNAVAILABLE: Rejection = (
    ErrorCode::AuditUnavailable,
    "the cluster is unavailable, so the token cannot be checked: retry later",
);

const NO_RIGHT: Rejection = (
    ErrorCode::Forbidden,
    "the Candor token lacks the right `gateway`: an administrator can run `candor token create --rights gateway --actor NAME`",
);

const OTHER_TENANT: Rejection = (
    ErrorCode::Forbidden,
    "the Candor token could not be verified as one of the gateway's tenant",
);

impl Authenticator {
    pub(crate) fn new(builder: ClientBuilder, grace: Duration) -> Self {
        Self {
            builder,
            grace,
            tokens: Mutex::default(),
            first_checks: Semaphore::new(MAX_FIRST_CHECKS),
        }
    }

    /// Returns the actor of the request's token, if it may use the gateway and is listed.
    pub(crate) async fn authorize(
        &self,
        api: Api,
        request: &Parts,
        allowed: &[String],
    ) -> Result<String, ApiError> {
        let (caller, _) = self.identify(api, request).await?;
        if !may_call(&caller) {
            let (code, message) = NO_RIGHT;
            return Err(ApiError::new(api, code, message));
        }

        require_listed(api, &caller.actor, allowed)?;
        Ok(caller.actor)
    }

    /// Returns the holder of the request's token, and a client that acts with it.
    pub(crate) async fn identify(
        &self,
        api: Api,
        request: &Parts,
    ) -> Result<(Caller, Client), ApiError> {
        let reject = |(code, message): Rejection| ApiError::new(api, code, message);
        let token = candor_token(request).map_err(reject)?;
        let (caller, client) = self
            .verify_token(&token, self.grace)
            .await
            .map_err(reject)?;
        if caller.tenant != client.tenant() {
            return Err(reject(OTHER_TENANT));
        }
        Ok((caller, client))
    }

    /// Whether the request's token has the right `metrics`, which is not tied to a tenant, or
    /// belongs to one of the `monitors`.
    ///
    /// The last verdict holds until the token expires, because an outage is when metrics matter.
    pub(crate) async fn is_monitor(&self, request: &Parts, monitors: &[String]) -> bool {
        let Ok(token) = candor_token(request) else {
            return false;
        };
        let Ok((caller, client)) = self.verify_token(&token, Duration::MAX).await else {
            return false;
        };

        let now = candor_runtime::now();
        let is_current = caller.expires.is_none_or(|time| now < time);
        let is_listed = caller.tenant == client.tenant()
            && may_call(&caller)
            && require_listed(Api::Other, &caller.actor, monitors).is_ok();
        is_current && (caller.may("metrics") || is_listed)
    }

    async fn verify_token(
        &self,
        token: &str,
        grace: Duration,
    ) -> Result<(Caller, Client), Rejection> {
        let state = self.token_state(token);
        let mut state = state.lock().await;

        if state.next_check.is_none_or(|time| time <= Instant::now()) {
            let check =
                tokio::time::timeout(CHECK_TIMEOUT, self.request_verdict(token, &mut state)).await;
            let now = Instant::now();
            if let Ok(Some(verdict)) = check {
                state.verdict = Some((now, verdict));
                state.next_check = Some(now + VERDICT_TTL);
            } else {
                // The previous verdict stays, so that a valid token outlasts a short outage.
                state.next_check = Some(now + RETRY_DELAY);
            }
        }

        match (&state.verdict, &state.client) {
            (Some((_, Err(rejection))), _) => Err(*rejection),
            (Some((time, Ok(caller))), Some(client))
                if time.elapsed() <= grace.max(VERDICT_TTL) =>
            {
                Ok((caller.clone(), client.clone()))
            }
            _ => Err(UNAVAILABLE),
        }
    }

    fn token_state(&self, token: &str) -> Arc<tokio::sync::Mutex<TokenState>> {
        let mut tokens = self.tokens.lock();
        if tokens.len() >= MAX_TOKENS {
            // Keep the valid tokens, which have a client, and those that a call is using.
            tokens.retain(|_, state| match state.try_lock() {
                Ok(state) => state.client.is_some(),
                Err(_) => true,
            });
        }
        Arc::clone(tokens.entry(sha3_256(token.as_bytes())).or_default())
    }

    /// Returns the cluster's verdict, or `None` if it gave none.
    async fn request_verdict(
        &self,
        token: &str,
        state: &mut TokenState,
    ) -> Option<Result<Caller, Rejection>> {
        let (client, _permit) = if let Some(client) = &state.client {
            (client.clone(), None)
        } else {
            let permit = self.first_checks.acquire().await.ok()?;
            (
                self.builder.clone().token(token).build().ok()?,
                Some(permit),
            )
        };

        let verdict = match client.whoami().await {
            Ok(caller) if caller.tenant == client.tenant() || caller.may("metrics") => Ok(caller),
            Ok(_) => Err(OTHER_TENANT),
            Err(error) => Err(token_rejection(&error)?),
        };

        state.client = verdict.is_ok().then_some(client);
        Some(verdict)
    }
}

/// The right `read` admitted callers before there was a right `gateway`, and still does.
fn may_call(caller: &Caller) -> bool {
    caller.may("gateway") || caller.may("read")
}

/// Fails unless one of the `allowed` patterns matches the actor.
pub(crate) fn require_listed(api: Api, actor: &str, allowed: &[String]) -> Result<(), ApiError> {
    let matches = |pattern: &String| match pattern.strip_suffix('*') {
        Some(prefix) => actor.starts_with(prefix),
        None => pattern == actor,
    };
    if allowed.iter().any(matches) {
        return Ok(());
    }

    let message = format!("actor `{actor}` is not permitted to use this route or endpoint");
    Err(ApiError::new(api, ErrorCode::Forbidden, message))
}

/// Returns the Candor token among the request's credentials. A provider's key is never sent to the
/// cluster.
fn candor_token(request: &Parts) -> Result<String, Rejection> {
    let mut tokens = credentials(&request.headers, &request.uri);
    tokens.retain(|token| is_candor_token(token) && token.iter().all(u8::is_ascii_graphic));

    let message = match tokens.as_slice() {
        [token] => return Ok(String::from_utf8_lossy(token).into_owned()),
        [] => "missing Candor token: pass it as the API key, or in the header `x-candor-token`",
        _ => "the request has several different Candor tokens: send one",
    };
    Err((ErrorCode::Unauthenticated, message))
}

/// Returns the rejection that an error amounts to, or `None` if it is no verdict on the token.
fn token_rejection(error: &Error) -> Option<Rejection> {
    let rejection = match error.error_code() {
        Some(NodeErrorCode::Unauthenticated) => (
            ErrorCode::Unauthenticated,
            "the Candor token is unknown, expired or revoked",
        ),
        Some(NodeErrorCode::PermissionDenied) => NO_RIGHT,
        _ => {
            tracing::warn!(problem = %error, "failed to check a caller's token");
            return None;
        }
    };
    Some(rejection)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use axum::http::Request;

    use super::*;
    use crate::credentials::TOKEN_HEADER;

    const TOKEN: &str = "candor_invented";

    #[tokio::test(start_paused = true)]
    async fn only_metrics_can_be_read_after_the_grace() {
        let builder = Client::builder()
            .endpoint("http://127.0.0.1:0")
            .policy(include_str!("../../../ledger/report/reports/policy"))
            .tenant("acme");
        let client = builder.clone().token(TOKEN).build().unwrap();
        let authenticator = Authenticator::new(builder, Duration::from_mins(1));

        let mut caller = Caller::default();
        caller.tenant.push_str("acme");
        caller.actor.push_str("prometheus");
        caller.rights.push("gateway".to_owned());
        let state = authenticator.token_state(TOKEN);
        *state.lock().await = TokenState {
            verdict: Some((Instant::now(), Ok(caller))),
            // No node answers for that long.
            next_check: Some(Instant::now() + Duration::from_hours(1)),
            client: Some(client),
        };

        let request = Request::builder().header(TOKEN_HEADER, TOKEN);
        let (request, ()) = request.body(()).unwrap().into_parts();
        let listed = ["prometheus".to_owned()];
        let call = || authenticator.authorize(Api::Other, &request, &listed);
        assert_eq!(call().await.ok().as_deref(), Some("prometheus"));

        tokio::time::advance(Duration::from_mins(2)).await;
        assert_eq!(call().await.ok(), None);
        assert!(authenticator.is_monitor(&request, &listed).await);
        assert!(!authenticator.is_monitor(&request, &[]).await);
    }
}
