//! Records this node's access events in the ledger, through the leader.

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::canonical::Value;
use candor_ledger::ids::RequestId;
use candor_ledger::rules::RULES_V2;
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::cluster_v1::{RevokeTokenRequest, RevokeTokenResponse};
use candor_proto::record_v1::{BatchAddRequest, BatchAddResponse, RecordItem};
use prost::Message as _;
use tokio::time::Instant;

use super::Api;
use super::call::Call;
use crate::api::access::BATCH_ADD;
use crate::api::drain::wait_for_stop;
use crate::api::principal::{Principal, Right};
use crate::api::token_changes;
use crate::api::tokens::token_id;
use crate::cluster::events::{self, Event};
use crate::env::Env;
use crate::env::gate::State;
use crate::error::{ApiError, ErrorCode};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long retries reuse a request ID. This is well within the ledger's deduplication window.
const REQUEST_ID_LIFETIME: Duration = Duration::from_secs(30);

impl<E: Env> Api<E> {
    /// Records token changes and request summaries until the node stops. If the trail is disabled,
    /// they appear only in the log output.
    pub(crate) async fn run_trail(&self, is_enabled: bool) {
        let record = async {
            let Some(gate) = self.cluster.env.gate() else {
                return self.record_trail(is_enabled).await;
            };

            // Looking is not writing: the reads of a ledger at rest are recorded only if it wakes.
            gate.wait_for(|state| matches!(state, State::Open | State::Closing))
                .await;
            tokio::select! {
                            () = self.record_trail(is_enabled) => {}
                            () = gate.wait_for(|state| *state != State::Open) => {}
            }
            self.finish_writing(is_enabled).await;
            gate.change(&State::Closing, State::Closed);
        };

        tokio::select! {
            () = Box::pin(record) => {}
            () = wait_for_stop(self.readiness.stopping.clone()) => {}
        }
    }

    async fn finish_writing(&self, has_trail: bool) {
        let env = &self.cluster.env;
        if has_trail {
            self.flush_trail(env.monotonic() + RECORD_TIMEOUT).await;
        }

        let newest = self.ledger.applying.borrow().size.last();
        self.wait_for_seal(newest, None, env.monotonic() + RECORD_TIMEOUT)
            .await;
    }

