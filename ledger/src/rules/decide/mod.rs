//! Deciding a command's entries and responses. Nodes need this; verifying a ledger does not.

use std::collections::BTreeMap;

use super::allowed::{
    Effective, RULES_V6, SetVerdict, check_genesis, effective, forbids_erasure, is_known_version,
    judge_change, judge_reinstate, judge_revoke, judge_set, judge_supersede, refuse_erased,
    refuse_fields, refuse_model_supersede, reinstatement_problem, subject_state,
};
use super::dedup::RequestKey;
use super::expiry::{self, Forgotten, Obstacle};
use super::operation::{
    Admin, Change, Get, Item, Operation, ReadContent, Request, RequestError, Stamp, check_semantic,
    request_digest,
};
use super::outcome::{ChangeError, Hit, Miss, Outcome, PastRead, RecordedResponse};
use super::register::find_breach;
use super::state::{Lifecycle, LogState, ResultRecord, StateView, StoredResult, get_result};
use candor_verify::entry::{
    self, Body, Genesis, LOG_ACTOR, Params, ReadHit, ReadMiss, RecordAdd, RecordRead, Refusal,
    Refused, SemanticMatch, Subject, SubjectState, SupersedeBy, Write, WriteConflict,
};
use candor_verify::fingerprint::Pattern;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::internal::{FieldErrorExt as _, name_problem};
use candor_verify::time::Micros;

mod lookups;
mod ruling;
mod tick;
mod transaction;

pub use ruling::{DecideError, Ruling, SealDue, ValueName};

use lookups::Lookups;
use transaction::{AppendedEntry, Author, Transaction};

/// Decides the items of one command in order, each against the state that the previous ones left.
/// Appends a seal if the command closes its group.
///
/// This is a pure function: the same view, stamp and items produce the same entries on every node.
/// An empty ledger accepts only a genesis. A command stamped with a rules version that is not in
/// force produces no entries and no seal.
///
/// Cost: per item a few records read, one to three hashes of an entry, and up to
/// `entries_per_operation_max` entries for a tick or a model's supersession.
///
/// # Errors
/// [`DecideError`]: nothing was decided, and the node must stop or reload its state.
pub fn decide<V: StateView>(
    view: &V,
    stamp: &Stamp,
    items: &[Item],
    closes: bool,
) -> Result<Ruling, DecideError> {
    decide_with(view, stamp, items, closes, &BTreeMap::new())
}

/// Like [`decide`], with the entries of each item that is a declaration or a removal, by the item's
/// index. Such an item is malformed without them, or if their subjects have changed. The proposer
/// must have checked the rest.
pub fn decide_with<V: StateView>(
    view: &V,
    stamp: &Stamp,
    items: &[Item],
    closes: bool,
    forgotten: &BTreeMap<usize, Forgotten>,
) -> Result<Ruling, DecideError> {
    if !is_known_version(stamp.rules) {
        return Err(DecideError::UnknownRules(stamp.rules));
    }

    let mut transaction = Transaction::new(view, stamp, items.len())?;
    let mut outcomes = Vec::with_capacity(items.len());
    let mut lookups = Lookups::default();
    for (index, item) in items.iter().enumerate() {
        if let Some(outcome) = lookups.decide(&mut transaction, stamp, item)? {
            outcomes.push(outcome);
        } else {
            lookups.flush(&mut transaction);
            transaction.context.forgotten = forgotten.get(&index).cloned();
            outcomes.push(decide_item(&mut transaction, stamp, item)?);
        }
    }
    lookups.flush(&mut transaction);

    let in_force = transaction
        .log()
        .is_some_and(|log| log.rules == stamp.rules);
    let seal = if closes && in_force {
        transaction.seal()?
    } else {
        None
    };
    Ok(transaction.finish(outcomes, seal))
}

