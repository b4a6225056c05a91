//! Erases everything that can be erased about a decision or a person.

use std::collections::BTreeSet;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Subject, tenant};
use candor_ledger::fingerprint::{FieldError, name_problem};
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::lineage::{Follow, Lineage};
use candor_records::schema::{CaptureMethod, RecordKind, field};
use candor_records::{names, privacy};

use self::eraser::Eraser;
use self::notes::CandidateNotes;
use self::outcome::{Erasure, ErasurePreview};
use crate::client::Client;
use crate::erase::request::{
    ErasureRequest, decision_target, decision_targets, keyed_decision_targets,
};
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::record::person::{Coverage, Gap, is_keyed};
use crate::request::options::WaitFor;
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;
use crate::scope::candidate::{Candidate, CandidateReview};
use crate::scope::id::{CaseLink, CaseSet};
use crate::scope::links::branches::Branches;
use crate::scope::survey::{Start, Survey, records_of};

mod eraser;
mod minimums;
mod notes;
pub(crate) mod outcome;
pub(crate) mod request;
mod roles;
mod shared;
pub(crate) mod values;
pub(crate) mod waiting;

/// The scope of an erasure.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum ErasureTarget<'t> {
    /// The contents of every decision about a person, under all of [`Client::pseudonyms`], those of
    /// the decisions inside them that name nobody, and the cached outputs and copies of their calls.
    /// A record about several persons is erased for any of them. What only may be theirs is listed
    /// as [`Erasure::candidates`].
    Person(&'t str),
    /// A decision's or model's contents with these roles. Without roles, all its contents and the
    /// cached outputs of its calls, or the latest output of a fingerprint. A decision ID stands for
    /// all of its [cases](Client::cases), and for a conversation as far as that has no fork.
    Subject(&'t Subject, &'t [String]),
}

/// What a subject's ID stands for.
#[derive(Default)]
struct Scope {
    /// The subjects of which everything is meant.
    whole: Vec<Subject>,
    /// The cases of which the survey knows the part.
    partial: BTreeSet<Subject>,
    survey: Survey,
    set: CaseSet,
}

impl Scope {
    fn subjects(&self) -> Vec<Subject> {
        self.whole.iter().chain(&self.partial).cloned().collect()
    }
}

impl ErasureTarget<'_> {
    /// Refuses a reason or approver that contains the person's identifier. Both are permanent.
    #[doc(hidden)]
    pub fn check_privacy(self, reason: &str, approver: &str) -> Result<(), FieldError> {
        let Self::Person(person) = self else {
            return Ok(());
        };

        for (field, text) in [("reason", reason), ("approver", approver)] {
            if privacy::mentions(text, person) {
                let problem = "contains the person's identifier, and would stay in the ledger \
                           permanently: use other words";
                return Err(FieldError::new(field, problem));
            }
        }
        Ok(())
    }
}

impl Client {
    /// Erases a target, and returns what is erased, what remains and why, or that this is unknown.
    /// Check [`Erasure::status`]. Repeating it is safe. It needs the right `write`, with `read` or
    /// `audit`.
    ///
    /// It first records a request, which [`crate::ErasureGuard`] applies to records that still wait,
    /// and which [`Client::lift_hold`] names if a legal hold has blocked it.
    ///
    /// # Errors
    /// Fails only if it has neither erased anything nor recorded the request; a later failure is in
    /// [`Erasure::error`]. [`Error::Field`] refuses a role that the subject never had, and a reason
    /// or approver that contains the person's identifier. [`Error::SeveralCases`] refuses an ID that
    /// may be different people's.
    pub async fn run_erasure(
        &self,
        target: ErasureTarget<'_>,
        reason: &str,
        approver: &str,
    ) -> Result<Erasure, Error> {
        let review = CandidateReview::default();
        self.run_reviewed_erasure(target, &review, reason, approver)
            .await
    }

