//! Applying an entry to the state, or reporting the rule that it breaks.

use core::fmt::Display;

use super::allowed::RULES_V6;
use super::dedup::{DedupStatus, RequestKey};
use super::effect::{changes_only_lifecycle, effect};
use super::error::{EvolveError, Rule};
use super::expiry::Context;
use super::operation::request_digest;
use super::overlay::Overlay;
use super::state::{
    Changes, Edits, HoldFact, Key, Lifecycle, LogState, Record, RequestRecord, Response,
    ResultRecord, ResultStatus, StateView, get_lifecycle, get_log,
};
use candor_verify::digest::{ChainHash, TaggedDigest};
use candor_verify::entry::{Body, Entry, LOG_ACTOR, Subject, SupersedeBy};
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;

mod digests;
mod expiry;
mod log;
mod model;
mod record;
mod refusal;
mod result;

pub(crate) use digests::Digests;
pub use expiry::evolve_stub;
pub(crate) use expiry::{advance_stub, obstructed};

/// Checks one entry against the rules and returns its changes to the state.
///
/// `encoded` holds the entry's bytes, whose hash becomes the head of the chain. The caller must
/// ensure that it matches `entry`.
///
/// Cost: a handful of records; 0.05 ms more for an attestation's signature.
///
/// # Errors
/// [`EvolveError::Broken`] for any entry that [`super::decide`] could not have appended here;
/// [`EvolveError::NotUnderstood`] if the entry depends on rules or keys of a newer version, or is
/// the removal of expired entries, which cannot be applied without them.
pub fn evolve<V: StateView>(
    view: &V,
    entry: &Entry,
    encoded: &[u8],
) -> Result<Changes, EvolveError> {
    evolve_with(view, entry, encoded, &Context::default())
}

/// Like [`evolve`], in a ledger that may have expiries.
pub fn evolve_with<V: StateView>(
    view: &V,
    entry: &Entry,
    encoded: &[u8],
    context: &Context,
) -> Result<Changes, EvolveError> {
    let digests = Digests::from_chain_hash(ChainHash::of(encoded));
    let mut log = get_log(view)?;
    let mut edits = advance(view, &mut log, entry, &digests, context)?.edits;
    if let Some(log) = log {
        edits.put(Key::Log, Record::Log(Box::new(log)));
    }
    Ok(edits.into())
}

/// Applies entries in order and returns their combined changes, with one change per key.
///
/// # Errors
/// The same as [`evolve`], for the first rejected entry.
pub fn evolve_all<'e, V: StateView>(
    view: &V,
    entries: impl IntoIterator<Item = (&'e Entry, &'e [u8])>,
) -> Result<Changes, EvolveError> {
    let mut overlay = Overlay::new(view);
    for (entry, encoded) in entries {
        let changes = evolve(&overlay, entry, encoded)?;
        overlay.apply(changes);
    }
    Ok(overlay.into_changes())
}

/// The effects of an entry on everything but the log's own record.
#[derive(Default)]
pub(crate) struct Effects {
    /// All changes except that of [`Key::Log`].
    pub(crate) edits: Edits,
    /// The response to a state-changing request, now and on every retry.
    pub(super) response: Option<Response>,
}

