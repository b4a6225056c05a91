//! `candor.cache.v1`: getting, setting, superseding and revoking cached results.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::MissReason;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{Operation, Outcome, Response, StoredResult};
use candor_ledger::time::Micros;
use candor_proto::audit_v1::{Acknowledgement, CheckpointProof, ItemError, Recorded, Refused};
use candor_proto::cache_v1::cache_service_server::CacheService;
use candor_proto::cache_v1::{
    BatchGetRequest, BatchGetResponse, BatchSetRequest, BatchSetResponse, Conflict, GetAsOfRequest,
    GetAsOfResponse, GetItem, GetRequest, GetResponse, GetResult, Hit, Miss, ReinstateRequest,
    ReinstateResponse, Reinstated, RevokeRequest, RevokeResponse, Revoked, SetItem, SetRequest,
    SetResponse, SetResult, SupersedeModelRequest, SupersedeModelResponse, SupersedeRequest,
    SupersedeResponse, Superseded, Withheld, WithheldReason, Written, get_result,
    reinstate_response, revoke_response, set_result, supersede_model_response, supersede_response,
};

use super::Api;
use super::call::Call;
use super::convert;
use super::convert::FieldPrefix;
use super::proofs::ProofBase;
use super::response_room::{ResponseRoom, postponed};
use super::submission::{AppliedOperation, PendingOperation};
use crate::commit::proposer::WaitsFor;
use crate::data::store::none_if_damaged;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Maximum number of items in one batch request.
pub(super) const BATCH_ITEMS_MAX: usize = 256;
/// Maximum age of a hit's checkpoint if the caller sets no limit.
const MAX_AGE_DEFAULT: Duration = Duration::from_secs(10);

impl<E: Env> Api<E> {
    pub(super) async fn get(
        &self,
        call: &Call,
        request: GetRequest,
    ) -> Result<GetResponse, ApiError> {
        let item = request
            .item
            .ok_or_else(|| ApiError::field("item", "missing"))?;
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Committed,
        )
        .with_max_age_ms(request.max_age_ms);

