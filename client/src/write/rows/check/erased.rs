//! Keeps an import from bringing back what was erased.
//!
//! An export outlives an erasure, so it can have a person's data under any id.

use std::collections::{BTreeSet, HashMap};

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::digests::REFERENCES;
use candor_records::record::schema::field;
use futures::future::try_join_all;

use super::ImportCheck;
use super::case::Facet;
use crate::client::Client;
use crate::erase::request::{ErasureRequest, decision_targets, person_targets, unnamed_targets};
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::request::record::{KEY_ROLE, NewRecord};

/// The size of the first page of a search, which usually finds nothing new.
const FIRST_PAGE_SIZE: u32 = 2;

/// Lifecycles that are read at a time.
const READS_MAX: usize = 16;

/// The tenant's erasure requests, and the erasures in the cases that rows continue.
#[derive(Default)]
pub(super) struct Erasures {
    by_target: HashMap<String, Vec<RequestedErasure>>,
    newest: Option<Seq>,
    cases: HashMap<Subject, CaseErasures>,
}

/// What a case's lifecycle has shown so far.
#[derive(Default)]
struct CaseErasures {
    newest: Option<Seq>,
    roles_by_digest: HashMap<[u8; 32], Vec<String>>,
    erased_digests: BTreeSet<[u8; 32]>,
    erased_roles: BTreeSet<String>,
}

struct RequestedErasure {
    seq: Seq,
    time: Micros,
    /// With [`KEY_ROLE`] among them, all contents are gone.
    roles: Vec<String>,
}

impl CaseErasures {
    fn add(&mut self, entry: &Entry) {
        if Some(entry.seq) <= self.newest {
            return;
        }
        self.newest = Some(entry.seq);

        match &entry.body {
            Body::RecordAdd(add) => {
                for (role, content) in &add.content {
                    if self.erased_digests.contains(&content.digest) {
                        self.erased_roles.insert(role.clone());
                    }
                    let roles = self.roles_by_digest.entry(content.digest).or_default();
                    roles.push(role.clone());
                }
            }
            Body::Erase(erase) => {
                self.erased_digests.insert(erase.digest);
                let roles = self.roles_by_digest.remove(&erase.digest);
                self.erased_roles.extend(roles.unwrap_or_default());
            }
            _ => {}
        }
    }
}

impl Erasures {
    pub(super) fn forget_cases(&mut self) {
        self.cases.clear();
    }

    /// Reads what is new in the lifecycles of these cases.
    async fn refresh_cases(&mut self, client: &Client, subjects: &[Subject]) -> Result<(), Error> {
        for subjects in subjects.chunks(READS_MAX) {
            let mut reads = Vec::new();
            for subject in subjects {
                let newest = self.cases.get(subject).and_then(|case| case.newest);
                reads.push(entries_from(client, subject, newest.unwrap_or(Seq(0))));
            }

            for (subject, entries) in subjects.iter().zip(try_join_all(reads).await?) {
                let case = self.cases.entry(subject.clone()).or_default();
                for entry in entries.iter().rev() {
                    case.add(entry);
                }
            }
        }
        Ok(())
    }

    async fn refresh(&mut self, client: &Client) -> Result<(), Error> {
        let mut next = Some(ErasureRequest::search().with_page_size(FIRST_PAGE_SIZE));
        let mut newest = self.newest;

        while let Some(request) = next {
            let page = client.find_more(&request).await?;
            next = page.next;
            for item in page.entries {
                let seq = item.seq();
                if self.newest.is_some_and(|known| seq <= known) {
                    next = None;
                    break;
                }

                newest = newest.max(Some(seq));
                if let Some(request) = ErasureRequest::from_entry(&item.entry) {
                    let seq = request.seq;
                    let time = request.time;
                    let mut roles = request.roles;
                    if roles.is_empty() {
                        roles.push(KEY_ROLE.to_owned());
                    }
                    let erasures = self.by_target.entry(request.target).or_default();
                    erasures.push(RequestedErasure { seq, time, roles });
                }
            }
        }

        self.newest = newest;
        Ok(())
    }

    fn for_targets<'e>(
        &'e self,
        targets: &'e [String],
    ) -> impl Iterator<Item = &'e RequestedErasure> {
        let requests = targets
            .iter()
            .filter_map(|target| self.by_target.get(target));
        requests.flatten()
    }
}

