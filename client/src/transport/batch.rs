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
use crate::transport::call::{CallKind, RETRY_TIME_MIN};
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

impl Inner {
    /// Sends rounds of calls until every item has an outcome. An item that was not admitted is
    /// resent with the same id, or with a new id if the ledger rejected an id that was sent only
    /// once.
    pub(crate) async fn batch<R, T, SF, VF>(
        &self,
        kind: CallKind,
        deadline: Instant,
        count: usize,
        send: impl Fn(NodeChannel, Round) -> SF + Send + Sync,
        verify: impl Fn(NodeChannel, Round, R) -> VF + Send + Sync,
    ) -> Vec<Result<T, Error>>
    where
        T: Send,
        SF: Future<Output = Result<tonic::Response<R>, tonic::Status>> + Send,
        VF: Future<Output = Result<Vec<ItemOutcome<T>>, VerificationError>> + Send,
    {
        let mut outcomes = BTreeMap::new();
        let mut pending: Round = (0..count)
            .map(|index| (index, self.ids.generate(&self.env)))
            .collect();

        // The items that an attempt may have applied, with the id of that attempt.
        let mut unconfirmed = BTreeMap::new();
        let mut backoff = Backoff::default();
        let mut is_first = true;
        let mut last_message = String::new();
        while !pending.is_empty() {
            let send = &send;
            let verify = &verify;
            let items = &pending;
            let call = self.call(
                kind,
                deadline,
                |channel, _| send(channel, items.clone()),
                |channel, _, response| verify(channel, items.clone(), response),
            );
            let result = match call.await {
                Ok(result) => result,
                Err(mut error) => {
                    add_earlier_cause(&mut error, &last_message);
                    for (index, id) in pending.drain(..) {
                        outcomes.insert(index, Err(for_item(&error, id)));
                    }
                    break;
                }
            };

            let mut retries = Round::new();
            for ((index, id), outcome) in pending.into_iter().zip(result.value) {
                match outcome {
                    ItemOutcome::Done(outcome) => {
                        unconfirmed.remove(&index);
                        outcomes.insert(index, outcome);
                    }
                    ItemOutcome::NotAdmitted(error) => {
                        let effect = ErrorCode::parse(&error.code).map(ErrorCode::effect);
                        let may_be_applied = result.tried_before || effect == Some(Effect::Unknown);
                        let is_unconfirmed = may_be_applied && kind == CallKind::Change;
                        if is_unconfirmed {
                            unconfirmed.insert(index, id);
                        }

                        last_message.clone_from(&error.message);
                        match self.next_id(
                            &result.endpoint,
                            &error,
                            id,
                            is_unconfirmed || !is_first,
                        ) {
                            Ok(id) => retries.push((index, id)),
                            Err(error) => {
                                outcomes.insert(index, Err(error));
                            }
                        }
                    }
                }
            }

            pending = retries;
            is_first = false;

            let wait = backoff.next(&self.env, Duration::ZERO);
            if Instant::now() + wait + RETRY_TIME_MIN >= deadline {
                break;
            }
            if !pending.is_empty() {
                tokio::time::sleep(wait).await;
            }
        }

        for (index, _) in pending {
            let last = last_message.clone();
            outcomes.insert(index, Err(Error::Unavailable { last }));
        }
        for (index, request_id) in unconfirmed {
            if let Some(Err(error)) = outcomes.get_mut(&index) {
                mark_unknown(error, request_id);
            }
        }
        outcomes.into_values().collect()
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
