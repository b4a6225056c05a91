//! Batched gets. A batch shares one response and one checkpoint; each item has its own request id
//! and outcome.

use candor_ledger::digest::sha3_256_each;
use candor_ledger::entry::{SemanticMatch, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::RequestId;
use candor_macros::compiled_once;
use candor_proto::cache_v1 as wire;

use super::{finish_lookup, millis, semantic_to_wire};
use crate::client::Client;
use crate::coalesce::Coalesced;
use crate::error::{Error, VerificationError};
use crate::request::fields::Fields;
use crate::request::options::{GetOptions, WaitFor, acknowledgement};
use crate::response::output::Lookup;
use crate::transport::batch::{ItemOutcome, Plan, Round, check_result_count, to_item_outcome};
use crate::transport::call::CallKind;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;
use crate::transport::pending::PendingGet;
use crate::transport::queue::{ITEMS_MAX, Queues};
use crate::transport::write_cache::with_known_writes;
use crate::verify::lookup;

impl Client {
    /// Looks up several results. Returns the outcomes in the order of `fields`.
    ///
    /// # Errors
    /// Fails before sending anything if a field is invalid. All other errors are reported per item.
    #[compiled_once]
    pub async fn get_batch(
        &self,
        fields: &[&(dyn Fields + Sync)],
        options: GetOptions,
    ) -> Result<Vec<Result<Lookup, Error>>, Error> {
        let inner = &*self.inner;
        let mut concealed = Vec::with_capacity(fields.len());
        let mut semantic_matches = Vec::with_capacity(fields.len());
        for request in fields {
            concealed.push(inner.conceal(request.to_fingerprint_fields()?)?);
            semantic_matches.push(request.semantic_match()?);
        }

        let lookups = Fingerprint::of_each(&concealed)
            .into_iter()
            .zip(semantic_matches);
        let items: Vec<_> = lookups
            .map(|(fingerprint, semantic)| PendingGet::new(inner, fingerprint, semantic))
            .collect();

        let mut outcomes = Vec::new();
        for items in items.chunks(ITEMS_MAX) {
            let plan = inner.plan(CallKind::Read, inner.deadline(options.timeout), items.len());
            outcomes.extend(self.get_chunk(items, options, plan).await);
        }
        Ok(outcomes)
    }

    async fn get_chunk(
        &self,
        items: &[PendingGet],
        options: GetOptions,
        plan: Plan,
    ) -> Vec<Result<Lookup, Error>> {
        let inner = &*self.inner;
        let max_age = options.max_age.unwrap_or(inner.max_age);
        let send = |channel: NodeChannel, round: Round| {
            let to_wire = |(index, id): &(usize, RequestId)| Some(items.get(*index)?.to_wire(*id));
            let message = wire::BatchGetRequest {
                items: round.iter().filter_map(to_wire).collect(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
                max_age_ms: millis(max_age),
            };
            let cached_writes = round
                .iter()
                .filter_map(|(index, _)| items.get(*index)?.cached_write.as_ref());
            let request = with_known_writes(channel.request(message), cached_writes);
            async move { channel.cache().batch_get(request).await }
        };

        let verify = |channel: NodeChannel, round: Round, response: wire::BatchGetResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            check_result_count(&round, response.results.len())?;

            let hashes = value_hashes(&response.results);
            let mut outcomes = Vec::with_capacity(round.len());
            let results = round.into_iter().zip(response.results).zip(hashes);
            for (((index, request_id), result), value_hash) in results {
                let Some(item) = items.get(index) else {
                    continue;
                };
                if let Some(wire::get_result::Outcome::Error(error)) = result.outcome {
                    outcomes.push(ItemOutcome::NotAdmitted(error));
                    continue;
                }

                inner.observe_time(result.recorded.as_ref());
                let context = lookup::LookupContext {
                    context: inner.request_context(&item.subject, request_id),
                    fingerprint: item.fingerprint,
                    semantic: item.semantic.as_ref(),
                    max_age,
                    now: inner.env.now(),
                    cached_write: item.cached_write.as_ref(),
                    value_hash: Some(value_hash),
                };
                let verified = lookup::verify_lookup(&context, result, checkpoint.as_ref())
                    .and_then(|verified| {
                        finish_lookup(inner, item.fingerprint, verified)
                            .map_err(VerificationError::Final)
                    });
                outcomes.push(to_item_outcome(verified)?);
            }
            Ok(outcomes)
        };

        inner.batch(plan, send, verify).await
    }
}

impl Coalesced for PendingGet {
    type Value = Lookup;

    const KIND: CallKind = CallKind::Read;

    fn queues(inner: &Inner) -> &Queues<Self, Lookup> {
        &inner.lookups
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
    }

    async fn send_all(
        client: &Client,
        items: &[Self],
        stage: WaitFor,
        plan: Plan,
    ) -> Vec<Result<Lookup, Error>> {
        let options = GetOptions {
            wait_for: Some(stage),
            ..GetOptions::default()
        };
        client.get_chunk(items, options, plan).await
    }
}

/// Computes the SHA3-256 of each result's value. A result without a value hashes as empty.
fn value_hashes(results: &[wire::GetResult]) -> Vec<[u8; 32]> {
    fn value(result: &wire::GetResult) -> &[u8] {
        match &result.outcome {
            Some(wire::get_result::Outcome::Hit(hit)) => &hit.value,
            _ => &[],
        }
    }

    let values: Vec<_> = results.iter().map(value).collect();
    sha3_256_each(&values)
}

impl PendingGet {
    pub(super) fn new(
        inner: &Inner,
        fingerprint: Fingerprint,
        semantic: Option<SemanticMatch>,
    ) -> Self {
        Self {
            fingerprint,
            semantic: inner.conceal_match(semantic),
            subject: Subject::Fingerprint(fingerprint),
            cached_write: inner.writes.get(fingerprint),
        }
    }

    pub(super) fn to_wire(&self, id: RequestId) -> wire::GetItem {
        wire::GetItem {
            request_id: id.to_string(),
            fingerprint: self.fingerprint.to_string(),
            semantic_match: self.semantic.as_ref().map(semantic_to_wire),
        }
    }
}