impl ImportCheck {
    /// Removes the contents that an erasure covers from records that were [loaded](Self::load), and
    /// returns for each whether it lost any. An erasure covers its decision for good, and its person
    /// except in new decisions that occurred after it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn redact(&mut self, records: &mut [NewRecord]) -> Result<Vec<bool>, Error> {
        self.redact_each(Vec::from_iter(records)).await
    }

    #[compiled_once]
    pub(crate) async fn redact_each(
        &mut self,
        records: Vec<&mut NewRecord>,
    ) -> Result<Vec<bool>, Error> {
        if records.is_empty() {
            return Ok(Vec::new());
        }

        self.erasures.refresh(&self.client).await?;
        let requested: Vec<_> = records
            .iter()
            .map(|record| self.requested_roles(record))
            .collect();

        // Erasures by digest, and those of releases before 0.1.0, leave no request.
        let cases: Vec<_> = records
            .iter()
            .zip(&requested)
            .map(|(record, roles)| {
                let may_have_more = !roles.contains(KEY_ROLE) && self.has_similar_contents(record);
                may_have_more.then(|| normalize_subject(&record.subject))
            })
            .collect();
        let distinct: BTreeSet<_> = cases.iter().flatten().cloned().collect();
        self.erasures
            .refresh_cases(&self.client, &Vec::from_iter(distinct))
            .await?;

        let mut redacted = Vec::with_capacity(records.len());
        for ((record, mut roles), case) in records.into_iter().zip(requested).zip(cases) {
            if let Some(case) = case.and_then(|subject| self.erasures.cases.get(&subject)) {
                roles.extend(case.erased_roles.iter().cloned());
            }
            if roles.is_empty() {
                redacted.push(false);
                continue;
            }

            // Before the policy, which may make a field of a content permanent, and after it,
            // because it may also move a field into one.
            let had_any = remove_contents(record, &roles);
            *record = record.with_policy(&self.client.privacy);
            redacted.push(remove_contents(record, &roles) || had_any);
            self.key_references(record);
        }
        Ok(redacted)
    }

    /// Keys a caller's digests now, or sending the record would keep them as a new content.
    fn key_references(&self, record: &mut NewRecord) {
        let stored = self.client.ledger_fields(record);
        for name in REFERENCES {
            if let Some(value) = stored.get(name) {
                record.record.insert(name.to_owned(), value.clone());
            }
        }
    }

    fn has_similar_contents(&self, record: &NewRecord) -> bool {
        self.case(record)
            .candidates(&Facet::Contents(&record.kind))
            .any(|seen| seen.kind == record.kind && seen.has_contents)
    }

    fn requested_roles(&self, record: &NewRecord) -> BTreeSet<String> {
        if self.erasures.by_target.is_empty() {
            return BTreeSet::new();
        }

        let case = self.case(record);
        let subject = normalize_subject(&record.subject);
        let mut persons = person_targets(self.pseudonyms(record));
        if persons.is_empty() {
            // Erasing a person also erases those records of their decisions that name nobody.
            persons = person_targets(case.persons());
            persons.extend(unnamed_targets(&subject, &self.client));
        }

        let occurred = field::OCCURRED.read(&record.record);
        let first_seq = case.first_entry();
        let is_covered = |erased: &&RequestedErasure| {
            occurred.is_none_or(|time| time <= erased.time)
                || first_seq.is_some_and(|seq| seq < erased.seq)
        };

        let decisions = decision_targets(&subject, &self.client);
        self.erasures
            .for_targets(&persons)
            .filter(is_covered)
            .chain(self.erasures.for_targets(&decisions))
            .flat_map(|erasure| erasure.roles.clone())
            .collect()
    }
}

/// Returns a subject's entries from `oldest` on, newest first.
async fn entries_from(
    client: &Client,
    subject: &Subject,
    oldest: Seq,
) -> Result<Vec<Entry>, Error> {
    match client.entries_since(subject, oldest).await {
        Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => Ok(Vec::new()),
        entries => entries,
    }
}

/// Returns whether the record had any content with one of these roles.
fn remove_contents(record: &mut NewRecord, roles: &BTreeSet<String>) -> bool {
    let len = record.contents.len();
    let is_total = roles.contains(KEY_ROLE);
    if is_total {
        record.originals = None;
    }

    let contents = &mut record.contents;
    contents.retain(|content| !is_total && !roles.contains(&content.role));
    contents.len() < len
}
