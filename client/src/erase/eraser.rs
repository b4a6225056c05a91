//! Finds the values that an erasure covers, erases them, and notes what remains.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use candor_ledger::contents::is_export;
use candor_ledger::entry::tenant::{self, COMMITMENT_FIELD, KEY_FIELD, PERSONS_FIELD};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::files::linked_by;
use candor_records::lineage::is_turn;
use candor_records::packing::Dependencies;
use candor_records::privacy::{PrivacyPolicy, Storage};
use candor_records::retraction;
use candor_records::schema::field;
use candor_records::timeline::seconds;
use candor_records::view::Record;

use super::outcome::{ErasedValue, Erasure, Remaining, RemainingReason};
use super::shared::SharedOutputs;
use super::values::{IN_FLIGHT_MAX, ValueToErase};
use crate::client::Client;
use crate::erase::request::{ErasureRequest, decision_target, with_streamed_forms};
use crate::error::Error;
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::KEY_ROLE;
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;
use crate::scope::candidate::{Candidate, CandidateReason, CandidateReview};
use crate::scope::id::by_decision;
use crate::scope::links::aliases::{Names, persons};
use crate::scope::links::copies::{Copies, RelatedCase};
use crate::scope::links::files::{self, OtherUsers};
use crate::scope::links::nested::{self, Nesting};
use crate::scope::survey::{Survey, inventory_of, records_of};
use crate::verify::tagged;

pub(super) struct Eraser<'e> {
    client: &'e Client,
    reason: &'e str,
    pub(super) approver: &'e str,
    options: ChangeOptions,
    /// The person's pseudonyms, if a person is being erased.
    pseudonyms: Option<Vec<String>>,
    /// Decisions under a hold, whose cached outputs must stay too.
    held: BTreeSet<String>,
    /// The cases that belong to a held ID but may lack a hold of their own, each with that hold.
    pub(super) missing_holds: BTreeMap<Subject, Entry>,
    /// The steps by which the erased calls refer to files.
    file_links: Vec<Entry>,
    seen_outputs: BTreeSet<[u8; 32]>,
    seen_records: BTreeSet<Seq>,
    /// The cases of the target itself.
    covered: BTreeSet<Subject>,
    /// The other cases that their calls and traces lead to.
    related: BTreeSet<Subject>,
    /// The records that stay whole, unless they are included or turn out to be copies.
    spared: BTreeSet<Seq>,
    candidates: Vec<Candidate>,
    review: CandidateReview,
    /// The values that wait for [`Self::flush`].
    queue: Vec<QueuedValue>,
    /// If set, values are listed here instead of being erased.
    pub(super) dry_run: Option<Vec<(Subject, String)>>,
    pub(super) shared: SharedOutputs,
    pub(super) result: Erasure,
}

struct QueuedValue {
    value: ValueToErase,
    description: String,
    /// What is added to the description once it is erased.
    consequence: String,
}

