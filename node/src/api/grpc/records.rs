//! `candor.record.v1`: records of decisions, finding them, their contents, and erasure.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use candor_ledger::canonical::{self, Value};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{self, Body, Entry};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{
    AddRecord, EraseValue, Index, Key, Operation, Prefix, ReadContent, model_name, names,
};
use candor_ledger::time::Micros;
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::error_metadata;
use candor_proto::record_v1::record_service_server::RecordService;
use candor_proto::record_v1::{
    AddResult, BatchAddRequest, BatchAddResponse, Content, EraseRequest, EraseResponse,
    FindRequest, FindResponse, ReadContentRequest, ReadContentResponse, RecordItem,
};
use tonic::{Request, Response, Status};

use super::cache::{Asked, batch_size, is_proved, item_error, leader_or};
use super::call::Call;
use super::convert::At;
use super::pages::{page_size, page_token};
use super::{Api, convert};
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

const PAGE_MAX: u32 = 1_000;
const PAGE_DEFAULT: u32 = 100;
/// Age of a checkpoint up to which the one that a client has will do: another costs it three signatures.
const RECENT_US: u64 = 1_000_000;
/// A page ends at this many bytes of entries.
const PAGE_BYTES_MAX: usize = 2 << 20;
/// Entries that are looked at for one page, where further names have to fit.
const LOOKED_AT_MAX: usize = 10_000;
/// Entries taken from the index under one lock of the state.
const TAKEN_AT_ONCE: usize = 256;
/// Entries of the first look: most names have few.
const TAKEN_FIRST: usize = 16;

