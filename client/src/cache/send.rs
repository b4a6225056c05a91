//! Sends outputs that are prepared, and verifies the node's response.

use std::slice;

use candor_ledger::ids::RequestId;
use candor_macros::compiled_once;
use candor_proto::cache_v1 as wire;
use candor_proto::cache_v1::store_result::Outcome;
use tokio::time::Instant;

use super::convert::set_item;
use crate::client::Client;
use crate::coalesce::Coalesced;
use crate::error::Error;
use crate::proof::unproven::Unproven;
use crate::request::options::{WaitFor, acknowledgement};
use crate::transport::batch::{ItemOutcome, Plan, Round, check_result_count, to_item_outcome};
use crate::transport::call::{CallKind, TrackedId};
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;
use crate::transport::pending::{PendingSet, Stored};
use crate::transport::queue::Queues;
use crate::verify::change;

/// The bytes that an alias adds to a request.
pub(super) const ALIAS_BYTES: usize = 170;

/// The stage that stores wait for, and until when.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) stage: Option<WaitFor>,
    pub(super) deadline: Instant,
    /// Whether the caller has passed one output, and not a batch.
    pub(super) is_single: bool,
}

impl Client {
    pub(super) async fn send_sets(
        &self,
        sets: &[PendingSet],
        wait: Wait,
    ) -> Vec<Result<Stored, Error>> {
        if let [set] = sets
            && wait.is_single
        {
            return vec![self.send_single(set, wait).await];
        }

        let plan = self.inner.plan(CallKind::Change, wait.deadline, sets.len());
        self.send_batch(sets, wait.stage, plan).await
    }

    /// Sends one output, together with those of concurrent callers.
    #[compiled_once]
    pub(super) async fn send_single(&self, set: &PendingSet, wait: Wait) -> Result<Stored, Error> {
        let stage = wait.stage.unwrap_or(WaitFor::Sealed);
        let alone = |id| self.send_alone(set, wait, id);
        self.coalesce(set, stage, wait.deadline, alone).await
    }

    async fn send_alone(
        &self,
        set: &PendingSet,
        wait: Wait,
        id: TrackedId,
    ) -> Result<Stored, Error> {
        if set.is_conditional {
            let plan = Plan::alone(CallKind::Change, wait.deadline, id);
            let mut outcomes = self
                .send_batch(slice::from_ref(set), wait.stage, plan)
                .await;
            return outcomes.pop().expect("invariant: each item has an outcome");
        }

        let inner = &*self.inner;
        let send = |channel: NodeChannel, id: RequestId| {
            let message = wire::SetRequest {
                item: Some(set_item(&set.item, id)),
                wait_for: acknowledgement(wait.stage),
                known_size: channel.known_size(),
            };
            async move { channel.cache().set(channel.request(message)).await }
        };

        let verify = |channel: NodeChannel, request_id: RequestId, response: wire::SetResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let result = response.result.ok_or(Unproven::Missing("a result"))?;
            inner.observe_time(result.recorded.as_ref());
            let context = inner.request_context(&set.subject, request_id);
            change::verify_set(&context, &set.item, &result, checkpoint.as_ref())
        };

        let call = inner.call_with(id, CallKind::Change, wait.deadline, send, verify);
        Ok(Stored::Written(Box::new(call.await?.value), Vec::new()))
    }

    #[compiled_once]
    async fn send_batch(
        &self,
        sets: &[PendingSet],
        stage: Option<WaitFor>,
        plan: Plan,
    ) -> Vec<Result<Stored, Error>> {
        let inner = &*self.inner;
        let is_conditional = sets.iter().any(|set| set.is_conditional);
        let send = |channel: NodeChannel, round: Round| {
            let to_wire = |(index, id): &(usize, RequestId)| Some(sets.get(*index)?.to_wire(*id));
            let message = wire::StoreRequest {
                items: round.iter().filter_map(to_wire).collect(),
                wait_for: acknowledgement(stage),
                known_size: channel.known_size(),
            };
            async move {
                if is_conditional {
                    channel.results().store(channel.request(message)).await
                } else {
                    batch_set(&channel, message).await
                }
            }
        };

        let verify = |channel: NodeChannel, round: Round, response: wire::StoreResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            check_result_count(&round, response.results.len())?;

            let mut outcomes = Vec::new();
            for ((index, request_id), result) in round.into_iter().zip(response.results) {
                let Some(set) = sets.get(index) else {
                    continue;
                };
                let known = result.known_aliases;
                let result = match result.outcome.ok_or(Unproven::Missing("an outcome"))? {
                    Outcome::Set(result) => result,
                    Outcome::Alias(found) if set.is_conditional => {
                        outcomes.push(ItemOutcome::Done(Ok(Stored::Alias(found))));
                        continue;
                    }
                    Outcome::Alias(_) => return Err(Unproven::Missing("a result").into()),
                };
                if let Some(wire::set_result::Outcome::Error(error)) = result.outcome {
                    outcomes.push(ItemOutcome::NotAdmitted(error));
                    continue;
                }

                inner.observe_time(result.recorded.as_ref());
                let context = inner.request_context(&set.subject, request_id);
                let written = change::verify_set(&context, &set.item, &result, checkpoint.as_ref());
                let stored = written.map(|written| Stored::Written(Box::new(written), known));
                outcomes.push(to_item_outcome(stored)?);
            }
            Ok(outcomes)
        };

        inner.batch(plan, send, verify).await
    }
}

impl PendingSet {
    fn to_wire(&self, id: RequestId) -> wire::StoreItem {
        wire::StoreItem {
            item: Some(set_item(&self.item, id)),
            replace: self.is_conditional && self.item.is_refresh,
            aliases: self.aliases.clone(),
        }
    }
}

impl Coalesced for PendingSet {
    type Value = Stored;

    const KIND: CallKind = CallKind::Change;

    fn queues(inner: &Inner) -> &Queues<Self, Stored> {
        &inner.sets
    }

    fn bytes(&self) -> usize {
        self.item.output.len() + self.aliases.len() * ALIAS_BYTES
    }

    async fn send_all(
        client: &Client,
        items: &[Self],
        stage: WaitFor,
        plan: Plan,
    ) -> Vec<Result<Stored, Error>> {
        client.send_batch(items, Some(stage), plan).await
    }
}

/// Sends items without conditions by the call that nodes of every version have.
async fn batch_set(
    channel: &NodeChannel,
    request: wire::StoreRequest,
) -> Result<tonic::Response<wire::StoreResponse>, tonic::Status> {
    let items = request.items.into_iter().filter_map(|item| item.item);
    let request = channel.request(wire::BatchSetRequest {
        items: items.collect(),
        wait_for: request.wait_for,
        known_size: request.known_size,
    });

    let to_result = |result| wire::StoreResult {
        outcome: Some(Outcome::Set(result)),
        known_aliases: Vec::new(),
    };
    let response = channel.cache().batch_set(request).await?;
    Ok(response.map(|response| wire::StoreResponse {
        results: response.results.into_iter().map(to_result).collect(),
        checkpoint: response.checkpoint,
    }))
}