/// The records of a case, by whom they are about.
struct Partition<'t> {
    own: Vec<Record<'t>>,
    others: Vec<Record<'t>>,
    /// Whether the case knows the person by another name too.
    has_aliases: bool,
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
            missing_holds: BTreeMap::new(),
            file_links: Vec::new(),
            seen_outputs: BTreeSet::new(),
            seen_records: BTreeSet::new(),
            covered: BTreeSet::new(),
            related: BTreeSet::new(),
            spared: BTreeSet::new(),
            candidates: Vec::new(),
            review: CandidateReview::default(),
            queue: Vec::new(),
            dry_run: None,
            shared: SharedOutputs::default(),
            result: Erasure::default(),
        }
    }

    /// Limits the erasure to what a survey has found to be the target's, or a review has included.
    pub(super) fn limit_to(&mut self, survey: Survey, mut review: CandidateReview) {
        for entry in survey.stated {
            review.include_unasked(entry);
        }

        self.spared = survey.spared;
        for candidate in &survey.candidates {
            if review.includes(candidate) == Some(true) {
                for seq in &candidate.entries {
                    self.spared.remove(seq);
                }
            }
        }
        self.candidates = survey.candidates;
        self.result.not_covered.extend(survey.gaps);
        self.review = review;
    }

    /// `found` are the entries that have any of the person's `names`.
    pub(super) async fn erase_person(
        &mut self,
        names: &[String],
        found: &[Recorded],
    ) -> Result<(), Error> {
        self.pseudonyms = Some(names.to_vec());
        self.result.is_found = !found.is_empty();

        let subjects: BTreeSet<_> = found
            .iter()
            .filter(|item| matches!(item.entry.body, Body::RecordAdd(_)))
            .map(|item| &item.entry.subject)
            .collect();
        if self.dry_run.is_none() {
            let request = ErasureRequest::new(String::new(), &[], self.reason, self.approver);
            Box::pin(request.record_for_unnamed(&subjects, self.client)).await?;
        }
        for subject in &subjects {
            self.erase_subject(subject, &[]).await?;
        }

        for item in found {
            self.erase_cached_output(&item.entry).await?;
        }

        let mut inner = nested::find(self.client, found, names).await?;
        inner.retain(|(subject, _)| !subjects.contains(subject));
        self.erase_nested(inner).await
    }

    /// Erases the uploads and the included candidates, and lists the others. Returns the excluded ones.
    pub(super) async fn settle(&mut self, roles: &[String]) -> Result<BTreeSet<Seq>, Error> {
        for subject in &self.related - &self.covered {
            let trail = self.trail(&subject).await?;
            self.add_trace_candidate(&trail);
        }

        // An included candidate may refer to further files, or be the other user of one.
        let listed;
        (self.candidates, listed) = std::mem::take(&mut self.candidates)
            .into_iter()
            .partition::<Vec<_>, _>(|candidate| self.review.includes(candidate) == Some(true));
        self.settle_candidates(roles).await?;

        Box::pin(self.erase_uploads()).await?;
        self.candidates.extend(listed);
        self.settle_candidates(roles).await
    }

    /// Erases the files that only the erased calls refer to, and notes the others.
    async fn erase_uploads(&mut self) -> Result<(), Error> {
        let links = std::mem::take(&mut self.file_links);
        let links: Vec<_> = links.iter().filter_map(Record::of).collect();
        for upload in files::find(self.client, &links).await? {
            let trail = self.trail(&upload.entry.subject).await?;
            let records = Vec::from_iter(Record::of(&upload.entry));
            let candidate = Candidate::new(&records, &inventory_of(&trail), CandidateReason::File);
            let seq = upload.entry.seq;
            match upload.other_users {
                _ if candidate.is_none() || self.seen_records.contains(&seq) => {}
                OtherUsers::None if self.note_hold(&trail) => {}
                OtherUsers::None => self.erase_contents(&trail, &records, &[]).await?,
                OtherUsers::Unnamed => self.candidates.extend(candidate),
                OtherUsers::Named => {
                    self.seen_records.insert(seq);
                    let description =
                        format!("entry {seq} has a file that another person uses too");
                    self.add_remaining(&trail.subject, RemainingReason::OtherPerson, description);
                }
            }
        }
        Ok(())
    }

    async fn settle_candidates(&mut self, roles: &[String]) -> Result<BTreeSet<Seq>, Error> {
        let mut by_case = BTreeMap::<_, Vec<_>>::new();
        for candidate in std::mem::take(&mut self.candidates) {
            by_case
                .entry(candidate.subject.clone())
                .or_default()
                .push(candidate);
        }

        let mut excluded = BTreeSet::new();
        for (subject, candidates) in by_case {
            let trail = self.trail(&subject).await?;
            let included = self.sort_candidates(&trail, candidates, &mut excluded);
            if !included.is_empty() && !self.note_hold(&trail) {
                Box::pin(self.erase_records(&trail, &included, roles)).await?;
            }
        }
        self.result
            .candidates
            .sort_by_key(|candidate| candidate.entry);
        Ok(excluded)
    }

    /// Notes the candidates of one case that stay, and returns the records of the others.
    fn sort_candidates<'t>(
        &mut self,
        trail: &'t AuditTrail,
        candidates: Vec<Candidate>,
        excluded: &mut BTreeSet<Seq>,
    ) -> Vec<Record<'t>> {
        let inventory = inventory_of(trail);
        let records = records_of(trail).into_iter();
        let mut left: BTreeMap<_, _> = records.map(|record| (record.entry.seq, record)).collect();
        left.retain(|seq, _| !self.seen_records.contains(seq));

        let mut included = Vec::new();
        for listed in candidates {
            // It may have been erased as a copy meanwhile, or be part of an earlier candidate.
            let records: Vec<_> = listed
                .entries
                .iter()
                .filter_map(|seq| left.remove(seq))
                .collect();
            let Some(mut candidate) = Candidate::new(&records, &inventory, listed.reason) else {
                continue;
            };
            candidate.passage = listed.passage;

            let entry = candidate.entry;
            match self.review.includes(&candidate) {
                Some(true) => included.extend(records),
                Some(false) => {
                    excluded.insert(entry);
                    let description = format!("entry {entry} was reviewed, and is somebody else's");
                    self.add_remaining(&trail.subject, RemainingReason::OtherPerson, description);
                }
                None => {
                    let contents = records
                        .iter()
                        .flat_map(|record| inventory.readable(*record));
                    self.result.unattributed_contents += contents.count();
                    let description = format!("from entry {entry} on, {}", candidate.description());
                    self.add_remaining(&trail.subject, RemainingReason::Unattributed, description);
                    self.result.candidates.push(candidate);
                }
            }
        }
        included
    }

    /// Lists the records that name nobody in a case of the same trace.
    fn add_trace_candidate(&mut self, trail: &AuditTrail) {
        let mut records = records_of(trail);
        records.retain(|record| persons(*record).is_empty());
        self.candidates.extend(Candidate::new(
            &records,
            &inventory_of(trail),
            CandidateReason::SameTrace,
        ));
    }

    /// Erases the cases inside the person's decisions that name nobody, and lists the others.
    async fn erase_nested(&mut self, cases: Vec<(Subject, Nesting)>) -> Result<(), Error> {
        let mut covered = Vec::new();
        for (subject, nesting) in cases {
            let trail = self.trail(&subject).await?;
            let names_another = !self.partition(&trail).others.is_empty();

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
                (Nesting::Possible, false) => self.add_trace_candidate(&trail),
            }
        }

        self.record_requests(&covered).await?;
        for subject in &covered {
            self.erase_subject(subject, &[]).await?;
        }
        Ok(())
    }

    /// Journals, imports and the lifting of a hold cannot match the first request to these cases.
    async fn record_requests(&self, cases: &[Subject]) -> Result<(), Error> {
        if self.dry_run.is_some() || cases.is_empty() {
            return Ok(());
        }

        let requests: Vec<_> = cases
            .iter()
            .map(|subject| {
                ErasureRequest::new(decision_target(subject), &[], self.reason, self.approver)
            })
            .collect();
        for outcome in ErasureRequest::record(&requests, self.client).await? {
            outcome?;
        }
        Ok(())
    }

    /// Notes a subject's legal hold. Returns `false` if it has none.
    fn note_hold(&mut self, trail: &AuditTrail) -> bool {
        let own = trail.hold().map(|event| &event.entry);
        let Some(hold) = own.or(self.missing_holds.get(&trail.subject)) else {
            return false;
        };

        let is_new = match &trail.subject {
            Subject::Decision(id) => self.held.insert(id.clone()),
            _ => true,
        };
        if is_new {
            let description = format!(
                "under a legal hold since {} (entry {})",
                hold.time, hold.seq
            );
            self.add_remaining(&trail.subject, RemainingReason::LegalHold, description);
        }
        true
    }

    pub(super) async fn erase_subject(
        &mut self,
        subject: &Subject,
        roles: &[String],
    ) -> Result<(), Error> {
        let roles = &with_streamed_forms(roles);
        let trail = self.trail(subject).await?;
        self.result.is_found |= !trail.entries.is_empty();
        self.covered.insert(subject.clone());
        if self.note_hold(&trail) {
            return Ok(());
        }

        let Partition {
            own: mut own_records,
            others,
            has_aliases,
        } = self.partition(&trail);
        let count = own_records.len();
        own_records.retain(|record| !self.spared.contains(&record.entry.seq));
        if has_aliases && others.is_empty() && own_records.len() == count {
            self.record_requests(slice::from_ref(subject)).await?;
        }

        let entries = trail.entries.iter().map(|event| &event.entry);
        let retracted = retraction::retracted(&entries.collect::<Vec<_>>());
        let inventory = inventory_of(&trail);
        for record in others {
            let is_doubtful =
                retracted.contains_key(&record.entry.seq) && !inventory.contents(record).is_empty();
            let description = self.describe_other(record.entry, is_doubtful);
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
        if let Some(first) = own_records.first() {
            let later = trail
                .entries
                .iter()
                .map(|event| &event.entry)
                .filter(|entry| entry.seq > first.entry.seq);
            for export in later.filter(|entry| is_export(entry)) {
                self.add_remaining(subject, RemainingReason::Exported, describe_export(export));
            }
            self.add_remaining(
                subject,
                RemainingReason::Permanent,
                permanent_fields(&own_records),
            );
        }
        Ok(())
    }

    fn partition<'t>(&self, trail: &'t AuditTrail) -> Partition<'t> {
        let records = records_of(trail);
        let Some(pseudonyms) = &self.pseudonyms else {
            return Partition {
                own: records,
                others: Vec::new(),
                has_aliases: false,
            };
        };

        let names = Names::new(pseudonyms.iter().map(String::as_str).collect(), &records);
        let entries: Vec<_> = records.iter().map(|record| record.entry).collect();
        let is_named =
            |entry: &Entry| Record::of(entry).is_some_and(|record| names.has_any(&persons(record)));
        let handed_over = retraction::recorded_again(&entries, is_named);
        let (others, own) = records.iter().copied().partition(|record: &Record<'t>| {
            names.is_about_another(*record)
                || handed_over.is_some_and(|first| record.entry.seq >= first)
        });
        Partition {
            own,
            others,
            has_aliases: names.has_aliases(),
        }
    }

    /// `is_doubtful` means that the record is retracted, and still has contents.
    fn describe_other(&self, entry: &Entry, is_doubtful: bool) -> String {
        let ring = self.client.key_ring();
        let seq = entry.seq;

        match tenant::key_id(entry).filter(|id| ring.is_none_or(|ring| ring.check(id).is_none())) {
            Some(id) => format!("entry {seq} names its person under the missing key `{id}`"),
            // A wrong column for the person is a likely reason for the retraction.
            None if is_doubtful => {
                format!(
                    "entry {seq} is retracted and names another person, but its contents may be \
                     about this one: if so, erase the case by its ID"
                )
            }
            None => format!("entry {seq} is about another person"),
        }
    }

    /// Erases the contents with these roles, or else all contents, cached outputs and copies.
    pub(super) async fn erase_records(
        &mut self,
        trail: &AuditTrail,
        records: &[Record<'_>],
        roles: &[String],
    ) -> Result<(), Error> {
        self.erase_contents(trail, records, &with_streamed_forms(roles))
            .await?;
        if !roles.is_empty() {
            return Ok(());
        }

        let links = records
            .iter()
            .filter(|record| linked_by(**record).is_some());
        self.file_links.extend(links.map(|link| link.entry.clone()));
        self.erase_cached_outputs(trail, records).await?;

        let names = records.iter().copied().flat_map(persons).collect();
        let copies = Box::pin(Copies::find(self.client, &trail.subject, records, &names)).await?;
        for (subject, case) in &copies.cases {
            Box::pin(self.erase_related(subject, case, &names)).await?;
        }
        for write in &copies.cache_writes {
            self.erase_cached_output(write).await?;
        }
        Ok(())
    }

    /// Erases the copies in another case, and the rest of it if that can only be of the same run.
    async fn erase_related(
        &mut self,
        subject: &Subject,
        case: &RelatedCase,
        names: &BTreeSet<&str>,
    ) -> Result<(), Error> {
        self.related.insert(subject.clone());
        let trail = self.trail(subject).await?;
        let mut records = records_of(&trail);
        let is_spared_call =
            |record: &Record<'_>| is_turn(*record) && self.spared.contains(&record.entry.seq);
        let is_covered = case.is_covered(&records, names) && !records.iter().any(is_spared_call);
        records.retain(|record| is_covered || case.has_copy(*record));
        let inventory = inventory_of(&trail);
        if records
            .iter()
            .all(|record| inventory.readable(*record).is_empty())
        {
            return Ok(());
        }

        if is_covered {
            self.record_requests(slice::from_ref(subject)).await?;
        }
        if self.note_hold(&trail) {
            return Ok(());
        }
        self.erase_contents(&trail, &records, &[]).await
    }

    async fn erase_contents(
        &mut self,
        trail: &AuditTrail,
        records: &[Record<'_>],
        roles: &[String],
    ) -> Result<(), Error> {
        for record in records {
            self.spared.remove(&record.entry.seq);
        }
        let inventory = inventory_of(trail);
        let pieces = inventory.pieces(|seq| self.spared.contains(&seq));

        let first_queued = self.queue.len();
        for record in records {
            if !self.seen_records.insert(record.entry.seq) {
                continue;
            }

            // The key comes first, so what an interrupted erasure leaves is unreadable already.
            for (role, digest) in inventory.contents(*record) {
                if !roles.is_empty() && !roles.contains(role) {
                    continue;
                }

                let description = format!("{} of entry {}", escaped(role), record.entry.seq);
                if pieces.contains(&digest) {
                    let description = format!(
                        "{description} is needed to read other records, which may be a stranger's: \
                         to lose those too, erase the whole case by its ID"
                    );
                    self.add_remaining(&trail.subject, RemainingReason::SharedPiece, description);
                } else {
                    self.enqueue(&trail.subject, digest, description);
                }
            }
        }

        let (_, newly_queued) = self.queue.split_at_mut(first_queued);
        name_affected_turns(trail, newly_queued);
        self.flush_if_full().await
    }

    /// Erases what was cached for a decision, what was served to it, or a fingerprint's own output.
    async fn erase_cached_outputs(
        &mut self,
        trail: &AuditTrail,
        records: &[Record<'_>],
    ) -> Result<(), Error> {
        if let Some((event, newest)) = trail.newest_write() {
            self.note_earlier_outputs(trail, newest.output_hash);
            return self.erase_cached_output(&event.entry).await;
        }
        let Subject::Decision(id) = &trail.subject else {
            return Ok(());
        };

        // A case can have cached answers while all its records wait in a journal.
        let inventory = inventory_of(trail);
        let mut ids = inventory.cache_ids();
        ids.insert(id);
        let searches: Vec<_> = ids
            .into_iter()
            .map(|id| by_decision(id.to_owned()))
            .collect();
        for item in self
            .client
            .find_each(&searches)
            .await?
            .into_iter()
            .flatten()
        {
            if inventory
                .owner(&item.entry)
                .is_none_or(|owner| !self.spared.contains(&owner))
            {
                self.erase_cached_output(&item.entry).await?;
            }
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
        if decision.is_some_and(|id| self.held.contains(id)) {
            return Ok(());
        }
        if !self.seen_outputs.insert(digest) {
            if let Body::Write(write) = &entry.body {
                self.shared.add(entry, write);
            }
            return Ok(());
        }

        let trail = self.client.auditlog(&entry.subject.to_string()).await?;
        self.note_exports(&trail, digest);
        if inventory_of(&trail).is_erased(&digest) {
            return Ok(());
        }

        let write_seq = match &entry.body {
            Body::ReadHit(hit) => hit.write_seq,
            _ => entry.seq,
        };
        if let Some((event, write)) = trail
            .writes()
            .find(|(event, _)| event.entry.seq == write_seq)
        {
            self.shared.add(&event.entry, write);
        }

        let mut description = format!("the output of entry {}", entry.seq);
        if let Some(equal) = equal_versions(&trail, write_seq, digest) {
            description = format!("{description}, which the same request stored again in {equal}");
        }
        self.enqueue(&entry.subject, digest, description);
        self.flush_if_full().await
    }

    /// Names the files that were made of an output. An export reads it as of its write.
    fn note_exports(&mut self, trail: &AuditTrail, digest: [u8; 32]) {
        let writes = trail
            .writes()
            .filter(|(_, write)| write.output_hash == digest);
        let moments: Vec<_> = writes
            .filter_map(|(event, _)| event.entry.seq.size_including())
            .collect();

        for entry in trail.entries.iter().map(|event| &event.entry) {
            if let Body::ReadAsOf(read) = &entry.body
                && is_export(entry)
                && moments.contains(&read.as_of)
            {
                let description = describe_export(entry);
                self.add_remaining(&trail.subject, RemainingReason::Exported, description);
            }
        }
    }

    /// Names the other outputs of a fingerprint that still exist, and can still be exported.
    fn note_earlier_outputs(&mut self, trail: &AuditTrail, newest: [u8; 32]) {
        let inventory = inventory_of(trail);
        let mut seen = BTreeSet::from([newest]);
        for (event, write) in trail.writes() {
            let digest = write.output_hash;
            if seen.insert(digest) && !inventory.is_erased(&digest) {
                let description = format!(
                    "entry {} has an earlier output: erase its case or person, or its digest {}",
                    event.entry.seq,
                    tagged(&digest)
                );
                self.add_remaining(&trail.subject, RemainingReason::EarlierOutput, description);
            }
        }
    }

    /// Reads a subject's lifecycle, with the erasures that were queued for it.
    async fn trail(&mut self, subject: &Subject) -> Result<AuditTrail, Error> {
        let mut queued = self.queue.iter();
        if queued.any(|queued| queued.value.subject == *subject) {
            self.flush().await?;
        }
        self.client.trail_or_empty(subject).await
    }

    fn enqueue(&mut self, subject: &Subject, digest: [u8; 32], description: String) {
        if let Some(erasable) = &mut self.dry_run {
            erasable.push((subject.clone(), description));
            return;
        }

        let value = ValueToErase {
            subject: subject.clone(),
            digest,
            reason: self.reason.to_owned(),
        };
        self.queue.push(QueuedValue {
            value,
            description,
            consequence: String::new(),
        });
    }

    async fn flush_if_full(&mut self) -> Result<(), Error> {
        if self.queue.len() >= IN_FLIGHT_MAX {
            self.flush().await?;
        }
        Ok(())
    }

    /// Erases the queued values. It notes every outcome before it returns the first failure.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        let queue = std::mem::take(&mut self.queue);
        let values: Vec<_> = queue.iter().map(|queued| queued.value.clone()).collect();
        let outcomes = self.client.erase_many(&values, self.approver, self.options);
        let outcomes = Box::pin(outcomes).await;

        let mut failure = None;
        for (queued, outcome) in queue.into_iter().zip(outcomes) {
            let description = queued.description;
            match outcome {
                Ok(recorded) => self.result.erased.push(ErasedValue {
                    description: description + &queued.consequence,
                    digest: queued.value.digest,
                    recorded,
                }),
                Err(error) if error.error_code() == Some(ErrorCode::LegalHold) => {
                    self.add_remaining(
                        &queued.value.subject,
                        RemainingReason::LegalHold,
                        format!("{description} is under a legal hold"),
                    );
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(()), Err)
    }

    fn add_remaining(&mut self, subject: &Subject, reason: RemainingReason, description: String) {
        self.result.remaining.push(Remaining {
            subject: subject.clone(),
            reason,
            description,
        });
    }
}

/// Names the other versions of a result that are the same stored value as that of a write.
fn equal_versions(trail: &AuditTrail, write_seq: Seq, digest: [u8; 32]) -> Option<String> {
    let (_, own) = trail
        .writes()
        .find(|(event, _)| event.entry.seq == write_seq)?;
    let mut first_writes = BTreeMap::new();
    for (event, write) in trail.writes() {
        if write.output_hash == digest && write.version != own.version {
            first_writes.entry(write.version).or_insert(event.entry.seq);
        }
    }

    let first = first_writes.values().next()?;
    Some(match first_writes.len() - 1 {
        0 => format!("entry {first}"),
        more => format!("entry {first} and {more} more"),
    })
}

fn describe_export(entry: &Entry) -> String {
    format!(
        "{} exported contents at {} (entry {}), and no erasure reaches a file made of them",
        escaped(&entry.actor),
        seconds(entry.time),
        entry.seq
    )
}

/// Notes with the last value the other contents that are rebuilt from these values.
fn name_affected_turns(trail: &AuditTrail, erased: &mut [QueuedValue]) {
    let dependencies = Dependencies::new(trail.entries.iter().map(|event| &event.entry));
    let broken_before = dependencies.broken();
    let broken = dependencies
        .without(erased.iter().map(|queued| queued.value.digest))
        .broken();

    let affected: Vec<_> = broken
        .into_keys()
        .filter(|content| !broken_before.contains_key(content))
        .map(|(seq, role)| format!("{} of entry {seq}", escaped(role)))
        .collect();
    if let Some(last) = erased.last_mut()
        && !affected.is_empty()
    {
        let affected = affected.join(", ");
        last.consequence = format!("; and, because they repeat erased turns, {affected}");
    }
}

fn readable_roles(trail: &AuditTrail) -> BTreeSet<&String> {
    let inventory = inventory_of(trail);
    let records = records_of(trail).into_iter();
    records
        .flat_map(|record| inventory.readable(record))
        .collect()
}

/// Lists the fields in the ledger, and points out those that today's policy would not put there.
fn permanent_fields(records: &[Record<'_>]) -> String {
    let mut names = BTreeSet::new();
    let mut sensitive = BTreeSet::new();
    for record in records {
        for (name, value) in candor_records::json::from_canonical(&record.body.record) {
            if [COMMITMENT_FIELD, KEY_FIELD, PERSONS_FIELD].contains(&name.as_str()) {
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
        "ledger entries stay unless they expire; their fields: {}",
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