    /// Like [`Client::run_erasure`], and also erases the candidates that a review includes. It
    /// records the excluded ones, so that a later erasure does not list them again.
    ///
    /// # Errors
    /// See [`Client::run_erasure`].
    #[compiled_once]
    pub async fn run_reviewed_erasure(
        &self,
        target: ErasureTarget<'_>,
        review: &CandidateReview,
        reason: &str,
        approver: &str,
    ) -> Result<Erasure, Error> {
        for (field, text) in [("reason", reason), ("approver", approver)] {
            names::check(text).map_err(|problem| FieldError::new(field, problem))?;
        }
        target.check_privacy(reason, approver)?;

        self.flush_for(target).await?;
        let scope = self.scope_of(target).await?;
        let mut unchecked_roles = Vec::new();
        if let ErasureTarget::Subject(_, roles) = target {
            unchecked_roles = Box::pin(roles::check(self, &scope.subjects(), roles)).await?;
        }

        // The holds come before the request, on which journals act.
        let held = self.missing_holds(&self.ids_of(target).await?).await?;
        if let Err(error) = self.add_missing_holds(&held).await
            && !is_refusal(&error)
        {
            return Err(error);
        }

        let call = scope.set.with_link(CaseLink::Call).next();
        let case_of_call = call.map(|member| member.id.clone());
        let requests = self
            .prepare_erasure(target, &scope, reason, approver)
            .await?;
        let outcomes = ErasureRequest::record(&requests, self).await?;
        let is_refused = outcomes
            .iter()
            .all(|outcome| outcome.as_ref().is_err_and(is_refusal));

        let mut erasure = Erasure::default();
        match outcomes.into_iter().find_map(Result::err) {
            Some(error) if is_refused => return Err(error),
            // Journals act on a request, so one that may be recorded may erase something.
            Some(error) => erasure.interruption = Some(error),
            None => {
                // A person can have many values, so only the last of them waits for its seal.
                let wait_for = match target {
                    ErasureTarget::Person(_) => WaitFor::Committed,
                    ErasureTarget::Subject(..) => WaitFor::Sealed,
                };
                let mut eraser = Eraser::new(self, reason, approver, wait_for);
                eraser.missing_holds = held;
                erasure = Box::pin(self.erase_values(eraser, target, scope, review)).await;
            }
        }

        erasure.unchecked_roles = unchecked_roles;
        erasure.case_of_call = case_of_call;

        let is_untouched = requests.is_empty() && erasure.erased.is_empty();
        match erasure.interruption {
            Some(error) if is_untouched && is_refusal(&error) => Err(error),
            _ => Ok(erasure),
        }
    }

    /// Like [`Client::run_erasure`] for [`ErasureTarget::Person`], but fails with [`Erasure::error`].
    ///
    /// # Errors
    /// [`Error::Key`] names the registered keys that the client lacks, after everything under the
    /// others has been erased. After other errors too, some values may have been erased.
    pub async fn erase_person(
        &self,
        person: &str,
        reason: &str,
        approver: &str,
    ) -> Result<Erasure, Error> {
        let erasure = self.erase_person_partly(person, reason, approver).await?;
        Gap::ensure_no_missing_key(&erasure.not_covered)?;
        Ok(erasure)
    }

    /// Like [`Client::erase_person`], but reports missing keys in [`Erasure::not_covered`].
    ///
    /// # Errors
    /// See [`Client::erase_person`].
    pub async fn erase_person_partly(
        &self,
        person: &str,
        reason: &str,
        approver: &str,
    ) -> Result<Erasure, Error> {
        let target = ErasureTarget::Person(person);
        self.run_erasure(target, reason, approver)
            .await?
            .into_finished()
    }

