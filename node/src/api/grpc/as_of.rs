//! `GetAsOf`: point-in-time lookups, which return what a get would have returned at an earlier
//! moment.
//!
//! Nodes do not keep earlier states, so the result is reconstructed from entries, with the same
//! function that an auditor uses. Those entries are immutable, so they are read first. Then the
//! lookup gets its own entry, and only then is a value returned.

use bytes::Bytes;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry, Model, ReadAsOf, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::StoredResultExt as _;
use candor_ledger::internal::expiry::ExpiredSet;
use candor_ledger::rules::{
    self, Effective, Operation, PastBuilder, PastError, StateView as _, StoredResult,
};
use candor_ledger::time::Micros;
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::cache_v1::get_as_of_request::AsOf;
use candor_proto::cache_v1::get_as_of_response::Outcome;
use candor_proto::cache_v1::{GetAsOfRequest, GetAsOfResponse, PastResult};

use super::cache::{ProofOptions, wire_miss};
use super::call::Call;
use super::convert::parse_entry;
use super::proofs::{ProofBase, not_sealed};
use super::{Api, convert};
use crate::cluster::peers::{FETCH_TIMEOUT, Source};
use crate::data::store::none_if_damaged;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Number of events to read before yielding to other tasks, which takes about 10 ms.
const YIELD_EVERY: usize = 256;

/// A point in time, resolved to a position in the ledger.
struct Moment {
    position: ReadAsOf,
    /// The time against which expiry is evaluated.
    time: Micros,
    /// The last entry that the result can depend on.
    last: Seq,
    /// That entry's bytes, if its timestamp is `time`.
    line: Option<Bytes>,
}

impl<E: Env> Api<E> {
    pub(super) async fn get_as_of(
        &self,
        call: &Call,
        request: GetAsOfRequest,
    ) -> Result<GetAsOfResponse, ApiError> {
        // A follower may lack the relevant entries, so only the leader serves this call.
        self.cluster.require_ready_leader().await?;
        let fingerprint = convert::fingerprint(&request.fingerprint, "fingerprint")?;
        let point = match request.as_of {
            Some(AsOf::Size(size)) => self.moment_after_entry(call, TreeSize(size)).await?,
            Some(AsOf::Time(time)) => {
                self.moment_at_time(call, convert::micros(&time, "time")?)
                    .await?
            }
            None => return Err(ApiError::field("as_of", "expected `size` or `time`")),
        };
        let state = self.reconstruct_past(call, fingerprint, &point).await?;

        // A lookup that fails must leave no entry, so the archive is asked first.
        let write = match &state {
            Effective::Active(held) => Some(self.read_entry(call, held.write_seq).await?),
            _ => None,
        };

        let operation = Operation::ReadAsOf(rules::ReadAsOf {
            fingerprint,
            moment: point.position,
        });
        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let submitted = self
            .submit(call, &request.request_id, operation, options.stage)
            .await?;
        let decided = [Ok(submitted.clone())];
        let last_needed = options.last_to_seal(&decided).unwrap_or(point.last);
        self.wait_for_seal(Some(last_needed), None, call.deadline)
            .await;

        let base = self
            .choose_base(options.known, &[last_needed], None)?
            .filter(|base| base.size.covers(point.last))
            .ok_or_else(|| not_sealed(point.last))?;

        let (recorded, _) = self.describe_entry(submitted, Some(&base))?;
        let outcome = self.past_outcome(call, state, write, &base).await?;
        let moment = point
            .line
            .map(|line| self.proof(point.last, Some(line), Some(&base)));
        Ok(GetAsOfResponse {
            recorded: Some(recorded),
            size: point.position.as_of.0,
            time: Some(convert::timestamp(point.time)),
            outcome: Some(outcome),
            moment: moment.transpose()?,
            checkpoint: Some(self.checkpoint_proof(&base, options.known)?),
        })
    }

    /// Resolves the moment directly after the first `size` entries, with the time of the last one.
    async fn moment_after_entry(&self, call: &Call, size: TreeSize) -> Result<Moment, ApiError> {
        let present = self.ledger.applying.borrow().size;
        let last = size
            .last()
            .filter(|last| present.covers(*last))
            .ok_or_else(|| ApiError::field("size", format!("expected 1 to {present}")))?;

        let line = self
            .read_visible_entry(call, last)
            .await
            .map_err(|error| match error.code {
                ErrorCode::EntryNotFound => {
                    let message = format!(
                        "entry {last} is not readable by you: use `time`, or a size that \
                             ends with one of your entries"
                    );
                    ApiError::at(ErrorCode::EntryNotFound, "size", message)
                }
                _ => error,
            })?;

        let time = parse_entry(&line)?.time;
        Ok(Moment {
            position: ReadAsOf {
                as_of: size,
                time: None,
            },
            time,
            last,
            line: Some(line),
        })
    }

