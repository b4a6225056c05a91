//! `candor.record.v1`: adding and finding records, and reading and erasing their contents.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use candor_ledger::canonical::{self, Value};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{self, Body, Entry};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{
    AddRecord, EraseValue, HoldAction, Index, Key, Operation, Prefix, ReadContent, erasure_request,
    model_name, names,
};
use candor_ledger::time::Micros;
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::error_metadata;
use candor_proto::record_v1::record_service_server::RecordService;
use candor_proto::record_v1::{
    AddResult, BatchAddRequest, BatchAddResponse, Content, EraseRequest, EraseResponse,
    FindRequest, FindResponse, ReadContentRequest, ReadContentResponse, RecordItem,
};

use super::cache::{ProofOptions, batch_size, is_proved, item_error, require_local_leader};
use super::call::Call;
use super::convert::At;
use super::pages::{page_size, page_token};
use super::{Api, convert};
use crate::api::access::BATCH_ADD;
use crate::api::principal::Right;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

const PAGE_MAX: u32 = 1_000;
const PAGE_DEFAULT: u32 = 100;
/// Maximum age at which the client's known checkpoint is reused. A new one costs the client three
/// signature checks.
const RECENT_US: u64 = 1_000_000;
/// Maximum size of the entries in a page.
const PAGE_BYTES_MAX: usize = 2 << 20;
/// Maximum number of entries scanned for one page when the search has several filters.
const SCAN_MAX: usize = 10_000;
/// Number of entries read from the index while the state is locked.
const INDEX_BATCH: usize = 256;
/// Size of the first index read. Most names have few entries.
const INDEX_BATCH_FIRST: usize = 16;

