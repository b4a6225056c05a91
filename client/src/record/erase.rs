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

use self::branches::Branches;
use self::candidate::{Candidate, CandidateReview};
use self::eraser::Eraser;
use self::notes::CandidateNotes;
use self::outcome::{Erasure, ErasurePreview};
use self::survey::{Start, Survey, records_of};
use crate::client::Client;
use crate::error::Error;
use crate::record::case_id::has_only_holds;
use crate::record::conceal::normalize_subject;
use crate::record::erasure_request::{ErasureRequest, decision_target, keyed_decision_targets};
use crate::record::person::{Coverage, Gap, is_keyed};
use crate::request::options::WaitFor;
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;

mod aliases;
mod branches;
pub(crate) mod candidate;
mod copies;
mod eraser;
mod nearby;
mod nested;
mod notes;
pub(crate) mod outcome;
mod roles;
mod shared;
pub(super) mod survey;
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
    /// cached outputs of its calls, or the latest output of a fingerprint. The ID of a session or of
    /// a later turn stands for its conversation, as far as that has no fork.
    Subject(&'t Subject, &'t [String]),
}

/// The part of a case that the ID of a session or a turn stands for.
struct Conversation {
    case: Subject,
    survey: Survey,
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
    /// or approver that contains the person's identifier.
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

