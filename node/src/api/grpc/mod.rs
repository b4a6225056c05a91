//! gRPC: first admission, then one way to the ledger, then proofs.
//!
//! Each method is a plain function on [`Api`] that gets an admitted [`call::Call`] and a message;
//! it does not know whether the client or another node sent them.

mod admission;
mod audit;
mod authorize;
mod backup;
mod cache;
pub mod call;
mod cluster;
mod convert;
mod events;
mod health;
mod lag;
mod pages;
mod past;
mod proofs;
mod records;
mod submission;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::rules::{self, LogState, Outcome};
use candor_proto::audit_v1::{Acknowledgement, Recorded};
use candor_proto::raft_v1::ForwardRequest;
use candor_proto::{error_domain, error_metadata, header};
use prost::Message;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status};
use tonic_types::StatusExt as _;
use tracing::Instrument as _;

// Where errors were before, for programs written then.
pub use crate::error as status;

pub(crate) use self::admission::NewSubjects;
use self::call::Call;
pub(crate) use self::health::TokenFiles;
use self::proofs::Anchor;
use self::submission::Submitted;
use crate::api::access::rights_for;
use crate::api::principal::{Principal, Quota, Right};
use crate::api::rates::Rates;
use crate::api::tokens::Tokens;
use crate::api::trail::Trail;
use crate::cluster::members::Cluster;
use crate::commit::applied::Replica;
use crate::commit::outcome;
use crate::commit::proposer::Readiness;
use crate::config::LimitsSection;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Largest message a client may send: a batch of values as large as one command.
pub const MESSAGE_LEN_MAX: usize = 10 << 20;

/// Methods of this service are about the nodes; some of them say nothing of the ledger, and a
/// removed node goes on answering those.
const OF_NODES: &str = "/candor.cluster.v1.ClusterService/";

/// What the public services share.
pub struct Api<E: Env> {
    /// The node among the others.
    pub cluster: Arc<Cluster<E>>,
    /// The ledger as applied here.
    pub ledger: Replica<E::Disk>,
    /// Who may call.
    pub tokens: Tokens,
    /// Bounds of calls.
    pub limits: LimitsSection,
    /// How fast each principal calls.
    pub(crate) rates: Rates,
    /// What each principal has lately brought into the state.
    pub(crate) new_subjects: NewSubjects,
    /// Denied requests and bulk reads that are not recorded yet.
    pub(crate) trail: Trail,
    /// Whose token files differ from this node's.
    pub(crate) token_files: TokenFiles,
    /// What this node thinks of its clock and disk, and whether it drains.
    pub readiness: Readiness,
    /// When the process started.
    pub started: Instant,
}

/// The gRPC face of [`Api`]; cheap to clone, one per service.
pub struct Service<E: Env>(pub Arc<Api<E>>);