fn decide_item<V: StateView>(
    transaction: &mut Transaction<'_, V>,
    stamp: &Stamp,
    item: &Item,
) -> Result<Outcome, DecideError> {
    let Some(log) = transaction.log() else {
        return match item {
            Item::Genesis(genesis) => decide_genesis(transaction, stamp, genesis),
            Item::Admin(_) | Item::Client(_) | Item::Tick => Ok(Outcome::NotInitialised),
        };
    };
    if log.rules != stamp.rules {
        let in_force = log.rules;
        return Ok(Outcome::RulesMismatch { in_force });
    }

    match item {
        Item::Admin(admin) => match judge_admin(log, admin) {
            Some(outcome) => Ok(outcome),
            None => append_admin(transaction, admin),
        },
        Item::Client(request) => {
            if let Err(error) = check_request(log, request) {
                return Ok(Outcome::Malformed(error));
            }
            let log = LogFacts::from_log(log);
            decide_request(transaction, log, request)
        }
        Item::Genesis(_) => Ok(Outcome::AlreadyInitialised),
        Item::Tick => {
            let entries_max = log.params.entries_per_operation_max;
            tick::decide_tick(transaction, entries_max).map(Outcome::Ticked)
        }
    }
}

fn decide_genesis<V: StateView>(
    transaction: &mut Transaction<'_, V>,
    stamp: &Stamp,
    genesis: &Genesis,
) -> Result<Outcome, DecideError> {
    let refused = |problem| Ok(Outcome::ChangeRefused(ChangeError::Genesis(problem)));
    let named = genesis.rules;
    let stamped = stamp.rules;
    if named != stamped {
        return refused(format!(
            "it specifies rules version `{named}`, but the command uses `{stamped}`"
        ));
    }
    if let Err(problem) = check_genesis(genesis) {
        return refused(problem);
    }

    let body = Body::Genesis(Box::new(genesis.clone()));
    let appended = transaction.append(Author::log(), body)?;
    Ok(Outcome::Done {
        seq: Some(appended.seq),
    })
}

/// Returns the outcome of a change that needs no entry.
fn judge_admin(log: &LogState, admin: &Admin) -> Option<Outcome> {
    if let Some(problem) = name_problem(&admin.actor) {
        return Some(Outcome::ChangeRefused(ChangeError::Actor(problem)));
    }
    if admin.actor == LOG_ACTOR {
        let problem = "is reserved for the log itself".to_owned();
        return Some(Outcome::ChangeRefused(ChangeError::Actor(problem)));
    }

    match judge_change(log, &admin.change) {
        Err(error) => Some(Outcome::ChangeRefused(error)),
        // The change is already in force.
        Ok(false) => Some(Outcome::Done { seq: None }),
        Ok(true) => None,
    }
}

fn append_admin<V: StateView>(
    transaction: &mut Transaction<'_, V>,
    admin: &Admin,
) -> Result<Outcome, DecideError> {
    let body = match admin.change.clone() {
        Change::Keys(change) => Body::Keys(Box::new(change)),
        Change::Member(change) => Body::Member(change),
        Change::Params(change) => Body::Params(Box::new(change)),
        Change::Rules(change) => Body::Rules(change),
    };
    let author = Author {
        actor: &admin.actor,
        request_id: admin.request_id,
        ..Author::log()
    };

    let appended = transaction.append(author, body)?;
    Ok(Outcome::Done {
        seq: Some(appended.seq),
    })
}

/// Checks a request's form, and that the rules in force know its operation.
fn check_request(log: &LogState, request: &Request) -> Result<(), RequestError> {
    request.validate(&log.origin, &log.params)?;
    let rules = request.operation.rules();
    if rules <= log.rules {
        return Ok(());
    }

    let problem = format!(
        "requires rules version `{rules}`, but version `{}` is in force",
        log.rules
    );
    Err(RequestError::new("operation", problem))
}