    /// Lists what [`Client::run_reviewed_erasure`] would erase now. It changes nothing, but the
    /// ledger records the reads of its search for quotations. A value that a held subject of
    /// someone else shares is listed, although the nodes would keep it.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn preview_erasure(
        &self,
        target: ErasureTarget<'_>,
        review: &CandidateReview,
    ) -> Result<ErasurePreview, Error> {
        let gaps = self.flush_for(target).await?;
        let scope = self.scope_of(target).await?;
        let mut branches = 0;
        if let ErasureTarget::Subject(_, roles) = target {
            Box::pin(roles::check(self, &scope.subjects(), roles)).await?;
        }
        for subject in &scope.whole {
            let trail = self.trail_or_empty(subject).await?;
            let records = records_of(&trail);
            let forks = Box::pin(Branches::find(self, &records)).await?.forks;
            branches = branches.max(Lineage::new(&records, &forks).branch_count());
        }

        let mut eraser = Eraser::new(self, "", "", WaitFor::Committed);
        eraser.dry_run = Some(Vec::new());
        eraser.missing_holds = self.missing_holds(&self.ids_of(target).await?).await?;
        Box::pin(self.erase_target(&mut eraser, target, scope, review)).await?;
        eraser.result.not_covered.extend(gaps);

        let others = eraser.shared.find(self).await?;
        let other_results = others.len();
        let mut erasable = eraser.dry_run.unwrap_or_default();
        erasable.extend(others);

        let retention = self.settings().await?.get().ok().flatten();
        let retention = retention.unwrap_or_default();
        let minimums = Box::pin(self.unexpired_minimums(&retention, &erasable)).await?;
        Ok(ErasurePreview {
            minimums,
            erasable,
            other_results,
            remaining: eraser.result.remaining,
            not_covered: eraser.result.not_covered,
            candidates: eraser.result.candidates,
            unattributed_contents: eraser.result.unattributed_contents,
            branches,
        })
    }

    /// Like [`Client::preview_erasure`], for [`Client::erase_person`].
    ///
    /// # Errors
    /// [`Error::Key`] names the registered keys that the client lacks. See [`Error`] for the rest.
    pub async fn preview_person_erasure(&self, person: &str) -> Result<ErasurePreview, Error> {
        let review = CandidateReview::default();
        let preview = self
            .preview_erasure(ErasureTarget::Person(person), &review)
            .await?;
        Gap::ensure_no_missing_key(&preview.not_covered)?;
        Ok(preview)
    }

    /// Lists what a report on a person leaves out, because no ID ties it to them.
    #[doc(hidden)]
    #[compiled_once]
    pub async fn report_candidates(
        &self,
        person: &str,
        may_read_contents: bool,
    ) -> Result<(Vec<Candidate>, Vec<Gap>), Error> {
        let coverage = self.coverage(person).await?;
        let names = coverage.names();
        let cases = cases_of(&self.find_pseudonyms(&names).await?);
        let notes = CandidateNotes::load(self, &request_targets(coverage)).await?;

        let mut survey = Box::pin(Survey::new(
            self,
            cases,
            Start::Person(&names),
            Follow::Stated,
        ))
        .await?;
        survey.list_uploads(self).await?;
        survey.list_reviews(self).await?;
        if may_read_contents {
            survey.add_cases_of_sessions(self).await?;
            Box::pin(survey.add_quotations(self, &notes.listed)).await?;
        }
        survey
            .candidates
            .retain(|candidate| !notes.excluded.contains(&candidate.entry));
        survey.candidates.sort_by_key(|candidate| candidate.entry);
        Ok((survey.candidates, survey.gaps))
    }

    /// Like [`Client::run_erasure`] for [`ErasureTarget::Subject`], but fails with [`Erasure::error`].
    ///
    /// # Errors
    /// See [`Error`]. Some values may have been erased before the error.
    pub async fn erase_subject(
        &self,
        subject: &Subject,
        roles: &[String],
        reason: &str,
        approver: &str,
    ) -> Result<Erasure, Error> {
        let target = ErasureTarget::Subject(subject, roles);
        self.run_erasure(target, reason, approver)
            .await?
            .into_finished()
    }

    async fn flush_for(&self, target: ErasureTarget<'_>) -> Result<Vec<Gap>, Error> {
        match target {
            ErasureTarget::Subject(Subject::Model(_) | Subject::Ledger, _) => Ok(Vec::new()),
            _ => self.flush_gateways().await,
        }
    }

    /// Returns the IDs of a target's own cases, which may also be those of held sessions.
    async fn ids_of(&self, target: ErasureTarget<'_>) -> Result<Vec<String>, Error> {
        let cases = match target {
            ErasureTarget::Person(person) => cases_of(
                &self
                    .find_pseudonyms(&self.coverage(person).await?.names())
                    .await?,
            ),
            ErasureTarget::Subject(subject, _) => BTreeSet::from([subject.clone()]),
        };
        let id = |case| match case {
            Subject::Decision(id) => Some(names::display(&id).into_owned()),
            _ => None,
        };
        Ok(cases.into_iter().filter_map(id).collect())
    }

    #[compiled_once]
    async fn scope_of(&self, target: ErasureTarget<'_>) -> Result<Scope, Error> {
        let ErasureTarget::Subject(typed, _) = target else {
            return Ok(Scope::default());
        };
        let set = self.cases_of(typed).await?;

        // The ID of one call might mean that call or all of its case, so it is not followed.
        let mut scope = Scope::default();
        let mut parts = Vec::new();
        for member in set.members() {
            match (member.link, &member.part) {
                (CaseLink::Session | CaseLink::Trace, _) => {
                    scope.partial.insert(member.subject());
                }
                (CaseLink::Span, Some(part)) => parts.push((member.subject(), part)),
                (CaseLink::Span, None) | (CaseLink::Own, _) => scope.whole.push(member.subject()),
                (CaseLink::Call, _) => {}
            }
        }
        match set.with_link(CaseLink::Call).next() {
            None => set.ensure_one_party()?,
            // Erasing only the review would read as "complete", and leave every word of the call.
            Some(_) if !scope.whole.is_empty() => {
                return Err(set.choice("it is also the ID of one call in another case"));
            }
            Some(_) => {}
        }
        if scope.whole.is_empty() && scope.partial.is_empty() {
            scope.whole = spellings(typed);
        }

        let cases = scope.partial.clone();
        scope.survey = Survey::new(self, cases, Start::Calls(&set), Follow::Line).await?;
        for (case, part) in parts {
            scope
                .survey
                .spare_except(&self.trail_or_empty(&case).await?, part);
            scope.partial.insert(case);
        }
        Ok(Scope { set, ..scope })
    }

    /// Makes the checks that need the ledger, and returns the requests to record.
    async fn prepare_erasure(
        &self,
        target: ErasureTarget<'_>,
        scope: &Scope,
        reason: &str,
        approver: &str,
    ) -> Result<Vec<ErasureRequest>, Error> {
        let (names, roles) = match target {
            ErasureTarget::Person(person) => {
                let names = request_targets(self.coverage(person).await?);
                ErasureRequest::ensure_searchable(self).await?;

                // Searches see only sealed entries, and a node may lag. A request is a barrier too.
                if names.is_empty() {
                    self.read_barrier().await?;
                }
                (names, [].as_slice())
            }
            ErasureTarget::Subject(typed, roles) => {
                (self.scope_targets(typed, scope).await?, roles)
            }
        };

        let request = |name| ErasureRequest::new(name, roles, reason, approver);
        Ok(names.into_iter().map(request).collect())
    }

    /// Returns the names in the requests for a typed subject.
    async fn scope_targets(&self, typed: &Subject, scope: &Scope) -> Result<Vec<String>, Error> {
        // A request for a case would also reach the waiting turns of its other branches.
        let is_whole = |case: &&Subject| !scope.survey.divided.contains(case);
        let mut subjects: BTreeSet<_> = scope.whole.iter().map(normalize_subject).collect();
        subjects.extend(scope.partial.iter().filter(is_whole).cloned());
        if subjects.is_empty() {
            subjects.insert(normalize_subject(typed));
        }

        let mut targets = Vec::new();
        for subject in &subjects {
            targets.extend(self.subject_targets(subject).await?);
        }

        // The first call of a session may be in flight, and a journal knows it only by this key.
        if let Subject::Decision(id) = typed
            && scope.set.members().is_empty()
            && self.key_ring().is_some()
        {
            let keys = self.session_keys(id).into_iter().map(Subject::Decision);
            targets.extend(keys.map(|key| decision_target(&key)));
        }
        Ok(targets)
    }

    /// Returns the names that the requests about a subject give it.
    async fn subject_targets(&self, subject: &Subject) -> Result<Vec<String>, Error> {
        let trail = self.trail_or_empty(subject).await?;
        let unkeyed = decision_target(subject);

        Ok(match subject {
            Subject::Decision(_) if trail.entries.is_empty() && self.key_ring().is_some() => {
                // One for each key, because a program may still hold only an older one.
                keyed_decision_targets(subject, self)
            }
            Subject::Decision(_) => vec![unkeyed],
            Subject::Model(_) if trail.hold().is_some() => vec![unkeyed],
            _ => Vec::new(),
        })
    }

    async fn erase_values(
        &self,
        mut eraser: Eraser<'_>,
        target: ErasureTarget<'_>,
        scope: Scope,
        review: &CandidateReview,
    ) -> Erasure {
        // A call that has ended since the first flush may have been sent before its gateway saw
        // the request. Such a gateway may have no right to erase it.
        let found = match self.flush_for(target).await {
            Ok(gaps) => {
                eraser.result.not_covered = gaps;
                Box::pin(self.erase_target(&mut eraser, target, scope, review)).await
            }
            Err(error) => Err(error),
        };

        // What was found before a failure is still erased.
        let flushed = eraser.flush().await;
        let mut result = eraser.result;
        result.interruption = found.and(flushed).err();

        // The caller's next search must show the erasure.
        let entries = result.erased.iter().map(|value| &value.recorded);
        let last = entries.max_by_key(|recorded| recorded.seq()).cloned();
        if let Some(last) = last
            && result.interruption.is_none()
        {
            let deadline = self.inner.deadline(None);
            result.interruption = self.inner.wait_for_seal(last, None, deadline).await.err();
        }
        result
    }

    async fn erase_target(
        &self,
        eraser: &mut Eraser<'_>,
        target: ErasureTarget<'_>,
        scope: Scope,
        review: &CandidateReview,
    ) -> Result<(), Error> {
        let notes;
        let mut roles = [].as_slice();
        match target {
            ErasureTarget::Person(person) => {
                let coverage = self.coverage(person).await?;
                let names = coverage.names();
                let found = self.find_pseudonyms(&names).await?;
                eraser
                    .result
                    .not_covered
                    .extend(coverage.gaps.iter().cloned());
                notes = CandidateNotes::load(self, &request_targets(coverage)).await?;

                let start = Start::Person(&names);
                let mut survey = Survey::new(self, cases_of(&found), start, Follow::Line).await?;
                survey.add_cases_of_sessions(self).await?;
                survey.add_quotations(self, &notes.listed).await?;
                if eraser.dry_run.is_none() {
                    notes
                        .add_listed(&survey.quoting, self, eraser.approver)
                        .await?;
                }

                eraser.limit_to(survey, review.after(&notes.excluded));
                eraser.erase_person(&names, &found).await?;
            }
            ErasureTarget::Subject(typed, typed_roles) => {
                let subjects = scope.subjects();
                roles = typed_roles;
                notes = CandidateNotes::load(self, &decision_targets(typed, self)).await?;

                eraser.limit_to(scope.survey, review.after(&notes.excluded));
                for subject in &subjects {
                    eraser.erase_subject(subject, roles).await?;
                }

                // All of the case is meant, and nothing else: the rest of its trace is only named.
                if scope.partial.is_empty() {
                    eraser.settle(roles).await?;
                    eraser.result.candidates.clear();
                    return Ok(());
                }
            }
        }

        let excluded = eraser.settle(roles).await?;
        if eraser.dry_run.is_none() {
            notes.add_excluded(&excluded, self, eraser.approver).await?;
        }
        Ok(())
    }

    /// Applies an earlier request to one record that reached the ledger after it.
    pub(crate) async fn erase_late_record(
        &self,
        subject: &Subject,
        seq: Seq,
        request: &ErasureRequest,
    ) -> Result<(), Error> {
        let trail = self.trail_or_empty(subject).await?;
        let mut records = records_of(&trail);
        let Some(late) = records.iter().find(|record| record.entry.seq == seq) else {
            return Ok(());
        };
        let session = late.get(field::CONVERSATION);
        if trail.hold().is_some() || self.is_session_held(subject, session).await? {
            return Ok(());
        }

        // A link or a parent span arrives after the records that it is about.
        let is_link = late.is_a(RecordKind::PersonLink)
            || (late.get(field::CAPTURE) == Some(CaptureMethod::Telemetry)
                && late.has(field::PERSON));
        let names = tenant::persons(late.entry);
        let division = Start::Person(&names).divide(&records, &BTreeSet::new(), Follow::Line);
        let own: BTreeSet<_> = division.own.iter().map(|record| record.entry.seq).collect();
        records.retain(|record| {
            let is_earlier = record.occurred() <= request.time
                || (record.entry.seq < seq && !record.has(field::PERSON));
            let is_linked = is_link && is_earlier && own.contains(&record.entry.seq);
            record.entry.seq == seq || is_linked
        });

        let mut eraser = Eraser::new(self, &request.reason, &request.approver, WaitFor::Committed);
        let found = eraser.erase_records(&trail, &records, &request.roles).await;
        let flushed = eraser.flush().await;
        found.and(flushed)
    }

    /// Returns a subject's lifecycle. That of a decision is empty while all its records wait in a
    /// journal, although its answers may be cached already.
    pub(crate) async fn trail_or_empty(&self, subject: &Subject) -> Result<AuditTrail, Error> {
        let stored = self.literal_subject(&subject.to_string()).await?;
        match self.lifecycle(stored).await {
            Err(error)
                if error.error_code() == Some(ErrorCode::UnknownFingerprint)
                    && matches!(subject, Subject::Decision(_)) =>
            {
                Ok(AuditTrail {
                    origin: self.origin().to_owned(),
                    tenant: self.tenant().to_owned(),
                    subject: subject.clone(),
                    entries: Vec::new(),
                    checkpoint: None,
                })
            }
            trail => trail,
        }
    }
}