impl<E: Env> Api<E> {
    /// What every reply says of the entry that its request made.
    fn recorded(
        &self,
        submitted: Submitted,
        anchor: Option<&Anchor>,
    ) -> Result<(Recorded, Outcome), ApiError> {
        let Submitted {
            subject,
            outcome,
            seq,
            line,
            ledger_time,
        } = submitted;
        let seq =
            seq.ok_or_else(|| ApiError::new(ErrorCode::Internal, "an outcome without its entry"))?;
        let proof = self.proof(seq, line, anchor)?;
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

    /// Whether what this node holds can be served: not once it was removed, and not before a
    /// restore is finished.
    ///
    /// # Errors
    /// `NO_LEADER`, as for any node that is cut off: another one can answer.
    pub fn need_membership(&self) -> Result<(), ApiError> {
        if self.cluster.is_restoring.load(Ordering::Acquire) {
            let problem = "this node was restored, and is applying later erasures and revocations";
            return Err(ApiError::new(ErrorCode::NoLeader, problem));
        }
        if !self.cluster.own.introductions.is_removed() {
            return Ok(());
        }
        let node = self.cluster.own.node;
        let problem = format!(
            "node {node} was removed from this cluster, and what it holds is out of date: \
             ask another node, and stop this one"
        );
        Err(ApiError::new(ErrorCode::NoLeader, problem))
    }

    fn log(&self) -> Result<LogState, ApiError> {
        rules::log(&*self.ledger.state.read())?.ok_or_else(|| {
            ApiError::new(ErrorCode::NotInitialized, "the cluster has no genesis yet")
        })
    }

    fn value_len_max(&self) -> Result<u64, ApiError> {
        Ok(self.log()?.params.value_len_max)
    }

    fn with_leader(&self, error: ApiError) -> ApiError {
        match leader_of(&error).and_then(|leader| self.cluster.address(leader)) {
            Some((_, client)) => error.with(error_metadata::LEADER_ADDRESS, client),
            None => error,
        }
    }

    /// # Errors
    /// `TOO_LARGE` or `RATE_LIMIT`, where the principal's line in the token file says so.
    fn hold_to_quota(
        &self,
        principal: &Principal,
        len: usize,
        now: Instant,
    ) -> Result<(), ApiError> {
        let Quota { rate, bytes } = principal.quota();
        let actor = &principal.actor;
        if let Some(most) = bytes.filter(|most| u64::try_from(len).is_ok_and(|len| len > *most)) {
            let problem = format!("a request of {len} bytes; `{actor}` may send {most} at most");
            let error = ApiError::new(ErrorCode::TooLarge, problem);
            return Err(error.with(error_metadata::LIMIT, most));
        }
        let Some(rate) = rate else {
            return Ok(());
        };
        self.rates.call(principal, rate, now).map_err(|wait| {
            let problem = format!("`{actor}` may make {rate} calls a second; again in {wait:?}");
            ApiError::new(ErrorCode::RateLimit, problem)
        })
    }

    /// Answers a client's call that another node received and sent here, as leader.
    pub async fn forwarded(
        &self,
        forwarded: ForwardRequest,
        metadata: &MetadataMap,
    ) -> Result<Bytes, Status> {
        let rights = forwarded
            .scopes
            .iter()
            .filter_map(|text| Right::parse(text))
            .collect();
        let left = call::time_to_answer(call::timeout(metadata)?).unwrap_or_default();
        let call = Call {
            principal: Principal::forwarded(forwarded.tenant, forwarded.actor, rights),
            deadline: self.cluster.env.monotonic() + left,
            forwarded: true,
            known_writes: Vec::new(),
        };
        let (method, message) = (forwarded.method.as_str(), forwarded.message);
        let answer = async {
            let answer = match self.forwarded_cache(method, &call, message.clone()).await {
                Some(answer) => answer,
                None => match self.forwarded_record(method, &call, message.clone()).await {
                    Some(answer) => answer,
                    None => self
                        .forwarded_audit(method, &call, message)
                        .await
                        .unwrap_or_else(|| Err(ApiError::field("method", "cannot be sent on"))),
                },
            };
            answer.map_err(|error| {
                self.note_denial(method, Some(&call.principal), &error);
                self.count(error)
            })
        };
        answer.instrument(call.span(method)).await
    }

    /// Has the leader answer a call; returns its reply and its client address.
    async fn send_on(
        &self,
        leader: u64,
        call: &Call,
        method: &str,
        message: Bytes,
    ) -> Result<(Bytes, String), Status> {
        // A leader is heard of before the entry that makes it a member.
        let Some((address, client_address)) = self.cluster.address(leader) else {
            let problem = format!("the address of the leader, node {leader}, is not known yet");
            return Err(self.count(ApiError::new(ErrorCode::NoLeader, problem)));
        };
        let left = call
            .deadline
            .saturating_duration_since(self.cluster.env.monotonic());
        let rights = call.principal.rights();
        let request = ForwardRequest {
            session: Bytes::new(),
            tenant: call.principal.tenant.clone(),
            actor: call.principal.actor.clone(),
            scopes: rights.map(|right| right.as_str().to_owned()).collect(),
            method: method.to_owned(),
            message,
        };
        tracing::debug!(leader, "sent on");
        let forwarded = tokio::select! {
            biased;
            forwarded = self.cluster.peers.forward(leader, &address, request, left) => forwarded,
            // Who led before may be gone, and would be waited for until the deadline.
            Some(_) = self.cluster.other_leader(leader) => {
                Err(Status::unavailable("it did not answer, and leads no more"))
            }
        };
        let reply = forwarded.map_err(|status| match not_answered(&status) {
            Some((code, problem)) => {
                let problem = format!("node {leader}, the leader: {problem}");
                self.count(ApiError::new(code, problem))
            }
            None => status,
        })?;
        Ok((reply, client_address))
    }

    fn count(&self, error: ApiError) -> Status {
        self.note_refusal(&error);
        error.into()
    }

    /// Counts and logs what a caller is refused, over gRPC or HTTP.
    pub fn note_refusal(&self, error: &ApiError) {
        tracing::debug!(code = error.code.as_str(), field = error.field, "refused");
        self.cluster
            .metrics
            .errors
            .get_or_create(&[("code", error.code.as_str())])
            .inc();
    }
}

impl<E: Env> Service<E> {
    /// Admission, the method itself, and at most one hop to the leader.
    async fn answer<M, R>(
        &self,
        request: Request<M>,
        method: &'static str,
        run: impl AsyncFnOnce(&Api<E>, &Call, M) -> Result<R, ApiError>,
    ) -> Result<Response<R>, Status>
    where
        M: Message + Clone,
        R: Message + Default,
    {
        let api = &*self.0;
        let now = api.cluster.env.monotonic();
        let longest = Duration::from_millis(api.limits.deadline_max_ms);
        let caller = request.extensions().get().cloned().unwrap_or_default();
        let header = request.metadata().get(call::AUTHORIZATION);
        let call = api
            .authorize(
                method,
                header.and_then(|header| header.to_str().ok()),
                &caller,
            )
            .and_then(|principal| {
                let rights = rights_for(method);
                Call::admit(request.metadata(), principal, rights, now, longest)
            })
            .map_err(|error| api.count(error))?;
        let span = call.span(method);
        let message = request.into_inner();
        api.hold_to_quota(&call.principal, message.encoded_len(), now)
            .map_err(|error| span.in_scope(|| api.count(error)))?;
        let kept = message.clone();
        let serves = match method.strip_prefix(OF_NODES) {
            Some("get_identity" | "get_status" | "prepare_genesis") => Ok(()),
            _ => api.need_membership(),
        };
        serves.map_err(|error| span.in_scope(|| api.count(error)))?;
        let error = match run(api, &call, message).instrument(span.clone()).await {
            Ok(reply) => return Ok(Response::new(reply)),
            Err(error) => error,
        };
        api.note_denial(method, Some(&call.principal), &error);
        let (Some(leader), ErrorCode::NotLeader, false) =
            (leader_of(&error), error.code, call.forwarded)
        else {
            return Err(span.in_scope(|| api.count(error)));
        };
        let message = Bytes::from(kept.encode_to_vec());
        let sent = api.send_on(leader, &call, method, message);
        let (reply, client_address) = sent.instrument(span).await?;
        let reply =
            R::decode(reply).map_err(|_| Status::internal("the leader's reply is garbled"))?;
        let mut response = Response::new(reply);
        // For a client that would rather ask it without this node between.
        if let Ok(client_address) = client_address.parse() {
            response
                .metadata_mut()
                .insert(header::LEADER, client_address);
        }
        Ok(response)
    }
}

/// Who leads instead, when an error says so.
fn leader_of(error: &ApiError) -> Option<u64> {
    let id = error.metadata.get(error_metadata::LEADER_ID)?;
    id.parse().ok()
}

/// What a call sent on came to when the leader did not answer the call itself: what it answers to
/// that carries a code. Where it refused this node nothing was done, and any member can do it.
fn not_answered(status: &Status) -> Option<(ErrorCode, String)> {
    let details = status.get_error_details();
    let info = details.error_info();
    let info = info.filter(|info| info.domain == error_domain::CANDOR);
    let code = match (info, status.code()) {
        (Some(info), _) if info.reason == ErrorCode::PeerRefused.as_str() => ErrorCode::NoLeader,
        (None, Code::FailedPrecondition | Code::PermissionDenied) => ErrorCode::NoLeader,
        (None, Code::Unavailable) => ErrorCode::OutcomeUnknown,
        _ => return None,
    };
    Some((code, status.message().to_owned()))
}

/// Decodes, answers and encodes a call that another node sent on.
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
    call::need(&call.principal, rights_for(method))?;
    let message = M::decode(message)
        .map_err(|_| ApiError::field("message", "a sent-on call that does not decode"))?;
    Ok(Bytes::from(run(message).await?.encode_to_vec()))
}
