//! Many gets or sets in one call: one reply, one checkpoint, each item with its own id and outcome.

use std::time::Duration;

use candor_ledger::digest::sha3_256_each;
use candor_ledger::entry::{SemanticMatch, Subject};
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::RequestId;
use candor_proto::cache_v1 as wire;

use super::{millis, semantic_to_wire, set_item, taken};
use crate::client::Client;
use crate::error::{Doubt, Error};
use crate::request::fields::Fields;
use crate::request::item::SetItem;
use crate::request::options::{GetOptions, WaitFor, acknowledgement};
use crate::response::output::Lookup;
use crate::response::recorded::Attested;
use crate::transport::batch::{ItemOutcome, Round, complete, done};
use crate::transport::call::Kind;
use crate::transport::endpoint::Line;
use crate::transport::inner::Inner;
use crate::transport::lookup_queue::GetOne;
use crate::transport::write_cache::knowing;
use crate::verify::{change, lookup};

/// Most items of one call; more are sent in several.
pub(super) const ITEMS_MAX: usize = 256;

/// Output bytes after which a call is closed: one value of 8 MiB still fits beside the others.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// One set of a batch.
struct SetOne {
    item: SetItem,
    subject: Subject,
}

impl Client {
    /// Looks several results up; outcomes in the order of the fields.
    ///
    /// # Errors
    /// When a field is unusable, before anything is sent. Everything else is an item's outcome.
    pub async fn get_batch(
        &self,
        fields: &[&(dyn Fields + Sync)],
        options: GetOptions,
    ) -> Result<Vec<Result<Lookup, Error>>, Error> {
        let inner = &*self.inner;
        let named = |fields: &&(dyn Fields + Sync)| {
            let named = inner.conceal(fields.to_fingerprint_fields()?)?;
            Ok((named, fields.semantic_match()?))
        };
        let named = fields.iter().map(named);
        let (fields, semantic): (Vec<_>, Vec<_>) = named
            .collect::<Result<Vec<_>, FieldError>>()?
            .into_iter()
            .unzip();
        let asked = Fingerprint::of_each(&fields).into_iter().zip(semantic);
        let items: Vec<_> = asked
            .map(|(fingerprint, semantic)| GetOne::new(inner, fingerprint, semantic))
            .collect();
        let mut outcomes = Vec::new();
        for items in items.chunks(ITEMS_MAX) {
            outcomes.extend(self.get_some(items, options).await);
        }
        Ok(outcomes)
    }

    /// Records several outputs; outcomes in the order of the items. An entry that is not sealed when
    /// `timeout` ends is returned without its proof.
    ///
    /// # Errors
    /// When a field is unusable, before anything is sent. Everything else is an item's outcome.
    pub async fn set_batch(
        &self,
        items: Vec<SetItem>,
        wait_for: Option<WaitFor>,
        timeout: Option<Duration>,
    ) -> Result<Vec<Result<Attested, Error>>, Error> {
        let one = |item: SetItem| {
            let item = self.inner.conceal_item(item)?;
            let subject = Subject::Fingerprint(item.fields.fingerprint());
            Ok(SetOne { item, subject })
        };
        let items: Vec<SetOne> = items
            .into_iter()
            .map(one)
            .collect::<Result<_, FieldError>>()?;
        let mut outcomes = Vec::new();
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        for item in items {
            let len = item.item.output.len();
            if !chunk.is_empty() && (chunk.len() == ITEMS_MAX || bytes + len > BYTES_MAX) {
                let full = std::mem::take(&mut chunk);
                outcomes.extend(self.set_some(&full, wait_for, timeout).await);
                bytes = 0;
            }
            bytes += len;
            chunk.push(item);
        }
        outcomes.extend(self.set_some(&chunk, wait_for, timeout).await);
        Ok(outcomes)
    }

