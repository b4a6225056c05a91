//! The gRPC services. A request is authorized, then submitted to the ledger, then returned with
//! proofs.
//!
//! Each method is a plain function on [`Api`] that takes an authorized [`call::Call`] and a
//! request. It does not know whether a client sent the request or another node forwarded it.

#[macro_use]
mod methods;

mod access_trail;
mod admin;
mod admission;
mod aliases;
mod archive;
mod as_of;
mod audit;
mod authorize;
mod backup;
mod backup_watch;
mod batch_read;
mod cache;
pub mod call;
mod cluster;
mod convert;
mod directory;
mod erasure;
mod expiry;
mod expiry_status;
mod freshness;
mod gateways;
mod health;
mod index_scan;
mod issue;
mod keys;
mod lag;
mod lost;
mod notices;
mod order;
mod pages;
mod period;
mod policy;
mod proofs;
mod quotas;
mod records;
mod request_lookup;
mod reserved;
mod response_room;
mod results;
mod roles;
mod rounds;
mod search;
mod sign_in;
mod start_check;
mod submission;
mod tenant;
mod validation;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::rules::{self, LogState, Outcome};
use candor_proto::audit_v1::{Acknowledgement, Recorded};
use candor_proto::raft_v1::ForwardRequest;
use candor_proto::{error_domain, error_metadata, header};
use prost::Message;
use tokio::time::Instant;
use tonic::codegen::http::HeaderMap;
use tonic::codegen::http::request::Parts;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status};
use tonic_types::StatusExt as _;
use tracing::{Instrument as _, Span};

pub(crate) use self::admission::NewSubjects;
pub(crate) use self::backup_watch::BackupWatch;
use self::call::Call;
pub(crate) use self::gateways::Gateways;
pub(crate) use self::health::{SealWatch, TokenFiles};
use self::proofs::ProofBase;
pub(crate) use self::rounds::Rounds;
pub(crate) use self::start_check::StartCheck;
use self::submission::AppliedOperation;
use crate::api::access::{call_at, rights_for};
use crate::api::directory::LocalDirectory;
use crate::api::principal::{Principal, Quota};
use crate::api::rates::RateLimiter;
use crate::api::token_history::TokenHistory;
use crate::api::tokens::Tokens;
use crate::api::trail::Trail;
use crate::api::usage::Usage;
use crate::cluster::members::Cluster;
use crate::commit::applied::Replica;
use crate::commit::outcome;
use crate::commit::proposer::Readiness;
use crate::config::{LimitsSection, SealingSection};
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Maximum size of a client's message: a batch of values as large as one command.
pub const MESSAGE_LEN_MAX: usize = 10 << 20;

/// The method prefix of the cluster service. A removed node still serves those of its methods that
/// reveal nothing about the ledger.
const CLUSTER_SERVICE_PREFIX: &str = "/candor.cluster.v1.ClusterService/";

/// The state shared by the public services.
pub struct Api<E: Env> {
    /// This node's view of the cluster.
    pub cluster: Arc<Cluster<E>>,
    /// This node's replica of the ledger.
    pub ledger: Replica<E::Disk>,
    /// The accepted credentials.
    pub tokens: Tokens,
    /// Request limits.
    pub limits: LimitsSection,
    /// The intervals between seals.
    pub(crate) sealing: SealingSection,
    /// The tenants and tokens that were created by command.
    pub(crate) directory: LocalDirectory,
    /// All tokens that were ever created by command, as far as they have been read.
    pub(crate) token_history: tokio::sync::Mutex<TokenHistory>,
    /// The bytes that each tenant has written.
    pub(crate) usage: Usage,
    /// Held from the checks of a change to the directory until it is recorded.
    pub(crate) administration: tokio::sync::Mutex<()>,
    /// Per-principal rate limits.
    pub(crate) rates: RateLimiter,
    /// Per-principal counts of new subjects.
    pub(crate) new_subjects: NewSubjects,
    /// Denied requests and bulk reads that are not recorded yet.
    pub(crate) trail: Trail,
    /// The members whose token file differs from this node's.
    pub(crate) token_files: TokenFiles,
    pub(crate) seal_watch: SealWatch,
    pub(crate) start_check: StartCheck,
    pub(crate) backup: BackupWatch,
    /// The gateways that poll this node.
    pub(crate) gateways: Gateways,
    /// The rounds that exports ask the anchor for.
    pub(crate) rounds: tokio::sync::watch::Sender<Rounds>,
    /// The health of the clock and the disk, and whether the node is draining.
    pub readiness: Readiness,
    /// When the process started.
    pub started: Instant,
    /// The age at which files are archived, for the status.
    pub(crate) archive_after_s: u64,
}