fn cases_of(entries: &[Recorded]) -> BTreeSet<Subject> {
    let records = entries
        .iter()
        .filter(|item| matches!(item.entry.body, Body::RecordAdd(_)));
    records.map(|item| item.entry.subject.clone()).collect()
}

/// Returns the pseudonyms that an erasure's requests name: one for each key and spelling, because a
/// program may still hold only an older key. With a tenant key none is unkeyed, because anyone could
/// test guesses against it for ever.
fn request_targets(coverage: Coverage) -> Vec<String> {
    let is_keyed = |target: &String| TaggedDigest::parse_tagged(target).is_some_and(is_keyed);
    let mut targets = coverage.pseudonyms;
    if coverage.is_keyed || targets.iter().any(is_keyed) {
        targets.retain(is_keyed);
    }
    targets
}

/// Returns the subject as it is stored today and, if that differs, as earlier releases stored it.
fn spellings(subject: &Subject) -> Vec<Subject> {
    let spelled = normalize_subject(subject);
    let is_valid = matches!(subject, Subject::Decision(id) if name_problem(id).is_none());
    if is_valid && *subject != spelled {
        vec![spelled, subject.clone()]
    } else {
        vec![spelled]
    }
}

/// Whether the call that failed in this way is known to have had no effect.
fn is_refusal(error: &Error) -> bool {
    matches!(
        error,
        Error::Config(_) | Error::Field(_) | Error::Key(_) | Error::Rejected { .. }
    )
}
