//! Submits a client's operations to the proposer and waits for their outcomes.

use std::collections::BTreeSet;

use bytes::Bytes;
use candor_ledger::entry::Subject;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::internal::{batch_read, issued};
use candor_ledger::rules::{Item, LogState, Operation, Outcome, Request};
use candor_ledger::time::Micros;
use candor_proto::error_metadata;
use tokio::time::Instant;

use super::call::Call;
use super::convert::FieldPrefix;
use super::{Api, convert};
use crate::api::access::BATCH_ADD;
use crate::api::principal::Principal;
use crate::commit::outcome;
use crate::commit::precondition::{Precondition, Refusal};
use crate::commit::proposer::{Pending, WaitsFor};
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// An operation with all that its command needs.
pub(super) struct Submission {
    pub(super) operation: Operation,
    pub(super) value: Option<Bytes>,
    pub(super) precondition: Option<(Precondition, Refusal)>,
}

/// An operation that is waiting for its outcome.
pub(super) struct PendingOperation {
    at: FieldPrefix,
    subject: Subject,
    /// Whether the subject has no entries yet.
    is_new: bool,
    op: &'static str,
    span: tracing::Span,
    pending: Pending,
}

/// An operation that has been applied.
#[derive(Clone, Debug)]
pub(super) struct AppliedOperation {
    /// The entry's subject, in its ledger notation.
    pub(super) subject: String,
    pub(super) outcome: Outcome,
    pub(super) seq: Option<Seq>,
    pub(super) line: Option<Bytes>,
    /// The write entry of a hit, if it had to be fetched from the archive.
    pub(super) write_line: Option<Bytes>,
    pub(super) ledger_time: Micros,
}

