//! Asking what stood at a moment of the past: told from proved entries alone.

use candor_ledger::entry::{Body, Model, Subject};
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::{RequestId, Seq, TreeSize};
use candor_ledger::rules::{self, Past};
use candor_ledger::time::Micros;
use candor_proto::cache_v1::get_as_of_request::AsOf;
use candor_proto::{ErrorCode, cache_v1 as wire, timestamp};
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::request::options::{Moment, acknowledgement};
use crate::response::point_in_time::{PastLookup, PastOutcome, PastTrail};
use crate::response::trail::{AuditTrail, TrailEntry};
use crate::transport::endpoint::Line;
use crate::verify::point_in_time::{Answer, answer, outcome};

impl Client {
    /// What a get of this fingerprint was, or would have been, answered at a moment of the past, with
    /// the value that was ACTIVE then if it is still kept; verified, see [`PastLookup`].
    ///
    /// Needs the right `audit` for the tenant, and leaves a `cache.read_as_of` entry, of which the
    /// seal is waited for.
    ///
    /// Cost: as [`Client::auditlog`], all events of the fingerprint.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `INVALID_FIELD` for a moment that is not past or was before the first
    /// entry, and for a fingerprint of pattern `result-only`, which answers no lookup; with
    /// `ENTRY_NOT_FOUND` for an entry of another tenant, whose time only an auditor of the whole
    /// cluster is told. See [`Error`].
    pub async fn get_as_of(
        &self,
        fingerprint: Fingerprint,
        moment: Moment,
    ) -> Result<PastLookup, Error> {
        let deadline = self.inner.deadline(None);
        let asked = self.ask_as_of(fingerprint, moment, deadline).await?;
        let read = self.inner.settle(asked.own, None, deadline).await?;
        let trail = self.auditlog(&fingerprint.to_string()).await?;
        let (size, time) = (asked.size, asked.time);
        let named_by_time = matches!(moment, Moment::At(_));
        if named_by_time {
            size_fits(&trail, size, time).map_err(unproven)?;
        }
        let past = self.past_trail(trail, size, time).await?;
        let state = past.past.as_ref().map(|past| &past.state);
        let state = state.ok_or_else(|| unproven(Unproven::Missing("the state at the moment")))?;
        let mut outcome = outcome(state, &past.trail.entries, asked.said).map_err(unproven)?;
        if let PastOutcome::Value(value) = &mut outcome {
            let (seq, sealed) = (value.held.write_seq, std::mem::take(&mut value.bytes));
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

    /// Puts the question; the answer is verified as far as it shows by itself.
    async fn ask_as_of(
        &self,
        fingerprint: Fingerprint,
        moment: Moment,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let inner = &*self.inner;
        let subject = &Subject::Fingerprint(fingerprint);
        let as_of = match moment {
            Moment::At(time) => AsOf::Time(timestamp(time.0)),
            // No ledger has an entry of the greatest number, and the node says so.
            Moment::After(seq) => AsOf::Size(seq.0.saturating_add(1)),
        };
        let send = |line: Line, id: RequestId| {
            let request = line.request(wire::GetAsOfRequest {
                request_id: id.to_string(),
                fingerprint: fingerprint.to_string(),
                as_of: Some(as_of),
                wait_for: acknowledgement(None),
                known_size: line.known_size(),
            });
            async move { line.cache().get_as_of(request).await }
        };
        let judge = |line: Line, id: RequestId, reply: wire::GetAsOfResponse| async move {
            inner.learn_time(reply.recorded.as_ref());
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            let under = under.ok_or(Unproven::Missing("a checkpoint"))?;
            answer(&inner.asked(subject, id), moment, reply, &under)
        };
        inner.read(Some(deadline), send, judge).await
    }

    /// The lifecycle of a subject as it stood at a moment that a checkpoint covers, verified entry by
    /// entry; and of a fingerprint, what a lookup would have been answered then.
    ///
    /// # Errors
    /// [`Error::Field`] when the ledger is not sealed up to that moment, or the entry named is another
    /// tenant's and this principal may not read it: then its time is not known. See [`Error`].
    pub async fn auditlog_as_of(&self, subject: &str, as_of: Moment) -> Result<PastTrail, Error> {
        let trail = self.auditlog(subject).await?;
        let (size, time) = self.bounds(&trail, as_of).await?;
        self.past_trail(trail, size, time).await
    }

    /// What a lifecycle was when the ledger had that size, at that time.
    async fn past_trail(
        &self,
        mut trail: AuditTrail,
        size: TreeSize,
        time: Micros,
    ) -> Result<PastTrail, Error> {
        let is_past = |event: &TrailEntry| {
            event.path.is_some() && size.covers(event.entry.seq) && event.entry.time <= time
        };
        let count = trail.entries.iter().take_while(|event| is_past(event));
        let later = trail.entries.split_off(count.count());
        let next = later.first().filter(|event| event.path.is_some());
        let next = next.map(|event| event.entry.seq);
        // All writes of a fingerprint name the same model.
        let model = trail.newest_write();
        let model = model.and_then(|(_, write)| rules::model_of(&write.fields));
        let gave_way = match &model {
            Some(model) => self.gave_way(model, is_past).await?,
            None => None,
        };
        let past = match trail.subject {
            Subject::Fingerprint(_) => Some(past_of(&trail, gave_way.as_ref(), size, time)?),
            _ => None,
        };
        Ok(PastTrail {
            trail,
            time,
            past,
            next,
            gave_way,
            model,
        })
    }

    /// Below which size and not after which time a moment's events lie.
    async fn bounds(&self, trail: &AuditTrail, as_of: Moment) -> Result<(TreeSize, Micros), Error> {
        let under = trail.checkpoint.as_deref();
        let covered = under.map_or(TreeSize(0), VerifiedCheckpoint::size);
        let sealed = under.map_or(Micros(0), VerifiedCheckpoint::sealed);
        match as_of {
            // Entries of the seal's own time could follow the seal.
            Moment::At(time) if time < sealed => Ok((covered, time)),
            Moment::At(_) => Err(not_yet(&format!("the ledger is sealed up to {sealed}"))),
            Moment::After(seq) if covered.covers(seq) => {
                let own = trail.entries.iter().find(|event| event.entry.seq == seq);
                let time = match own {
                    Some(event) => event.entry.time,
                    None => self.time_of(seq).await?,
                };
                Ok((seq.size_including().unwrap_or(covered), time))
            }
            Moment::After(_) => Err(not_yet(&format!(
                "the ledger is sealed up to size {covered}"
            ))),
        }
    }

    async fn time_of(&self, seq: Seq) -> Result<Micros, Error> {
        match self.receipt(seq).await {
            Ok(recorded) => Ok(recorded.entry.time),
            Err(error) if is_code(&error, ErrorCode::EntryNotFound) => Err(not_yet(&format!(
                "entry {seq} is another tenant's, and only an auditor of the whole cluster is told \
                 its time; name a time, or an entry of your own"
            ))),
            Err(error) => Err(error),
        }
    }

    /// The entry by which a model gave way by then.
    async fn gave_way(
        &self,
        model: &Model,
        is_past: impl Fn(&TrailEntry) -> bool,
    ) -> Result<Option<TrailEntry>, Error> {
        let subject = Subject::Model(model.clone()).to_string();
        let trail = match self.auditlog(&subject).await {
            Ok(trail) => trail,
            Err(error) if is_code(&error, ErrorCode::UnknownFingerprint) => return Ok(None),
            Err(error) => return Err(error),
        };
        let gave_way = |event: &TrailEntry| matches!(event.entry.body, Body::ModelSupersede(_));
        let mut events = trail.entries.into_iter();
        Ok(events.find(|event| gave_way(event) && is_past(event)))
    }
}

/// What the events of a fingerprint tell about it, by the rules of the ledger.
fn past_of(
    trail: &AuditTrail,
    gave_way: Option<&TrailEntry>,
    size: TreeSize,
    time: Micros,
) -> Result<Past, Error> {
    let events = trail.entries.iter().map(|event| event.entry.clone());
    let events: Vec<_> = events.collect();
    let gave_way = gave_way.map(|event| &event.entry);
    rules::past(size, time, &events, gave_way).map_err(|problem| Error::Unproven {
        endpoint: "the lifecycle".to_owned(),
        problem: Unproven::differs("the past", "one that the rules allow", problem),
    })
}

/// Every event shown lies on the side of the size on which its time puts it.
fn size_fits(trail: &AuditTrail, size: TreeSize, time: Micros) -> Result<(), Unproven> {
    for event in &trail.entries {
        let (seq, at) = (event.entry.seq, event.entry.time);
        if size.covers(seq) != (at <= time) {
            let got = format!("{size}, with entry {seq} of {at}");
            let want = "one that fits the events";
            return Err(Unproven::differs("the size at that time", want, got));
        }
    }
    Ok(())
}

fn unproven(problem: Unproven) -> Error {
    let endpoint = "the answer about the past".to_owned();
    Error::Unproven { endpoint, problem }
}

fn is_code(error: &Error, code: ErrorCode) -> bool {
    matches!(error, Error::Rejected { code: found, .. } if found == code.as_str())
}

fn not_yet(problem: &str) -> Error {
    let field = "as_of";
    let problem = format!("cannot be answered: {problem}");
    FieldError { field, problem }.into()
}
