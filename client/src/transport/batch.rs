//! Batch calls. Each item has its own request id and outcome, and is resent until it has an
//! outcome.

use std::collections::BTreeMap;
use std::time::Duration;

use candor_ledger::ids::RequestId;
use candor_ledger::time::Micros;
use candor_proto::audit_v1::ItemError;
use candor_proto::{Effect, ErrorCode, error_metadata};
use tokio::time::Instant;

use crate::error::{Error, VerificationError};
use crate::proof::unproven::Unproven;
use crate::transport::call::{CallKind, CallResult, RETRY_TIME_MIN, TrackedId};
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;
use crate::transport::retry::Backoff;

/// The outcome of one item in one response.
pub(crate) enum ItemOutcome<T> {
    Done(Result<T, Error>),
    NotAdmitted(ItemError),
}

/// The items sent in one round: each item's position in the batch and its request id.
pub(crate) type Round = Vec<(usize, RequestId)>;

/// How the items of a batch are sent.
pub(crate) struct Plan {
    kind: CallKind,
    deadline: Instant,
    ids: Vec<TrackedId>,
    /// Whether an item that was not admitted is sent again.
    resends: bool,
}

impl Plan {
    /// For one item, which may have been part of a shared call.
    pub(crate) fn alone(kind: CallKind, deadline: Instant, id: TrackedId) -> Self {
        Self {
            kind,
            deadline,
            ids: vec![id],
            resends: true,
        }
    }

    /// Replaces the new IDs of those items that must have a certain one.
    pub(crate) fn with_ids(mut self, ids: impl Iterator<Item = Option<RequestId>>) -> Self {
        for (tracked, id) in self.ids.iter_mut().zip(ids) {
            tracked.id = id.unwrap_or(tracked.id);
        }
        self
    }

    /// For the items of several callers, each of which resends its own.
    pub(crate) fn shared(
        kind: CallKind,
        deadline: Instant,
        ids: impl Iterator<Item = RequestId>,
    ) -> Self {
        let unsent = |id| TrackedId {
            id,
            may_have_applied: false,
        };
        Self {
            kind,
            deadline,
            ids: ids.map(unsent).collect(),
            resends: false,
        }
    }
}

impl Inner {
    /// Returns the plan for one caller's items.
    pub(crate) fn plan(&self, kind: CallKind, deadline: Instant, count: usize) -> Plan {
        Plan {
            kind,
            deadline,
            ids: (0..count).map(|_| self.new_id()).collect(),
            resends: true,
        }
    }

    /// Sends rounds of calls until every item has an outcome. An item that was not admitted is
    /// resent with the same id, or with a new id if the ledger rejected an id that was sent only
    /// once.
    pub(crate) async fn batch<R, T, SF, VF>(
        &self,
        plan: Plan,
        send: impl Fn(NodeChannel, Round) -> SF + Send + Sync,
        verify: impl Fn(NodeChannel, Round, R) -> VF + Send + Sync,
    ) -> Vec<Result<T, Error>>
    where
        T: Send,
        SF: Future<Output = Result<tonic::Response<R>, tonic::Status>> + Send,
        VF: Future<Output = Result<Vec<ItemOutcome<T>>, VerificationError>> + Send,
    {
        let mut progress = Progress::new(&plan);
        let mut backoff = Backoff::default();
        while !progress.pending.is_empty() {
            let items = &progress.pending;
            let call = self.call(
                plan.kind,
                plan.deadline,
                |channel, _| send(channel, items.clone()),
                |channel, _, response| verify(channel, items.clone(), response),
            );

            let pending_before = items.len();
            match call.await {
                Ok(result) => progress.record(self, plan.kind, result),
                Err(error) => progress.fail(error),
            }

            // A node that has settled some items is ready for the rest.
            let wait = if progress.pending.len() < pending_before {
                Duration::ZERO
            } else {
                backoff.next(&self.env, Duration::ZERO)
            };
            if !plan.resends || Instant::now() + wait + RETRY_TIME_MIN >= plan.deadline {
                break;
            }
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
        }
        progress.into_outcomes()
    }

    /// Returns the id with which to resend an item that was not admitted.
    ///
    /// # Errors
    /// Fails if the item must not be resent.
    fn next_id(
        &self,
        endpoint: &str,
        error: &ItemError,
        id: RequestId,
        tried_before: bool,
    ) -> Result<RequestId, Error> {
        let code = ErrorCode::parse(&error.code);
        let time = error.metadata.get(error_metadata::LEDGER_TIME);
        if let Some(time) = time.and_then(|time| Micros::parse(time).ok()) {
            self.ids.learn(time, self.env.now());
        }

        match code {
            Some(ErrorCode::RequestIdAhead | ErrorCode::RequestIdStale) if !tried_before => {
                Ok(self.ids.generate(&self.env))
            }
            Some(ErrorCode::RequestIdStale) => Err(Error::OutcomeUnknown {
                request_id: id,
                last: error.message.clone(),
            }),
            Some(code) if code.is_retriable() || code == ErrorCode::RequestIdAhead => Ok(id),
            _ => Err(Error::Rejected {
                code: error.code.clone(),
                message: error.message.clone(),
                field: if error.field.is_empty() {
                    None
                } else {
                    Some(error.field.clone())
                },
                endpoint: match self.env.local_ledger() {
                    Some(_) => String::new(),
                    None => endpoint.to_owned(),
                },
            }),
        }
    }
}

