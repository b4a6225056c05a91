//! `candor.record.v1`: adding and finding records, and reading their contents.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{self, Body};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::ObjectExt as _;
use candor_ledger::rules::roles::Roles;
use candor_ledger::rules::{AddRecord, Operation, ReadContent, StateView as _, privileged};
use candor_ledger::time::Micros;
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::error_metadata;
use candor_proto::record_v1::record_service_server::RecordService;
use candor_proto::record_v1::{
    AddResult, BatchAddRequest, BatchAddResponse, Content, EraseRequest, EraseResponse,
    FindRequest, FindResponse, FindResult, ReadContentRequest, ReadContentResponse, RecordItem,
    SearchRequest, SearchResponse,
};

use super::cache::{ProofOptions, check_batch_size, is_proved, item_error, require_local_leader};
use super::call::Call;
use super::convert::{FieldPrefix, parse_entry};
use super::expiry::needs_admission;
use super::proofs::not_sealed;
use super::roles::needs_role;
use super::search::{Budget, SearchQuery};
use super::sign_in::changes_role_of_user;
use super::submission::{PendingOperation, Submission};
use super::{Api, convert};
use crate::api::access::BATCH_ADD;
use crate::api::principal::Right;
use crate::data::store::none_if_damaged;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

impl<E: Env> Api<E> {
    pub(super) async fn batch_add(
        &self,
        call: &Call,
        request: BatchAddRequest,
    ) -> Result<BatchAddResponse, ApiError> {
        check_batch_size(request.items.len())?;
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );

        let mut roles = Roles::default();
        if request.items.iter().any(needs_role) {
            roles = Box::pin(self.read_roles(call)).await?;
        }

        let mut admitted = BTreeMap::new();
        if request.items.iter().any(needs_admission) {
            admitted = Box::pin(self.admit_expiry_records(call, &request.items)).await?;
        }

        let log = self.log_state();
        let len_max = self.value_len_max();
        let mut queue = |number: usize, item: RecordItem| {
            let at = FieldPrefix::Items(number);
            let request_id = item.request_id.clone();
            let (operation, value) = parse_record(item, len_max.clone()?, at)?;
            self.authorize_kind(call, &operation)?;
            if !changes_role_of_user(&call.principal, &operation) {
                self.authorize_record(call, &operation)?;
                self.authorize_role(call, &operation, &roles)?;
            }

            let (value, precondition) = match admitted.remove(&number).transpose()? {
                Some(admitted) => (admitted.value.or(value), Some(admitted.precondition)),
                None => (value, None),
            };
            let submission = Submission {
                operation,
                value,
                precondition,
            };
            self.queue_submission(call, &log, &request_id, submission, options.stage, at)
        };

        // The caller sends a postponed record again, so later ones must not overtake it.
        let mut postponed: Option<ApiError> = None;
        let mut queued = Vec::with_capacity(request.items.len());
        for (number, item) in request.items.into_iter().enumerate() {
            if let Some(error) = &postponed {
                queued.push(Err(error.clone()));
                continue;
            }
            let result = queue(number, item);
            if let Err(error) = &result
                && error.code.is_retriable()
            {
                postponed = Some(error.clone());
            }
            queued.push(result);
        }

