//! Reads many contents under one entry: `candor.record.v1.ReadService`.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use bytes::Bytes;
use candor_ledger::entry::{Body, CONTENTS_MAX, Content, RECORD_LEN_MAX, Subject};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::batch_read::{self, BYTES_MAX, RECORDS_MAX};
use candor_ledger::internal::packing::{Form, KEY_ROLE};
use candor_ledger::internal::piece::DEPTH_MAX;
use candor_ledger::rules::{Operation, ReadContent, StateView as _};
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::record_v1::read_service_server::ReadService;
use candor_proto::record_v1::{
    BatchReadRequest, BatchReadResponse, ReadItem, ReadValue, SearchRequest, SearchResponse,
};

use super::cache::ProofOptions;
use super::call::Call;
use super::convert::parse_entry;
use super::proofs::not_sealed;
use super::{Api, period};
use crate::env::Env;
use crate::error::ApiError;

/// The room for positions in the record of a read.
const POSITIONS_LEN_MAX: usize = RECORD_LEN_MAX - 128;

/// The most that a proof takes beside its line, and a content beside its bytes.
const PROOF_BYTES: usize = 1_400;
const VALUE_BYTES: usize = 24;

/// A record that the caller may read.
struct Readable {
    line: Bytes,
    subject: Subject,
    contents: BTreeMap<String, Content>,
}

/// What a response will disclose. It does not depend on erasures, so a repeated request has the same.
#[derive(Default)]
struct Plan {
    records: BTreeMap<Seq, Option<Readable>>,
    /// The records that need no proof.
    known: BTreeSet<Seq>,
    digests: BTreeMap<(Seq, String), [u8; 32]>,
    positions: BTreeSet<Seq>,
    positions_len: usize,
    bytes: u64,
}

impl<E: Env> Api<E> {
    /// As for a single content, the read has an entry, and a checkpoint covers the records (INV-6,
    /// INV-9).
    async fn batch_read(
        &self,
        call: &Call,
        request: BatchReadRequest,
    ) -> Result<BatchReadResponse, ApiError> {
        let items = &request.items;
        if !(1..=RECORDS_MAX).contains(&items.len())
            || items.iter().any(|item| item.roles.len() > CONTENTS_MAX)
        {
            let message =
                format!("expected 1 to {RECORDS_MAX}, each with at most {CONTENTS_MAX} roles");
            return Err(ApiError::field("items", message));
        }
        self.cluster.require_leader()?;

        let mut plan = Plan::default();
        plan.known.extend(
            items
                .iter()
                .filter(|item| item.is_known)
                .map(|item| Seq(item.seq)),
        );
        let mut answered = 0;
        for item in items {
            if !self.plan_item(call, item, &mut plan).await? {
                break;
            }
            answered += 1;
            tokio::task::coop::consume_budget().await;
        }

        let mut response = BatchReadResponse {
            answered: answered.max(1),
            ..BatchReadResponse::default()
        };
        self.take_erased(call, &mut plan, &mut response)?;
        let Some((newest, operation)) = plan
            .positions
            .last()
            .copied()
            .zip(plan.operation(&request.request_id)?)
        else {
            return Ok(response);
        };
        if !self.wait_for_seal(Some(newest), None, call.deadline).await {
            return Err(not_sealed(newest));
        }

        // A read that fails for a slow archive should leave no entry, so the bytes come first.
        let names = plan
            .digests
            .values()
            .map(|digest| (call.principal.tenant.clone(), *digest));
        let fetch = self.ledger.reader.fetch_values(names.collect(), usize::MAX);
        let values = self.fetch_in_time(call, fetch).await?;
        let mut values: BTreeMap<_, _> = plan.digests.keys().cloned().zip(values).collect();

        let options = ProofOptions::new(0, request.known_size, Acknowledgement::Committed);
        let submitted = self
            .submit(call, &request.request_id, operation, options.stage)
            .await?;
        // No erasure that precedes the entry may be overtaken.
        self.take_erased(call, &mut plan, &mut response)?;
        values.retain(|content, value| value.is_some() && plan.digests.contains_key(content));
        for ((seq, role), value) in values {
            response.values.push(ReadValue {
                seq: seq.0,
                role,
                value: value.map(Bytes::from),
            });
        }

        let base = self.choose_base(TreeSize(request.known_size), &[newest], None)?;
        let (recorded, _) = self.describe_entry(submitted, base.as_ref())?;
        response.recorded = Some(recorded);
        for seq in plan.positions.difference(&plan.known) {
            let line = plan.record(*seq).map(|record| record.line.clone());
            response
                .records
                .push(self.proof(*seq, line, base.as_ref())?);
        }
        response.checkpoint = self.proof_if(true, base, &options)?;
        Ok(response)
    }

