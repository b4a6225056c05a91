//! Keeps an import from bringing back what was erased.
//!
//! An export outlives an erasure, so it can have a person's data under any id.

use std::collections::{BTreeSet, HashMap};

use candor_ledger::entry::Body;
use candor_ledger::ids::Seq;
use candor_ledger::rules::erasure_request::{DECISION, KIND};
use candor_ledger::time::Micros;
use candor_records::schema::field;
use futures::future::try_join_all;

use super::{ImportCheck, SeenRecord};
use crate::client::Client;
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::record::erasure_request::{ErasureRequest, decision_targets};
use crate::record::search::NextPage;
use crate::request::record::{KEY_ROLE, NewRecord, Search};

/// The size of the first page of a search, which usually finds nothing new.
const FIRST_PAGE_SIZE: u32 = 2;

/// Lifecycles that are read at a time.
const READS_MAX: usize = 16;

/// The tenant's erasure requests.
#[derive(Default)]
pub(super) struct Erasures {
    by_target: HashMap<String, Vec<RequestedErasure>>,
    newest: Option<Seq>,
}

struct RequestedErasure {
    seq: Seq,
    time: Micros,
    /// With [`KEY_ROLE`] among them, all contents are gone.
    roles: Vec<String>,
}

impl Erasures {
    async fn refresh(&mut self, client: &Client) -> Result<(), Error> {
        let search = Search {
            decision: Some(DECISION.to_owned()),
            kind: Some(KIND.to_owned()),
            ..Search::default()
        };
        let mut next = Some(NextPage::new([search]).with_page_size(FIRST_PAGE_SIZE));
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
        if records.is_empty() {
            return Ok(Vec::new());
        }

        self.erasures.refresh(&self.client).await?;
        let mut redacted = Vec::with_capacity(records.len());
        for records in records.chunks_mut(READS_MAX) {
            let reads: Vec<_> = records
                .iter()
                .map(|record| self.erased_roles(record))
                .collect();
            let erased_roles = try_join_all(reads).await?;
            for (record, roles) in records.iter_mut().zip(erased_roles) {
                if roles.is_empty() {
                    redacted.push(false);
                    continue;
                }

                // Before the policy, which may make a field of a content permanent, and after it,
                // because it may also move a field into one.
                let had_any = remove_contents(record, &roles);
                *record = record.with_policy(&self.client.privacy);
                redacted.push(remove_contents(record, &roles) || had_any);
            }
        }
        Ok(redacted)
    }

    async fn erased_roles(&self, record: &NewRecord) -> Result<BTreeSet<String>, Error> {
        let mut roles = self.requested_roles(record);
        let has_similar_contents =
            |seen: &SeenRecord| seen.kind == record.kind && seen.has_contents;
        if roles.contains(KEY_ROLE) || !self.case(record).iter().any(has_similar_contents) {
            return Ok(roles);
        }

        // Erasures by digest, and those of releases before 0.1.0, leave no request.
        let subject = normalize_subject(&record.subject);
        let trail = self.client.trail_or_empty(&subject).await?;
        let bodies = || trail.entries.iter().map(|event| &event.entry.body);
        let erased: BTreeSet<_> = bodies()
            .filter_map(|body| match body {
                Body::Erase(erase) => Some(erase.digest),
                _ => None,
            })
            .collect();

        for body in bodies() {
            if let Body::RecordAdd(add) = body {
                for (role, content) in &add.content {
                    if erased.contains(&content.digest) {
                        roles.insert(role.clone());
                    }
                }
            }
        }
        Ok(roles)
    }

    fn requested_roles(&self, record: &NewRecord) -> BTreeSet<String> {
        if self.erasures.by_target.is_empty() {
            return BTreeSet::new();
        }

        let case = self.case(record);
        let mut persons = self.pseudonyms(record);
        if persons.is_empty() {
            // Erasing a person also erases those records of their decisions that name nobody.
            persons.extend(case.iter().flat_map(SeenRecord::persons).map(str::to_owned));
        }

        let occurred = field::OCCURRED.read(&record.record);
        let first_seq = case.iter().find_map(|seen| seen.seq);
        let is_covered = |erased: &&RequestedErasure| {
            occurred.is_none_or(|time| time <= erased.time)
                || first_seq.is_some_and(|seq| seq < erased.seq)
        };

        let decisions = decision_targets(&normalize_subject(&record.subject), &self.client);
        self.erasures
            .for_targets(&persons)
            .filter(is_covered)
            .chain(self.erasures.for_targets(&decisions))
            .flat_map(|erasure| erasure.roles.clone())
            .collect()
    }
}

/// Returns whether the record had any content with one of these roles.
fn remove_contents(record: &mut NewRecord, roles: &BTreeSet<String>) -> bool {
    let len = record.contents.len();
    let is_total = roles.contains(KEY_ROLE);
    let contents = &mut record.contents;
    contents.retain(|content| !is_total && !roles.contains(&content.role));
    contents.len() < len
}