/// Checks an entry against the rules and moves `log` past it. The caller applies the other effects.
///
/// [`evolve`], `decide` and the replay all take this step. The log is passed apart from the view
/// because every entry changes it. It is `None` before the genesis, and unchanged after an error.
pub(crate) fn advance<V: StateView>(
    view: &V,
    log: &mut Option<LogState>,
    entry: &Entry,
    digests: &Digests,
    context: &Context,
) -> Result<Effects, EvolveError> {
    let mut effects = Effects::default();
    let Some(log) = log else {
        *log = Some(log::apply_genesis(entry, digests.head)?);
        return Ok(effects);
    };

    let check = EntryCheck {
        view,
        log,
        entry,
        digests,
        context,
    };
    let before = check.check_position()?;
    check.check_operation()?;
    check.check_author()?;
    check.check_subject()?;

    if entry.op().is_of_the_log() {
        let mut after = check.log.clone();
        check.change_log(&mut after)?;
        after.lifecycle = check.lifecycle();
        *log = after;
    } else {
        check.check_holds()?;
        check.change_register(&mut effects.edits)?;
        effects.edits.hold_fact = HoldFact::of(entry, check.log.rules);
        effects.response = check.change_tenant(before, &mut effects.edits)?;
        check.remember_request(effects.response.as_ref(), &mut effects.edits)?;
        check.apply_expiry(&mut effects.edits)?;
    }

    log.advance_past(entry.seq, entry.time, digests.head);
    Ok(effects)
}

/// An entry together with the state that it is checked against.
struct EntryCheck<'a, V> {
    view: &'a V,
    log: &'a LogState,
    entry: &'a Entry,
    digests: &'a Digests,
    context: &'a Context,
}

