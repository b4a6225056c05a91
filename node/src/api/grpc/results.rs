//! `candor.cache.v1.ResultService`: storing under conditions, reinstating models, and listing.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::{RequestId, Seq, TreeSize};
use candor_ledger::internal::{PrefixExt as _, REFRESH_REASON, name_problem};
use candor_ledger::rules::{Key, LogState, ModelSupersede, Operation, Prefix, Supersede};
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::cache_v1::result_service_server::ResultService;
use candor_proto::cache_v1::store_result::Outcome;
use candor_proto::cache_v1::{
    AliasMatch, CountResultsRequest, CountResultsResponse, FindWritesRequest, FindWritesResponse,
    ModelVersion, ReinstateModelRequest, ReinstateModelResponse, ResultCount, StoreItem,
    StoreRequest, StoreResponse, StoreResult,
};

use super::cache::{ProofOptions, check_batch_size, set_result_or_error};
use super::call::{Call, missing_right};
use super::convert::FieldPrefix;
use super::reserved::is_visible;
use super::submission::PendingOperation;
use super::{Api, convert};
use crate::api::access::STORE;
use crate::api::principal::Right;
use crate::cluster::outputs;
use crate::commit::proposer::WaitsFor;
use crate::data::queries;
use crate::env::Env;
use crate::error::ApiError;

/// The results that one call counts, and that it reads while the state is locked.
const COUNTED_MAX: usize = 32_768;
const KEYS_AT_ONCE: usize = 512;

/// The outputs that one search for writes may name.
const OUTPUTS_MAX: usize = 1_024;

/// A page of writes ends once it has this many, or once this many entries were read for it.
const WRITES_PER_PAGE: usize = 256;
const ENTRIES_PER_PAGE: u64 = 65_536;

/// The interval at which a reinstatement checks whether the model's results have all ended.
const CASCADE_POLL: Duration = Duration::from_millis(20);

/// A set that has passed its conditions.
struct AdmittedSet {
    request_id: String,
    operation: Operation,
    value: Bytes,
    refresh: Option<Operation>,
}

impl<E: Env> Api<E> {
    pub(super) async fn store(
        &self,
        call: &Call,
        request: StoreRequest,
    ) -> Result<StoreResponse, ApiError> {
        check_batch_size(request.items.len())?;
        // A follower may not have applied a revocation yet.
        self.cluster.require_ready_leader().await?;
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );

        let log = self.log_state();
        let mut matches = Vec::with_capacity(request.items.len());
        let mut known = Vec::with_capacity(request.items.len());
        let mut queued = Vec::new();
        for (number, item) in request.items.into_iter().enumerate() {
            let at = FieldPrefix::Items(number);
            known.push(self.known_aliases(call, &item.aliases)?);
            let pending = match self.admit_set(call, item, at).await {
                Ok(Ok(set)) => self.queue_set(call, &log, set, options.stage, at),
                Ok(Err(alias)) => {
                    matches.push(Some(alias));
                    continue;
                }
                Err(error) => Err(error),
            };
            matches.push(None);
            queued.push(pending);
        }