fn decide_request<V: StateView>(
    transaction: &mut Transaction<'_, V>,
    log: LogFacts,
    request: &Request,
) -> Result<Outcome, DecideError> {
    let mut evaluation = Evaluation::load(transaction, log, request)?;
    match &request.operation {
        Operation::Get(get) => return evaluation.decide_get(get),
        Operation::ReadAsOf(read) => return evaluation.decide_read_as_of(read.moment),
        Operation::ReadContent(read) => return evaluation.decide_read_content(read),
        // The other operations change the state, so they are deduplicated first.
        _ => {}
    }

    let Some(draft) = request.draft() else {
        return Err(DecideError::Bug("a request without a draft".to_owned()));
    };
    let digest = request_digest(&request.actor, &request.tenant, &evaluation.subject, &draft);

    let request_key = RequestKey {
        tenant: &request.tenant,
        actor: &request.actor,
        request_id: request.request_id,
    };
    let dedup_status =
        request_key.dedup_status(evaluation.transaction.view(), &log.params, evaluation.time)?;
    if let Some(outcome) = dedup_status.outcome(digest, evaluation.time) {
        return Ok(outcome);
    }

    let view = evaluation.transaction.view();
    if let Body::Erase(erase) = &draft
        && let Some(hold) = forbids_erasure(view, log.rules, &request.tenant, &erase.digest)?
    {
        let problem = format!("belongs to {hold}");
        return Ok(Outcome::Malformed(RequestError::new("digest", problem)));
    }

    if let Body::ModelSupersede(body) = &draft
        && request.operation.reinstates_model()
        && let Some(problem) = reinstatement_problem(view, &request.tenant, &body.from)?
    {
        return Ok(Outcome::Malformed(RequestError::new("from", problem)));
    }

    let subject = &evaluation.subject;
    if let Some(breach) = find_breach(view, log.rules, &request.tenant, subject, &draft)? {
        return Ok(Outcome::Malformed(breach.into()));
    }

    let context = &evaluation.transaction.context;
    let obstacle =
        match expiry::check_record(view, log.rules, &request.tenant, subject, &draft, context) {
            Ok(Some(record)) if expiry::needs_entries(&record) && context.forgotten.is_none() => {
                Obstacle::Invalid("its entries were not checked")
            }
            Ok(_) => return evaluation.decide_change(draft, digest),
            Err(Obstacle::View(error)) => return Err(error.into()),
            Err(obstacle) => obstacle,
        };
    let problem = format!("is not allowed: {obstacle}");
    Ok(Outcome::Malformed(RequestError::new("record", problem)))
}

/// The parts of the log's record that a request is decided against, as they were before it.
#[derive(Clone, Copy)]
struct LogFacts {
    size: TreeSize,
    rules: u32,
    params: Params,
}

impl LogFacts {
    fn from_log(log: &LogState) -> Self {
        Self {
            size: log.size,
            rules: log.rules,
            params: log.params,
        }
    }
}

/// A request together with the state that it is decided against.
struct Evaluation<'t, 'a, V> {
    transaction: &'t mut Transaction<'a, V>,
    request: &'t Request,
    log: LogFacts,
    /// The request's digest, once it is known to change the state.
    digest: Option<[u8; 32]>,
    subject: Subject,
    /// The time of the entry to append.
    time: Micros,
    /// The subject's record, if the subject is a fingerprint.
    record: ResultRecord,
    /// The subject's state at that time.
    current: Effective,
}

impl<'t, 'a, V: StateView> Evaluation<'t, 'a, V> {
    /// Reads the state of the request's subject.
    fn load(
        transaction: &'t mut Transaction<'a, V>,
        log: LogFacts,
        request: &'t Request,
    ) -> Result<Self, DecideError> {
        let subject = request.subject();
        let time = transaction.time();
        let view = transaction.view();
        let tenant = request.tenant.as_str();
        let record = match subject {
            Subject::Fingerprint(fingerprint) => get_result(view, tenant, fingerprint)?,
            _ => None,
        };
        let no_entries = Lifecycle { n: 0, last: Seq(0) };
        let record = record.unwrap_or_else(|| ResultRecord::absent(no_entries));
        let current = effective(view, tenant, &record, time)?;

        Ok(Self {
            transaction,
            request,
            log,
            digest: None,
            subject,
            time,
            record,
            current,
        })
    }