impl<V: StateView> EntryCheck<'_, V> {
    /// Checks position, chain, time and lifecycle (INV-2). Returns the subject's record if the
    /// subject is a fingerprint.
    fn check_position(&self) -> Result<Option<ResultRecord>, EvolveError> {
        let log = self.log;
        let entry = self.entry;
        self.require(Rule::Seq, &log.size.0, &entry.seq.0)?;
        self.require(Rule::Prev, &log.head, &entry.prev)?;
        if entry.time < log.time {
            let expected = format!("`{}` or later", log.time);
            return Err(self.broken(Rule::Time, expected, entry.time));
        }

        let (result, before) = match &entry.subject {
            Subject::Fingerprint(fingerprint) => {
                let result = self.view.result(&entry.tenant, *fingerprint)?;
                let before = result.as_ref().map(|result| result.lifecycle);
                (result, before)
            }
            Subject::Ledger => (None, Some(log.lifecycle)),
            other => (None, get_lifecycle(self.view, &entry.tenant, other)?),
        };

        let n = before.map_or(0, |before| before.n).saturating_add(1);
        self.require(Rule::Lifecycle, &n, &entry.n)?;
        let last = before.map(|before| before.last);
        self.require_seq(Rule::Lifecycle, last, entry.subject_prev)?;
        Ok(result)
    }

    fn check_operation(&self) -> Result<(), EvolveError> {
        let op = self.entry.op();
        let rules = self.log.rules;
        let is_own_successor = self.entry.is_refresh() || self.entry.reinstates_model();
        let needed = if is_own_successor {
            RULES_V6
        } else {
            op.rules()
        };
        if needed <= rules {
            return Ok(());
        }

        let expected = format!("an operation of rules version `{rules}`");
        Err(self.broken(Rule::Operation, expected, op))
    }

    /// Checks the actor and request id. The log appends time-driven entries and seals under its own
    /// name; clients append the rest under theirs, with a request id.
    fn check_author(&self) -> Result<(), EvolveError> {
        let by_log = match &self.entry.body {
            Body::Expire(_) | Body::Genesis(_) | Body::Seal(_) => true,
            Body::Supersede(supersede) => matches!(supersede.by, SupersedeBy::Model { .. }),
            _ => false,
        };
        let actor = &self.entry.actor;
        let has_id = self.entry.request_id.is_some();
        if by_log != (actor == LOG_ACTOR) {
            let expected = if by_log { LOG_ACTOR } else { "a client" };
            return Err(self.broken(Rule::Actor, expected, actor));
        }

        // An operator's change to the log may come with or without an id.
        let needs_id = !by_log && !self.entry.op().is_of_the_log();
        if (by_log && has_id) || (needs_id && !has_id) {
            let describe = |has_id| if has_id { "an id" } else { "null" };
            return Err(self.broken(Rule::RequestId, describe(!has_id), describe(has_id)));
        }
        Ok(())
    }

    fn check_subject(&self) -> Result<(), EvolveError> {
        let tenant = &self.entry.tenant;
        let subject = &self.entry.subject;
        let of_the_log = self.entry.op().is_of_the_log();
        if of_the_log != tenant.is_empty() {
            let expected = if of_the_log { "no tenant" } else { "a tenant" };
            return Err(self.broken(Rule::Subject, expected, format!("`{tenant}`")));
        }

        let (fits, expected) = match &self.entry.body {
            _ if of_the_log => (*subject == Subject::Ledger, "the ledger"),
            Body::RecordAdd(_) | Body::RecordRead(_) => (
                matches!(subject, Subject::Decision(_) | Subject::Model(_)),
                "a decision or a model",
            ),
            Body::Erase(_) | Body::Refused(_) | Body::Verify(_) => {
                (*subject != Subject::Ledger, "a subject of the tenant")
            }
            Body::ModelSupersede(body) => {
                let from = Subject::Model(body.from.clone());
                (*subject == from, "the superseded model")
            }
            _ => (matches!(subject, Subject::Fingerprint(_)), "a fingerprint"),
        };
        if fits {
            Ok(())
        } else {
            Err(self.broken(Rule::Subject, expected, subject))
        }
    }

    /// Applies an entry about a tenant's subject.
    fn change_tenant(
        &self,
        before: Option<ResultRecord>,
        changes: &mut Edits,
    ) -> Result<Option<Response>, EvolveError> {
        match &self.entry.subject {
            Subject::Fingerprint(fingerprint) => self.change_result(*fingerprint, before, changes),
            subject => {
                let response = self.change_model_or_decision(changes)?;
                let tenant = self.entry.tenant.clone();
                let subject = subject.clone();
                let lifecycle = Record::Lifecycle(self.lifecycle());
                changes.put(Key::Subject { tenant, subject }, lifecycle);
                Ok(response)
            }
        }
    }

    /// Checks and applies an entry about a fingerprint. `before` is `None` for its first entry.
    fn change_result(
        &self,
        fingerprint: Fingerprint,
        before: Option<ResultRecord>,
        changes: &mut Edits,
    ) -> Result<Option<Response>, EvolveError> {
        let before = before.unwrap_or_else(|| ResultRecord::absent(self.lifecycle()));
        let response = self.check_result(fingerprint, &before, changes)?;
        let tenant = self.entry.tenant.clone();
        if changes_only_lifecycle(&self.entry.body) {
            changes.update_lifecycle(tenant, fingerprint, before, self.lifecycle());
            return Ok(response);
        }

        let after = effect(&before, self.entry).ok_or_else(|| {
            let expected = "an entry that is valid in the current state";
            self.broken(Rule::State, expected, before.state())
        })?;
        self.update_indexes(fingerprint, &before, &after, changes);

        let key = Key::Result {
            tenant,
            fingerprint,
        };
        changes.put(key, Record::Result(Box::new(after)));
        Ok(response)
    }

    /// Updates the indexes of ACTIVE results by deadline and by model.
    fn update_indexes(
        &self,
        fingerprint: Fingerprint,
        before: &ResultRecord,
        after: &ResultRecord,
        changes: &mut Edits,
    ) {
        let keys = |record: &ResultRecord| {
            let ResultStatus::Active(stored) = &record.standing else {
                return Vec::new();
            };

            let deadline = Key::Deadline {
                deadline: stored.deadline,
                tenant: self.entry.tenant.clone(),
                fingerprint,
            };
            let by_model = record.model().map(|model| Key::ByModel {
                tenant: self.entry.tenant.clone(),
                model: model.clone(),
                fingerprint,
            });
            [Some(deadline), by_model].into_iter().flatten().collect()
        };

        let before = keys(before);
        let after = keys(after);
        for key in &before {
            if !after.contains(key) {
                changes.delete(key.clone());
            }
        }

        for key in after {
            if !before.contains(&key) {
                changes.put(key, Record::Present);
            }
        }
    }

    /// Records the request for deduplication. INV-7: a state-changing request takes effect once,
    /// under the digest of its contents.
    fn remember_request(
        &self,
        response: Option<&Response>,
        changes: &mut Edits,
    ) -> Result<(), EvolveError> {
        let (Some(digest), Some(response)) = (self.entry.body.request(), response) else {
            return Ok(());
        };
        let Some(request_id) = self.entry.request_id else {
            return Err(self.broken(Rule::RequestId, "an id", "null"));
        };

        let request_key = RequestKey {
            tenant: &self.entry.tenant,
            actor: &self.entry.actor,
            request_id,
        };
        match request_key.dedup_status(self.view, &self.log.params, self.entry.time)? {
            DedupStatus::New => {}
            DedupStatus::Stale(_) if self.context.waives_floor => {}
            DedupStatus::Known(earlier) => {
                let found = format!("`{request_id}`, used at seq {}", earlier.seq);
                return Err(self.broken(Rule::RequestId, "an unused id", found));
            }
            DedupStatus::Ahead => {
                let expected = "an id that is not ahead of the entry's time";
                return Err(self.broken(Rule::RequestId, expected, request_id));
            }
            DedupStatus::Stale(floor) => {
                let expected = format!("an id above `{floor}`");
                return Err(self.broken(Rule::RequestId, expected, request_id));
            }
        }

        self.check_digest(digest)?;
        let record = RequestRecord {
            digest,
            seq: self.entry.seq,
            time: self.entry.time,
            answer: response.clone(),
        };
        request_key.remember(self.view, self.log, record, changes)?;
        Ok(())
    }

    fn check_digest(&self, found: [u8; 32]) -> Result<(), EvolveError> {
        let entry = self.entry;
        if !digests::repeats_request(entry) {
            return Ok(());
        }

        let expected = self.digests.request.unwrap_or_else(|| {
            request_digest(&entry.actor, &entry.tenant, &entry.subject, &entry.body)
        });
        self.require_digest(Rule::RequestDigest, expected, found)
    }

    /// Returns the subject's lifecycle including this entry.
    fn lifecycle(&self) -> Lifecycle {
        Lifecycle {
            n: self.entry.n,
            last: self.entry.seq,
        }
    }

    fn require<T: PartialEq + Display>(
        &self,
        rule: Rule,
        expected: &T,
        found: &T,
    ) -> Result<(), EvolveError> {
        if expected == found {
            Ok(())
        } else {
            Err(self.broken(rule, format!("`{expected}`"), format!("`{found}`")))
        }
    }

    /// Like `require` for optional positions, printing `None` as `null` as entries do.
    fn require_seq(
        &self,
        rule: Rule,
        expected: Option<Seq>,
        found: Option<Seq>,
    ) -> Result<(), EvolveError> {
        if expected == found {
            return Ok(());
        }
        let describe = |seq: Option<Seq>| seq.map_or("null".to_owned(), |seq| seq.to_string());
        self.require(rule, &describe(expected), &describe(found))
    }

    fn require_digest(
        &self,
        rule: Rule,
        expected: [u8; 32],
        found: [u8; 32],
    ) -> Result<(), EvolveError> {
        let expected = TaggedDigest::sha3(expected);
        let found = TaggedDigest::sha3(found);
        self.require(rule, &expected, &found)
    }

    fn broken(&self, rule: Rule, expected: impl Display, found: impl Display) -> EvolveError {
        broken(Seq(self.log.size.0), rule, expected, found)
    }
}

/// Builds the error. `seq` is the entry's actual position, whatever it claims.
fn broken(seq: Seq, rule: Rule, expected: impl Display, found: impl Display) -> EvolveError {
    EvolveError::Broken {
        seq,
        rule,
        expected: expected.to_string(),
        found: found.to_string(),
    }
}