/// The gRPC adapter for [`Api`], one per service.
pub struct Service<E: Env>(pub Arc<Api<E>>);

impl<E: Env> Api<E> {
    /// Builds the part of a response that describes the request's ledger entry.
    fn describe_entry(
        &self,
        submitted: AppliedOperation,
        base: Option<&ProofBase>,
    ) -> Result<(Recorded, Outcome), ApiError> {
        let AppliedOperation {
            subject,
            outcome,
            seq,
            line,
            ledger_time,
            ..
        } = submitted;

        let seq =
            seq.ok_or_else(|| ApiError::new(ErrorCode::Internal, "the outcome has no entry"))?;
        // The removal of a very large expiry leaves its requests remembered.
        if outcome::is_replay(&outcome) && self.expiry_of(seq).is_some() {
            let message = "the request's entry has expired";
            let error = ApiError::at(ErrorCode::RequestIdStale, "request_id", message);
            return Err(error.with(error_metadata::LEDGER_TIME, ledger_time));
        }

        let proof = self.proof(seq, line, base)?;
        let acknowledgement = match proof.size {
            0 => Acknowledgement::Committed,
            _ => Acknowledgement::Sealed,
        };

        let recorded = Recorded {
            seq: seq.0,
            acknowledgement: acknowledgement.into(),
            subject,
            ledger_time: Some(convert::timestamp(ledger_time)),
            replayed: outcome::is_replay(&outcome),
            proof: Some(proof),
        };
        Ok((recorded, outcome))
    }

    /// Checks that this node may serve its data: it has not been removed, and no restore is in
    /// progress.
    ///
    /// # Errors
    /// `NO_LEADER`, as for a partitioned node, so that the client tries another one.
    pub(crate) fn require_membership(&self) -> Result<(), ApiError> {
        match self.stale_data_alarm() {
            Some(alarm) => Err(ApiError::new(ErrorCode::NoLeader, alarm.message)),
            None => Ok(()),
        }
    }

    fn log_state(&self) -> Result<LogState, ApiError> {
        rules::log(&*self.ledger.state.read())?.ok_or_else(|| {
            ApiError::new(
                ErrorCode::NotInitialized,
                "the cluster has no genesis yet: run `candor cluster init`",
            )
        })
    }

    fn value_len_max(&self) -> Result<u64, ApiError> {
        Ok(self.log_state()?.params.value_len_max)
    }

    fn with_leader_address(&self, error: ApiError) -> ApiError {
        match leader_hint(&error).and_then(|leader| self.cluster.address(leader)) {
            Some((_, client)) => error.with(error_metadata::LEADER_ADDRESS, client),
            None => error,
        }
    }

