//! Erases values by their digests, one at a time or in batches.

use candor_ledger::entry::{Body, Entry, Op, Subject};
use candor_ledger::ids::RequestId;
use candor_ledger::internal::expiry::RETENTION_REASON;
use candor_macros::compiled_once;
use candor_proto::{ErrorCode, record_v1 as wire};
use candor_records::record::names;
use futures::future::join_all;

use crate::client::Client;
use crate::error::Error;
use crate::proof::unproven::{Unproven, check_equal};
use crate::request::options::{ChangeOptions, acknowledgement};
use crate::response::recorded::Recorded;
use crate::scope::links::outputs;
use crate::transport::batch::{ItemOutcome, Round, check_result_count, to_item_outcome};
use crate::transport::call::CallKind;
use crate::transport::change::ChangeResponse;
use crate::transport::endpoint::NodeChannel;
use crate::verify::own_entry::verify_own_entry;
use crate::verify::{tagged, unexpected_operation};

/// Maximum values per call.
const ITEMS_MAX: usize = 256;

/// The values that are in flight at once. A command of the nodes holds as many.
pub(super) const IN_FLIGHT_MAX: usize = 4 * ITEMS_MAX;

/// The single erasures that are in flight at once in the place of one batch.
const SINGLE_CALLS_MAX: usize = 16;

/// A value for [`Client::erase_many`].
#[derive(Clone, Debug)]
pub struct ValueToErase {
    /// The subject in whose lifecycle the erasure is recorded.
    pub subject: Subject,
    /// The SHA3-256 of the stored bytes.
    pub digest: [u8; 32],
    /// The reason, which is permanent.
    pub reason: String,
}