        let (results, checkpoint) = self.respond_to_sets(call, queued, &options).await?;
        let mut results = results.into_iter().map(set_result_or_error);
        let to_result = |(alias, known_aliases)| StoreResult {
            known_aliases,
            outcome: match alias {
                Some(alias) => Some(Outcome::Alias(alias)),
                None => results.next().map(Outcome::Set),
            },
        };
        Ok(StoreResponse {
            results: matches.into_iter().zip(known).map(to_result).collect(),
            checkpoint,
        })
    }

    async fn admit_set(
        &self,
        call: &Call,
        item: StoreItem,
        at: FieldPrefix,
    ) -> Result<Result<AdmittedSet, AliasMatch>, ApiError> {
        let missing = || ApiError::field(format!("{at}item"), "missing");
        let wire = item.item.ok_or_else(missing)?;
        let request_id = wire.request_id.clone();
        let (operation, value) = convert::set(wire, self.value_len_max()?, at)?;
        let Operation::Set(set) = &operation else {
            return Err(missing());
        };

        // A retry of a request that took effect gets its first response.
        let mut refresh = None;
        if !self.has_taken_effect(call, &request_id)? {
            if let Some(alias) = self.match_aliases(call, set, &item.aliases, at).await? {
                return Ok(Err(alias));
            }

            let tenant = &call.principal.tenant;
            let fingerprint = set.fields.fingerprint();
            if item.replace && self.needs_refresh(tenant, fingerprint, set.output_hash)? {
                self.authorize_refresh(call)?;
                refresh = Some(Operation::Supersede(Supersede {
                    fingerprint,
                    successor: fingerprint,
                    reason: REFRESH_REASON.to_owned(),
                }));
            }
        }

        Ok(Ok(AdmittedSet {
            request_id,
            operation,
            value,
            refresh,
        }))
    }

    fn has_taken_effect(&self, call: &Call, request_id: &str) -> Result<bool, ApiError> {
        let Ok(request_id) = RequestId::parse(request_id) else {
            return Ok(false);
        };
        let principal = &call.principal;
        let state = self.ledger.state.read();
        let entry =
            queries::request_entry(&*state, &principal.tenant, request_id, &principal.actor);
        Ok(entry?.is_some())
    }

    fn authorize_refresh(&self, call: &Call) -> Result<(), ApiError> {
        let rights = [Right::Invalidate, Right::Write];
        if rights.iter().any(|right| call.principal.may(*right)) {
            return Ok(());
        }

        let error = missing_right("replacing a cached result", &rights);
        self.record_denial(STORE, Some(&call.principal), &error);
        Err(error)
    }

    /// Queues a set directly after its refresh, so that they almost always share a command. Only
    /// the set is awaited: if the refresh fails, it reports a conflict.
    fn queue_set(
        &self,
        call: &Call,
        log: &Result<LogState, ApiError>,
        set: AdmittedSet,
        stage: WaitsFor,
        at: FieldPrefix,
    ) -> Result<PendingOperation, ApiError> {
        if let Some(refresh) = set.refresh {
            let id = refresh_id(&set.request_id);
            self.queue(call, log, &id, (refresh, None), WaitsFor::Commit, at)?;
        }

        let operation = (set.operation, Some(set.value));
        self.queue(call, log, &set.request_id, operation, stage, at)
    }

    pub(super) async fn reinstate_model(
        &self,
        call: &Call,
        request: ReinstateModelRequest,
    ) -> Result<ReinstateModelResponse, ApiError> {
        self.cluster.require_ready_leader().await?;
        let model = convert::model(request.model.as_ref(), "model")?;
        let tenant = &call.principal.tenant;
        let is_cascading = || queries::is_cascading(&*self.ledger.state.read(), tenant, &model);
        while is_cascading()? && self.cluster.env.monotonic() < call.deadline {
            tokio::time::sleep(CASCADE_POLL).await;
        }

        let operation = Operation::ModelSupersede(Box::new(ModelSupersede {
            from: model.clone(),
            to: model,
            reason: request.reason,
        }));
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let (recorded, _, checkpoint) = self
            .change_results(call, &request.request_id, operation, &options)
            .await?;
        Ok(ReinstateModelResponse {
            recorded: Some(recorded),
            checkpoint,
        })
    }

    /// Returns whether results of a superseded model still await their entries.
    pub(super) async fn count_results(
        &self,
        call: &Call,
        request: CountResultsRequest,
    ) -> Result<CountResultsResponse, ApiError> {
        self.cluster.require_ready_leader().await?;
        let name = Some(request.model_name.as_str()).filter(|name| !name.is_empty());
        if let Some(problem) = name.and_then(name_problem) {
            return Err(ApiError::field("model_name", problem));
        }

        let within = Prefix::by_model_name(&call.principal.tenant, name);
        let mut after = parse_page_token(&request.page_token, &within)?;
        let mut counts = Vec::new();
        for _ in 0..COUNTED_MAX / KEYS_AT_ONCE {
            let mut keys = self
                .ledger
                .state
                .read()
                .keys(&within, after.as_ref(), KEYS_AT_ONCE)?;
            for key in &keys {
                count(&mut counts, key);
            }

            after = keys.pop();
            if after.is_none() {
                break;
            }
            tokio::task::yield_now().await;
        }

        Ok(CountResultsResponse {
            counts,
            next_page_token: after.map(|key| key.to_bytes()).unwrap_or_default().into(),
        })
    }

    pub(super) async fn find_writes(
        &self,
        call: &Call,
        request: FindWritesRequest,
    ) -> Result<FindWritesResponse, ApiError> {
        self.cluster.require_ready_leader().await?;
        if !(1..=OUTPUTS_MAX).contains(&request.output_hashes.len()) {
            let message = format!("expected 1 to {OUTPUTS_MAX} digests");
            return Err(ApiError::field("output_hashes", message));
        }

        let mut wanted = BTreeSet::new();
        for hash in &request.output_hashes {
            let hash = convert::sha3(hash, "output_hashes")?;
            wanted.insert((call.principal.tenant.clone(), hash));
        }

        let reader = &self.ledger.reader;
        let size = reader.size();
        let limit = size.min(TreeSize(request.from_seq.saturating_add(ENTRIES_PER_PAGE)));
        let mut from = TreeSize(request.from_seq);
        let mut lines = Vec::new();
        while from < limit && lines.len() < WRITES_PER_PAGE {
            // The local index of an archived file tells whether it must be fetched.
            if reader.archived_size().covers(Seq(from.0)) {
                let (outputs, end) = outputs::next(reader, from, size).await?;
                if !outputs.iter().any(|output| wanted.contains(&output.name)) {
                    from = end;
                    continue;
                }
            }

            let (writes, end) = outputs::next_writes(reader, from, size).await?;
            for write in writes {
                if wanted.contains(&write.output.name) && is_visible(&call.principal, &write.entry)
                {
                    lines.push(write.line.into());
                }
            }
            from = end;
        }

        let next_seq = (from < size).then_some(from.0);
        Ok(FindWritesResponse { lines, next_seq })
    }
}