        let (mut results, checkpoint) = self
            .get_items(call, &[item], &options, |_| FieldPrefix::Item)
            .await?;
        let result = results.pop().unwrap_or_else(|| Err(missing_result()))?;
        Ok(GetResponse {
            result: Some(result),
            checkpoint,
        })
    }

    pub(super) async fn batch_get(
        &self,
        call: &Call,
        request: BatchGetRequest,
    ) -> Result<BatchGetResponse, ApiError> {
        check_batch_size(request.items.len())?;
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Committed,
        )
        .with_max_age_ms(request.max_age_ms);
        let count = self.lookups_that_fit(call, &request.items);
        let (items, _) = request.items.split_at(count);
        let (mut results, checkpoint) = self
            .get_items(call, items, &options, FieldPrefix::Items)
            .await?;
        results.resize_with(request.items.len(), || Err(postponed()));

        let results = results.into_iter().map(|result| {
            result.unwrap_or_else(|error| GetResult {
                recorded: None,
                outcome: Some(get_result::Outcome::Error(item_error(error))),
            })
        });
        Ok(BatchGetResponse {
            results: results.collect(),
            checkpoint,
        })
    }

    pub(super) async fn set(
        &self,
        call: &Call,
        request: SetRequest,
    ) -> Result<SetResponse, ApiError> {
        let item = request
            .item
            .ok_or_else(|| ApiError::field("item", "missing"))?;
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );

        let (mut results, checkpoint) = self
            .set_items(call, vec![item], &options, |_| FieldPrefix::Item)
            .await?;
        let result = results.pop().unwrap_or_else(|| Err(missing_result()))?;
        Ok(SetResponse {
            result: Some(result),
            checkpoint,
        })
    }

    pub(super) async fn batch_set(
        &self,
        call: &Call,
        request: BatchSetRequest,
    ) -> Result<BatchSetResponse, ApiError> {
        check_batch_size(request.items.len())?;
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let (results, checkpoint) = self
            .set_items(call, request.items, &options, FieldPrefix::Items)
            .await?;

        let results = results.into_iter().map(set_result_or_error);
        Ok(BatchSetResponse {
            results: results.collect(),
            checkpoint,
        })
    }

    pub(super) async fn supersede(
        &self,
        call: &Call,
        request: SupersedeRequest,
    ) -> Result<SupersedeResponse, ApiError> {
        let operation = convert::supersede(&request)?;
        let successor = match &operation {
            Operation::Supersede(supersede) => supersede.successor.to_string(),
            _ => String::new(),
        };

        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let (recorded, answer, checkpoint) = self
            .change_results(call, &request.request_id, operation, &options)
            .await?;

        let outcome = match answer {
            Response::Superseded { version } => {
                supersede_response::Outcome::Superseded(Superseded { version, successor })
            }
            other => supersede_response::Outcome::Refused(refused(other)?),
        };
        Ok(SupersedeResponse {
            recorded: Some(recorded),
            outcome: Some(outcome),
            checkpoint,
        })
    }

    pub(super) async fn revoke(
        &self,
        call: &Call,
        request: RevokeRequest,
    ) -> Result<RevokeResponse, ApiError> {
        let operation = convert::revoke(&request)?;
        let output_hash = convert::named_output(&operation);
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let (recorded, answer, checkpoint) = self
            .change_results(call, &request.request_id, operation, &options)
            .await?;

        let outcome = match answer {
            Response::Revoked { version } => revoke_response::Outcome::Revoked(Revoked {
                version,
                output_hash,
            }),
            other => revoke_response::Outcome::Refused(refused(other)?),
        };
        Ok(RevokeResponse {
            recorded: Some(recorded),
            outcome: Some(outcome),
            checkpoint,
        })
    }

    pub(super) async fn reinstate(
        &self,
        call: &Call,
        request: ReinstateRequest,
    ) -> Result<ReinstateResponse, ApiError> {
        let operation = convert::reinstate(&request)?;
        let output_hash = convert::named_output(&operation);
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let (recorded, answer, checkpoint) = self
            .change_results(call, &request.request_id, operation, &options)
            .await?;

        let outcome = match answer {
            Response::Reinstated { version, state } => {
                reinstate_response::Outcome::Reinstated(Reinstated {
                    version,
                    output_hash,
                    state: convert::result_state(state).into(),
                })
            }
            other => reinstate_response::Outcome::Refused(refused(other)?),
        };
        Ok(ReinstateResponse {
            recorded: Some(recorded),
            outcome: Some(outcome),
            checkpoint,
        })
    }

    pub(super) async fn supersede_model(
        &self,
        call: &Call,
        request: SupersedeModelRequest,
    ) -> Result<SupersedeModelResponse, ApiError> {
        let operation = convert::supersede_model(&request)?;
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let (recorded, answer, checkpoint) = self
            .change_results(call, &request.request_id, operation, &options)
            .await?;

        let outcome = match answer {
            Response::ModelSuperseded => supersede_model_response::Outcome::Superseded(
                candor_proto::cache_v1::ModelSuperseded {
                    from: request.from,
                    to: request.to,
                },
            ),
            other => supersede_model_response::Outcome::Refused(refused(other)?),
        };
        Ok(SupersedeModelResponse {
            recorded: Some(recorded),
            outcome: Some(outcome),
            checkpoint,
        })
    }

    /// Decides all items, then waits once for a checkpoint that covers all of their proofs.
    async fn get_items(
        &self,
        call: &Call,
        items: &[GetItem],
        options: &ProofOptions,
        at: fn(usize) -> FieldPrefix,
    ) -> Result<(Vec<Result<GetResult, ApiError>>, Option<CheckpointProof>), ApiError> {
        let log = self.log_state();
        let queued = items.iter().enumerate().map(|(number, item)| {
            let at = at(number);
            let operation = convert::get(item, at)?;
            self.queue(
                call,
                &log,
                &item.request_id,
                (operation, None),
                options.stage,
                at,
            )
        });
        let decided = self.wait_for_outcomes(call, queued.collect()).await;

        // A hit needs a recent checkpoint over its write, even if the caller does not wait for the
        // seal of the read itself.
        let hits: Vec<Seq> = decided
            .iter()
            .flatten()
            .filter_map(AppliedOperation::write_seq)
            .collect();
        let not_before = if hits.is_empty() {
            None
        } else {
            Some(options.not_before(self.cluster.env.wall()))
        };
        let last_to_seal = hits
            .iter()
            .copied()
            .chain(options.last_to_seal(&decided))
            .max();
        let is_sealed_in_time = match last_to_seal {
            None => true,
            seq => self.wait_for_seal(seq, not_before, call.deadline).await,
        };
        let base = self.choose_base(options.known, last_to_seal.as_slice(), not_before)?;

        // A miss needs no proof, but gets one if its entry was sealed before the response is built.
        let mut proved = last_to_seal.is_some();
        let mut room = ResponseRoom::default();
        let mut results = Vec::with_capacity(decided.len());
        for submitted in decided {
            let result = async {
                let mut submitted = submitted?;
                let write_line = submitted.write_line.take();
                let (recorded, outcome) = self.describe_entry(submitted, base.as_ref())?;
                proved |= is_proved(&recorded);
                let outcome =
                    self.get_outcome(call, outcome, write_line, base.as_ref(), is_sealed_in_time);
                let outcome = outcome.await?;

                // A value may have been written since the batch was cut to size.
                if matches!(&outcome, get_result::Outcome::Hit(hit) if !room.take(hit.value.len()))
                {
                    return Err(postponed());
                }
                Ok(GetResult {
                    recorded: Some(recorded),
                    outcome: Some(outcome),
                })
            };
            results.push(result.await);
        }

        require_local_leader(&results)?;
        Ok((results, self.proof_if(proved, base, options)?))
    }

    /// Builds the outcome of a get. Apart from point-in-time lookups, this is the only place where
    /// a cached value leaves a node (INV-6, INV-9). The value is withheld unless its read has an
    /// entry, its write is covered by a checkpoint as recent as the caller requested, and its bytes
    /// match the hash in the entry.
    async fn get_outcome(
        &self,
        call: &Call,
        outcome: Outcome,
        write_line: Option<Bytes>,
        base: Option<&ProofBase>,
        is_sealed_in_time: bool,
    ) -> Result<get_result::Outcome, ApiError> {
        let StoredResult {
            write_seq,
            version,
            output_hash,
            media_type,
            ..
        } = match outcome {
            Outcome::Hit(hit) => hit.held,
            Outcome::Miss(miss) => return Ok(get_result::Outcome::Miss(wire_miss(miss.reason))),
            other => return Err(unexpected(&other)),
        };

        let withheld = |reason: WithheldReason| {
            let write_seq = write_seq.0;
            Ok(get_result::Outcome::Withheld(Withheld {
                reason: reason.into(),
                write_seq,
            }))
        };
        let Some(base) = base.filter(|base| base.size.covers(write_seq)) else {
            return withheld(WithheldReason::WriteNotSealed);
        };
        if !is_sealed_in_time {
            return withheld(WithheldReason::CheckpointTooOld);
        }

        // The reader verifies the value against its hash.
        let reader = &self.ledger.reader;
        let fetch = reader.fetch_served_value(&call.principal.tenant, &output_hash);
        let fetched = self.fetch_in_time(call, fetch).await;
        let Some(value) = none_if_damaged(fetched)? else {
            self.cluster.metrics.withheld_damaged.inc();
            tracing::error!(%write_seq, "withheld a value that is missing or damaged on this node");
            return withheld(WithheldReason::ValueNotHere);
        };

        let is_known = call.known_writes.binary_search(&write_seq.0).is_ok();
        let write = if is_known {
            None
        } else {
            Some(self.proof(write_seq, write_line, Some(base))?)
        };
        Ok(get_result::Outcome::Hit(Hit {
            value,
            media_type,
            write_seq: write_seq.0,
            version,
            output_hash: TaggedDigest::sha3(output_hash).to_string(),
            write,
        }))
    }

    async fn set_items(
        &self,
        call: &Call,
        items: Vec<SetItem>,
        options: &ProofOptions,
        at: fn(usize) -> FieldPrefix,
    ) -> Result<(Vec<Result<SetResult, ApiError>>, Option<CheckpointProof>), ApiError> {
        let log = self.log_state();
        let len_max = self.value_len_max();
        let queued = items.into_iter().enumerate().map(|(number, item)| {
            let at = at(number);
            let request_id = item.request_id.clone();
            let (operation, value) = convert::set(item, len_max.clone()?, at)?;
            self.queue(
                call,
                &log,
                &request_id,
                (operation, Some(value)),
                options.stage,
                at,
            )
        });
        self.respond_to_sets(call, queued.collect(), options).await
    }

    /// Waits for queued sets, and builds their results.
    pub(super) async fn respond_to_sets(
        &self,
        call: &Call,
        queued: Vec<Result<PendingOperation, ApiError>>,
        options: &ProofOptions,
    ) -> Result<(Vec<Result<SetResult, ApiError>>, Option<CheckpointProof>), ApiError> {
        let decided = self.wait_for_outcomes(call, queued).await;
        let base = self.sealed_base(call, options, &decided).await?;

        let mut proved = false;
        let results: Vec<_> = decided
            .into_iter()
            .map(|submitted| {
                let (recorded, outcome) = self.describe_entry(submitted?, base.as_ref())?;
                proved |= is_proved(&recorded);
                let outcome = set_outcome(into_answer(outcome)?)?;
                Ok(SetResult {
                    recorded: Some(recorded),
                    outcome: Some(outcome),
                })
            })
            .collect();

        require_local_leader(&results)?;
        Ok((results, self.proof_if(proved, base, options)?))
    }

    /// Submits one state-changing operation and returns its result with its entry.
    pub(super) async fn submit_change(
        &self,
        call: &Call,
        request_id: &str,
        operation: Operation,
        options: &ProofOptions,
    ) -> Result<(Recorded, Response, Option<CheckpointProof>), ApiError> {
        let submitted = self
            .submit(call, request_id, operation, options.stage)
            .await?;
        let base = self
            .sealed_base(call, options, &[Ok(submitted.clone())])
            .await?;

        let (recorded, outcome) = self.describe_entry(submitted, base.as_ref())?;
        let proof = self.proof_if(is_proved(&recorded), base, options)?;
        Ok((recorded, into_answer(outcome)?, proof))
    }

    /// Like [`Self::submit_change`], for a change of what the cache serves.
    pub(super) async fn change_results(
        &self,
        call: &Call,
        request_id: &str,
        operation: Operation,
        options: &ProofOptions,
    ) -> Result<(Recorded, Response, Option<CheckpointProof>), ApiError> {
        let roles = Box::pin(self.read_roles(call)).await?;
        self.authorize_role(call, &operation, &roles)?;
        self.submit_change(call, request_id, operation, options)
            .await
    }

    /// Returns the checkpoint for the proofs of these operations, waiting for it if the caller
    /// requested that.
    pub(super) async fn sealed_base(
        &self,
        call: &Call,
        options: &ProofOptions,
        decided: &[Result<AppliedOperation, ApiError>],
    ) -> Result<Option<ProofBase>, ApiError> {
        let last_to_seal = options.last_to_seal(decided);
        if last_to_seal.is_some() {
            self.wait_for_seal(last_to_seal, None, call.deadline).await;
        }
        self.choose_base(options.known, last_to_seal.as_slice(), None)
    }

    /// Returns the proof of the checkpoint, if the response proves an entry against it.
    pub(super) fn proof_if(
        &self,
        proved: bool,
        base: Option<ProofBase>,
        options: &ProofOptions,
    ) -> Result<Option<CheckpointProof>, ApiError> {
        match base {
            Some(base) if proved => Ok(Some(self.checkpoint_proof(&base, options.known)?)),
            _ => Ok(None),
        }
    }
}

