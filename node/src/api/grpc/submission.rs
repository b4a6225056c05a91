//! From what a client asks to what it did: queued here, decided by every node.

use bytes::Bytes;
use candor_ledger::entry::Subject;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::rules::{Item, LogState, Operation, Outcome, Request};
use candor_ledger::time::Micros;
use candor_proto::error_metadata;
use tokio::time::Instant;

use super::call::Call;
use super::convert::At;
use super::{Api, convert};
use crate::api::principal::Principal;
use crate::commit::outcome;
use crate::commit::proposer::Pending;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// One operation on its way.
pub(super) struct Queued {
    at: At,
    subject: Subject,
    /// Nothing was ever recorded of it.
    is_new: bool,
    op: &'static str,
    span: tracing::Span,
    pending: Pending,
}

/// One operation, decided.
#[derive(Clone, Debug)]
pub(super) struct Submitted {
    /// What the entry is about, as it is written there.
    pub(super) subject: String,
    pub(super) outcome: Outcome,
    pub(super) seq: Option<Seq>,
    pub(super) line: Option<Bytes>,
    pub(super) ledger_time: Micros,
}

impl Submitted {
    /// The write whose checkpoint a hit's value has to wait for.
    pub(super) fn write_seq(&self) -> Option<Seq> {
        match &self.outcome {
            Outcome::Hit(hit) => Some(hit.held.write_seq),
            _ => None,
        }
    }
}

impl<E: Env> Api<E> {
    /// Submits one operation and waits, within the deadline, until it is committed and applied.
    pub(super) async fn submit(
        &self,
        call: &Call,
        request_id: &str,
        operation: Operation,
    ) -> Result<Submitted, ApiError> {
        let queued = self.queue(call, &self.log(), request_id, (operation, None), At::Call)?;
        self.decided(call, queued).await
    }

    /// Waits as [`Api::submit`] does for operations that were queued one after the other.
    pub(super) async fn decided_all(
        &self,
        call: &Call,
        queued: Vec<Result<Queued, ApiError>>,
    ) -> Vec<Result<Submitted, ApiError>> {
        let mut decided = Vec::with_capacity(queued.len());
        // In their order, in which they are decided too.
        for queued in queued {
            decided.push(match queued {
                Ok(queued) => self.decided(call, queued).await,
                Err(error) => Err(error),
            });
        }
        decided
    }

    /// Queues an operation with the bytes that lie beside the ledger. The log is read once for many.
    pub(super) fn queue(
        &self,
        call: &Call,
        log: &Result<LogState, ApiError>,
        request_id: &str,
        (operation, value): (Operation, Option<Bytes>),
        at: At,
    ) -> Result<Queued, ApiError> {
        let request_id = RequestId::parse(request_id)
            .map_err(|problem| ApiError::field(format!("{at}request_id"), problem.to_string()))?;
        let Principal { tenant, actor, .. } = &call.principal;
        let request = Request {
            tenant: tenant.clone(),
            actor: actor.clone(),
            request_id,
            operation,
        };
        let log = log.as_ref().map_err(ApiError::clone)?;
        request
            .validate(&log.origin, &log.params)
            .map_err(|refused| {
                ApiError::field(format!("{at}{}", refused.field), refused.problem)
            })?;
        let rules = request.operation.rules();
        if rules > log.rules {
            let problem = format!(
                "needs version {rules} of the ledger's rules, and version {} is in force: \
                 `candor cluster upgrade` changes that",
                log.rules
            );
            return Err(ApiError::field("operation", problem));
        }
        let now = self.cluster.env.monotonic();
        if now >= call.deadline {
            return Err(ApiError::new(
                ErrorCode::DeadlinePassed,
                "the deadline has passed",
            ));
        }
        let subject = request.subject();
        let is_new = self.admit_subject(&call.principal, &subject, now)?;
        let op = convert::operation_name(&request.operation);
        // Of a batch every item is an operation with an id of its own.
        let span = tracing::debug_span!("operation", op, %request_id);
        let pending = self.cluster.proposer.queue(Item::Client(request), value);
        Ok(Queued {
            at,
            subject,
            is_new,
            op,
            span,
            pending: pending.map_err(|error| self.with_leader(error.into()))?,
        })
    }

    async fn decided(&self, call: &Call, queued: Queued) -> Result<Submitted, ApiError> {
        let applied = tokio::time::timeout_at(call.deadline, queued.pending.applied())
            .await
            .map_err(|_| {
                let problem = "the deadline passed while the outcome was awaited";
                ApiError::new(ErrorCode::OutcomeUnknown, problem)
            })?
            .map_err(|error| self.with_leader(error.into()))?;
        if queued.is_new && applied.line.is_some() {
            let now = self.cluster.env.monotonic();
            self.new_subjects.count(&call.principal, now);
        }
        let ledger_time = applied.ledger_time;
        let seq = outcome::entry_of(&applied.outcome);
        let (op, name) = (queued.op, outcome::name(&applied.outcome));
        queued
            .span
            .in_scope(|| tracing::debug!(?seq, outcome = name, "decided"));
        let operations = &self.cluster.metrics.operations;
        operations
            .get_or_create(&[("op", op), ("outcome", name)])
            .inc();
        refuse_unrecorded(&applied.outcome, ledger_time, queued.at)?;
        let line = applied.line.map(|(_, line)| line);
        Ok(Submitted {
            subject: queued.subject.to_string(),
            outcome: applied.outcome,
            seq,
            line,
            ledger_time,
        })
    }

    /// Whether the request is about a subject never seen; refuses it when its principal has brought
    /// too many of those.
    fn admit_subject(
        &self,
        principal: &Principal,
        subject: &Subject,
        now: Instant,
    ) -> Result<bool, ApiError> {
        if self.ledger.state.read().knows(&principal.tenant, subject)? {
            return Ok(false);
        }
        let max = self.limits.subjects_per_hour;
        match self.new_subjects.wait(principal, max, now) {
            None => Ok(true),
            Some(wait) => {
                let seconds = wait.as_secs().saturating_add(1);
                let problem = format!(
                    "`{}` has brought {max} new subjects within the hour, the most it may; \
                     again in {seconds} s",
                    principal.actor
                );
                Err(ApiError::new(ErrorCode::SubjectLimit, problem))
            }
        }
    }
}

/// Outcomes that left no entry are errors to the caller: nothing happened.
fn refuse_unrecorded(outcome: &Outcome, ledger_time: Micros, at: At) -> Result<(), ApiError> {
    let (code, problem) = match outcome {
        Outcome::RequestIdAhead { .. } => (
            ErrorCode::RequestIdAhead,
            "its time is ahead of the ledger's by more than the skew",
        ),
        Outcome::RequestIdReused { .. } => (
            ErrorCode::RequestIdReused,
            "it was used for another request",
        ),
        Outcome::RequestIdStale { .. } => (
            ErrorCode::RequestIdStale,
            "it is older than the ledger remembers",
        ),
        Outcome::Malformed(refused) => {
            return Err(ApiError::field(
                format!("{at}{}", refused.field),
                &*refused.problem,
            ));
        }
        Outcome::NotInitialised => {
            let problem = "the cluster has no genesis yet";
            return Err(ApiError::new(ErrorCode::NotInitialized, problem));
        }
        Outcome::RulesMismatch { .. } => {
            let problem = "the rules changed on the way; try again";
            return Err(ApiError::new(ErrorCode::RulesMismatch, problem));
        }
        _ => return Ok(()),
    };
    let error = ApiError::at(code, format!("{at}request_id"), problem);
    Err(error.with(error_metadata::LEDGER_TIME, ledger_time))
}