    /// Checks a request against the principal's limits on size and rate.
    ///
    /// # Errors
    /// `TOO_LARGE` or `RATE_LIMIT` if the request exceeds the principal's quota in the token file.
    fn enforce_request_limits(
        &self,
        principal: &Principal,
        len: usize,
        now: Instant,
    ) -> Result<(), ApiError> {
        let Quota { rate, bytes } = principal.quota();
        let actor = &principal.actor;
        if let Some(max_bytes) = bytes
            && u64::try_from(len).is_ok_and(|len| len > max_bytes)
        {
            let message =
                format!("the request has {len} bytes, but `{actor}` may send at most {max_bytes}");
            let error = ApiError::new(ErrorCode::TooLarge, message);
            return Err(error.with(error_metadata::LIMIT, max_bytes));
        }

        let Some(rate) = rate else {
            return Ok(());
        };
        self.rates.admit_call(principal, rate, now).map_err(|wait| {
            let message =
                format!("`{actor}` is limited to {rate} calls per second: retry in {wait:?}");
            ApiError::new(ErrorCode::RateLimit, message)
        })
    }

    /// Handles a client's request that another node forwarded to this node as the leader.
    pub async fn forwarded(
        &self,
        forwarded: ForwardRequest,
        metadata: &MetadataMap,
    ) -> Result<Bytes, Status> {
        if forwarded.method == freshness::WANT_SEALED {
            return Ok(self.forwarded_want(&forwarded.message)?);
        }

        let remaining = call::time_to_respond(call::timeout(metadata)?).unwrap_or_default();
        let call = Call {
            principal: Principal::with_scopes(forwarded.tenant, forwarded.actor, &forwarded.scopes),
            deadline: self.cluster.env.monotonic() + remaining,
            forwarded: true,
            known_writes: Vec::new(),
        };
        let method = forwarded.method.as_str();
        let message = forwarded.message;

        let result = async {
            let mut result = self.forwarded_cache(method, &call, message.clone()).await;
            if result.is_none() {
                result = self.forwarded_record(method, &call, message.clone()).await;
            }
            if result.is_none() {
                result = self.forwarded_audit(method, &call, message.clone()).await;
            }
            if result.is_none() {
                result = Box::pin(self.forwarded_result(method, &call, message.clone())).await;
            }
            if result.is_none() {
                result = Box::pin(self.forwarded_search(method, &call, message.clone())).await;
            }
            if result.is_none() {
                result = Box::pin(self.forwarded_erasure(method, &call, message.clone())).await;
            }
            if result.is_none() {
                result = Box::pin(self.forwarded_read(method, &call, message.clone())).await;
            }
            if result.is_none() {
                result = Box::pin(self.forwarded_tenant(method, &call, message.clone())).await;
            }
            if result.is_none() {
                result = Box::pin(self.forwarded_access(method, &call, message.clone())).await;
            }
            if result.is_none() {
                result = Box::pin(self.forwarded_token(method, &call, message.clone())).await;
            }
            if result.is_none() {
                result = Box::pin(self.forwarded_keys(method, &call, message)).await;
            }

            let unknown = || Err(ApiError::field("method", "cannot be forwarded"));
            let result = result.unwrap_or_else(unknown);
            result.map_err(|error| {
                self.record_denial(method, Some(&call.principal), &error);
                self.reject(error)
            })
        };
        result.instrument(call.span(method)).await
    }

    /// Admits a request with a message of `len` bytes, and waits for those that it must follow.
    async fn begin(
        &self,
        request: Request<()>,
        method: &str,
        len: usize,
    ) -> Result<(Call, Span), Status> {
        let now = self.cluster.env.monotonic();
        let call = self
            .admit(&request, method, now)
            .map_err(|error| self.reject(error))?;

        let tenant = [("tenant", call.principal.tenant.clone())];
        let requests = &self.cluster.metrics.tenant_requests;
        requests.get_or_create(&tenant).inc();

        let span = call.span(method);
        let reject = |error| span.in_scope(|| self.reject(error));
        let earlier = order::earlier_requests(request.metadata()).map_err(reject)?;
        self.enforce_request_limits(&call.principal, len, now)
            .map_err(reject)?;

        match method.strip_prefix(CLUSTER_SERVICE_PREFIX) {
            Some("get_identity" | "get_status" | "prepare_genesis") => {}
            _ => self.require_membership().map_err(reject)?,
        }

        if !earlier.is_empty() {
            Box::pin(self.wait_for_requests(&call, &earlier))
                .await
                .map_err(reject)?;
        }
        Ok((call, span))
    }