impl<E: Env> Api<E> {
    pub(super) async fn batch_add(
        &self,
        call: &Call,
        request: BatchAddRequest,
    ) -> Result<BatchAddResponse, ApiError> {
        batch_size(request.items.len())?;
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            0,
            Acknowledgement::Sealed,
        );
        let items = request.items.into_iter().enumerate();
        let (log, len_max) = (self.log(), self.value_len_max());
        let queued = items.map(|(number, item)| {
            let at = At::Items(number);
            let request_id = item.request_id.clone();
            let prepared = record(item, len_max.clone()?, at)?;
            self.authorize_kind(call, &prepared.0)?;
            self.authorize_record(call, &prepared.0)?;
            self.queue(call, &log, &request_id, prepared, at)
        });
        let decided = self.wait_for_outcomes(call, queued.collect()).await;
        let anchor = self.sealed_anchor(call, &options, &decided).await?;
        let mut proved = false;
        let results: Vec<_> = decided
            .into_iter()
            .map(|submitted| {
                let (recorded, _) = self.recorded(submitted?, anchor.as_ref())?;
                proved |= is_proved(&recorded);
                Ok(recorded)
            })
            .collect();
        require_local_leader(&results)?;
        let results = results.into_iter().map(|result| match result {
            Ok(recorded) => AddResult {
                recorded: Some(recorded),
                error: None,
            },
            Err(error) => AddResult {
                recorded: None,
                error: Some(item_error(error)),
            },
        });
        Ok(BatchAddResponse {
            results: results.collect(),
            checkpoint: self.proof_if(proved, anchor, &options)?,
        })
    }

    /// Requires `write` for a record that lifts a legal hold or requests an erasure, because both
    /// lead to erasure.
    fn authorize_record(&self, call: &Call, operation: &Operation) -> Result<(), ApiError> {
        let message = match operation {
            _ if call.principal.may(Right::Write) => return Ok(()),
            Operation::AddRecord(add)
                if HoldAction::of(&add.kind, add.record.get("action"))
                    == Some(HoldAction::Lift) =>
            {
                "lifting a legal hold requires the right `write`"
            }
            Operation::AddRecord(add) if erasure_request::is_request(&add.subject, &add.kind) => {
                "requesting an erasure requires the right `write`"
            }
            _ => return Ok(()),
        };
        let error = ApiError::new(ErrorCode::PermissionDenied, message);
        self.record_denial(BATCH_ADD, Some(&call.principal), &error);
        Err(error)
    }

    pub(super) async fn find(
        &self,
        call: &Call,
        request: FindRequest,
    ) -> Result<FindResponse, ApiError> {
        let filters = parse_filters(&request)?;
        let page = page_size(request.page_size, PAGE_DEFAULT, PAGE_MAX)?;
        let known = TreeSize(request.known_size);
        let (anchor, mut after) = match request.page_token.as_str() {
            "" => {
                self.cluster.require_up_to_date().await?;
                // The results are only complete up to the checkpoint, so it must be recent.
                let now = self.cluster.env.wall();
                let recent = Micros(now.0.saturating_sub(RECENT_US));
                (self.anchor(known, &[], Some(recent))?, None)
            }
            token => {
                let (anchor, seq) = self.resume(token).await?;
                (anchor, Some(seq))
            }
        };
        let (mut entries, mut bytes, mut scanned) = (Vec::new(), 0, 0);
        let mut more = true;
        'page: while more {
            let seqs = self.indexed(&call.principal.tenant, &filters, after)?;
            more = seqs.len() == INDEX_BATCH;
            for seq in seqs {
                let is_late = scanned > 0 && self.is_too_late_for(call, seq);
                if entries.len() >= page
                    || bytes >= PAGE_BYTES_MAX
                    || scanned >= SCAN_MAX
                    || is_late
                {
                    more = true;
                    break 'page;
                }
                (after, scanned) = (Some(seq), scanned + 1);
                let line = self.read_entry(call, seq).await?;
                if matches_filters(&line, &filters)? {
                    bytes += line.len();
                    entries.push(self.proof(seq, Some(line), anchor.as_ref())?);
                }
            }
        }
        let next_page_token = page_token(anchor.as_ref(), after.filter(|_| more));
        let checkpoint = anchor.map(|anchor| self.checkpoint_proof(&anchor, known));
        Ok(FindResponse {
            entries,
            checkpoint: checkpoint.transpose()?,
            next_page_token,
        })
    }

    /// Returns a batch of the entries that match the first filter, newest first.
    fn indexed(
        &self,
        tenant: &str,
        filters: &[(Index, String)],
        after: Option<Seq>,
    ) -> Result<Vec<Seq>, ApiError> {
        let Some((by, name)) = filters.first() else {
            return Ok(Vec::new());
        };
        let prefix = Prefix::indexed(tenant, *by, name);
        let view = self.ledger.state.read();
        let mut last = after.map(|seq| Key::Indexed {
            tenant: tenant.to_owned(),
            by: *by,
            name: name.clone(),
            seq,
        });
        let (mut seqs, mut batch) = (Vec::new(), INDEX_BATCH_FIRST);
        while seqs.len() < INDEX_BATCH {
            let limit = batch.min(INDEX_BATCH - seqs.len());
            let keys = view.keys(&prefix, last.as_ref(), limit)?;
            let is_last = keys.len() < limit;
            seqs.extend(keys.iter().filter_map(|key| match key {
                Key::Indexed { seq, .. } => Some(*seq),
                _ => None,
            }));
            (last, batch) = (keys.into_iter().next_back(), INDEX_BATCH);
            if is_last {
                break;
            }
        }
        Ok(seqs)
    }

    /// Returns a record's content. As for a cached value, the read has its own entry and the record
    /// is covered by a checkpoint (INV-6, INV-9).
    pub(super) async fn read_content(
        &self,
        call: &Call,
        request: ReadContentRequest,
    ) -> Result<ReadContentResponse, ApiError> {
        let seq = Seq(request.seq);
        self.require_entry(seq).await?;
        let line = self.readable(call, seq).await?;
        let entry = Entry::parse(&line)
            .map_err(|error| ApiError::new(ErrorCode::StorageDamaged, error.to_string()))?;
        if let Some(response) = self.reserved_content(call, &request, &entry, &line)? {
            return Ok(response);
        }
        let record = match entry.body {
            Body::RecordAdd(record) if entry.tenant == call.principal.tenant => record,
            _ => {
                return Err(ApiError::field(
                    "seq",
                    "the entry is not a record of your tenant",
                ));
            }
        };
        let digest = record
            .content
            .get(&request.role)
            .map(|content| content.digest);
        let digest = digest.ok_or_else(|| {
            let roles: Vec<_> = record.content.keys().map(String::as_str).collect();
            let roles = match roles.as_slice() {
                [] => "none".to_owned(),
                roles => format!("`{}`", roles.join("`, `")),
            };
            ApiError::field(
                "role",
                format!("no content has this role; the record has {roles}"),
            )
        })?;
        if !self.wait_for_seal(Some(seq), None, call.deadline).await {
            let message = format!("entry {seq} is committed and not sealed yet");
            return Err(ApiError::new(ErrorCode::NotSealed, message).with(error_metadata::SEQ, seq));
        }
        let operation = Operation::ReadContent(Box::new(ReadContent {
            subject: entry.subject,
            seq,
            role: request.role,
            digest,
        }));
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            0,
            Acknowledgement::Committed,
        );
        let submitted = self.submit(call, &request.request_id, operation).await?;
        let waits_for = [Ok(submitted.clone())];
        let waits_for = options.waits_for(&waits_for).max();
        if waits_for.is_some() {
            self.wait_for_seal(waits_for, None, call.deadline).await;
        }
        let covers = waits_for.unwrap_or(seq);
        let anchor = self.anchor(options.known, &[covers], None)?;
        let (recorded, _) = self.recorded(submitted, anchor.as_ref())?;
        let value = self.ledger.reader.value(&call.principal.tenant, &digest);
        let value = value.unwrap_or_default().ok_or_else(|| {
            self.cluster.metrics.withheld_damaged.inc();
            let message = "the content is missing or damaged on this node";
            ApiError::new(ErrorCode::StorageDamaged, message)
        })?;
        Ok(ReadContentResponse {
            recorded: Some(recorded),
            record: Some(self.proof(seq, Some(line), anchor.as_ref())?),
            value: value.into(),
            checkpoint: self.proof_if(true, anchor, &options)?,
        })
    }

    pub(super) async fn erase(
        &self,
        call: &Call,
        request: EraseRequest,
    ) -> Result<EraseResponse, ApiError> {
        let digest = convert::sha3(&request.digest, "digest")?;
        let tenant = &call.principal.tenant;
        let prepared = self.cluster.prepare_erasure(tenant, &digest);
        match tokio::time::timeout_at(call.deadline, prepared).await {
            Ok(prepared) => prepared?,
            Err(_) if self.ledger.reader.archived_size().0 > 0 => {
                return Err(self.archive_timeout());
            }
            // Submitting reports the passed deadline.
            Err(_) => {}
        }
        let operation = Operation::Erase(Box::new(EraseValue {
            subject: convert::subject(&request.subject, "subject")?,
            digest,
            reason: request.reason,
            approver: request.approver,
        }));
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            0,
            Acknowledgement::Sealed,
        );
        let (recorded, _, checkpoint) = self
            .change(call, &request.request_id, operation, &options)
            .await?;
        Ok(EraseResponse {
            recorded: Some(recorded),
            checkpoint,
        })
    }
}