impl<E: Env> Api<E> {
    pub(super) async fn batch_add(
        &self,
        call: &Call,
        m: BatchAddRequest,
    ) -> Result<BatchAddResponse, ApiError> {
        batch_size(m.items.len())?;
        let asked = Asked::new(m.wait_for, m.known_size, 0, Acknowledgement::Sealed);
        let items = m.items.into_iter().enumerate();
        let (log, len_max) = (self.log(), self.value_len_max());
        let queued = items.map(|(number, item)| {
            let at = At::Items(number);
            let request_id = item.request_id.clone();
            let asked = record(item, len_max.clone()?, at)?;
            self.queue(call, &log, &request_id, asked, at)
        });
        let decided = self.decided_all(call, queued.collect()).await;
        let anchor = self.sealed_anchor(call, &asked, &decided).await?;
        let mut proved = false;
        let results: Vec<_> = decided
            .into_iter()
            .map(|submitted| {
                let (recorded, _) = self.recorded(submitted?, anchor.as_ref())?;
                proved |= is_proved(&recorded);
                Ok(recorded)
            })
            .collect();
        leader_or(&results)?;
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
            checkpoint: self.proof_if(proved, anchor, &asked)?,
        })
    }

    pub(super) async fn find(&self, call: &Call, m: FindRequest) -> Result<FindResponse, ApiError> {
        let wanted = wanted(&m)?;
        let page = page_size(m.page_size, PAGE_DEFAULT, PAGE_MAX)?;
        let known = TreeSize(m.known_size);
        let (anchor, mut after) = match m.page_token.as_str() {
            "" => {
                self.cluster.need_newest().await?;
                // What is found is as complete as this is new.
                let now = self.cluster.env.wall();
                let recent = Micros(now.0.saturating_sub(RECENT_US));
                (self.anchor(known, &[], Some(recent))?, None)
            }
            token => {
                let (anchor, seq) = self.resume(token).await?;
                (anchor, Some(seq))
            }
        };
        let (mut entries, mut bytes, mut looked_at) = (Vec::new(), 0, 0);
        let mut more = true;
        'page: while more {
            let found = self.indexed(&call.principal.tenant, &wanted, after)?;
            more = found.len() == TAKEN_AT_ONCE;
            for seq in found {
                if entries.len() >= page || bytes >= PAGE_BYTES_MAX || looked_at >= LOOKED_AT_MAX {
                    more = true;
                    break 'page;
                }
                (after, looked_at) = (Some(seq), looked_at + 1);
                let line = Bytes::from(self.ledger.reader.entry(seq)?);
                if fits(&line, &wanted)? {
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

    /// Some entries that the first of these names is of, the newest first.
    fn indexed(
        &self,
        tenant: &str,
        wanted: &[(Index, String)],
        after: Option<Seq>,
    ) -> Result<Vec<Seq>, ApiError> {
        let Some((by, name)) = wanted.first() else {
            return Ok(Vec::new());
        };
        let within = Prefix::indexed(tenant, *by, name);
        let view = self.ledger.state.read();
        let mut last = after.map(|seq| Key::Indexed {
            tenant: tenant.to_owned(),
            by: *by,
            name: name.clone(),
            seq,
        });
        let (mut found, mut at_once) = (Vec::new(), TAKEN_FIRST);
        while found.len() < TAKEN_AT_ONCE {
            let limit = at_once.min(TAKEN_AT_ONCE - found.len());
            let keys = view.keys(&within, last.as_ref(), limit)?;
            let is_last = keys.len() < limit;
            found.extend(keys.iter().filter_map(|key| match key {
                Key::Indexed { seq, .. } => Some(*seq),
                _ => None,
            }));
            (last, at_once) = (keys.into_iter().next_back(), TAKEN_AT_ONCE);
            if is_last {
                break;
            }
        }
        Ok(found)
    }

    /// INV-6 and INV-9: as for a value, the read has its entry, and the record is under a checkpoint.
    pub(super) async fn read_content(
        &self,
        call: &Call,
        m: ReadContentRequest,
    ) -> Result<ReadContentResponse, ApiError> {
        let seq = Seq(m.seq);
        self.need_entry(seq).await?;
        let line = self.readable(call, seq)?;
        let entry = Entry::parse(&line)
            .map_err(|problem| ApiError::new(ErrorCode::StorageDamaged, problem.to_string()))?;
        let record = match entry.body {
            Body::RecordAdd(record) if entry.tenant == call.principal.tenant => record,
            _ => return Err(ApiError::field("seq", "is no record of yours")),
        };
        let digest = record.content.get(&m.role).map(|content| content.digest);
        let digest = digest.ok_or_else(|| {
            let roles: Vec<_> = record.content.keys().map(String::as_str).collect();
            let roles = match roles.as_slice() {
                [] => "none".to_owned(),
                roles => format!("`{}`", roles.join("`, `")),
            };
            ApiError::field("role", format!("the record has {roles}"))
        })?;
        if !self.sealed_by(Some(seq), None, call.deadline).await {
            let problem = format!("entry {seq} is committed and not sealed yet");
            return Err(ApiError::new(ErrorCode::NotSealed, problem).with(error_metadata::SEQ, seq));
        }
        let operation = Operation::ReadContent(Box::new(ReadContent {
            subject: entry.subject,
            seq,
            role: m.role,
            digest,
        }));
        let asked = Asked::new(m.wait_for, m.known_size, 0, Acknowledgement::Committed);
        let submitted = self.submit(call, &m.request_id, operation).await?;
        let waits_for = [Ok(submitted.clone())];
        let waits_for = asked.waits_for(&waits_for).max();
        if waits_for.is_some() {
            self.sealed_by(waits_for, None, call.deadline).await;
        }
        let covers = waits_for.unwrap_or(seq);
        let anchor = self.anchor(asked.known, &[covers], None)?;
        let (recorded, _) = self.recorded(submitted, anchor.as_ref())?;
        let value = self.ledger.reader.value(&call.principal.tenant, &digest);
        let value = value.unwrap_or_default().ok_or_else(|| {
            self.cluster.metrics.withheld_damaged.inc();
            let problem = "the bytes are missing or damaged on this node";
            ApiError::new(ErrorCode::StorageDamaged, problem)
        })?;
        Ok(ReadContentResponse {
            recorded: Some(recorded),
            record: Some(self.proof(seq, Some(line), anchor.as_ref())?),
            value: value.into(),
            checkpoint: self.proof_if(true, anchor, &asked)?,
        })
    }

    pub(super) async fn erase(
        &self,
        call: &Call,
        m: EraseRequest,
    ) -> Result<EraseResponse, ApiError> {
        let operation = Operation::Erase(Box::new(EraseValue {
            subject: convert::subject(&m.subject, "subject")?,
            digest: convert::sha3(&m.digest, "digest")?,
            reason: m.reason,
            approver: m.approver,
        }));
        let asked = Asked::new(m.wait_for, m.known_size, 0, Acknowledgement::Sealed);
        let (recorded, _, checkpoint) = self.change(call, &m.request_id, operation, &asked).await?;
        Ok(EraseResponse {
            recorded: Some(recorded),
            checkpoint,
        })
    }
}

/// The operation, and the contents one after the other, by their roles.
fn record(
    item: RecordItem,
    value_len_max: u64,
    at: At,
) -> Result<(Operation, Option<Bytes>), ApiError> {
    let record = match canonical::parse(item.record.as_bytes()) {
        Ok(Value::Object(record)) => record,
        Ok(other) => {
            let problem = format!("is {}, not an object", other.kind());
            return Err(ApiError::field(format!("{at}record"), problem));
        }
        Err(problem) => return Err(ApiError::field(format!("{at}record"), problem.to_string())),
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
            let problem = format!("`{role}` has {len} bytes; at most {value_len_max}");
            let error = ApiError::at(ErrorCode::TooLarge, format!("{at}contents"), problem);
            return Err(error.with(error_metadata::LIMIT, value_len_max));
        }
        let named = entry::Content {
            digest: sha3_256(&value),
            len,
            media_type,
        };
        if content.insert(role.clone(), (named, value)).is_some() {
            let problem = format!("`{role}` is there twice");
            return Err(ApiError::field(format!("{at}contents"), problem));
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

/// The names that were asked for, the one of the fewest entries first, as far as anyone can guess.
fn wanted(m: &FindRequest) -> Result<Vec<(Index, String)>, ApiError> {
    let model = match (m.model.as_str(), m.model_version.as_str()) {
        ("", "") => String::new(),
        ("", _) => {
            return Err(ApiError::field(
                "model",
                "is missing beside `model_version`",
            ));
        }
        (name, "") => model_name(name),
        (name, version) => format!("{}/{}", model_name(name), model_name(version)),
    };
    let names = [
        (Index::Decision, m.decision.clone()),
        (Index::Trace, m.trace_id.clone()),
        (Index::Person, m.person.clone()),
        (Index::Model, model),
        (Index::Actor, m.actor.clone()),
        (Index::Kind, m.kind.clone()),
    ];
    let given = names.into_iter().filter(|(_, name)| !name.is_empty());
    let mut given: Vec<_> = given.collect();
    // The life of all models is a few entries, and one model may have decided a million times.
    if m.kind == "model" {
        given.sort_by_key(|(by, _)| *by != Index::Kind);
    }
    if given.is_empty() {
        let problem = "want a decision, trace, person, model, actor or kind";
        return Err(ApiError::field("decision", problem));
    }
    match given.iter().find(|(_, name)| name.contains('\0')) {
        None => Ok(given),
        Some((by, _)) => Err(ApiError::field(by.as_str(), "holds a zero byte")),
    }
}

/// Whether an entry names all that was asked for.
fn fits(line: &[u8], wanted: &[(Index, String)]) -> Result<bool, ApiError> {
    // The index has seen to the only one.
    if wanted.len() == 1 {
        return Ok(true);
    }
    let entry = Entry::parse(line)
        .map_err(|problem| ApiError::new(ErrorCode::StorageDamaged, problem.to_string()))?;
    let names = names(&entry);
    Ok(wanted.iter().all(|name| names.contains(name)))
}

macro_rules! methods {
    ($($name:ident($request:ty) -> $response:ty;)*) => {
        #[tonic::async_trait]
        impl<E: Env> RecordService for super::Service<E> {
            $(async fn $name(
                &self,
                request: Request<$request>,
            ) -> Result<Response<$response>, Status> {
                let method = concat!("/candor.record.v1.RecordService/", stringify!($name));
                self.answer(request, method, async |api, call, message| {
                    api.$name(call, message).await
                })
                .await
            })*
        }

        impl<E: Env> Api<E> {
            /// Answers a call about records that another node sent on.
            pub(super) async fn forwarded_record(
                &self,
                method: &str,
                call: &Call,
                message: Bytes,
            ) -> Option<Result<Bytes, ApiError>> {
                $(if method == concat!("/candor.record.v1.RecordService/", stringify!($name)) {
                    return Some(super::relay(call, method, message, async |message| {
                        self.$name(call, message).await
                    }).await);
                })*
                None
            }
        }
    };
}

methods! {
    batch_add(BatchAddRequest) -> BatchAddResponse;
    find(FindRequest) -> FindResponse;
    read_content(ReadContentRequest) -> ReadContentResponse;
    erase(EraseRequest) -> EraseResponse;
}