impl Client {
    /// Erases an output or a content, identified by its SHA3-256, on all nodes and for every
    /// subject of the tenant that refers to it. Entries and proofs are unchanged. Later turns that
    /// are rebuilt from the content become unreadable too, and the timeline names them. For a fingerprint,
    /// it also takes the copies in the calls that got the output, unless they are held.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn erase(
        &self,
        subject: &Subject,
        digest: [u8; 32],
        reason: &str,
        approver: &str,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        // Each case keeps its copy for its own period.
        if matches!(subject, Subject::Fingerprint(_)) && !reason.starts_with(RETENTION_REASON) {
            for (case, copy) in self.copies_of(subject, digest).await? {
                match self
                    .erase_value(&case, copy, reason, approver, options)
                    .await
                {
                    Err(error) if error.error_code() == Some(ErrorCode::LegalHold) => {
                        tracing::warn!("a legal hold keeps the copy of the output in {case}");
                    }
                    erased => drop(erased?),
                }
            }
        }
        self.erase_value(subject, digest, reason, approver, options)
            .await
    }

    async fn copies_of(
        &self,
        result: &Subject,
        output: [u8; 32],
    ) -> Result<Vec<(Subject, [u8; 32])>, Error> {
        if !self.may_search().await? {
            tracing::warn!(
                "without the right `read`, the calls' copies of an output are not erased"
            );
            return Ok(Vec::new());
        }
        outputs::copies(self, result, output).await
    }

    #[compiled_once]
    async fn erase_value(
        &self,
        subject: &Subject,
        digest: [u8; 32],
        reason: &str,
        approver: &str,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::EraseRequest {
                request_id: id.to_string(),
                subject: subject.to_string(),
                digest: tagged(&digest),
                reason: stored(reason),
                approver: stored(approver),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            });
            async move { channel.records().erase(request).await }
        };
        let check = |entry: &Entry| check_erasure(entry, &digest, reason, approver);

        let (recorded, ()) = self
            .inner
            .change(Op::ValueErase, subject, options, send, check)
            .await?;
        Ok(recorded)
    }

    /// Like [`Client::erase`] for each value, with commands and seals that they share. Returns the
    /// outcomes in the same order. If a whole batch fails, the later values get its error unsent.
    #[compiled_once]
    pub(crate) async fn erase_many(
        &self,
        values: &[ValueToErase],
        approver: &str,
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        let is_failure = |outcome: &Result<Recorded, Error>| {
            let error = outcome.as_ref().err();
            error.is_some_and(|error| error.error_code() != Some(ErrorCode::LegalHold))
        };

        let mut outcomes = Vec::with_capacity(values.len());
        for batch in values.chunks(IN_FLIGHT_MAX) {
            let mut calls = Vec::new();
            for chunk in batch.chunks(ITEMS_MAX) {
                calls.push(self.erase_chunk(chunk, approver, options));
            }

            let results: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
            let has_failed = results.iter().all(is_failure);
            outcomes.extend(results);
            if has_failed && let Some(last) = outcomes.last().cloned() {
                outcomes.resize(values.len(), last);
                break;
            }
        }
        outcomes
    }

    async fn erase_chunk(
        &self,
        values: &[ValueToErase],
        approver: &str,
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        let outcomes = Box::pin(self.batch_erase(values, approver, options)).await;

        // A token may have a limit on the size of a request.
        let needs_single_calls = matches!(outcomes.first(), Some(Err(error))
            if error.error_code() == Some(ErrorCode::TooLarge));
        if !needs_single_calls {
            return outcomes;
        }

        let mut outcomes = Vec::with_capacity(values.len());
        for chunk in values.chunks(SINGLE_CALLS_MAX) {
            let mut calls = Vec::new();
            for value in chunk {
                let reason = &value.reason;
                calls.push(self.erase_value(
                    &value.subject,
                    value.digest,
                    reason,
                    approver,
                    options,
                ));
            }
            outcomes.extend(join_all(calls).await);
        }
        outcomes
    }

    async fn batch_erase(
        &self,
        values: &[ValueToErase],
        approver: &str,
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, round: Round| {
            let to_wire =
                |(index, id): &(usize, RequestId)| Some(values.get(*index)?.to_wire(*id, approver));
            let request = channel.request(wire::BatchEraseRequest {
                items: round.iter().filter_map(to_wire).collect(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            });
            async move { channel.erasure().batch_erase(request).await }
        };

        let verify = |channel: NodeChannel, round: Round, response: wire::BatchEraseResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            check_result_count(&round, response.results.len())?;

            let mut outcomes = Vec::new();
            for ((index, request_id), result) in round.into_iter().zip(response.results) {
                let Some(value) = values.get(index) else {
                    continue;
                };
                if let Some(error) = result.error {
                    outcomes.push(ItemOutcome::NotAdmitted(error));
                    continue;
                }

                inner.observe_time(result.recorded.as_ref());
                let context = inner.request_context(&value.subject, request_id);
                let recorded =
                    verify_own_entry(&context, result.recorded.as_ref(), checkpoint.as_ref())
                        .and_then(|recorded| {
                            check_erasure(&recorded.entry, &value.digest, &value.reason, approver)?;
                            Ok(recorded)
                        });
                outcomes.push(to_item_outcome(recorded)?);
            }
            Ok(outcomes)
        };

        let deadline = inner.deadline(options.timeout);
        let plan = inner.plan(CallKind::Change, deadline, values.len());
        let outcomes = inner.batch(plan, send, verify);
        let mut settled = Vec::with_capacity(values.len());
        for outcome in outcomes.await {
            settled.push(match outcome {
                Ok(recorded) => {
                    let sealed = inner.wait_for_seal(recorded, options.wait_for, deadline);
                    sealed.await
                }
                Err(error) => Err(error),
            });
        }
        settled
    }
}

impl ValueToErase {
    fn to_wire(&self, id: RequestId, approver: &str) -> wire::EraseItem {
        wire::EraseItem {
            request_id: id.to_string(),
            subject: self.subject.to_string(),
            digest: tagged(&self.digest),
            reason: stored(&self.reason),
            approver: stored(approver),
        }
    }
}

/// Returns a text as the ledger stores it. The nodes refuse one without a stored form, and say why.
fn stored(text: &str) -> String {
    match names::check(text) {
        Ok(()) => names::name(text),
        Err(_) => text.to_owned(),
    }
}

fn check_erasure(
    entry: &Entry,
    digest: &[u8; 32],
    reason: &str,
    approver: &str,
) -> Result<(), Unproven> {
    let Body::Erase(erase) = &entry.body else {
        return Err(unexpected_operation("value.erase", entry));
    };
    check_equal("the digest", tagged(digest), tagged(&erase.digest))?;
    check_equal("the reason", &stored(reason), &erase.reason)?;
    check_equal("the approver", &stored(approver), &erase.approver)
}

impl From<wire::EraseResponse> for ChangeResponse {
    fn from(response: wire::EraseResponse) -> Self {
        Self {
            recorded: response.recorded,
            checkpoint: response.checkpoint,
            refused: None,
        }
    }
}