        self.respond_to_add(call, &options, queued).await
    }

    async fn respond_to_add(
        &self,
        call: &Call,
        options: &ProofOptions,
        queued: Vec<Result<PendingOperation, ApiError>>,
    ) -> Result<BatchAddResponse, ApiError> {
        let decided = self.wait_for_outcomes(call, queued).await;
        let base = self.sealed_base(call, options, &decided).await?;
        let mut proved = false;
        let results: Vec<_> = decided
            .into_iter()
            .map(|submitted| {
                let (recorded, _) = self.describe_entry(submitted?, base.as_ref())?;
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
            checkpoint: self.proof_if(proved, base, options)?,
        })
    }

    /// Requires `write` for a [`privileged`] record.
    fn authorize_record(&self, call: &Call, operation: &Operation) -> Result<(), ApiError> {
        let Operation::AddRecord(add) = operation else {
            return Ok(());
        };

        let text = |name: &str| add.record.get(name).and_then(Value::as_str);
        let Some(action) = privileged::action(&add.subject, &add.kind, text) else {
            return Ok(());
        };
        if call.principal.may(Right::Write) {
            return Ok(());
        }

        let error = super::call::missing_right(action, &[Right::Write]);
        self.record_denial(BATCH_ADD, Some(&call.principal), &error);
        Err(error)
    }

    pub(super) async fn find(
        &self,
        call: &Call,
        request: FindRequest,
    ) -> Result<FindResponse, ApiError> {
        self.find_page(call, &request, SearchQuery::parse(&request)?)
            .await
    }

    pub(super) async fn search(
        &self,
        call: &Call,
        SearchRequest { find, from, to }: SearchRequest,
    ) -> Result<SearchResponse, ApiError> {
        let request = find.unwrap_or_default();
        let mut search = SearchQuery::parse(&request)?;
        if from.is_some() || to.is_some() {
            search.period = Some(Micros(from.unwrap_or(0))..=to.map_or(Micros::MAX, Micros));
        }

        let page = self.find_page(call, &request, search).await?;
        Ok(SearchResponse { page: Some(page) })
    }

    async fn find_page(
        &self,
        call: &Call,
        request: &FindRequest,
        search: SearchQuery,
    ) -> Result<FindResponse, ApiError> {
        let known = TreeSize(request.known_size);
        let (base, after) = match request.page_token.as_str() {
            "" => (self.fresh_search_base(call, &search, known).await?, None),
            token => {
                let (base, seq) = self.resolve_page_token(token).await?;
                (base, Some(seq))
            }
        };

        let mut budget = Budget::default();
        let page = self.search_page(call, &search, after, base.as_ref(), &mut budget);
        let FindResult {
            entries,
            next_page_token,
        } = page.await?;
        let checkpoint = base.map(|base| self.checkpoint_proof(&base, known));
        Ok(FindResponse {
            entries,
            checkpoint: checkpoint.transpose()?,
            next_page_token,
        })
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
        let line = self.read_visible_entry(call, seq).await?;
        let entry = parse_entry(&line)?;
        if let Some(response) = self.reserved_content(call, &request, &entry, &line).await? {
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
            .map(|content| content.digest)
            .ok_or_else(|| {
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
            return Err(not_sealed(seq));
        }

        // A read that fails must leave no entry, so the bytes come first.
        self.cluster.require_leader()?;
        let value = self.fetch_content(call, seq, &digest).await?;

        let operation = Operation::ReadContent(Box::new(ReadContent {
            subject: entry.subject,
            seq,
            role: request.role,
            digest,
        }));
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Committed,
        );
        let submitted = self
            .submit(call, &request.request_id, operation, options.stage)
            .await
            .map_err(|error| self.mark_if_erased(error, &call.principal.tenant, &digest))?;

        let last_to_seal = options.last_to_seal(&[Ok(submitted.clone())]);
        if last_to_seal.is_some() {
            self.wait_for_seal(last_to_seal, None, call.deadline).await;
        }

        let last_needed = last_to_seal.unwrap_or(seq);
        let base = self.choose_base(options.known, &[last_needed], None)?;
        let (recorded, _) = self.describe_entry(submitted, base.as_ref())?;

        let value = value.ok_or_else(|| self.missing_content(seq))?;
        Ok(ReadContentResponse {
            recorded: Some(recorded),
            record: Some(self.proof(seq, Some(line), base.as_ref())?),
            value: value.into(),
            // The record is sealed, so this response always has a proof.
            checkpoint: self.proof_if(true, base, &options)?,
        })
    }

    /// Returns a content's bytes, or `None` if it is erased. The rules then refuse the read.
    async fn fetch_content(
        &self,
        call: &Call,
        seq: Seq,
        digest: &[u8; 32],
    ) -> Result<Option<Vec<u8>>, ApiError> {
        let tenant = &call.principal.tenant;
        let fetch = self.ledger.reader.fetch_value(tenant, digest);
        let fetched = self.fetch_in_time(call, fetch).await;
        if self.ledger.state.read().is_erased(tenant, digest)? {
            return Ok(None);
        }

        let value = none_if_damaged(fetched)?;
        value.ok_or_else(|| self.missing_content(seq)).map(Some)
    }

    /// Marks the error for an erased content. It shares its code with that for an absent content,
    /// and clients depend on that code.
    fn mark_if_erased(&self, error: ApiError, tenant: &str, digest: &[u8; 32]) -> ApiError {
        if error.field.as_deref() != Some("role") {
            return error;
        }
        match self.ledger.state.read().is_erased(tenant, digest) {
            Ok(true) => error.with(error_metadata::ERASED, true),
            Ok(false) | Err(_) => error,
        }
    }
}

/// Returns the operation and its contents, concatenated in the order of their roles.
fn parse_record(
    item: RecordItem,
    value_len_max: u64,
    at: FieldPrefix,
) -> Result<(Operation, Option<Bytes>), ApiError> {
    // The canonical text stays with the fields, for the schema check and the command.
    let record = match Object::parse_encoded(&item.record) {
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

        let descriptor = entry::Content {
            digest: sha3_256(&value),
            len,
            media_type,
        };
        if content.insert(role.clone(), (descriptor, value)).is_some() {
            let message = format!("duplicate role `{role}`");
            return Err(ApiError::field(format!("{at}contents"), message));
        }
    }

    let mut values = BytesMut::new();
    let mut descriptors = BTreeMap::new();
    for (role, (content, value)) in content {
        values.extend_from_slice(&value);
        descriptors.insert(role, content);
    }

    let add = AddRecord {
        subject: convert::subject(&item.subject, &format!("{at}subject"))?,
        kind: item.kind,
        schema: item.schema,
        record,
        content: descriptors,
    };
    let values = (!values.is_empty()).then(|| values.freeze());
    Ok((Operation::AddRecord(Box::new(add)), values))
}

methods! {
    impl RecordService in "candor.record.v1", forwarded by forwarded_record;
    batch_add(BatchAddRequest) -> BatchAddResponse;
    find(FindRequest) -> FindResponse;
    read_content(ReadContentRequest) -> ReadContentResponse;
    erase(EraseRequest) -> EraseResponse;
}