/// Returns the operation and its contents, concatenated in the order of their roles.
fn record(
    item: RecordItem,
    value_len_max: u64,
    at: At,
) -> Result<(Operation, Option<Bytes>), ApiError> {
    let record = match canonical::parse(item.record.as_bytes()) {
        Ok(Value::Object(record)) => record,
        Ok(other) => {
            let message = format!("expected an object, found {}", other.kind());
            return Err(ApiError::field(format!("{at}record"), message));
        }
        Err(cause) => return Err(ApiError::field(format!("{at}record"), cause.to_string())),
    };
    let mut content = BTreeMap::new();
    for Content {
        role,
        media_type,
        value,
    } in item.contents
    {
        let len = u64::try_from(value.len()).unwrap_or(u64::MAX);
        if len > value_len_max {
            let message = format!("`{role}` has {len} bytes, but the limit is {value_len_max}");
            let error = ApiError::at(ErrorCode::TooLarge, format!("{at}contents"), message);
            return Err(error.with(error_metadata::LIMIT, value_len_max));
        }
        let named = entry::Content {
            digest: sha3_256(&value),
            len,
            media_type,
        };
        if content.insert(role.clone(), (named, value)).is_some() {
            let message = format!("duplicate role `{role}`");
            return Err(ApiError::field(format!("{at}contents"), message));
        }
    }
    let mut values = BytesMut::new();
    let mut named = BTreeMap::new();
    for (role, (content, value)) in content {
        values.extend_from_slice(&value);
        named.insert(role, content);
    }
    let add = AddRecord {
        subject: convert::subject(&item.subject, &format!("{at}subject"))?,
        kind: item.kind,
        schema: item.schema,
        record,
        content: named,
    };
    let values = (!values.is_empty()).then(|| values.freeze());
    Ok((Operation::AddRecord(Box::new(add)), values))
}

/// Returns the request's filters, with the one that is probably most selective first.
fn parse_filters(request: &FindRequest) -> Result<Vec<(Index, String)>, ApiError> {
    let model = match (request.model.as_str(), request.model_version.as_str()) {
        ("", "") => String::new(),
        ("", _) => {
            return Err(ApiError::field(
                "model",
                "required when `model_version` is set",
            ));
        }
        (name, "") => model_name(name),
        (name, version) => format!("{}/{}", model_name(name), model_name(version)),
    };
    let names = [
        (Index::Decision, request.decision.clone()),
        (Index::Trace, request.trace_id.clone()),
        (Index::Person, request.person.clone()),
        (Index::Model, model),
        (Index::Actor, request.actor.clone()),
        (Index::Kind, request.kind.clone()),
    ];
    let filters = names.into_iter().filter(|(_, name)| !name.is_empty());
    let mut filters: Vec<_> = filters.collect();
    // Model lifecycle records are few, while one model may have made millions of decisions.
    if request.kind == "model" {
        filters.sort_by_key(|(by, _)| *by != Index::Kind);
    }
    if filters.is_empty() {
        let message = "expected a decision, trace, person, model, actor or kind";
        return Err(ApiError::field("decision", message));
    }
    match filters.iter().find(|(_, name)| name.contains('\0')) {
        None => Ok(filters),
        Some((by, _)) => Err(ApiError::field(by.as_str(), "contains a NUL byte")),
    }
}

/// Checks whether an entry matches all filters.
fn matches_filters(line: &[u8], filters: &[(Index, String)]) -> Result<bool, ApiError> {
    // The index lookup has already applied a single filter.
    if filters.len() == 1 {
        return Ok(true);
    }
    let entry = Entry::parse(line)
        .map_err(|error| ApiError::new(ErrorCode::StorageDamaged, error.to_string()))?;
    let names = names(&entry);
    Ok(filters.iter().all(|name| names.contains(name)))
}

methods! {
    impl RecordService in "candor.record.v1", forwarded by forwarded_record;
    batch_add(BatchAddRequest) -> BatchAddResponse;
    find(FindRequest) -> FindResponse;
    read_content(ReadContentRequest) -> ReadContentResponse;
    erase(EraseRequest) -> EraseResponse;
}
