//! Erases everything that can be erased about a decision or a person.

use std::collections::BTreeSet;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Subject, tenant};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::internal::{FieldErrorExt as _, TaggedDigestExt as _};
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::schema::field;
use candor_records::record::{names, privacy};

use self::eraser::Eraser;
use self::others::JointRecords;
use self::outcome::{Erasure, ErasurePreview};
use self::request::{ErasureRequest, decision_target, decision_targets, keyed_decision_targets};
use crate::client::Client;
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::record::person::{Coverage, Gap, is_keyed};
use crate::request::options::WaitFor;
use crate::response::trail::AuditTrail;
use crate::scope::candidate::CandidateReview;
use crate::scope::notes::CandidateNotes;
use crate::scope::policy::{Link, Verb};
use crate::scope::start::{Start, cases_of};
use crate::scope::walk::Walk;
use crate::scope::{Scope, records_of};

mod describe;
mod eraser;
mod minimums;
mod others;
pub(crate) mod outcome;
pub(crate) mod reach;
pub(crate) mod request;
mod roles;
mod shared;
mod targets;
pub(crate) mod undecided;
pub(crate) mod values;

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
    /// cached outputs of its calls, or the outputs of a fingerprint with their copies in the
    /// calls that got them. A decision ID stands for
    /// all of its [cases](Client::cases), and for a conversation as far as that has no fork. A
    /// stranger's chat that has a decision's ID as its session's is only named.
    Subject(&'t Subject, &'t [String]),
}