    /// Adds an item's contents, their bases and their keys. Returns `false` once the plan is full.
    async fn plan_item(
        &self,
        call: &Call,
        item: &ReadItem,
        plan: &mut Plan,
    ) -> Result<bool, ApiError> {
        for role in &item.roles {
            let mut seq = Seq(item.seq);
            for _ in 0..=DEPTH_MAX {
                if let btree_map::Entry::Vacant(unread) = plan.records.entry(seq) {
                    unread.insert(self.read_record(call, seq).await?);
                }

                let subject = |seq| plan.record(seq).map(|record| &record.subject);
                let form = match plan.content(seq, role) {
                    Some(content) if subject(seq) == subject(Seq(item.seq)) => {
                        Form::parse(&content.media_type).1
                    }
                    _ => break,
                };
                if !plan.add(seq, KEY_ROLE) || !plan.add(seq, role) {
                    return Ok(false);
                }
                match form {
                    Form::Packed(Some(base)) if base < seq => seq = base,
                    _ => break,
                }
            }
        }
        Ok(true)
    }

    async fn read_record(&self, call: &Call, seq: Seq) -> Result<Option<Readable>, ApiError> {
        if !self.ledger.reader.size().covers(seq) {
            return Ok(None);
        }
        let line = self.read_entry(call, seq).await?;
        if self.expiry_of(seq).is_some() {
            return Ok(None);
        }

        let entry = parse_entry(&line)?;
        let is_allowed =
            entry.tenant == call.principal.tenant && period::allows(&call.principal, &entry);
        Ok(match entry.body {
            Body::RecordAdd(add) if is_allowed => Some(Readable {
                line,
                subject: entry.subject,
                contents: add.content,
            }),
            _ => None,
        })
    }

    /// Moves the erased contents from the plan to the response, which has them without bytes.
    fn take_erased(
        &self,
        call: &Call,
        plan: &mut Plan,
        response: &mut BatchReadResponse,
    ) -> Result<(), ApiError> {
        for ((seq, role), digest) in std::mem::take(&mut plan.digests) {
            if self
                .ledger
                .state
                .read()
                .is_erased(&call.principal.tenant, &digest)?
            {
                response.values.push(ReadValue {
                    seq: seq.0,
                    role,
                    value: None,
                });
            } else {
                plan.digests.insert((seq, role), digest);
            }
        }
        Ok(())
    }
}

impl Plan {
    fn record(&self, seq: Seq) -> Option<&Readable> {
        self.records.get(&seq)?.as_ref()
    }

    fn content(&self, seq: Seq, role: &str) -> Option<&Content> {
        self.record(seq)?.contents.get(role)
    }

    /// Returns `false` if the response or its entry has no room for the content.
    fn add(&mut self, seq: Seq, role: &str) -> bool {
        let key = (seq, role.to_owned());
        let Some((record, content)) = self.record(seq).zip(self.content(seq, role)) else {
            return true;
        };
        if self.digests.contains_key(&key) {
            return true;
        }

        let mut overhead = VALUE_BYTES + role.len();
        let mut positions_len = self.positions_len;
        if !self.positions.contains(&seq) {
            // A position splits a distance in two, of which the larger is no longer than it was.
            let previous = self
                .positions
                .range(..seq)
                .next_back()
                .map_or(0, |previous| previous.0);
            let next = self
                .positions
                .range(seq..)
                .next()
                .map_or(u64::MAX, |next| next.0);
            positions_len += (seq.0 - previous).min(next - seq.0).to_string().len() + 1;
            if !self.known.contains(&seq) {
                overhead += PROOF_BYTES + record.line.len();
            }
        }
        let bytes = self.bytes + content.len + u64::try_from(overhead).unwrap_or(BYTES_MAX);
        if bytes > BYTES_MAX || positions_len > POSITIONS_LEN_MAX {
            return false;
        }

        self.digests.insert(key, content.digest);
        self.positions.insert(seq);
        self.positions_len = positions_len;
        self.bytes = bytes;
        true
    }

    /// Returns the operation that records the read, unless nothing is left to disclose.
    fn operation(&self, request_id: &str) -> Result<Option<Operation>, ApiError> {
        let Some(((seq, role), digest)) = self.digests.last_key_value() else {
            return Ok(None);
        };
        let subjects: BTreeSet<_> = self
            .positions
            .iter()
            .filter_map(|seq| Some(&self.record(*seq)?.subject))
            .collect();
        if !batch_read::is_view(request_id) {
            return Ok(Some(batch_read::operation(&self.positions, subjects.len())));
        }

        let [subject] = *Vec::from_iter(subjects) else {
            return Err(ApiError::field(
                "items",
                "the records of a view must have one subject",
            ));
        };
        let read = ReadContent {
            subject: subject.clone(),
            seq: *seq,
            role: role.clone(),
            digest: *digest,
        };
        Ok(Some(Operation::ReadContent(Box::new(read))))
    }
}

methods! {
    impl ReadService in "candor.record.v1", forwarded by forwarded_read;
    search(SearchRequest) -> SearchResponse;
    batch_read(BatchReadRequest) -> BatchReadResponse;
}