    fn decide_get(&mut self, get: &Get) -> Result<Outcome, DecideError> {
        if let Err(problem) = check_lookup(self.record.pattern(), get) {
            return Ok(Outcome::Malformed(problem));
        }

        match (self.current.miss(), &self.current) {
            (Some(reason), _) => {
                let body = ReadMiss {
                    reason: reason.clone(),
                };
                let AppendedEntry { seq, time, .. } = self.append(Body::ReadMiss(body))?;
                Ok(Outcome::Miss(Miss { seq, time, reason }))
            }
            (None, Effective::Active(stored)) => {
                let stored = stored.clone();
                let body = read_hit(&stored, get.semantic.clone());
                let AppendedEntry { seq, time, .. } = self.append(body)?;
                Ok(Outcome::Hit(Hit {
                    seq,
                    time,
                    held: stored,
                }))
            }
            (None, other) => {
                let state = other.state();
                Err(DecideError::Bug(format!("a lookup that finds {state}")))
            }
        }
    }

    /// Only appends the entry. The response is derived from earlier entries, because the state
    /// holds no history.
    fn decide_read_as_of(&mut self, moment: entry::ReadAsOf) -> Result<Outcome, DecideError> {
        // From rules 6 on, this is also how a `result-only` output is read for its proof.
        let pattern = if self.log.rules < RULES_V6 {
            self.record.pattern()
        } else {
            None
        };
        if let Err(problem) = check_past(pattern, moment, self.log.size, self.time) {
            return Ok(Outcome::Malformed(problem));
        }
        let AppendedEntry { seq, time, .. } = self.append(Body::ReadAsOf(moment))?;
        Ok(Outcome::PastRead(PastRead { seq, time }))
    }

    /// Only appends the entry. The caller has already found the content in the record.
    fn decide_read_content(&mut self, read: &ReadContent) -> Result<Outcome, DecideError> {
        let view = self.transaction.view();
        let tenant = self.request.tenant.as_str();
        if !self.log.size.covers(read.seq) {
            let problem = RequestError::new("seq", "does not refer to an existing entry");
            return Ok(Outcome::Malformed(problem));
        }
        if view.is_erased(tenant, &read.digest)? {
            return Ok(Outcome::Malformed(RequestError::new("role", "was erased")));
        }

        let body = RecordRead {
            seq: read.seq,
            role: read.role.clone(),
            digest: read.digest,
        };
        let AppendedEntry { seq, time, .. } = self.append(Body::RecordRead(Box::new(body)))?;
        Ok(Outcome::ContentRead(PastRead { seq, time }))
    }

    /// Decides a state-changing request, and appends an entry for its effect or refusal.
    fn decide_change(&mut self, draft: Body, request: [u8; 32]) -> Result<Outcome, DecideError> {
        self.digest = Some(request);
        let requested_op = draft.op();
        let body = match self.judge(draft, request)? {
            Ok(body) => body,
            Err(refusal) => Body::Refused(Box::new(Refused {
                asked: requested_op,
                state: self.state()?,
                refusal,
                request,
            })),
        };

        let starts_cascade = matches!(body, Body::ModelSupersede(_));
        let appended = self.append(body)?;
        if starts_cascade {
            let entries_max = self.log.params.entries_per_operation_max;
            // The `model.supersede` itself counts towards the limit.
            let remaining = entries_max.saturating_sub(1);
            tick::advance_cascade(self.transaction, appended.seq, remaining)?;
        }

        let missing = || DecideError::Bug("an entry without a response".to_owned());
        Ok(Outcome::Answered(RecordedResponse {
            seq: appended.seq,
            time: appended.time,
            replayed: false,
            answer: appended.response.ok_or_else(missing)?,
        }))
    }