    /// Returns the leader's response if a method has failed only because this node does not lead.
    async fn forward_or_reject(
        &self,
        call: &Call,
        method: &str,
        span: Span,
        error: ApiError,
        encode_message: &(dyn Fn() -> Vec<u8> + Sync),
    ) -> Result<Response<Bytes>, Status> {
        self.record_denial(method, Some(&call.principal), &error);
        let leader = match leader_hint(&error) {
            Some(leader) if error.code == ErrorCode::NotLeader && !call.forwarded => leader,
            _ => return Err(span.in_scope(|| self.reject(error))),
        };

        let forwarding = self.forward_to_leader(leader, call, method, encode_message().into());
        let (reply, client_address) = forwarding.instrument(span).await?;
        let mut response = Response::new(reply);

        // Let the client contact the leader directly next time.
        if let Ok(client_address) = client_address.parse() {
            response
                .metadata_mut()
                .insert(header::LEADER, client_address);
        }
        Ok(response)
    }

    /// Forwards a request to the leader. Returns its response and its client address.
    async fn forward_to_leader(
        &self,
        leader: u64,
        call: &Call,
        method: &str,
        message: Bytes,
    ) -> Result<(Bytes, String), Status> {
        // This node can learn of a leader before it has the entry that makes that node a member.
        let Some((address, client_address)) = self.cluster.address(leader) else {
            let reason = format!("the address of the leader, node {leader}, is not known yet");
            return Err(self.reject(ApiError::new(ErrorCode::NoLeader, reason)));
        };

        let remaining = call
            .deadline
            .saturating_duration_since(self.cluster.env.monotonic());
        let request = ForwardRequest {
            session: Bytes::new(),
            tenant: call.principal.tenant.clone(),
            actor: call.principal.actor.clone(),
            scopes: call.principal.scopes(),
            method: method.to_owned(),
            message,
        };
        tracing::debug!(leader, "forwarding to the leader");

        let forwarded = tokio::select! {
            biased;
            forwarded = self.cluster.peers.forward(leader, &address, request, remaining) => forwarded,
            // Stop waiting when leadership changes, because the previous leader may be gone.
            Some(_) = self.cluster.wait_for_other_leader(leader) => {
                Err(Status::unavailable("it lost leadership before it responded"))
            }
        };
        let response = forwarded.map_err(|status| match forwarding_failure(&status) {
            Some((code, reason)) => {
                let reason = format!("node {leader}, the leader: {reason}");
                self.reject(ApiError::new(code, reason))
            }
            None => status,
        })?;
        Ok((response, client_address))
    }

    /// Counts and logs an error, and converts it to a status.
    pub(super) fn reject(&self, error: ApiError) -> Status {
        self.record_error(&error);
        self.with_remedy(error).into()
    }

    /// Counts and logs an error returned to a caller, over gRPC or HTTP.
    pub(crate) fn record_error(&self, error: &ApiError) {
        tracing::debug!(code = error.code.as_str(), field = error.field, "refused");
        self.cluster
            .metrics
            .errors
            .get_or_create(&[("code", error.code.as_str())])
            .inc();
    }

    /// Refuses a caller without the right before its request is read. This grants nothing: the
    /// token may be revoked by the time the message has arrived, so [`Self::admit`] checks again.
    pub(super) fn check_head(&self, head: &Parts) -> Result<(), Status> {
        // Other paths are those of health and reflection, or do not exist.
        let Some(method) = call_at(head.uri.path()) else {
            return Ok(());
        };

        let caller = head.extensions.get().cloned().unwrap_or_default();
        match self.check_access(method, authorization_in(&head.headers), &caller) {
            Ok(_) => Ok(()),
            Err(error) => Err(self.reject(error)),
        }
    }