/// The items of a batch between two rounds.
struct Progress<T> {
    pending: Round,
    outcomes: BTreeMap<usize, Result<T, Error>>,
    /// The items that an attempt may have applied, with the id of that attempt.
    unconfirmed: BTreeMap<usize, RequestId>,
    is_first_round: bool,
    last_message: String,
}

impl<T> Progress<T> {
    fn new(plan: &Plan) -> Self {
        let items = || plan.ids.iter().enumerate();
        let with_id = |(index, tracked): (usize, &TrackedId)| (index, tracked.id);
        let unconfirmed = items().filter(|(_, tracked)| tracked.may_have_applied);
        Self {
            pending: items().map(with_id).collect(),
            outcomes: BTreeMap::new(),
            unconfirmed: unconfirmed.map(with_id).collect(),
            is_first_round: true,
            last_message: String::new(),
        }
    }

    fn record(&mut self, inner: &Inner, kind: CallKind, result: CallResult<Vec<ItemOutcome<T>>>) {
        let round = std::mem::take(&mut self.pending);
        for ((index, id), outcome) in round.into_iter().zip(result.value) {
            let error = match outcome {
                ItemOutcome::Done(outcome) => {
                    self.unconfirmed.remove(&index);
                    self.outcomes.insert(index, outcome);
                    continue;
                }
                ItemOutcome::NotAdmitted(error) => error,
            };

            let effect = ErrorCode::parse(&error.code).map(ErrorCode::effect);
            let may_be_applied = result.tried_before || effect == Some(Effect::Unknown);
            if may_be_applied && kind == CallKind::Change {
                self.unconfirmed.insert(index, id);
            }

            self.last_message.clone_from(&error.message);
            let tried_before = self.unconfirmed.contains_key(&index) || !self.is_first_round;
            match inner.next_id(&result.endpoint, &error, id, tried_before) {
                Ok(id) => self.pending.push((index, id)),
                Err(error) => drop(self.outcomes.insert(index, Err(error))),
            }
        }
        self.is_first_round = false;
    }

    fn fail(&mut self, mut error: Error) {
        add_earlier_cause(&mut error, &self.last_message);
        for (index, id) in self.pending.drain(..) {
            self.outcomes.insert(index, Err(for_item(&error, id)));
        }
    }

    fn into_outcomes(mut self) -> Vec<Result<T, Error>> {
        for (index, _) in self.pending {
            let last = self.last_message.clone();
            self.outcomes
                .insert(index, Err(Error::Unavailable { last }));
        }
        for (index, request_id) in self.unconfirmed {
            if let Some(Err(error)) = self.outcomes.get_mut(&index) {
                mark_unknown(error, request_id);
            }
        }
        self.outcomes.into_values().collect()
    }
}

/// Checks that a response has a result for every item.
pub(crate) fn check_result_count(round: &Round, results: usize) -> Result<(), Unproven> {
    if round.len() == results {
        Ok(())
    } else {
        Err(Unproven::differs(
            "the number of results",
            round.len(),
            results,
        ))
    }
}

/// Turns an error that concerns one item into that item's outcome. Other errors reject the entire
/// response.
pub(crate) fn to_item_outcome<T>(
    verified: Result<T, VerificationError>,
) -> Result<ItemOutcome<T>, VerificationError> {
    match verified {
        Ok(value) => Ok(ItemOutcome::Done(Ok(value))),
        Err(VerificationError::Final(error)) => Ok(ItemOutcome::Done(Err(error))),
        Err(VerificationError::Withheld { write_seq }) => {
            Ok(ItemOutcome::Done(Err(Error::Withheld { write_seq })))
        }
        Err(error) => Err(error),
    }
}

/// Appends the message of an earlier round. The deadline may have cut the last round short, which
/// would hide the cause.
fn add_earlier_cause(error: &mut Error, earlier: &str) {
    if let Error::OutcomeUnknown { last, .. } | Error::Unavailable { last } = error
        && !earlier.is_empty()
    {
        *last = format!("{last}; before that: {earlier}");
    }
}

/// Replaces an error that would tell the caller that nothing was applied.
fn mark_unknown(error: &mut Error, request_id: RequestId) {
    if !matches!(error, Error::OutcomeUnknown { .. } | Error::Misbehaviour(_)) {
        let last = error.to_string();
        *error = Error::OutcomeUnknown { request_id, last };
    }
}

/// Converts the error of an entire call into the error of one item.
fn for_item(error: &Error, id: RequestId) -> Error {
    match error {
        Error::OutcomeUnknown { last, .. } => Error::OutcomeUnknown {
            request_id: id,
            last: last.clone(),
        },
        other => other.clone(),
    }
}
