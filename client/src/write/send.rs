//! Sends records that are prepared, and verifies their entries.

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::RequestId;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::{header, record_v1 as wire};

use crate::client::Client;
use crate::coalesce::Coalesced;
use crate::error::Error;
use crate::proof::unproven::{Unproven, check_equal};
use crate::record::find_content;
use crate::request::options::{ChangeOptions, WaitFor, acknowledgement};
use crate::response::recorded::Recorded;
use crate::transport::batch::{ItemOutcome, Plan, Round, check_result_count, to_item_outcome};
use crate::transport::call::CallKind;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;
use crate::transport::pending::PreparedRecord;
use crate::transport::queue::Queues;
use crate::verify::own_entry::verify_own_entry;
use crate::verify::{tagged, unexpected_operation};
use crate::write::order::Overlap;

impl Client {
    /// Adds one record, together with those of concurrent callers.
    #[compiled_once]
    pub(super) async fn add_single(
        &self,
        record: &PreparedRecord,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let deadline = self.inner.deadline(options.timeout);
        let alone = |id| async move {
            let plan = Plan::alone(CallKind::Change, deadline, id);
            let mut outcomes = self
                .send_records(&[record], options.wait_for, plan, None, None)
                .await;
            outcomes.pop().expect("invariant: each item has an outcome")
        };

        let stage = options.wait_for.unwrap_or(WaitFor::Sealed);
        let recorded = self.coalesce(record, stage, deadline, alone).await?;
        self.inner
            .wait_for_seal(recorded, options.wait_for, deadline)
            .await
    }

    /// Adds records that fit into one call.
    pub(super) async fn add_chunk(
        &self,
        records: &[&PreparedRecord],
        options: ChangeOptions,
        not_after: Option<Micros>,
        overlap: Option<&Overlap<'_>>,
    ) -> Vec<Result<Recorded, Error>> {
        let inner = &*self.inner;
        let deadline = inner.deadline(options.timeout);
        let plan = inner
            .plan(CallKind::Change, deadline, records.len())
            .with_ids(records.iter().map(|record| record.request));
        let outcomes = self.send_records(records, options.wait_for, plan, not_after, overlap);

        let mut settled = Vec::new();
        for outcome in outcomes.await {
            settled.push(match outcome {
                Ok(recorded) => {
                    inner
                        .wait_for_seal(recorded, options.wait_for, deadline)
                        .await
                }
                Err(error) => Err(error),
            });
        }
        settled
    }

    async fn send_records(
        &self,
        records: &[&PreparedRecord],
        stage: Option<WaitFor>,
        plan: Plan,
        not_after: Option<Micros>,
        overlap: Option<&Overlap<'_>>,
    ) -> Vec<Result<Recorded, Error>> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, round: Round| {
            let to_wire =
                |(index, id): &(usize, RequestId)| Some(records.get(*index)?.to_wire(*id));
            let message = wire::BatchAddRequest {
                items: round.iter().filter_map(to_wire).collect(),
                wait_for: acknowledgement(stage),
                known_size: channel.known_size(),
            };
            let mut request = channel.request(message);
            if let Some(time) = not_after {
                let time = time
                    .to_string()
                    .parse()
                    .expect("invariant: a time is ASCII");
                request.metadata_mut().insert(header::NOT_AFTER, time);
            }
            if let Some(overlap) = overlap {
                overlap.before_attempt(&round, request.metadata_mut());
            }
            async move { channel.records().batch_add(request).await }
        };

        let verify = |channel: NodeChannel, round: Round, response: wire::BatchAddResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            check_result_count(&round, response.results.len())?;

            let mut outcomes = Vec::new();
            for ((index, request_id), result) in round.into_iter().zip(response.results) {
                let Some(pending) = records.get(index) else {
                    continue;
                };
                if let Some(error) = result.error {
                    outcomes.push(ItemOutcome::NotAdmitted(error));
                    continue;
                }

                inner.observe_time(result.recorded.as_ref());
                let context = inner.request_context(&pending.record.subject, request_id);
                let recorded =
                    verify_own_entry(&context, result.recorded.as_ref(), checkpoint.as_ref())
                        .and_then(|recorded| {
                            pending.check(&recorded.entry)?;
                            Ok(recorded)
                        });
                outcomes.push(to_item_outcome(recorded)?);
            }
            Ok(outcomes)
        };

        inner.batch(plan, send, verify).await
    }
}

impl Coalesced for PreparedRecord {
    type Value = Recorded;

    const KIND: CallKind = CallKind::Change;

    fn queues(inner: &Inner) -> &Queues<Self, Recorded> {
        &inner.records
    }

    fn bytes(&self) -> usize {
        self.len
    }

    fn request(&self) -> Option<RequestId> {
        self.request
    }

    async fn send_all(
        client: &Client,
        items: &[Self],
        stage: WaitFor,
        plan: Plan,
    ) -> Vec<Result<Recorded, Error>> {
        let records = Vec::from_iter(items);
        client
            .send_records(&records, Some(stage), plan, None, None)
            .await
    }
}

impl PreparedRecord {
    fn to_wire(&self, id: RequestId) -> wire::RecordItem {
        let record = &self.record;
        let contents = record.contents.iter().map(|content| wire::Content {
            role: content.role.clone(),
            media_type: content.media_type.clone(),
            value: content.value.clone(),
        });
        wire::RecordItem {
            request_id: id.to_string(),
            subject: record.subject.to_string(),
            kind: record.kind.clone(),
            schema: record.schema.clone(),
            record: self.text.clone(),
            contents: contents.collect(),
        }
    }

    /// Checks that the entry matches the record that was sent.
    fn check(&self, entry: &Entry) -> Result<(), Unproven> {
        let Body::RecordAdd(actual) = &entry.body else {
            return Err(unexpected_operation("record.add", entry));
        };

        let sent = &self.record;
        check_equal("the kind", &sent.kind, &actual.kind)?;
        check_equal("the schema", &sent.schema, &actual.schema)?;
        if actual.record != sent.record {
            check_equal("the record", &self.text, &actual.record.to_text())?;
        }

        check_equal("the contents", sent.contents.len(), actual.content.len())?;
        for content in &sent.contents {
            let stored = find_content(entry, &content.role)?;
            let digest = sha3_256(&content.value);
            check_equal("the content", tagged(&digest), tagged(&stored.digest))?;
        }
        Ok(())
    }
}
