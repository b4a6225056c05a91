//! Admits a request: authenticates its caller, and reads it within the limits.

use std::sync::Arc;

use axum::extract::{FromRequestParts as _, RawPathParams, Request};
use axum::http::request::Parts;
use bytes::Bytes;
use candor_client::{Caller, Client};
use candor_ledger::entry::Subject;

use super::idempotency::IdempotencyKeys;
use super::problem::{Code, Problem};
use super::rates::{Rates, Turn};
use crate::capacity::CallPermit;
use crate::gateway::Gateway;
use crate::providers::Api;
use crate::proxy::body::{discard, read_call_body, reserve_for_parsing};
use crate::proxy::parse_cost;

/// The largest request body. Parsed JSON takes many times its size.
pub(super) const MAX_BODY_BYTES: usize = 8 << 20;

/// An authenticated request.
pub(super) struct ApiCall {
    pub(super) gateway: Arc<Gateway>,
    pub(super) keys: Arc<IdempotencyKeys>,
    pub(super) caller: Caller,
    /// A client with the caller's token, and the gateway's tenant keys and privacy policy.
    pub(super) client: Client,
    pub(super) parts: Parts,
    pub(super) body: Bytes,
    path: Option<RawPathParams>,
    _permit: CallPermit,
    _turn: Option<Turn>,
}

impl ApiCall {
    pub(super) async fn admit(
        gateway: Arc<Gateway>,
        keys: Arc<IdempotencyKeys>,
        rates: &Rates,
        request: Request,
    ) -> Result<Self, Problem> {
        let (mut parts, body) = request.into_parts();
        let (caller, client) = match gateway.api_caller(&parts).await {
            Ok(admitted) => admitted,
            Err(error) => {
                gateway.count_rejection(error.code);
                discard(&parts.headers, body).await;
                return Err(error.into());
            }
        };

        let actor = Some(caller.actor.as_str());
        let (body, permit) =
            read_call_body(&gateway, Api::Other, actor, &parts.headers, body).await?;
        if body.len() > MAX_BODY_BYTES {
            let detail = format!("the request body exceeds the limit of {MAX_BODY_BYTES} bytes");
            return Err(Problem::new(Code::TooLarge, detail));
        }

        let body = reserve_for_parsing(&gateway, Api::Other, body, parse_cost::of_records)?;
        let turn = rates.admit(&caller)?;

        let path = RawPathParams::from_request_parts(&mut parts, &()).await;
        Ok(Self {
            gateway,
            keys,
            caller,
            client,
            parts,
            body,
            path: path.ok(),
            _permit: permit,
            _turn: turn,
        })
    }

    /// Returns a parameter of the path, decoded. It is empty if the path is not UTF-8.
    pub(super) fn path(&self, name: &str) -> &str {
        self.path
            .iter()
            .flat_map(RawPathParams::iter)
            .find(|(key, _)| *key == name)
            .map_or("", |(_, value)| value)
    }

    /// Returns the case that the path names.
    pub(super) fn subject(&self) -> Result<Subject, Problem> {
        candor_records::parse_subject(self.path("subject"))
            .map_err(|error| Problem::new(Code::NotFound, error))
    }

    /// Returns a client for the reads that are part of a write. A caller that may only append learns
    /// nothing from them but the proofs of its own records.
    pub(super) fn reader(&self) -> &Client {
        if self.caller.may("read") {
            &self.client
        } else {
            &self.gateway.client
        }
    }
}