/// The caller's options for acknowledgement and proofs.
pub(super) struct ProofOptions {
    pub(super) stage: WaitsFor,
    /// The size of the checkpoint that the caller already has, or 0 for none.
    pub(super) known: TreeSize,
    max_age: Duration,
}

impl ProofOptions {
    pub(super) fn new(wait_for: i32, known: u64, default: Acknowledgement) -> Self {
        let wait_for = match Acknowledgement::try_from(wait_for) {
            Ok(Acknowledgement::Unspecified) | Err(_) => default,
            Ok(mode) => mode,
        };

        Self {
            stage: match wait_for {
                Acknowledgement::Sealed => WaitsFor::Seal,
                _ => WaitsFor::Commit,
            },
            known: TreeSize(known),
            max_age: MAX_AGE_DEFAULT,
        }
    }

    /// Sets the maximum age of a hit's checkpoint. Zero keeps the default.
    fn with_max_age_ms(mut self, max_age_ms: u64) -> Self {
        if max_age_ms > 0 {
            self.max_age = Duration::from_millis(max_age_ms);
        }
        self
    }

    /// Returns the earliest time at which a hit's checkpoint may have been sealed.
    fn not_before(&self, now: Micros) -> Micros {
        let age = u64::try_from(self.max_age.as_micros()).unwrap_or(u64::MAX);
        Micros(now.0.saturating_sub(age))
    }

