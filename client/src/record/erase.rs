//! Erases everything that can be erased about a decision or a person.

use std::collections::BTreeSet;
use std::fmt;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::tenant::{self, KEY_FIELD, PERSONS_FIELD};
use candor_ledger::entry::{Body, Entry, RecordAdd, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::{FieldError, name_problem};
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::privacy::{self, PrivacyPolicy, Storage};
use candor_records::retraction::Retraction;

use crate::client::Client;
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::record::erasure_request::{ErasureRequest, decision_target, decision_targets};
use crate::record::person::{Coverage, Gap, is_keyed};
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::{KEY_ROLE, Search};
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;

/// The outcome of an erasure.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Erasure {
    /// The contents and cached outputs that this call erased.
    pub erased: Vec<ErasedValue>,
    /// What still exists, and why.
    pub remaining: Vec<Remaining>,
    /// The parts of the ledger in which the erasure could not look for the person.
    pub not_covered: Vec<Gap>,
}

/// The effect that an erasure would have.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ErasurePreview {
    /// The contents and cached outputs that it would erase, each as its subject and a description.
    pub erasable: Vec<(Subject, String)>,
    /// What would still exist, and why.
    pub remaining: Vec<Remaining>,
    /// The parts of the ledger in which it could not look for the person.
    pub not_covered: Vec<Gap>,
}

/// One erased content or cached output.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ErasedValue {
    /// What it was, such as `prompt of entry 7`.
    pub description: String,
    /// The SHA3-256 of the stored bytes.
    pub digest: [u8; 32],
    /// The `value.erase` entry.
    pub recorded: Recorded,
}

/// Something that an erasure did not remove.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remaining {
    /// The decision or cached result.
    pub subject: Subject,
    /// The reason.
    pub reason: RemainingReason,
    /// The details, for people.
    pub description: String,
}

/// Why something was not erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RemainingReason {
    /// A legal hold forbids it. Erase again after the hold is lifted.
    LegalHold,
    /// The record is about another person on the same decision.
    OtherPerson,
    /// Ledger entries are permanent.
    Permanent,
}

impl Erasure {
    /// Whether a legal hold has kept anything from being erased.
    pub fn is_blocked(&self) -> bool {
        self.remaining
            .iter()
            .any(|item| item.reason == RemainingReason::LegalHold)
    }
}

impl RemainingReason {
    /// Returns the stable name that JSON output uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LegalHold => "legal_hold",
            Self::OtherPerson => "other_person",
            Self::Permanent => "permanent",
        }
    }
}

impl fmt::Display for Remaining {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}",
            escaped(&self.subject.to_string()),
            self.description
        )
    }
}

impl Client {
    /// Erases the contents of every decision about a person, and the cached outputs of their calls,
    /// under all of [`Client::pseudonyms`]. A record about several persons is erased for any of them.
    /// It first records a request, which [`crate::ErasureGuard`] applies to records that still wait.
    /// Repeating it is safe. Nothing is erased or remains if the ledger does not know the person.
    ///
    /// # Errors
    /// Refuses a reason or approver that contains the person's identifier, because both are
    /// permanent. [`Error::Key`] names the registered keys that the client lacks, after everything
    /// under the others has been erased. After other errors, some values may have been erased.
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
        check_request(person, reason, approver)?;
        let targets = request_targets(self.coverage(person).await?).into_iter();
        let requests: Vec<_> = targets
            .map(|target| ErasureRequest::new(target, &[], reason, approver))
            .collect();

        // Requests also are a read barrier: searches see only sealed entries, and a node may lag.
        if requests.is_empty() {
            self.read_barrier().await?;
        }
        ErasureRequest::record(&requests, self).await?;

        let mut eraser = Eraser::new(self, reason, approver, WaitFor::Committed);
        eraser.erase_person(person).await?;
        if !eraser.result.erased.is_empty() {
            self.read_barrier().await?;
        }
        Ok(eraser.result)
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