impl<'t> ErasureTarget<'t> {
    fn roles(self) -> &'t [String] {
        match self {
            Self::Person(_) => &[],
            Self::Subject(_, roles) => roles,
        }
    }

    /// Refuses a reason or approver that contains the person's identifier. Both are permanent.
    pub(crate) fn check_privacy(self, reason: &str, approver: &str) -> Result<(), FieldError> {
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
        let start = self.start_of(target).await?;
        let mut unchecked_roles = Vec::new();
        if let (ErasureTarget::Subject(_, roles), Some(start)) = (target, &start) {
            unchecked_roles = Box::pin(roles::check(self, &start.subjects(), roles)).await?;
        }

        // The holds come before the request, on which journals act.
        let held = self.missing_holds(&self.ids_of(target).await?).await?;
        if let Err(error) = self.add_missing_holds(&held).await
            && !is_refusal(&error)
        {
            return Err(error);
        }

        let call = start
            .as_ref()
            .and_then(|start| start.set.with_route(Link::Call).next());
        let case_of_call = call.map(|member| member.id.clone());
        let requests = self
            .prepare_erasure(target, start.as_ref(), reason, approver)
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
                erasure = Box::pin(self.erase_values(eraser, target, start, review)).await;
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
        let start = self.start_of(target).await?;
        let mut branches = 0;
        if let (ErasureTarget::Subject(_, roles), Some(start)) = (target, &start) {
            Box::pin(roles::check(self, &start.subjects(), roles)).await?;
            branches = start.branch_count(self).await?;
        }

        let mut eraser = Eraser::new(self, "", "", WaitFor::Committed);
        eraser.dry_run = Some(Vec::new());
        eraser.missing_holds = self.missing_holds(&self.ids_of(target).await?).await?;
        Box::pin(self.erase_target(&mut eraser, target, start, review)).await?;
        eraser.result.not_covered.extend(gaps);

        let others = eraser.shared.find(self).await?;
        let other_results = others.len();
        let mut erasable = eraser.dry_run.unwrap_or_default();
        erasable.extend(others);

        let retention = self.settings().await?.get().ok().flatten();
        let retention = retention.unwrap_or_default();
        let losing_answers = eraser.losing_answers;
        let mut affected = erasable.clone();
        affected.extend(
            losing_answers
                .iter()
                .map(|case| (case.clone(), String::new())),
        );
        let minimums = Box::pin(self.unexpired_minimums(&retention, &affected)).await?;
        Ok(ErasurePreview {
            minimums,
            erasable,
            other_results,
            losing_answers,
            joint_records: eraser.joint.found.into_iter().collect(),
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

    /// Resolves an ID, so that it can be refused before anything is recorded. A person's cases are
    /// looked up only after the request.
    async fn start_of(&self, target: ErasureTarget<'_>) -> Result<Option<Start>, Error> {
        match target {
            ErasureTarget::Person(_) => Ok(None),
            ErasureTarget::Subject(typed, roles) => {
                Start::id(self, verb_for(roles), typed).await.map(Some)
            }
        }
    }

    /// Makes the checks that need the ledger, and returns the requests to record.
    async fn prepare_erasure(
        &self,
        target: ErasureTarget<'_>,
        start: Option<&Start>,
        reason: &str,
        approver: &str,
    ) -> Result<Vec<ErasureRequest>, Error> {
        let mut names = Vec::new();
        if let ErasureTarget::Person(person) = target {
            names = request_targets(self.coverage(person).await?);
            ErasureRequest::ensure_searchable(self).await?;

            // Searches see only sealed entries, and a node may lag. A request is a barrier too.
            if names.is_empty() {
                self.read_barrier().await?;
            }
        } else if let (ErasureTarget::Subject(typed, _), Some(start)) = (target, start) {
            names = self.start_targets(typed, start).await?;
        }

        let request = |name| ErasureRequest::new(name, target.roles(), reason, approver);
        Ok(names.into_iter().map(request).collect())
    }

    /// Returns the names in the requests for a typed subject.
    async fn start_targets(&self, typed: &Subject, start: &Start) -> Result<Vec<String>, Error> {
        // A request for a case would also reach the waiting turns of its other branches.
        let mut subjects: BTreeSet<_> = start.undivided().iter().map(normalize_subject).collect();
        if subjects.is_empty() {
            subjects.insert(normalize_subject(typed));
        }

        let mut targets = Vec::new();
        for subject in &subjects {
            targets.extend(self.subject_targets(subject).await?);
        }

        // The first call of a session may be in flight, and a journal knows it only by this key.
        if let Subject::Decision(id) = typed
            && start.set.members().is_empty()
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
        start: Option<Start>,
        review: &CandidateReview,
    ) -> Erasure {
        // A call that has ended since the first flush may have been sent before its gateway saw
        // the request. Such a gateway may have no right to erase it.
        let found = match self.flush_for(target).await {
            Ok(gaps) => {
                eraser.result.not_covered = gaps;
                Box::pin(self.erase_target(&mut eraser, target, start, review)).await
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
        if result.interruption.is_none() {
            result.interruption = result.wait_for_backup(self).await.err();
        }
        result
    }

    async fn erase_target(
        &self,
        eraser: &mut Eraser<'_>,
        target: ErasureTarget<'_>,
        start: Option<Start>,
        review: &CandidateReview,
    ) -> Result<(), Error> {
        let mut found_person = false;
        let mut mentions = Vec::new();
        let (start, targets) = match (target, start) {
            (ErasureTarget::Subject(typed, _), Some(start)) => {
                (start, decision_targets(typed, self))
            }
            (ErasureTarget::Person(person), _) => {
                let coverage = self.coverage(person).await?;
                eraser
                    .result
                    .not_covered
                    .extend(coverage.gaps.iter().cloned());
                let start = Start::person(self, Verb::ErasePerson, &coverage).await?;
                eraser.joint = JointRecords::of_person(coverage.names());
                found_person = !start.found_person().is_empty();
                mentions = undecided::mentions(start.found_person(), &coverage.names());
                (start, request_targets(coverage))
            }
            (ErasureTarget::Subject(..), None) => {
                unreachable!("an ID is resolved before the request")
            }
        };
        let notes = CandidateNotes::load(self, &targets).await?;
        let review = review.after(&notes.excluded);
        let is_exact = start.is_exact();
        eraser.result.is_found = found_person;
        eraser.result.not_covered.extend(start.set.gap());

        let mut walk = Walk::new(self, start);
        walk.review = review.clone();
        walk.missing_holds = std::mem::take(&mut eraser.missing_holds);
        walk.follow_links().await?;
        walk.search_quotations(&notes.listed).await?;
        let scope = walk.finish();

        // A repeated erasure must not deny what the first one has found.
        eraser.result.is_found |= scope.has_doubtful || !notes.listed.is_empty();

        let is_real = eraser.dry_run.is_none();
        if is_real {
            notes
                .add_listed(&scope.to_note, self, eraser.approver)
                .await?;
        }
        eraser.erase(&scope, target.roles()).await?;
        let excluded = eraser.note_candidates(&scope, &review);

        // All of the case is meant, and nothing else: the rest of its trace is only named.
        if is_exact {
            eraser.result.candidates.clear();
        } else if is_real {
            notes.add_excluded(&excluded, self, eraser.approver).await?;
        }

        if is_real && !mentions.is_empty() {
            // An erasure that fails must not have closed the earlier note.
            eraser.flush().await?;
            Box::pin(undecided::note(
                self,
                &eraser.result,
                &mentions,
                eraser.reason,
                eraser.approver,
            ))
            .await?;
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
        let records = records_of(&trail);
        let Some(late) = records.iter().find(|record| record.entry.seq == seq) else {
            return Ok(());
        };
        let session = late.get(field::CONVERSATION);
        let persons = tenant::persons(late.entry);
        let awaits_hold = self.awaits_hold(subject, session, &persons, request.seq);
        if request.is_blocked_in(&trail) || awaits_hold.await? {
            return Ok(());
        }

        let start = Start::late_record(verb_for(&request.roles), trail, seq, request.time);
        let scope = Scope::of(self, start).await?;
        let mut eraser = Eraser::new(self, &request.reason, &request.approver, WaitFor::Committed);
        let found = eraser.erase(&scope, &request.roles).await;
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

fn verb_for(roles: &[String]) -> Verb {
    if roles.is_empty() {
        Verb::Erase
    } else {
        Verb::EraseRoles
    }
}

/// Returns the pseudonyms that an erasure's requests name: one for each key and spelling, because a
/// program may still hold only an older key. With a tenant key none is unkeyed, because anyone could
/// test guesses against it for ever.
pub(crate) fn request_targets(coverage: Coverage) -> Vec<String> {
    let is_keyed = |target: &String| TaggedDigest::parse_tagged(target).is_some_and(is_keyed);
    let mut targets = coverage.pseudonyms;
    if coverage.is_keyed || targets.iter().any(is_keyed) {
        targets.retain(is_keyed);
    }
    targets
}

/// Whether the call that failed in this way is known to have had no effect.
fn is_refusal(error: &Error) -> bool {
    matches!(
        error,
        Error::Config(_) | Error::Field(_) | Error::Key(_) | Error::Rejected { .. }
    )
}
