//! Erases everything that can be erased about a decision or a person.

use std::collections::BTreeSet;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::{FieldError, name_problem};
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::schema::{CaptureMethod, RecordKind, field};
use candor_records::{names, privacy};

use self::aliases::{Names, persons};
use self::eraser::{Eraser, records_of};
use self::outcome::{Erasure, ErasurePreview};
use crate::client::Client;
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::record::erasure_request::{ErasureRequest, decision_target, keyed_decision_targets};
use crate::record::person::{Coverage, Gap, is_keyed};
use crate::request::options::WaitFor;
use crate::response::trail::AuditTrail;

mod aliases;
mod copies;
mod eraser;
mod nested;
pub(crate) mod outcome;
mod roles;
mod unattributed;
pub(crate) mod values;

/// The scope of an erasure.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum ErasureTarget<'t> {
    /// The contents of every decision about a person, under all of [`Client::pseudonyms`], those of
    /// the decisions inside them that name nobody, and the cached outputs and copies of their calls.
    /// A record about several persons is erased for any of them.
    Person(&'t str),
    /// A decision's or model's contents with these roles. Without roles, all its contents and the
    /// cached outputs of its calls, or the latest output of a fingerprint.
    Subject(&'t Subject, &'t [String]),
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
        for (field, text) in [("reason", reason), ("approver", approver)] {
            names::check(text).map_err(|problem| FieldError::new(field, problem))?;
        }
        target.check_privacy(reason, approver)?;

        let case = Box::pin(self.case_behind(target)).await?;
        let target = match (target, &case) {
            (ErasureTarget::Subject(_, roles), Some(case)) => ErasureTarget::Subject(case, roles),
            _ => target,
        };

        let requests = self.prepare_erasure(target, reason, approver).await?;
        let outcomes = ErasureRequest::record(&requests, self).await?;
        let is_refused = outcomes
            .iter()
            .all(|outcome| outcome.as_ref().is_err_and(is_refusal));

        let mut erasure = Erasure::default();
        match outcomes.into_iter().find_map(Result::err) {
            Some(error) if is_refused => return Err(error),
            // Journals act on a request, so one that may be recorded may erase something.
            Some(error) => erasure.interruption = Some(error),
            None => erasure = Box::pin(self.erase_values(target, reason, approver)).await,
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

    /// Lists what [`Client::erase_person`] would erase now. It changes and records nothing. A value
    /// that a held subject of someone else shares is listed, although the nodes would keep it.
    ///
    /// # Errors
    /// [`Error::Key`] names the registered keys that the client lacks. See [`Error`] for the rest.
    pub async fn preview_person_erasure(&self, person: &str) -> Result<ErasurePreview, Error> {
        let mut eraser = Eraser::new(self, "", "", WaitFor::Committed);
        eraser.dry_run = Some(Vec::new());
        eraser.erase_person(person).await?;
        Gap::ensure_no_missing_key(&eraser.result.not_covered)?;

        Ok(ErasurePreview {
            erasable: eraser.dry_run.unwrap_or_default(),
            remaining: eraser.result.remaining,
            not_covered: eraser.result.not_covered,
        })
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

    /// Returns the case that an ID from a gateway's response stands for, if it is no case itself.
    async fn case_behind(&self, target: ErasureTarget<'_>) -> Result<Option<Subject>, Error> {
        let ErasureTarget::Subject(subject @ Subject::Decision(id), _) = target else {
            return Ok(None);
        };
        if !self
            .trail_or_empty(&normalize_subject(subject))
            .await?
            .entries
            .is_empty()
        {
            return Ok(None);
        }
        Ok(self.case_of(id).await?.map(Subject::Decision))
    }

    /// Makes the checks that need the ledger, and returns the requests to record.
    async fn prepare_erasure(
        &self,
        target: ErasureTarget<'_>,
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
            ErasureTarget::Subject(subject, roles) => {
                Box::pin(roles::check(self, &spellings(subject), roles)).await?;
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
        reason: &str,
        approver: &str,
    ) -> Erasure {
        // A person can have many values, so only the last of them waits for its seal.
        let wait_for = match target {
            ErasureTarget::Person(_) => WaitFor::Committed,
            ErasureTarget::Subject(..) => WaitFor::Sealed,
        };
        let mut eraser = Eraser::new(self, reason, approver, wait_for);

        let work = async {
            match target {
                ErasureTarget::Person(person) => eraser.erase_person(person).await?,
                ErasureTarget::Subject(subject, roles) => {
                    for subject in spellings(subject) {
                        eraser.erase_subject(&subject, roles).await?;
                    }
                    eraser.count_unattributed(BTreeSet::new()).await?;
                }
            }
            Ok::<_, Error>(())
        };
        let found = work.await;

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
        let names = Names::new(persons(*late), &records);
        records.retain(|record| {
            let is_earlier = record.occurred() <= request.time
                || (record.entry.seq < seq && !record.has(field::PERSON));
            let is_linked = is_link && is_earlier && !names.is_about_another(*record);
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