impl AppliedOperation {
    /// Returns the write entry of a hit, which must be sealed before the value is served.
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
        waits_for: WaitsFor,
    ) -> Result<AppliedOperation, ApiError> {
        let log = self.log_state();
        let operation = (operation, None);
        let queued = self.queue(
            call,
            &log,
            request_id,
            operation,
            waits_for,
            FieldPrefix::Call,
        )?;
        self.wait_for_outcome(call, queued, &mut BTreeSet::new())
            .await
    }

    /// Waits for the outcomes of several queued operations.
    pub(super) async fn wait_for_outcomes(
        &self,
        call: &Call,
        queued: Vec<Result<PendingOperation, ApiError>>,
    ) -> Vec<Result<AppliedOperation, ApiError>> {
        let mut decided = Vec::with_capacity(queued.len());
        let mut created = BTreeSet::new();
        // Operations are decided in the order in which they were queued.
        for queued in queued {
            decided.push(match queued {
                Ok(queued) => self.wait_for_outcome(call, queued, &mut created).await,
                Err(error) => Err(error),
            });
        }
        decided
    }

    /// Queues an operation with the value to store outside the ledger. The caller passes `log`, so
    /// that a batch reads it only once.
    pub(super) fn queue(
        &self,
        call: &Call,
        log: &Result<LogState, ApiError>,
        request_id: &str,
        (operation, value): (Operation, Option<Bytes>),
        waits_for: WaitsFor,
        at: FieldPrefix,
    ) -> Result<PendingOperation, ApiError> {
        let submission = Submission {
            operation,
            value,
            precondition: None,
        };
        self.queue_submission(call, log, request_id, submission, waits_for, at)
    }

    /// Like [`Self::queue`], for an operation that may have a precondition.
    pub(super) fn queue_submission(
        &self,
        call: &Call,
        log: &Result<LogState, ApiError>,
        request_id: &str,
        submission: Submission,
        waits_for: WaitsFor,
        at: FieldPrefix,
    ) -> Result<PendingOperation, ApiError> {
        let Submission {
            operation,
            value,
            precondition,
        } = submission;
        let request_id = RequestId::parse(request_id)
            .map_err(|cause| ApiError::field(format!("{at}request_id"), cause.to_string()))?;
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
            let message = format!(
                "requires version {rules} of the ledger's rules, but version {} is in \
                     force: run `candor cluster upgrade`",
                log.rules
            );
            return Err(ApiError::field("operation", message));
        }

        // A tenant that may add no data may still read, and answer with a report.
        if !batch_read::is_operation(&request.operation)
            && !issued::is_operation(&request.operation)
        {
            self.validate(&request, log.rules, at)?;
            self.require_quota(&request)?;
        }
        self.require_writable()?;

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

        // Each item of a batch is an operation with its own request ID.
        let span = tracing::debug_span!("operation", op, %request_id);
        let precondition = precondition
            .or_else(|| self.first_use_precondition(call, &request))
            .or_else(|| self.index_precondition(&request, at));
        let pending = match precondition {
            Some(condition) => self.cluster.proposer.enqueue(
                Item::Client(request),
                value,
                Some(condition),
                waits_for,
            ),
            None => self.cluster.queue_request(request, value, waits_for),
        };
        Ok(PendingOperation {
            at,
            subject,
            is_new,
            op,
            span,
            pending: pending.map_err(|error| self.with_leader_address(error.into()))?,
        })
    }

    /// Waits for an outcome. `created` holds the subjects that this call has created, because each
    /// of their operations was queued as new.
    async fn wait_for_outcome(
        &self,
        call: &Call,
        queued: PendingOperation,
        created: &mut BTreeSet<Subject>,
    ) -> Result<AppliedOperation, ApiError> {
        let applied = tokio::time::timeout_at(call.deadline, queued.pending.decided())
            .await
            .map_err(|_| {
                let message = "the deadline passed while waiting for the outcome";
                ApiError::new(ErrorCode::OutcomeUnknown, message)
            })?
            // Only the precondition of a change to the register denies access.
            .inspect_err(|error| self.record_denial(BATCH_ADD, Some(&call.principal), error))
            .map_err(|error| self.with_leader_address(error))?;

        let subject = queued.subject.to_string();
        if queued.is_new && applied.line.is_some() && created.insert(queued.subject) {
            let now = self.cluster.env.monotonic();
            self.new_subjects.count(&call.principal, now);
        }

        let ledger_time = applied.ledger_time;
        let seq = outcome::entry_of(&applied.outcome);
        let op = queued.op;
        let name = outcome::name(&applied.outcome);
        queued
            .span
            .in_scope(|| tracing::debug!(?seq, outcome = name, "decided"));
        let operations = &self.cluster.metrics.operations;
        operations
            .get_or_create(&[("op", op), ("outcome", name)])
            .inc();

        reject_unrecorded(&applied.outcome, ledger_time, queued.at)?;

        let line = applied.line.map(|(_, line)| line);
        let mut submitted = AppliedOperation {
            subject,
            outcome: applied.outcome,
            seq,
            line,
            write_line: None,
            ledger_time,
        };
        self.fetch_archived(call, &mut submitted).await?;
        if let Some(line) = &submitted.line {
            self.wait_for_backup(call, line).await;
        }
        Ok(submitted)
    }

    /// Fetches the archived entries that a response needs: the write of a hit, or the original
    /// entry of a repeated request.
    async fn fetch_archived(
        &self,
        call: &Call,
        submitted: &mut AppliedOperation,
    ) -> Result<(), ApiError> {
        let archived = self.ledger.reader.archived_size();
        if let Some(seq) = submitted.seq.filter(|seq| archived.covers(*seq)) {
            submitted.line = Some(self.read_entry(call, seq).await?);
        }
        if let Some(seq) = submitted.write_seq().filter(|seq| archived.covers(*seq))
            && call.known_writes.binary_search(&seq.0).is_err()
        {
            submitted.write_line = Some(self.read_entry(call, seq).await?);
        }
        Ok(())
    }

    /// Returns whether the subject is new. Rejects a new subject if the principal has reached its
    /// hourly limit.
    fn admit_subject(
        &self,
        principal: &Principal,
        subject: &Subject,
        now: Instant,
    ) -> Result<bool, ApiError> {
        if self
            .ledger
            .state
            .read()
            .has_subject(&principal.tenant, subject)?
        {
            return Ok(false);
        }

        let max = self.limits.subjects_per_hour;
        match self.new_subjects.time_to_wait(principal, max, now) {
            None => Ok(true),
            Some(wait) => {
                let seconds = wait.as_secs().saturating_add(1);
                let message = format!(
                    "`{}` has reached its limit of {max} new subjects per hour: retry in {seconds} s",
                    principal.actor
                );
                Err(ApiError::new(ErrorCode::SubjectLimit, message))
            }
        }
    }
}

/// Turns an outcome that left no entry into an error. Such a request had no effect.
fn reject_unrecorded(
    outcome: &Outcome,
    ledger_time: Micros,
    at: FieldPrefix,
) -> Result<(), ApiError> {
    let (code, message) = match outcome {
        Outcome::RequestIdAhead { .. } => (
            ErrorCode::RequestIdAhead,
            "its timestamp is ahead of ledger time by more than the allowed clock skew",
        ),
        Outcome::RequestIdReused { .. } => (
            ErrorCode::RequestIdReused,
            "already used for a different request",
        ),
        Outcome::RequestIdStale { .. } => (
            ErrorCode::RequestIdStale,
            "older than the ledger's deduplication window",
        ),
        Outcome::Malformed(refused) => {
            return Err(ApiError::field(
                format!("{at}{}", refused.field),
                &*refused.problem,
            ));
        }
        Outcome::NotInitialised => {
            let message = "the cluster has no genesis yet: run `candor cluster init`";
            return Err(ApiError::new(ErrorCode::NotInitialized, message));
        }
        Outcome::RulesMismatch { .. } => {
            let message = "the ledger's rules changed while the request was in flight: retry it";
            return Err(ApiError::new(ErrorCode::RulesMismatch, message));
        }
        _ => return Ok(()),
    };

    let error = ApiError::at(code, format!("{at}request_id"), message);
    Err(error.with(error_metadata::LEDGER_TIME, ledger_time))
}