    /// Returns the body of the entry that fulfils the request, or the refusal.
    fn judge(
        &mut self,
        draft: Body,
        request: [u8; 32],
    ) -> Result<Result<Body, Refusal>, DecideError> {
        let view = self.transaction.view();
        let tenant = self.request.tenant.as_str();
        Ok(match draft {
            Body::Erase(mut body) => {
                body.request = request;
                self.transaction.erase(tenant, body.digest);
                Ok(Body::Erase(body))
            }
            Body::ModelSupersede(mut body) if self.request.operation.reinstates_model() => {
                body.request = request;
                Ok(Body::ModelSupersede(body))
            }
            Body::ModelSupersede(mut body) => {
                body.request = request;
                match refuse_model_supersede(view, tenant, &body.from, &body.to)? {
                    Some(refusal) => Err(refusal),
                    None => Ok(Body::ModelSupersede(body)),
                }
            }
            Body::RecordAdd(mut body) => {
                body.request = request;
                self.schedule_contents(&body)?;
                Ok(Body::RecordAdd(body))
            }
            Body::Reinstate(mut body) => {
                body.request = request;
                let hash = body.output_hash;
                let stored = judge_reinstate(view, tenant, &self.record, &self.current, hash)?;
                stored.map(|stored| {
                    body.version = stored.version;
                    if self.time < stored.deadline {
                        self.transaction.schedule_value(value_name(tenant, &stored));
                    }
                    Body::Reinstate(body)
                })
            }
            Body::Revoke(mut body) => {
                body.request = request;
                judge_revoke(&self.current, body.output_hash).map(|version| {
                    body.version = version;
                    Body::Revoke(body)
                })
            }
            Body::Supersede(body) => self.judge_supersede(body, request)?,
            Body::Verify(mut body) => {
                body.request = request;
                if self.log.size < body.size {
                    Err(Refusal::SizeAhead { size: body.size })
                } else {
                    Ok(Body::Verify(body))
                }
            }
            Body::Write(mut body) => {
                body.request = request;
                self.judge_write(body)?
            }
            other => {
                let op = other.op();
                return Err(DecideError::Bug(format!("a client request for `{op}`")));
            }
        })
    }

    fn judge_supersede(
        &self,
        mut body: entry::Supersede,
        request: [u8; 32],
    ) -> Result<Result<Body, Refusal>, DecideError> {
        let (
            Subject::Fingerprint(fingerprint),
            SupersedeBy::Client {
                successor, reason, ..
            },
        ) = (&self.subject, body.by)
        else {
            return Err(DecideError::Bug(
                "a supersession without a result".to_owned(),
            ));
        };

        let view = self.transaction.view();
        let tenant = self.request.tenant.as_str();
        let version = judge_supersede(view, tenant, *fingerprint, &self.current, successor)?;

        body.by = SupersedeBy::Client {
            successor,
            reason,
            request,
        };
        Ok(version.map(|version| {
            body.version = version;
            Body::Supersede(body)
        }))
    }

    fn judge_write(&mut self, mut body: Box<Write>) -> Result<Result<Body, Refusal>, DecideError> {
        let view = self.transaction.view();
        let tenant = self.request.tenant.as_str();
        if let Some(refusal) = refuse_fields(view, tenant, &body.fields, &body.told)? {
            return Ok(Err(refusal));
        }
        if let Some(refusal) = refuse_erased(view, tenant, body.output_hash)? {
            self.erase_again(body.output_hash);
            return Ok(Err(refusal));
        }

        let pattern = body.fields.pattern();
        match judge_set(&self.record, &self.current, pattern, body.output_hash) {
            SetVerdict::Conflict(stored) => {
                return Ok(Ok(Body::WriteConflict(WriteConflict {
                    held: stored.output_hash,
                    offered: body.output_hash,
                    version: stored.version,
                    write_seq: stored.write_seq,
                    request: body.request,
                })));
            }
            SetVerdict::New(version) | SetVerdict::Renew(version) => body.version = version,
            SetVerdict::Refuse(refusal) => return Ok(Err(refusal)),
        }

        self.transaction.schedule_value(ValueName {
            tenant: tenant.to_owned(),
            output_hash: body.output_hash,
            output_len: body.output_len,
        });
        Ok(Ok(Body::Write(body)))
    }