    async fn record_trail(&self, is_enabled: bool) {
        let env = &self.cluster.env;
        let node = self.cluster.own.node;
        let mut recorded = token_changes::load_recorded(env.disk(), &self.tokens.granted());
        let mut last_digest = None;

        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let is_flush = false;
            let mut due = self.trail.take_due(node, env.monotonic(), is_flush);
            // Version 1 of the rules has no records.
            let has_records = self.ledger.applying.borrow().rules >= RULES_V2;
            if !is_enabled || !has_records {
                continue;
            }

            let digest = Some(self.tokens.digest());
            let mut changed_grants = None;
            if digest != last_digest {
                last_digest = digest;
                let granted = self.tokens.granted();
                if granted != recorded {
                    due.extend(token_changes::changes(node, &recorded, &granted));
                    changed_grants = Some(granted);
                }
            }

            while let Some(event) = due.first() {
                let pending = u64::try_from(due.len()).unwrap_or(u64::MAX);
                self.cluster.metrics.trail_pending.set(pending);
                self.record_with_retries(event).await;
                due.remove(0);
            }

            self.cluster.metrics.trail_pending.set(0);
            if let Some(granted) = changed_grants {
                token_changes::save(env.disk(), &granted);
                recorded = granted;
            }
        }
    }

    /// Records the summaries that are not due yet, with a single attempt. Called during shutdown.
    pub(crate) async fn flush_trail(&self, deadline: Instant) {
        let env = &self.cluster.env;
        let node = self.cluster.own.node;
        let is_flush = true;
        for event in self.trail.take_due(node, env.monotonic(), is_flush) {
            let id = events::request_id(env);
            if let Err(error) = self
                .record_event(&self.own_actor(), &event, id, deadline)
                .await
            {
                let event = Value::Object(event.record).to_text();
                tracing::warn!(problem = %error, event, "cannot record an access event");
            }
        }
    }

    async fn record_with_retries(&self, event: &Event) {
        let env = &self.cluster.env;
        loop {
            let id = events::request_id(env);
            let since = env.monotonic();
            while env.monotonic() < since + REQUEST_ID_LIFETIME {
                let deadline = env.monotonic() + RECORD_TIMEOUT;
                match self
                    .record_event(&self.own_actor(), event, id, deadline)
                    .await
                {
                    Ok(()) => return,
                    Err(error) => {
                        tracing::debug!(problem = %error, "cannot record an access event yet; retrying");
                    }
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn own_actor(&self) -> String {
        format!("node-{}", self.cluster.own.node)
    }

    /// Records an event and waits until it is sealed.
    pub(super) async fn record_event(
        &self,
        actor: &str,
        event: &Event,
        id: RequestId,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let tenant = events::TENANT.to_owned();
        let actor = actor.to_owned();
        let call = Call {
            principal: Principal::forwarded(tenant, actor, vec![Right::Write]),
            deadline,
            forwarded: false,
            known_writes: Vec::new(),
        };
        let request = BatchAddRequest {
            items: vec![RecordItem {
                request_id: id.to_string(),
                subject: event.subject.to_string(),
                kind: events::KIND.to_owned(),
                schema: events::SCHEMA.to_owned(),
                record: Value::Object(event.record.clone()).to_text(),
                contents: Vec::new(),
            }],
            wait_for: Acknowledgement::Sealed.into(),
            known_size: 0,
        };

        let failed = |reason: &str| ApiError::new(ErrorCode::OutcomeUnknown, reason);
        let response = match self.cluster.consensus.status().leader {
            Some(leader) if leader != self.cluster.own.node.0 => {
                let message = Bytes::from(request.encode_to_vec());
                let (response, _) = self
                    .forward_to_leader(leader, &call, BATCH_ADD, message)
                    .await
                    .map_err(|status| failed(status.message()))?;
                BatchAddResponse::decode(response).map_err(|cause| failed(&cause.to_string()))?
            }
            _ => self.batch_add(&call, request).await?,
        };

        match response.results.into_iter().find_map(|result| result.error) {
            Some(error) => Err(failed(&error.message)),
            None => Ok(()),
        }
    }

    pub(super) async fn revoke_token(
        &self,
        call: &Call,
        request: RevokeTokenRequest,
    ) -> Result<RevokeTokenResponse, ApiError> {
        if self.log_state()?.rules < RULES_V2 {
            let message = "requires version 2 of the ledger's rules: run `candor cluster upgrade`";
            return Err(ApiError::field("operation", message));
        }

        let node = self.cluster.own.node;
        let token_ids = self.token_ids(&request)?;
        self.revoke_all(call, &token_ids).await?;

        let confirmed = self.cluster.peers.reports().tokens_digests();
        let unconfirmed_nodes = self
            .cluster
            .addresses()
            .into_keys()
            .filter(|member| *member != node.0 && !confirmed.contains_key(member))
            .collect();
        Ok(RevokeTokenResponse {
            token_ids,
            unconfirmed_nodes,
        })
    }

    /// Records the revocation of each token that is not revoked yet.
    pub(super) async fn revoke_all(
        &self,
        call: &Call,
        token_ids: &[String],
    ) -> Result<(), ApiError> {
        let node = self.cluster.own.node;
        let granted = self.granted()?;
        for id in token_ids {
            if self.is_revoked(id)? {
                continue;
            }

            let event = Event {
                subject: events::revocation_of(id),
                ..token_changes::event(events::TOKEN_REVOKED, node, id, granted.get(id))
            };
            let request_id = events::request_id(&self.cluster.env);
            let actor = &call.principal.actor;
            self.record_event(actor, &event, request_id, call.deadline)
                .await?;
        }
        Ok(())
    }

    /// Returns the grants of the ledger and of the token file.
    pub(super) fn granted(&self) -> Result<token_changes::Grants, ApiError> {
        let mut granted = self.directory.current(&self.ledger)?.tokens.granted();
        granted.extend(self.tokens.granted());
        Ok(granted)
    }

    /// Returns the token IDs that a request names. A token that this node does not know is
    /// rejected, because a mistyped token must not appear to be revoked.
    fn token_ids(&self, request: &RevokeTokenRequest) -> Result<Vec<String>, ApiError> {
        if request.token.is_empty() == request.actor.is_empty() {
            return Err(ApiError::field("actor", "set either `token` or `actor`"));
        }

        let requested_id = token_id(&request.token);
        let ids: Vec<String> = self
            .granted()?
            .into_iter()
            .filter(|(id, granted)| {
                let is_tenant = request.tenant.is_empty() || granted.tenant == request.tenant;
                *id == requested_id || (granted.actor == request.actor && is_tenant)
            })
            .map(|(id, _)| id)
            .collect();

        if ids.is_empty() {
            let field = if request.token.is_empty() {
                "actor"
            } else {
                "token"
            };
            let node = self.cluster.own.node;
            return Err(ApiError::field(
                field,
                format!("not in the token file of node {node}, nor in the ledger"),
            ));
        }
        Ok(ids)
    }
}