        let conversation = Box::pin(self.conversation_behind(target)).await?;
        let mut unchecked_roles = Vec::new();
        if let ErasureTarget::Subject(typed, roles) = target {
            let case = conversation
                .as_ref()
                .map_or(typed, |conversation| &conversation.case);
            unchecked_roles = Box::pin(roles::check(self, &spellings(case), roles)).await?;
        }
        let requests = self
            .prepare_erasure(target, conversation.as_ref(), reason, approver)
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
                let work = self.erase_values(target, conversation, review, reason, approver);
                erasure = Box::pin(work).await;
            }
        }

        erasure.unchecked_roles = unchecked_roles;
        if let ErasureTarget::Subject(Subject::Decision(id), _) = target
            && !erasure.is_found
        {
            // The request is recorded, so a hint that cannot be looked up is no error.
            erasure.case_of_call = Box::pin(self.case_of_any(id)).await.unwrap_or_default();
        }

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
        let conversation = Box::pin(self.conversation_behind(target)).await?;
        let mut branches = 0;
        if let (ErasureTarget::Subject(subject, roles), None) = (target, &conversation) {
            Box::pin(roles::check(self, &spellings(subject), roles)).await?;
            let trail = self.trail_or_empty(&normalize_subject(subject)).await?;
            let records = records_of(&trail);
            let forks = Box::pin(Branches::find(self, &records)).await?.forks;
            branches = Lineage::new(&records, &forks).branch_count();
        }

        let mut eraser = Eraser::new(self, "", "", WaitFor::Committed);
        eraser.dry_run = Some(Vec::new());
        Box::pin(self.erase_target(&mut eraser, target, conversation, review)).await?;

        let others = eraser.shared.find(self).await?;
        let other_results = others.len();
        let mut erasable = eraser.dry_run.unwrap_or_default();
        erasable.extend(others);
        Ok(ErasurePreview {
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
        if may_read_contents {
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

    /// Returns what an ID from a gateway's response stands for, if it is no case itself.
    async fn conversation_behind(
        &self,
        target: ErasureTarget<'_>,
    ) -> Result<Option<Conversation>, Error> {
        let ErasureTarget::Subject(subject @ Subject::Decision(id), _) = target else {
            return Ok(None);
        };
        let own = self.trail_or_empty(&normalize_subject(subject)).await?;
        if !has_only_holds(&own) || own.hold().is_some() {
            return Ok(None);
        }
        let Some(case) = self.case_of(id).await?.map(Subject::Decision) else {
            return Ok(None);
        };

        let cases = BTreeSet::from([case.clone()]);
        let survey = Survey::new(self, cases, Start::Calls(id), Follow::Line).await?;
        Ok(Some(Conversation { case, survey }))
    }

    /// Makes the checks that need the ledger, and returns the requests to record.
    async fn prepare_erasure(
        &self,
        target: ErasureTarget<'_>,
        conversation: Option<&Conversation>,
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
                let case = conversation.map_or(typed, |conversation| &conversation.case);

                // A request for the case would also reach the waiting turns of its other branches.
                let is_partial = conversation.is_some_and(|conversation| {
                    conversation
                        .survey
                        .candidates
                        .iter()
                        .any(|candidate| candidate.subject == *case)
                });
                let subject = if is_partial { typed } else { case };
                (
                    self.subject_targets(&normalize_subject(subject)).await?,
                    roles,
                )
            }
        };

        let request = |name| ErasureRequest::new(name, roles, reason, approver);
        Ok(names.into_iter().map(request).collect())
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
        target: ErasureTarget<'_>,
        conversation: Option<Conversation>,
        review: &CandidateReview,
        reason: &str,
        approver: &str,
    ) -> Erasure {
        // A person can have many values, so only the last of them waits for its seal.
        let wait_for = match target {
            ErasureTarget::Person(_) => WaitFor::Committed,
            ErasureTarget::Subject(..) => WaitFor::Sealed,
        };
        let mut eraser = Eraser::new(self, reason, approver, wait_for);

        let found = Box::pin(self.erase_target(&mut eraser, target, conversation, review)).await;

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
        conversation: Option<Conversation>,
        review: &CandidateReview,
    ) -> Result<(), Error> {
        let notes;
        match (target, conversation) {
            (ErasureTarget::Person(person), _) => {
                let coverage = self.coverage(person).await?;
                let names = coverage.names();
                let found = self.find_pseudonyms(&names).await?;
                eraser.result.not_covered.clone_from(&coverage.gaps);
                notes = CandidateNotes::load(self, &request_targets(coverage)).await?;

                let start = Start::Person(&names);
                let mut survey = Survey::new(self, cases_of(&found), start, Follow::Line).await?;
                survey.add_quotations(self, &notes.listed).await?;
                if eraser.dry_run.is_none() {
                    notes
                        .add_listed(&survey.quoting, self, eraser.approver)
                        .await?;
                }

                eraser.limit_to(survey, review.after(&notes.excluded));
                eraser.erase_person(&names, &found).await?;
            }
            (ErasureTarget::Subject(typed, roles), Some(Conversation { case, survey })) => {
                notes = CandidateNotes::load(self, &self.subject_targets(typed).await?).await?;
                eraser.limit_to(survey, review.after(&notes.excluded));
                eraser.erase_subject(&case, roles).await?;
            }
            (ErasureTarget::Subject(subject, roles), None) => {
                for subject in spellings(subject) {
                    eraser.erase_subject(&subject, roles).await?;
                }

                // All of the case is meant, and nothing else: the rest of its trace is only named.
                eraser.settle_candidates(roles).await?;
                eraser.result.candidates.clear();
                return Ok(());
            }
        }

        let roles = match target {
            ErasureTarget::Person(_) => &[],
            ErasureTarget::Subject(_, roles) => roles,
        };
        let excluded = eraser.settle_candidates(roles).await?;
        if eraser.dry_run.is_none() {
            notes.add_excluded(&excluded, self, eraser.approver).await?;
        }
        Ok(())
    }

    /// Applies an earlier request to one record that reached the ledger after it.
    pub(super) async fn erase_late_record(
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
        if trail.hold().is_some() {
            return Ok(());
        }

        // A link or a parent span arrives after the records that it is about.
        let is_link = late.is_a(RecordKind::PersonLink)
            || (late.get(field::CAPTURE) == Some(CaptureMethod::Telemetry)
                && late.has(field::PERSON));
        let names = tenant::persons(late.entry);
        let division = Start::Person(&names).divide(self, &records, &BTreeSet::new(), Follow::Line);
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
    pub(super) async fn trail_or_empty(&self, subject: &Subject) -> Result<AuditTrail, Error> {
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