    /// Returns the last entry of these operations, if the caller waits for their seal.
    pub(super) fn last_to_seal(
        &self,
        decided: &[Result<AppliedOperation, ApiError>],
    ) -> Option<Seq> {
        if self.stage != WaitsFor::Seal {
            return None;
        }
        decided
            .iter()
            .flatten()
            .filter_map(|submitted| submitted.seq)
            .max()
    }
}

/// Fails with `NOT_LEADER` if every item did, so that the whole batch is forwarded to the leader.
pub(super) fn require_local_leader<T>(results: &[Result<T, ApiError>]) -> Result<(), ApiError> {
    let is_not_leader = |result: &Result<T, ApiError>| {
        result
            .as_ref()
            .is_err_and(|error| error.code == ErrorCode::NotLeader)
    };
    match results.first() {
        Some(Err(error)) if results.iter().all(is_not_leader) => Err(error.clone()),
        _ => Ok(()),
    }
}

/// Returns whether the entry comes with an inclusion path to a checkpoint.
pub(super) fn is_proved(recorded: &Recorded) -> bool {
    recorded.proof.as_ref().is_some_and(|proof| proof.size > 0)
}

/// Extracts the result of an operation other than a get.
fn into_answer(outcome: Outcome) -> Result<Response, ApiError> {
    match outcome {
        Outcome::Answered(answered) => Ok(answered.answer),
        other => Err(unexpected(&other)),
    }
}

