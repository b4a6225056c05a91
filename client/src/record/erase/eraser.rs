//! Finds the values that an erasure covers, erases them, and notes what remains.

use std::collections::BTreeSet;

use candor_ledger::entry::tenant::{self, KEY_FIELD, PERSONS_FIELD};
use candor_ledger::entry::{Body, Entry, RecordAdd, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::privacy::{PrivacyPolicy, Storage};
use candor_records::retraction::Retraction;
use candor_records::schema::field;
use candor_records::view::Record;

use super::nested::{self, Nesting};
use super::outcome::{ErasedValue, Erasure, Remaining, RemainingReason};
use crate::client::Client;
use crate::error::Error;
use crate::record::erasure_request::{ErasureRequest, decision_target};
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::{KEY_ROLE, Search};
use crate::response::trail::AuditTrail;

pub(super) struct Eraser<'e> {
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
    pub(super) dry_run: Option<Vec<(Subject, String)>>,
    pub(super) result: Erasure,
}

impl<'e> Eraser<'e> {
    pub(super) fn new(
        client: &'e Client,
        reason: &'e str,
        approver: &'e str,
        wait_for: WaitFor,
    ) -> Self {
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

    pub(super) async fn erase_person(&mut self, person: &str) -> Result<(), Error> {
        let coverage = self.client.coverage(person).await?;
        let names = coverage.names();
        let found = self.client.find_pseudonyms(&names).await?;
        self.pseudonyms = Some(names.clone());
        self.result.is_found = !found.is_empty();
        self.result.not_covered = coverage.gaps;

        let subjects: BTreeSet<_> = found
            .iter()
            .filter(|item| matches!(item.entry.body, Body::RecordAdd(_)))
            .map(|item| &item.entry.subject)
            .collect();
        for subject in &subjects {
            self.erase_subject(subject, &[]).await?;
        }

        for item in &found {
            self.erase_cached_output(&item.entry).await?;
        }

        let mut inner = nested::find(self.client, &found, &names).await?;
        inner.retain(|(subject, _)| !subjects.contains(subject));
        self.erase_nested(inner).await
    }

    /// Erases the cases inside the person's decisions that name nobody, and lists the others.
    async fn erase_nested(&mut self, cases: Vec<(Subject, Nesting)>) -> Result<(), Error> {
        let mut covered = Vec::new();
        for (subject, nesting) in cases {
            let trail = self.client.trail_or_empty(&subject).await?;
            let records = records_of(&trail);
            let names_another = records
                .iter()
                .any(|record| self.is_about_another(record.body));

            match (nesting, names_another) {
                (Nesting::Certain, false) => covered.push(subject),
                _ if readable_roles(&trail).is_empty() => {}
                (_, true) => {
                    let description = "made during a decision about this person, but names another";
                    self.add_remaining(
                        &subject,
                        RemainingReason::OtherPerson,
                        description.to_owned(),
                    );
                }
                (Nesting::Possible, false) => {
                    let description = "names nobody, and was made during a decision about this \
                        person in the same trace: if it is about them, erase the case by its ID";
                    self.add_remaining(
                        &subject,
                        RemainingReason::Unattributed,
                        description.to_owned(),
                    );
                }
            }
        }

        // Journals, imports and the lifting of a hold cannot match the person's request to these.
        if self.dry_run.is_none() && !covered.is_empty() {
            let requests: Vec<_> = covered
                .iter()
                .map(|subject| {
                    ErasureRequest::new(decision_target(subject), &[], self.reason, self.approver)
                })
                .collect();
            for outcome in ErasureRequest::record(&requests, self.client).await {
                outcome?;
            }
        }

        for subject in &covered {
            self.erase_subject(subject, &[]).await?;
        }
        Ok(())
    }

    pub(super) async fn erase_subject(
        &mut self,
        subject: &Subject,
        roles: &[String],
    ) -> Result<(), Error> {
        let trail = self.client.trail_or_empty(subject).await?;
        self.result.is_found |= !trail.entries.is_empty();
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

        let (others, own_records): (Vec<_>, Vec<_>) = records_of(&trail)
            .into_iter()
            .partition(|record| self.is_about_another(record.body));
        let entries = trail.entries.iter().map(|event| &event.entry);
        let retractions: Vec<_> = entries.filter_map(Retraction::of).collect();
        for record in others {
            let description = self.describe_other(record.entry, &trail, &retractions);
            self.add_remaining(subject, RemainingReason::OtherPerson, description);
        }

        self.erase_records(&trail, &own_records, roles).await?;

        // Without their key, the other contents cannot be read either.
        if !roles.is_empty() && !roles.iter().any(|role| role == KEY_ROLE) {
            for role in readable_roles(&trail) {
                if !roles.contains(role) {
                    let description = format!("the role `{}` was not selected", escaped(role));
                    self.add_remaining(subject, RemainingReason::OtherRole, description);
                }
            }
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

    fn describe_other(
        &self,
        entry: &Entry,
        trail: &AuditTrail,
        retractions: &[Retraction<'_>],
    ) -> String {
        let ring = self.client.key_ring();
        let seq = entry.seq;

        match tenant::key_id(entry).filter(|id| ring.is_none_or(|ring| ring.check(id).is_none())) {
            Some(id) => format!("entry {seq} names its person under the missing key `{id}`"),
            // A wrong column for the person is a likely reason for the retraction.
            None if retractions
                .iter()
                .any(|retraction| retraction.covers(entry))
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

    /// Erases the contents with these roles, or else all contents and the cached outputs.
    pub(super) async fn erase_records(
        &mut self,
        trail: &AuditTrail,
        records: &[Record<'_>],
        roles: &[String],
    ) -> Result<(), Error> {
        let erased = erased_digests(trail);
        for record in records {
            let mut contents: Vec<_> = record.body.content.iter().collect();
            // Without the key, contents that an interrupted erasure leaves are unreadable already.
            contents.sort_by_key(|(role, _)| *role != KEY_ROLE);

            for (role, content) in contents {
                let is_selected = roles.is_empty() || roles.contains(role);
                if is_selected && !erased.contains(&content.digest) {
                    let description = format!("{} of entry {}", escaped(role), record.entry.seq);
                    self.erase(&trail.subject, content.digest, description)
                        .await?;
                }
            }
        }

        if roles.is_empty() {
            self.erase_cached_outputs(trail, records).await?;
        }
        Ok(())
    }

    /// Erases what was cached for a decision, what was served to it, or a fingerprint's own output.
    async fn erase_cached_outputs(
        &mut self,
        trail: &AuditTrail,
        records: &[Record<'_>],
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
            .filter_map(|record| record.get(field::READ_SEQ))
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
        self.result.is_found = true;
        if decision.is_some_and(|id| self.held.contains(id)) || !self.seen_outputs.insert(digest) {
            return Ok(());
        }

        let trail = self.client.auditlog(&entry.subject.to_string()).await?;
        if erased_digests(&trail).contains(&digest) {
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

pub(super) fn records_of(trail: &AuditTrail) -> Vec<Record<'_>> {
    let entries = trail.entries.iter().map(|event| &event.entry);
    entries.filter_map(Record::of).collect()
}

fn erased_digests(trail: &AuditTrail) -> BTreeSet<[u8; 32]> {
    let digests = trail
        .entries
        .iter()
        .filter_map(|event| match &event.entry.body {
            Body::Erase(erase) => Some(erase.digest),
            _ => None,
        });
    digests.collect()
}

/// Returns the roles of the contents that are not erased, and whose key is not either.
fn readable_roles(trail: &AuditTrail) -> BTreeSet<&String> {
    let erased = erased_digests(trail);
    let mut roles = BTreeSet::new();
    for record in records_of(trail) {
        let contents = &record.body.content;
        if contents
            .get(KEY_ROLE)
            .is_some_and(|key| erased.contains(&key.digest))
        {
            continue;
        }

        for (role, content) in contents {
            if role != KEY_ROLE && !erased.contains(&content.digest) {
                roles.insert(role);
            }
        }
    }
    roles
}

/// Lists the fields in the ledger, and points out those that today's policy would not put there.
fn permanent_fields(records: &[Record<'_>]) -> String {
    let mut names = BTreeSet::new();
    let mut sensitive = BTreeSet::new();
    for record in records {
        for (name, value) in candor_records::json::from_canonical(&record.body.record) {
            if name == KEY_FIELD || name == PERSONS_FIELD {
                continue;
            }

            let is_sensitive = PrivacyPolicy::default().storage(&record.body.kind, &name, &value)
                == Storage::Erasable;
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