    /// Erases a decision's contents and the cached outputs of its calls, or the latest output of a
    /// fingerprint. If `roles` is not empty, it erases only the contents with these roles. Under a
    /// legal hold it only records the request, which [`Client::lift_hold`] later names.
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
        let mut eraser = Eraser::new(self, reason, approver, WaitFor::Sealed);
        let spelled = normalize_subject(subject);
        if matches!(spelled, Subject::Decision(_)) {
            let trail = self.trail_or_empty(&spelled).await?;
            let unkeyed = decision_target(&spelled);
            let targets = if trail.entries.is_empty() && self.key_ring().is_some() {
                // One for each key, because a program may still hold only an older one.
                let mut keyed = decision_targets(&spelled, self);
                keyed.retain(|target| *target != unkeyed);
                keyed
            } else {
                vec![unkeyed]
            };

            let request = |target| ErasureRequest::new(target, roles, reason, approver);
            let requests: Vec<_> = targets.into_iter().map(request).collect();
            ErasureRequest::record(&requests, self).await?;
        } else if matches!(spelled, Subject::Model(_))
            && self.trail_or_empty(&spelled).await?.hold().is_some()
        {
            let request = ErasureRequest::new(decision_target(&spelled), roles, reason, approver);
            ErasureRequest::record(&[request], self).await?;
        }

        eraser.erase_subject(&spelled, roles).await?;