/// Turns the error of one item of a batch into its result.
pub(super) fn set_result_or_error(result: Result<SetResult, ApiError>) -> SetResult {
    result.unwrap_or_else(|error| SetResult {
        recorded: None,
        outcome: Some(set_result::Outcome::Error(item_error(error))),
    })
}

fn set_outcome(answer: Response) -> Result<set_result::Outcome, ApiError> {
    Ok(match answer {
        Response::Written {
            version,
            renewed,
            deadline,
        } => {
            let expires = Some(convert::timestamp(deadline));
            set_result::Outcome::Written(Written {
                version,
                renewed,
                expires,
            })
        }
        Response::Conflict {
            held,
            offered,
            version,
            write_seq,
        } => set_result::Outcome::Conflict(Conflict {
            held_output_hash: TaggedDigest::sha3(held).to_string(),
            offered_output_hash: TaggedDigest::sha3(offered).to_string(),
            version,
            write_seq: write_seq.0,
        }),
        other => set_result::Outcome::Refused(refused(other)?),
    })
}

/// Converts a refusal to its wire message. Any other answer is an internal error.
pub(super) fn refused(answer: Response) -> Result<Refused, ApiError> {
    match answer {
        Response::Refused { state, refusal } => Ok(Refused {
            reason: refusal.code().to_owned(),
            state: convert::result_state(state).into(),
            successor: refusal
                .successor()
                .map(|successor| successor.to_string())
                .unwrap_or_default(),
        }),
        other => Err(unexpected(&other)),
    }
}

pub(super) fn wire_miss(reason: MissReason) -> Miss {
    use candor_proto::cache_v1::MissReason as Wire;
    let (reason, successor) = match reason {
        MissReason::Absent => (Wire::Absent, String::new()),
        MissReason::Erased => (Wire::Erased, String::new()),
        MissReason::Expired => (Wire::Expired, String::new()),
        MissReason::Revoked => (Wire::Revoked, String::new()),
        MissReason::Superseded(successor) => (Wire::Superseded, successor.to_string()),
    };
    Miss {
        reason: reason.into(),
        successor,
    }
}

pub(super) fn check_batch_size(items: usize) -> Result<(), ApiError> {
    if (1..=BATCH_ITEMS_MAX).contains(&items) {
        return Ok(());
    }
    Err(ApiError::field(
        "items",
        format!("{items} items, expected 1 to {BATCH_ITEMS_MAX}"),
    ))
}

pub(super) fn item_error(error: ApiError) -> ItemError {
    ItemError {
        code: error.code.as_str().to_owned(),
        message: error.message,
        field: error.field.unwrap_or_default(),
        metadata: error.metadata.into_iter().collect(),
    }
}

fn missing_result() -> ApiError {
    ApiError::new(ErrorCode::Internal, "an item has no result")
}

pub(super) fn unexpected(outcome: &dyn Debug) -> ApiError {
    tracing::error!(?outcome, "unexpected outcome for this operation");
    ApiError::new(ErrorCode::Internal, "unexpected outcome for this operation")
}

methods! {
    impl CacheService in "candor.cache.v1", forwarded by forwarded_cache;
    get(GetRequest) -> GetResponse;
    batch_get(BatchGetRequest) -> BatchGetResponse;
    get_as_of(GetAsOfRequest) -> GetAsOfResponse;
    set(SetRequest) -> SetResponse;
    batch_set(BatchSetRequest) -> BatchSetResponse;
    supersede(SupersedeRequest) -> SupersedeResponse;
    revoke(RevokeRequest) -> RevokeResponse;
    reinstate(ReinstateRequest) -> ReinstateResponse;
    supersede_model(SupersedeModelRequest) -> SupersedeModelResponse;
}