    /// Authorizes a request and determines its deadline.
    fn admit<M>(&self, request: &Request<M>, method: &str, now: Instant) -> Result<Call, ApiError> {
        let metadata = request.metadata();
        let caller = request.extensions().get().cloned().unwrap_or_default();
        let principal = self.authorize(method, authorization_in(metadata.as_ref()), &caller)?;

        let max_timeout = Duration::from_millis(self.limits.deadline_max_ms);
        Call::admit(metadata, principal, rights_for(method), now, max_timeout)?.limit_deadline(
            metadata,
            now,
            || self.cluster.env.wall(),
        )
    }
}

fn authorization_in(headers: &HeaderMap) -> Option<&str> {
    headers.get(call::AUTHORIZATION)?.to_str().ok()
}

impl<E: Env> Service<E> {
    /// Authorizes a request, runs the method, and forwards the request to the leader at most once.
    async fn handle<M, R>(
        &self,
        request: Request<M>,
        method: &'static str,
        run: impl AsyncFnOnce(&Api<E>, &Call, M) -> Result<R, ApiError>,
    ) -> Result<Response<R>, Status>
    where
        M: Message + Clone,
        R: Message + Default,
    {
        // This is compiled for each method, so all that does not depend on its types is elsewhere.
        let api = &*self.0;
        let (metadata, extensions, message) = request.into_parts();
        let request = Request::from_parts(metadata, extensions, ());
        let (call, span) = api.begin(request, method, message.encoded_len()).await?;

        // The handler consumes the message, which may still have to be forwarded.
        let copy = message.clone();
        let error = match run(api, &call, message).instrument(span.clone()).await {
            Ok(reply) => {
                let mut response = Response::new(reply);
                api.add_backup_header(response.metadata_mut());
                return Ok(response);
            }
            Err(error) => error,
        };

        let encode = || copy.encode_to_vec();
        let forwarded = api.forward_or_reject(&call, method, span, error, &encode);
        let (metadata, reply, extensions) = forwarded.await?.into_parts();
        match R::decode(reply) {
            Ok(reply) => Ok(Response::from_parts(metadata, reply, extensions)),
            Err(_) => Err(Status::internal("cannot decode the leader's response")),
        }
    }
}

/// Returns the leader that an error names, if any.
fn leader_hint(error: &ApiError) -> Option<u64> {
    let id = error.metadata.get(error_metadata::LEADER_ID)?;
    id.parse().ok()
}

/// Maps the status of a forwarded call that never got a response from the leader's handler. Returns
/// `None` for the handler's own errors, which already carry a code. If the leader rejected this
/// node, nothing was done and the client can retry on any member.
fn forwarding_failure(status: &Status) -> Option<(ErrorCode, String)> {
    let details = status.get_error_details();
    let info = details
        .error_info()
        .filter(|info| info.domain == error_domain::CANDOR);
    let code = match (info, status.code()) {
        (Some(info), _) if info.reason == ErrorCode::PeerRefused.as_str() => ErrorCode::NoLeader,
        (None, Code::FailedPrecondition | Code::PermissionDenied) => ErrorCode::NoLeader,
        (None, Code::Unavailable) => ErrorCode::OutcomeUnknown,
        _ => return None,
    };
    Some((code, status.message().to_owned()))
}

/// Decodes a forwarded request, runs its handler and encodes the response.
async fn relay<M, R>(
    call: &Call,
    method: &str,
    message: Bytes,
    run: impl AsyncFnOnce(M) -> Result<R, ApiError>,
) -> Result<Bytes, ApiError>
where
    M: Message + Default,
    R: Message,
{
    call::require_right(&call.principal, rights_for(method))?;
    let message = M::decode(message)
        .map_err(|_| ApiError::field("message", "cannot decode the forwarded request"))?;
    Ok(Bytes::from(run(message).await?.encode_to_vec()))
}