        // Earlier releases stored an id as it was typed.
        let is_valid = matches!(subject, Subject::Decision(id) if name_problem(id).is_none());
        if is_valid && *subject != spelled {
            eraser.erase_subject(subject, roles).await?;
        }
        Ok(eraser.result)
    }

    /// Applies an earlier request to one record that reached the ledger after it.
    pub(super) async fn erase_late_record(
        &self,
        subject: &Subject,
        seq: Seq,
        request: &ErasureRequest,
    ) -> Result<(), Error> {
        let trail = self.trail_or_empty(subject).await?;
        let event = trail.entries.iter().find(|event| event.entry.seq == seq);
        let Some(Body::RecordAdd(record)) = event.map(|event| &event.entry.body) else {
            return Ok(());
        };
        if trail.hold().is_some() {
            return Ok(());
        }

        let mut eraser = Eraser::new(self, &request.reason, &request.approver, WaitFor::Committed);
        eraser
            .erase_contents(&trail, seq, record, &request.roles)
            .await?;
        if request.roles.is_empty() {
            eraser.erase_cached_outputs(&trail, &[record]).await?;
        }
        Ok(())
    }

    /// Returns a subject's lifecycle. That of a decision is empty while all its records wait in a
    /// journal, although its answers may be cached already.
    pub(super) async fn trail_or_empty(&self, subject: &Subject) -> Result<AuditTrail, Error> {
        match self.auditlog(&subject.to_string()).await {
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

fn check_request(person: &str, reason: &str, approver: &str) -> Result<(), FieldError> {
    for (field, text) in [("reason", reason), ("approver", approver)] {
        if privacy::mentions(text, person) {
            let problem = "contains the person's identifier, and would stay in the ledger \
                           permanently: use other words";
            return Err(FieldError::new(field, problem));
        }
    }
    Ok(())
}

struct Eraser<'e> {
    client: &'e Client,
    reason: &'e str,
    approver: &'e str,
    options: ChangeOptions,
    /// The person's pseudonyms, if a person is being erased.
    pseudonyms: Option<Vec<String>>,
    /// Decisions under a hold, whose cached outputs must stay too.
    held: BTreeSet<String>,
    seen_outputs: BTreeSet<[u8; 32]>,
    /// If set, values are listed here instead of being erased.
    dry_run: Option<Vec<(Subject, String)>>,
    result: Erasure,
}

impl<'e> Eraser<'e> {
    fn new(client: &'e Client, reason: &'e str, approver: &'e str, wait_for: WaitFor) -> Self {
        let options = ChangeOptions {
            wait_for: Some(wait_for),
            ..ChangeOptions::default()
        };
        Self {
            client,
            reason,
            approver,
            options,
            pseudonyms: None,
            held: BTreeSet::new(),
            seen_outputs: BTreeSet::new(),
            dry_run: None,
            result: Erasure::default(),
        }
    }

    async fn erase_person(&mut self, person: &str) -> Result<(), Error> {
        let coverage = self.client.coverage(person).await?;
        let names = coverage.names();
        let found = self.client.find_pseudonyms(&names).await?;
        self.pseudonyms = Some(names);
        self.result.not_covered = coverage.gaps;

        let subjects: BTreeSet<_> = found
            .iter()
            .filter(|item| matches!(item.entry.body, Body::RecordAdd(_)))
            .map(|item| &item.entry.subject)
            .collect();
        for subject in subjects {
            self.erase_subject(subject, &[]).await?;
        }

        for item in &found {
            self.erase_cached_output(&item.entry).await?;
        }
        Ok(())
    }

    async fn erase_subject(&mut self, subject: &Subject, roles: &[String]) -> Result<(), Error> {
        let trail = self.client.trail_or_empty(subject).await?;
        if let Some(hold) = trail.hold() {
            let time = hold.entry.time;
            let seq = hold.entry.seq;
            self.add_remaining(
                subject,
                RemainingReason::LegalHold,
                format!("under a legal hold since {time} (entry {seq})"),
            );
            if let Subject::Decision(id) = subject {
                self.held.insert(id.clone());
            }
            return Ok(());
        }

        let mut own_records = Vec::new();
        for event in &trail.entries {
            match &event.entry.body {
                Body::RecordAdd(record) if self.is_about_another(record) => {
                    let description = self.describe_other(&event.entry, &trail);
                    self.add_remaining(subject, RemainingReason::OtherPerson, description);
                }
                Body::RecordAdd(record) => {
                    self.erase_contents(&trail, event.entry.seq, record, roles)
                        .await?;
                    own_records.push(&**record);
                }
                _ => {}
            }
        }

        if roles.is_empty() {
            self.erase_cached_outputs(&trail, &own_records).await?;
        }
        if !own_records.is_empty() {
            self.add_remaining(
                subject,
                RemainingReason::Permanent,
                permanent_fields(&own_records),
            );
        }
        Ok(())
    }

    fn is_about_another(&self, record: &RecordAdd) -> bool {
        let Some(pseudonyms) = &self.pseudonyms else {
            return false;
        };

        let mut persons = tenant::persons_of(&record.record).peekable();
        let names_anybody = persons.peek().is_some();
        names_anybody
            && !persons.any(|person| pseudonyms.iter().any(|pseudonym| pseudonym == person))
    }

    fn describe_other(&self, entry: &Entry, trail: &AuditTrail) -> String {
        let case = trail.entries.iter().map(|event| &event.entry);
        let mut retractions = case.filter_map(Retraction::of);
        let ring = self.client.key_ring();
        let seq = entry.seq;

        match tenant::key_id(entry).filter(|id| ring.is_none_or(|ring| ring.check(id).is_none())) {
            Some(id) => format!("entry {seq} names its person under the missing key `{id}`"),
            // A wrong column for the person is a likely reason for the retraction.
            None if retractions.any(|retraction| retraction.covers(entry))
                && !trail.remaining_contents(seq).is_empty() =>
            {
                format!(
                    "entry {seq} is retracted and names another person, but its contents may be \
                     about this one: if so, erase the case by its ID"
                )
            }
            None => format!("entry {seq} is about another person"),
        }
    }

    async fn erase_contents(
        &mut self,
        trail: &AuditTrail,
        seq: Seq,
        record: &RecordAdd,
        roles: &[String],
    ) -> Result<(), Error> {
        let remaining = trail.remaining_contents(seq);
        let mut contents: Vec<_> = record.content.iter().collect();
        // Without the key, contents that an interrupted erasure leaves are unreadable already.
        contents.sort_by_key(|(role, _)| *role != KEY_ROLE);

        for (role, content) in contents {
            if remaining.contains(&content.digest) && (roles.is_empty() || roles.contains(role)) {
                self.erase(
                    &trail.subject,
                    content.digest,
                    format!("{} of entry {seq}", escaped(role)),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Erases what was cached for a decision, what was served to it, or a fingerprint's own output.
    async fn erase_cached_outputs(
        &mut self,
        trail: &AuditTrail,
        records: &[&RecordAdd],
    ) -> Result<(), Error> {
        if let Some((event, _)) = trail.newest_write() {
            return self.erase_cached_output(&event.entry).await;
        }
        let Subject::Decision(id) = &trail.subject else {
            return Ok(());
        };

        let search = Search {
            decision: Some(id.clone()),
            ..Search::default()
        };
        for item in self.client.find_all(&search).await? {
            self.erase_cached_output(&item.entry).await?;
        }

        for read_seq in records
            .iter()
            .filter_map(|record| record.record.get("read_seq")?.as_u64())
        {
            match self.client.entry(Seq(read_seq)).await {
                Ok(read) => self.erase_cached_output(&read.entry).await?,
                // Any caller can put any number into the field.
                Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn erase_cached_output(&mut self, entry: &Entry) -> Result<(), Error> {
        let (digest, decision) = match &entry.body {
            Body::Write(write) => (write.output_hash, write.told.decision.as_ref()),
            Body::ReadHit(hit) => (hit.output_hash, None),
            _ => return Ok(()),
        };
        if decision.is_some_and(|id| self.held.contains(id)) || !self.seen_outputs.insert(digest) {
            return Ok(());
        }

        let trail = self.client.auditlog(&entry.subject.to_string()).await?;
        let mut bodies = trail.entries.iter().map(|event| &event.entry.body);
        if bodies.any(|body| matches!(body, Body::Erase(erase) if erase.digest == digest)) {
            return Ok(());
        }

        self.erase(
            &entry.subject,
            digest,
            format!("the output of entry {}", entry.seq),
        )
        .await
    }

    async fn erase(
        &mut self,
        subject: &Subject,
        digest: [u8; 32],
        description: String,
    ) -> Result<(), Error> {
        if let Some(erasable) = &mut self.dry_run {
            erasable.push((subject.clone(), description));
            return Ok(());
        }

        match self
            .client
            .erase(subject, digest, self.reason, self.approver, self.options)
            .await
        {
            Ok(recorded) => self.result.erased.push(ErasedValue {
                description,
                digest,
                recorded,
            }),
            Err(error) if error.error_code() == Some(ErrorCode::LegalHold) => {
                self.add_remaining(
                    subject,
                    RemainingReason::LegalHold,
                    format!("{description} is under a legal hold"),
                );
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn add_remaining(&mut self, subject: &Subject, reason: RemainingReason, description: String) {
        self.result.remaining.push(Remaining {
            subject: subject.clone(),
            reason,
            description,
        });
    }
}

/// Lists the fields in the ledger, and points out those that today's policy would not put there.
fn permanent_fields(records: &[&RecordAdd]) -> String {
    let mut names = BTreeSet::new();
    let mut sensitive = BTreeSet::new();
    for record in records {
        for (name, value) in candor_records::json::from_canonical(&record.record) {
            if name == KEY_FIELD || name == PERSONS_FIELD {
                continue;
            }

            let is_sensitive =
                PrivacyPolicy::default().storage(&record.kind, &name, &value) == Storage::Erasable;
            let name = escaped(&name).to_string();
            if is_sensitive {
                sensitive.insert(name);
            } else {
                names.insert(name);
            }
        }
    }

    let list = |names: BTreeSet<String>| Vec::from_iter(names).join(", ");
    let description = format!(
        "ledger entries are permanent; their fields: {}",
        list(names)
    );
    if sensitive.is_empty() {
        return description;
    }

    format!(
        "{description}; in plain text, and possibly personal: {}",
        list(sensitive)
    )
}