    /// Resolves the moment after the last entry that is not later than `time`. The newest entry's
    /// time and later times are rejected, because another entry could still get such a timestamp.
    async fn moment_at_time(&self, call: &Call, time: Micros) -> Result<Moment, ApiError> {
        if time < self.cluster.env.wall() {
            self.seal_since(Micros(time.0 + 1), call.deadline).await?;
        }

        let (present, newest) = {
            let applied = self.ledger.applying.borrow();
            (applied.size, applied.time)
        };
        if time >= newest {
            let message = format!("expected a time before {newest}, the time of the newest entry");
            return Err(ApiError::field("time", message));
        }

        // Binary search for the first later entry. Timestamps never decrease. An expired entry has
        // lost its own, and takes that of the next one that remains.
        let expired = self.ledger.reader.expired();
        let mut low = 0;
        let mut high = present.0;
        while low < high {
            let middle = low.midpoint(high);
            if self
                .entry(call, first_remaining(&expired, middle))
                .await?
                .time
                <= time
            {
                low = middle + 1;
            } else {
                high = middle;
            }
        }

        let Some(last) = TreeSize(low).last() else {
            let first = self.entry(call, Seq(0)).await?.time;
            let message = format!("the ledger begins at {first}");
            return Err(ApiError::field("time", message));
        };

        Ok(Moment {
            position: ReadAsOf {
                as_of: TreeSize(low),
                time: Some(time),
            },
            time,
            last,
            line: None,
        })
    }

    /// Reconstructs a fingerprint's state at a moment. Reads its events backwards from the newest,
    /// then replays those before the moment in order. Only their sequence numbers are held in
    /// memory.
    async fn reconstruct_past(
        &self,
        call: &Call,
        fingerprint: Fingerprint,
        point: &Moment,
    ) -> Result<Effective, ApiError> {
        let tenant = call.principal.tenant.as_str();
        let size = point.position.as_of;
        let subject = Subject::Fingerprint(fingerprint);

        // An export reads each output as of its write, which no earlier event can affect.
        if let Some(line) = &point.line {
            let entry = parse_entry(line)?;
            if entry.tenant == tenant
                && entry.subject == subject
                && let Some(stored) = StoredResult::written_by(&entry)
            {
                return Ok(Effective::Active(stored));
            }
        }

        let newest = rules::lifecycle(&*self.ledger.state.read(), tenant, &subject)?;

        let mut next = newest.map(|newest| newest.last);
        let mut before = Vec::new();
        let mut events_read = 0;
        while let Some(seq) = next {
            if size.covers(seq) {
                before.push(seq);
            }
            next = self.entry(call, seq).await?.subject_prev;
            self.yield_periodically(call, &mut events_read).await?;
        }

        let mut replay = PastBuilder::new(size, point.time);
        for seq in before.into_iter().rev() {
            let event = self.entry(call, seq).await?;
            replay.event(&event).map_err(replay_error)?;
            self.yield_periodically(call, &mut events_read).await?;
        }

        let supersession = match replay.model() {
            None => None,
            Some(model) => self.latest_supersession(call, model, size).await?,
        };
        let past = replay.end(supersession.as_ref()).map_err(replay_error)?;
        Ok(past.state)
    }

    /// Returns the latest `model.supersede` from a model among the first `size` entries.
    async fn latest_supersession(
        &self,
        call: &Call,
        model: &Model,
        size: TreeSize,
    ) -> Result<Option<Entry>, ApiError> {
        let subject = Subject::Model(model.clone());
        let newest =
            rules::lifecycle(&*self.ledger.state.read(), &call.principal.tenant, &subject)?;

        let mut next = newest.map(|newest| newest.last);
        let mut events_read = 0;
        while let Some(seq) = next {
            let event = self.entry(call, seq).await?;
            if size.covers(seq) && matches!(event.body, Body::ModelSupersede(_)) {
                return Ok(Some(event));
            }
            next = event.subject_prev;
            self.yield_periodically(call, &mut events_read).await?;
        }
        Ok(None)
    }