    pub(super) async fn get_some(
        &self,
        items: &[GetOne],
        options: GetOptions,
    ) -> Vec<Result<Lookup, Error>> {
        let inner = &*self.inner;
        let max_age = options.max_age.unwrap_or(inner.max_age);
        let send = |line: Line, round: Round| {
            let of_item = |(at, id): &(usize, RequestId)| Some(items.get(*at)?.to_wire(*id));
            let message = wire::BatchGetRequest {
                items: round.iter().filter_map(of_item).collect(),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
                max_age_ms: millis(max_age),
            };
            let held = round
                .iter()
                .filter_map(|(at, _)| items.get(*at)?.held.as_ref());
            let request = knowing(line.request(message), held);
            async move { line.cache().batch_get(request).await }
        };
        let judge = |line: Line, round: Round, reply: wire::BatchGetResponse| async move {
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            complete(&round, reply.results.len())?;
            let hashes = value_hashes(&reply.results);
            let mut outcomes = Vec::with_capacity(round.len());
            let answers = round.into_iter().zip(reply.results).zip(hashes);
            for (((at, request_id), result), value_hash) in answers {
                let Some(item) = items.get(at) else { continue };
                if let Some(wire::get_result::Outcome::Error(error)) = result.outcome {
                    outcomes.push(ItemOutcome::NotAdmitted(error));
                    continue;
                }
                inner.learn_time(result.recorded.as_ref());
                let asked = lookup::LookupAsked {
                    asked: inner.asked(&item.subject, request_id),
                    fingerprint: item.fingerprint,
                    semantic: item.semantic.as_ref(),
                    max_age,
                    now: inner.around.now(),
                    held: item.held.as_ref(),
                    value_hash: Some(value_hash),
                };
                let found = lookup::lookup(&asked, result, under.as_ref());
                let found = found
                    .and_then(|found| taken(inner, item.fingerprint, found).map_err(Doubt::Final));
                outcomes.push(done(found)?);
            }
            Ok(outcomes)
        };
        let deadline = inner.deadline(options.timeout);
        inner
            .batch(Kind::Read, deadline, items.len(), send, judge)
            .await
    }

    async fn set_some(
        &self,
        items: &[SetOne],
        wait_for: Option<WaitFor>,
        timeout: Option<Duration>,
    ) -> Vec<Result<Attested, Error>> {
        let inner = &*self.inner;
        let send = |line: Line, round: Round| {
            let of_item =
                |(at, id): &(usize, RequestId)| Some(set_item(&items.get(*at)?.item, *id));
            let message = wire::BatchSetRequest {
                items: round.iter().filter_map(of_item).collect(),
                wait_for: acknowledgement(wait_for),
                known_size: line.known_size(),
            };
            async move { line.cache().batch_set(line.request(message)).await }
        };
        let judge = |line: Line, round: Round, reply: wire::BatchSetResponse| async move {
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            complete(&round, reply.results.len())?;
            let mut outcomes = Vec::new();
            for ((at, request_id), result) in round.into_iter().zip(reply.results) {
                let Some(one) = items.get(at) else { continue };
                if let Some(wire::set_result::Outcome::Error(error)) = result.outcome {
                    outcomes.push(ItemOutcome::NotAdmitted(error));
                    continue;
                }
                inner.learn_time(result.recorded.as_ref());
                let asked = inner.asked(&one.subject, request_id);
                let set = change::set(&asked, &one.item, &result, under.as_ref());
                outcomes.push(done(set)?);
            }
            Ok(outcomes)
        };
        let deadline = inner.deadline(timeout);
        let outcomes = inner
            .batch(Kind::Change, deadline, items.len(), send, judge)
            .await;
        let mut settled = Vec::new();
        for outcome in outcomes {
            settled.push(match outcome {
                Ok(attested) => super::settled(inner, attested, wait_for, deadline).await,
                Err(error) => Err(error),
            });
        }
        settled
    }
}

/// SHA3-256 of each answer's value; of nothing where none came.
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

impl GetOne {
    pub(super) fn new(
        inner: &Inner,
        fingerprint: Fingerprint,
        semantic: Option<SemanticMatch>,
    ) -> Self {
        Self {
            fingerprint,
            semantic: inner.conceal_match(semantic),
            subject: Subject::Fingerprint(fingerprint),
            held: inner.writes.held(fingerprint),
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
