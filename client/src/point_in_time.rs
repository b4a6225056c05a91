//! Point-in-time lookups, derived from verified entries only.

use candor_ledger::entry::{Body, Model, Subject};
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::{RequestId, Seq, TreeSize};
use candor_ledger::rules::{self, Past};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::cache_v1::get_as_of_request::AsOf;
use candor_proto::{ErrorCode, cache_v1 as wire, timestamp};
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::record::content::Purpose;
use crate::request::options::{Moment, acknowledgement};
use crate::response::point_in_time::{PastLookup, PastOutcome, PastTrail};
use crate::response::trail::{AuditTrail, TrailEntry};
use crate::transport::endpoint::NodeChannel;
use crate::verify::point_in_time::{AsOfResponse, outcome, verify_response};

impl Client {
    /// Returns what a get of this fingerprint returned, or would have returned, at a past moment.
    /// This includes the value that was ACTIVE then, if it is still stored. [`PastLookup`]
    /// describes what is verified.
    ///
    /// Requires the tenant's `audit` right. Appends a `cache.read_as_of` entry and waits for its
    /// seal.
    ///
    /// Like [`Client::auditlog`], it reads all events of the fingerprint.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `INVALID_FIELD` if the moment is not in the past or precedes the
    /// first entry, or if it is about a `result-only` result before version 6 of the rules.
    /// [`Error::Rejected`] with `ENTRY_NOT_FOUND` for another tenant's entry, whose time only a
    /// cluster-wide auditor may read. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn get_as_of(
        &self,
        fingerprint: Fingerprint,
        moment: Moment,
    ) -> Result<PastLookup, Error> {
        let deadline = self.inner.deadline(None);
        let response = self
            .request_as_of(fingerprint, moment, Purpose::View, deadline)
            .await?;
        let read = self
            .inner
            .wait_for_seal(response.own, None, deadline)
            .await?;

        let trail = self.auditlog(&fingerprint.to_string()).await?;
        let size = response.size;
        let time = response.time;
        let named_by_time = matches!(moment, Moment::At(_));
        if named_by_time {
            check_size(&trail, size, time).map_err(unproven)?;
        }

        let past = self.past_trail(trail, size, time).await?;
        let state = past.past.as_ref().map(|past| &past.state);
        let state = state.ok_or_else(|| unproven(Unproven::Missing("the state at the moment")))?;
        let mut outcome =
            outcome(state, &past.trail.entries, response.claimed).map_err(unproven)?;
        if let PastOutcome::Value(value) = &mut outcome {
            let seq = value.held.write_seq;
            let sealed = std::mem::take(&mut value.bytes);
            (value.media_type, value.bytes) = self.inner.open(seq, &value.media_type, sealed)?;
        }

        Ok(PastLookup {
            fingerprint,
            size,
            outcome,
            read,
            past,
            named_by_time,
        })
    }

    /// Appends a lookup as of the ledger's first entry, and waits until it is sealed.
    pub(crate) async fn record_past_lookup(&self, fingerprint: Fingerprint) -> Result<(), Error> {
        let deadline = self.inner.deadline(None);
        let response = self
            .request_as_of(fingerprint, Moment::After(Seq(0)), Purpose::View, deadline)
            .await?;
        self.inner
            .wait_for_seal(response.own, None, deadline)
            .await
            .map(drop)
    }

    /// Sends the request and verifies as much of the response as is possible without the lifecycle.
    pub(crate) async fn request_as_of(
        &self,
        fingerprint: Fingerprint,
        moment: Moment,
        purpose: Purpose,
        deadline: Instant,
    ) -> Result<AsOfResponse, Error> {
        let inner = &*self.inner;
        let subject = &Subject::Fingerprint(fingerprint);
        let as_of = match moment {
            Moment::At(time) => AsOf::Time(timestamp(time.0)),
            // If this saturates, no ledger has such an entry and the node rejects the request.
            Moment::After(seq) => AsOf::Size(seq.0.saturating_add(1)),
        };

        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::GetAsOfRequest {
                request_id: purpose.request_id(id).to_string(),
                fingerprint: fingerprint.to_string(),
                as_of: Some(as_of),
                wait_for: acknowledgement(None),
                known_size: channel.known_size(),
            });
            async move { channel.cache().get_as_of(request).await }
        };

        let verify = |channel: NodeChannel, id: RequestId, response: wire::GetAsOfResponse| async move {
            inner.observe_time(response.recorded.as_ref());
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let checkpoint = checkpoint.ok_or(Unproven::Missing("a checkpoint"))?;
            verify_response(
                &inner.request_context(subject, purpose.request_id(id)),
                moment,
                response,
                &checkpoint,
            )
        };
        inner.read(Some(deadline), send, verify).await
    }

    /// Returns a subject's lifecycle as it was at a moment covered by a checkpoint, verified entry
    /// by entry. For a fingerprint, it includes what a lookup would have returned then.
    ///
    /// # Errors
    /// [`Error::Field`] if the ledger is not sealed up to that moment, or if the moment is another
    /// tenant's entry whose time this principal may not read. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn auditlog_as_of(&self, subject: &str, as_of: Moment) -> Result<PastTrail, Error> {
        if let Moment::At(time) = as_of
            && time < candor_runtime::now()
        {
            // If no later seal can be had, the bounds say so.
            drop(self.checkpoint(Some(Micros(time.0 + 1))).await);
        }

        let trail = self.auditlog(subject).await?;
        let (size, time) = self.bounds(&trail, as_of).await?;
        self.past_trail(trail, size, time).await
    }

    /// Truncates a lifecycle to the given ledger size and time.
    async fn past_trail(
        &self,
        mut trail: AuditTrail,
        size: TreeSize,
        time: Micros,
    ) -> Result<PastTrail, Error> {
        let is_past = |event: &TrailEntry| {
            event.path.is_some() && size.covers(event.entry.seq) && event.entry.time <= time
        };
        let past_count = trail
            .entries
            .iter()
            .take_while(|event| is_past(event))
            .count();
        let later = trail.entries.split_off(past_count);
        let next = later
            .first()
            .filter(|event| event.path.is_some())
            .map(|event| event.entry.seq);

        // All writes of a fingerprint name the same model.
        let model = trail
            .newest_write()
            .and_then(|(_, write)| rules::model_of(&write.fields));
        let supersession = match &model {
            Some(model) => self.find_supersession(model, is_past).await?,
            None => None,
        };
        let past = match trail.subject {
            Subject::Fingerprint(_) => {
                Some(derive_state(&trail, supersession.as_ref(), size, time)?)
            }
            _ => None,
        };

        Ok(PastTrail {
            trail,
            time,
            past,
            next,
            gave_way: supersession.filter(|event| !event.entry.reinstates_model()),
            model,
        })
    }

    /// Returns the ledger size and the time that bound the events up to a moment.
    async fn bounds(&self, trail: &AuditTrail, as_of: Moment) -> Result<(TreeSize, Micros), Error> {
        let checkpoint = trail.checkpoint.as_deref();
        let covered = checkpoint.map_or(TreeSize(0), VerifiedCheckpoint::size);
        let sealed = checkpoint.map_or(Micros(0), VerifiedCheckpoint::sealed);

        match as_of {
            // Entries with the same timestamp as the seal could still follow it.
            Moment::At(time) if time < sealed => Ok((covered, time)),
            Moment::At(_) => Err(invalid_moment(&format!(
                "the ledger is only sealed up to {sealed}"
            ))),
            Moment::After(seq) if covered.covers(seq) => {
                let own_event = trail.entries.iter().find(|event| event.entry.seq == seq);
                let time = match own_event {
                    Some(event) => event.entry.time,
                    None => self.entry_time(seq).await?,
                };
                Ok((seq.size_including().unwrap_or(covered), time))
            }
            Moment::After(_) => Err(invalid_moment(&format!(
                "the ledger is only sealed up to size {covered}"
            ))),
        }
    }

    async fn entry_time(&self, seq: Seq) -> Result<Micros, Error> {
        match self.receipt(seq).await {
            Ok(recorded) => Ok(recorded.entry.time),
            Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => {
                Err(invalid_moment(&format!(
                    "entry {seq} has expired or belongs to another tenant, and only a cluster-wide \
                     auditor may read its time; specify a time or one of your own entries"
                )))
            }
            Err(error) => Err(error),
        }
    }

    /// Finds the latest entry that had superseded or reinstated a model by that moment, if any.
    async fn find_supersession(
        &self,
        model: &Model,
        is_past: impl Fn(&TrailEntry) -> bool,
    ) -> Result<Option<TrailEntry>, Error> {
        let subject = Subject::Model(model.clone()).to_string();
        let trail = match self.auditlog(&subject).await {
            Ok(trail) => trail,
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };

        let is_supersession =
            |event: &TrailEntry| matches!(event.entry.body, Body::ModelSupersede(_));
        let mut events = trail.entries.into_iter().rev();
        Ok(events.find(|event| is_supersession(event) && is_past(event)))
    }
}