    /// Schedules a record's contents for storage. Contents that were erased stay erased.
    fn schedule_contents(&mut self, body: &RecordAdd) -> Result<(), DecideError> {
        let tenant = self.request.tenant.as_str();
        for content in body.content.values() {
            if self.transaction.view().is_erased(tenant, &content.digest)? {
                self.erase_again(content.digest);
                continue;
            }
            self.transaction.schedule_value(ValueName {
                tenant: tenant.to_owned(),
                output_hash: content.digest,
                output_len: content.len,
            });
        }
        Ok(())
    }

    /// Erases a value again, because the request carried a copy that is now stored with the
    /// requests.
    fn erase_again(&mut self, digest: [u8; 32]) {
        self.transaction.erase(&self.request.tenant, digest);
    }

    fn state(&self) -> Result<SubjectState, DecideError> {
        match &self.subject {
            Subject::Fingerprint(_) => Ok(self.current.state()),
            other => Ok(subject_state(
                self.transaction.view(),
                &self.request.tenant,
                other,
            )?),
        }
    }

    fn append(&mut self, body: Body) -> Result<AppendedEntry, DecideError> {
        let author = Author {
            tenant: &self.request.tenant,
            subject: self.subject.clone(),
            actor: &self.request.actor,
            request_id: Some(self.request.request_id),
            before: matches!(self.subject, Subject::Fingerprint(_))
                .then_some(self.record.lifecycle),
            digest: self.digest,
        };
        self.transaction.append(author, body)
    }
}

/// Returns the body of a hit on this result.
fn read_hit(stored: &StoredResult, semantic: Option<SemanticMatch>) -> Body {
    Body::ReadHit(ReadHit {
        write_seq: stored.write_seq,
        version: stored.version,
        output_hash: stored.output_hash,
        semantic,
    })
}

/// Checks that a lookup is valid for the fingerprint's pattern.
fn check_lookup(pattern: Option<Pattern>, get: &Get) -> Result<(), RequestError> {
    check_pattern(pattern)?;
    match pattern {
        Some(pattern) => check_semantic(pattern, get.semantic.as_ref()),
        None => Ok(()),
    }
}

/// Checks that a point-in-time lookup is valid and does not refer to the future.
fn check_past(
    pattern: Option<Pattern>,
    moment: entry::ReadAsOf,
    size: TreeSize,
    now: Micros,
) -> Result<(), RequestError> {
    check_pattern(pattern)?;
    if moment.as_of > size {
        let problem = format!(
            "is `{}`, but the ledger has only {size} entries",
            moment.as_of
        );
        return Err(RequestError::new("as_of", problem));
    }

    match moment.time {
        Some(time) if time > now => {
            let problem = format!("is `{time}`, after the ledger time `{now}`");
            Err(RequestError::new("as_of_time", problem))
        }
        _ => Ok(()),
    }
}

/// Rejects `result-only` records, whose fingerprint does not identify the input.
fn check_pattern(pattern: Option<Pattern>) -> Result<(), RequestError> {
    if pattern != Some(Pattern::ResultOnly) {
        return Ok(());
    }
    let problem = "has pattern `result-only`, which cannot be looked up";
    Err(RequestError::new("fingerprint", problem))
}

fn value_name(tenant: &str, stored: &StoredResult) -> ValueName {
    ValueName {
        tenant: tenant.to_owned(),
        output_hash: stored.output_hash,
        output_len: stored.output_len,
    }
}
