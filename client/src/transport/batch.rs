//! Calls about many things at once: each with its own id and outcome, in rounds until all have one.

use std::collections::BTreeMap;
use std::time::Duration;

use candor_ledger::ids::RequestId;
use candor_ledger::time::Micros;
use candor_proto::audit_v1::ItemError;
use candor_proto::{ErrorCode, error_metadata};
use tokio::time::Instant;

use crate::error::{Doubt, Error};
use crate::proof::unproven::Unproven;
use crate::transport::call::{Kind, RETRY_LEAST};
use crate::transport::endpoint::Line;
use crate::transport::inner::Inner;
use crate::transport::retry::Backoff;

/// What became of one item in one reply.
pub(crate) enum ItemOutcome<T> {
    Done(Result<T, Error>),
    NotAdmitted(ItemError),
}

/// Items of a round, by position, under their ids.
pub(crate) type Round = Vec<(usize, RequestId)>;

impl Inner {
    /// Rounds of calls until every item has its outcome. Items that were not admitted go into the
    /// next round under the same id, or under a new one where the ledger refused an id that was
    /// sent only once.
    pub(crate) async fn batch<R, T, SF, JF>(
        &self,
        kind: Kind,
        deadline: Instant,
        count: usize,
        send: impl Fn(Line, Round) -> SF + Send + Sync,
        judge: impl Fn(Line, Round, R) -> JF + Send + Sync,
    ) -> Vec<Result<T, Error>>
    where
        T: Send,
        SF: Future<Output = Result<tonic::Response<R>, tonic::Status>> + Send,
        JF: Future<Output = Result<Vec<ItemOutcome<T>>, Doubt>> + Send,
    {
        let mut done = BTreeMap::new();
        let mut pending: Round = (0..count)
            .map(|at| (at, self.ids.mint(&self.around)))
            .collect();
        let mut backoff = Backoff::default();
        let (mut is_first, mut last) = (true, String::new());
        while !pending.is_empty() {
            let (send, judge, items) = (&send, &judge, &pending);
            let called = self.call(
                kind,
                deadline,
                |line, _| send(line, items.clone()),
                |line, _, reply| judge(line, items.clone(), reply),
            );
            let answer = match called.await {
                Ok(answer) => answer,
                Err(error) => {
                    let each = pending
                        .iter()
                        .map(|(at, id)| (*at, Err(for_item(&error, *id))));
                    done.extend(each);
                    pending.clear();
                    break;
                }
            };
            let mut again = Round::new();
            for ((at, id), outcome) in pending.into_iter().zip(answer.answer) {
                match outcome {
                    ItemOutcome::Done(outcome) => {
                        done.insert(at, outcome);
                    }
                    ItemOutcome::NotAdmitted(error) => {
                        let unknown = answer.tried_before && kind == Kind::Change;
                        last.clone_from(&error.message);
                        match self.next_id(&error, id, unknown || !is_first) {
                            Ok(id) => again.push((at, id)),
                            Err(error) => {
                                done.insert(at, Err(error));
                            }
                        }
                    }
                }
            }
            (pending, is_first) = (again, false);
            let wait = backoff.next(&self.around, Duration::ZERO);
            if Instant::now() + wait + RETRY_LEAST >= deadline {
                break;
            }
            if !pending.is_empty() {
                tokio::time::sleep(wait).await;
            }
        }
        let left = pending
            .into_iter()
            .map(|(at, _)| (at, Err(Error::Unavailable { last: last.clone() })));
        done.extend(left);
        done.into_values().collect()
    }

    /// The id under which an item that was not admitted is sent again.
    ///
    /// # Errors
    /// When it is not sent again.
    fn next_id(
        &self,
        error: &ItemError,
        id: RequestId,
        tried_before: bool,
    ) -> Result<RequestId, Error> {
        let code = ErrorCode::parse(&error.code);
        let time = error.metadata.get(error_metadata::LEDGER_TIME);
        if let Some(time) = time.and_then(|time| Micros::parse(time).ok()) {
            self.ids.learn(time, self.around.now());
        }
        match code {
            Some(ErrorCode::RequestIdAhead | ErrorCode::RequestIdStale) if !tried_before => {
                Ok(self.ids.mint(&self.around))
            }
            Some(ErrorCode::RequestIdStale) => Err(Error::OutcomeUnknown {
                request_id: id,
                last: error.message.clone(),
            }),
            Some(code) if code.is_retriable() || code == ErrorCode::RequestIdAhead => Ok(id),
            _ => Err(Error::Rejected {
                code: error.code.clone(),
                message: error.message.clone(),
                field: Some(error.field.clone()).filter(|field| !field.is_empty()),
                endpoint: "the batch".to_owned(),
            }),
        }
    }
}

/// A reply must have an outcome for every item.
pub(crate) fn complete(round: &Round, results: usize) -> Result<(), Unproven> {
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

/// What concerns one item is its outcome; what concerns the answer as a whole is a doubt.
pub(crate) fn done<T>(judged: Result<T, Doubt>) -> Result<ItemOutcome<T>, Doubt> {
    match judged {
        Ok(answer) => Ok(ItemOutcome::Done(Ok(answer))),
        Err(Doubt::Final(error)) => Ok(ItemOutcome::Done(Err(error))),
        Err(Doubt::Withheld { write_seq }) => {
            Ok(ItemOutcome::Done(Err(Error::Withheld { write_seq })))
        }
        Err(doubt) => Err(doubt),
    }
}

/// The error of a whole call, as one item's.
fn for_item(error: &Error, id: RequestId) -> Error {
    match error {
        Error::OutcomeUnknown { last, .. } => Error::OutcomeUnknown {
            request_id: id,
            last: last.clone(),
        },
        other => other.clone(),
    }
}