/// Derives a fingerprint's state from its events, using the ledger rules.
fn derive_state(
    trail: &AuditTrail,
    supersession: Option<&TrailEntry>,
    size: TreeSize,
    time: Micros,
) -> Result<Past, Error> {
    let events: Vec<_> = trail
        .entries
        .iter()
        .map(|event| event.entry.clone())
        .collect();
    let supersession = supersession.map(|event| &event.entry);
    rules::past(size, time, &events, supersession).map_err(|problem| Error::Unproven {
        endpoint: "the lifecycle".to_owned(),
        problem: Unproven::differs("the past", "a history that the rules allow", problem),
    })
}

/// Checks that `size` and `time` divide the events at the same point.
fn check_size(trail: &AuditTrail, size: TreeSize, time: Micros) -> Result<(), Unproven> {
    for event in &trail.entries {
        let seq = event.entry.seq;
        let event_time = event.entry.time;
        if size.covers(seq) != (event_time <= time) {
            let got = format!("{size}, with entry {seq} at {event_time}");
            let want = "a size consistent with the events";
            return Err(Unproven::differs("the size at that time", want, got));
        }
    }
    Ok(())
}

fn unproven(problem: Unproven) -> Error {
    let endpoint = "the point-in-time lookup".to_owned();
    Error::Unproven { endpoint, problem }
}

fn invalid_moment(problem: &str) -> Error {
    let field = "as_of";
    let problem = format!("cannot be resolved: {problem}");
    FieldError { field, problem }.into()
}