/// Derives the ID of a set's refresh, which is then the same in every attempt.
fn refresh_id(set_id: &str) -> String {
    let mut id = set_id.to_owned();
    let other = if id.pop() == Some('0') { '1' } else { '0' };
    id.push(other);
    id
}

/// Parses the last key of the previous page, which must be one of those that the caller asks for.
fn parse_page_token(token: &[u8], within: &Prefix) -> Result<Option<Key>, ApiError> {
    if token.is_empty() {
        return Ok(None);
    }
    match Key::from_bytes(token) {
        Ok(key) if token.starts_with(within.as_bytes()) => Ok(Some(key)),
        _ => Err(ApiError::field("page_token", "is not one of this listing")),
    }
}

/// Counts a result. The results of one version follow each other.
fn count(counts: &mut Vec<ResultCount>, key: &Key) {
    let Key::ByModel { model, .. } = key else {
        return;
    };

    let model = Some(ModelVersion {
        name: model.name.clone(),
        version: model.version.clone(),
    });
    match counts.last_mut() {
        Some(last) if last.model == model => last.results += 1,
        _ => counts.push(ResultCount { model, results: 1 }),
    }
}

methods! {
    impl ResultService in "candor.cache.v1", forwarded by forwarded_result;
    store(StoreRequest) -> StoreResponse;
    reinstate_model(ReinstateModelRequest) -> ReinstateModelResponse;
    count_results(CountResultsRequest) -> CountResultsResponse;
    find_writes(FindWritesRequest) -> FindWritesResponse;
}