    /// Periodically yields to other tasks, and fails once the deadline has passed.
    async fn yield_periodically(
        &self,
        call: &Call,
        events_read: &mut usize,
    ) -> Result<(), ApiError> {
        *events_read += 1;
        if !events_read.is_multiple_of(YIELD_EVERY) {
            return Ok(());
        }
        if self.cluster.env.monotonic() >= call.deadline {
            let message = format!(
                "the deadline passed after reading {events_read} events: use a longer timeout"
            );
            return Err(ApiError::new(ErrorCode::DeadlinePassed, message));
        }

        tokio::task::yield_now().await;
        Ok(())
    }

    /// Builds the outcome of a point-in-time lookup. Apart from gets, this is the only place where
    /// a cached value leaves a node (INV-6, INV-9). The lookup has its entry, the result was ACTIVE
    /// at the size that the entry names, and its write is covered by the response's checkpoint.
    async fn past_outcome(
        &self,
        call: &Call,
        state: Effective,
        write: Option<Bytes>,
        base: &ProofBase,
    ) -> Result<Outcome, ApiError> {
        let held = match (state.miss(), state) {
            (None, Effective::Active(held)) => held,
            (Some(reason), _) => return Ok(Outcome::Miss(wire_miss(reason))),
            (None, _) => {
                let message = "the reconstructed state is not a valid lookup result";
                return Err(ApiError::new(ErrorCode::Internal, message));
            }
        };

        Ok(Outcome::Active(PastResult {
            value: self.stored_value(call, &held.output_hash).await?,
            media_type: held.media_type,
            write_seq: held.write_seq.0,
            version: held.version,
            output_hash: TaggedDigest::sha3(held.output_hash).to_string(),
            write: Some(self.proof(held.write_seq, write, Some(base))?),
        }))
    }

    /// Reads a value locally, or else from the first member that has it. A node that is catching
    /// up from a snapshot fetches the outputs of ended results last.
    ///
    /// # Errors
    /// If the archive fails and no member has the value, which must not look like an erasure.
    async fn stored_value(
        &self,
        call: &Call,
        output_hash: &[u8; 32],
    ) -> Result<Option<Bytes>, ApiError> {
        let tenant = &call.principal.tenant;
        // A member that is behind may still have the bytes.
        if self.ledger.state.read().is_erased(tenant, output_hash)? {
            return Ok(None);
        }

        let matches_hash = |value: &Bytes| sha3_256(value) == *output_hash;
        let fetch = self.ledger.reader.fetch_value(tenant, output_hash);
        let fetched = self.fetch_in_time(call, fetch).await;
        let archive_failure = match none_if_damaged(fetched) {
            Ok(Some(value)) => return Ok(Some(Bytes::from(value)).filter(matches_hash)),
            Ok(None) => None,
            Err(error) => Some(error),
        };

        let status = self.cluster.consensus.status();
        let others = status.peers.keys().copied();
        let name = [(tenant.clone(), *output_hash)];
        for node in others.filter(|node| *node != status.node) {
            let remaining = call
                .deadline
                .saturating_duration_since(self.cluster.env.monotonic());
            let from = Source::member(node);

            // Use half of the remaining time, so that one stalled peer does not fail the request.
            let response = self
                .cluster
                .peers
                .values(from, &name, FETCH_TIMEOUT.min(remaining / 2))
                .await;
            let value = response
                .ok()
                .and_then(|response| response.into_iter().flatten().next());
            if let Some(value) = value.filter(matches_hash) {
                return Ok(Some(value));
            }
        }

        match archive_failure {
            Some(error) => Err(error.into()),
            None => Ok(None),
        }
    }

    async fn entry(&self, call: &Call, seq: Seq) -> Result<Entry, ApiError> {
        parse_entry(&self.read_entry(call, seq).await?)
    }
}

/// Returns the first position from `from` on that has not expired.
pub(super) fn first_remaining(expired: &ExpiredSet, from: u64) -> Seq {
    let mut next = from;
    for (run, _) in expired.runs_in(from..u64::MAX) {
        if run.start > next {
            break;
        }
        next = run.end;
    }
    Seq(next)
}

/// Applied entries can always be replayed, so a failure is a bug.
#[expect(
    clippy::needless_pass_by_value,
    reason = "`map_err` passes the error by value"
)]
fn replay_error(error: PastError) -> ApiError {
    tracing::error!(problem = %error, "cannot reconstruct a past state from applied entries");
    ApiError::new(ErrorCode::Internal, error.to_string())
}
