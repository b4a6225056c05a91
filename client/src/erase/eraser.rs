//! Erases the values of a scope, and notes what remains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::internal::is_export;
use candor_proto::ErrorCode;
use candor_records::record::{names, retraction};

use super::describe;
use super::others::JointRecords;
use super::outcome::{ErasedValue, Erasure, Remaining, RemainingReason};
use super::request::{ErasureRequest, decision_target, with_streamed_forms};
use super::shared::SharedOutputs;
use super::values::{IN_FLIGHT_MAX, ValueToErase};
use crate::cache::store::OF_RECIPIENT;
use crate::client::Client;
use crate::error::Error;
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::KEY_ROLE;
use crate::response::trail::AuditTrail;
use crate::scope::candidate::CandidateReview;
use crate::scope::policy::Link;
use crate::scope::{Member, Scope, inventory_of, records_of};

pub(super) struct Eraser<'e> {
    client: &'e Client,
    pub(super) reason: &'e str,
    pub(super) approver: &'e str,
    options: ChangeOptions,
    /// The cases under a hold, whose cached outputs must stay too.
    held: BTreeSet<Subject>,
    /// The cases that belong to a held ID but may lack a hold of their own, each with that hold.
    pub(super) missing_holds: BTreeMap<Subject, Entry>,
    seen_outputs: BTreeSet<[u8; 32]>,
    /// By case, the contents that are queued or erased.
    seen_contents: BTreeMap<Subject, Vec<[u8; 32]>>,
    /// The values that wait for [`Self::flush`].
    queue: Vec<QueuedValue>,
    /// If set, values are listed here instead of being erased.
    pub(super) dry_run: Option<Vec<(Subject, String)>>,
    pub(super) shared: SharedOutputs,
    /// See [`ErasurePreview::losing_answers`](super::outcome::ErasurePreview::losing_answers).
    pub(super) losing_answers: Vec<Subject>,
    pub(super) joint: JointRecords,
    /// The lifecycle of the result whose output was looked at last.
    last_result: Option<Arc<AuditTrail>>,
    pub(super) result: Erasure,
}

struct QueuedValue {
    value: ValueToErase,
    description: String,
    /// What is added to the description once it is erased.
    consequence: String,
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
            held: BTreeSet::new(),
            missing_holds: BTreeMap::new(),
            seen_outputs: BTreeSet::new(),
            seen_contents: BTreeMap::new(),
            queue: Vec::new(),
            dry_run: None,
            shared: SharedOutputs::default(),
            losing_answers: Vec::new(),
            joint: JointRecords::default(),
            last_result: None,
            result: Erasure::default(),
        }
    }

    /// Erases the contents with these roles, or else all contents and cached outputs.
    pub(super) async fn erase(&mut self, scope: &Scope, roles: &[String]) -> Result<(), Error> {
        let roles = &with_streamed_forms(roles);
        self.result.not_covered.extend(scope.gaps.iter().cloned());

        let mut members: Vec<_> = scope.members.iter().collect();
        members.retain(|member| matters(member));
        self.record_requests(&members).await?;
        for member in &members {
            self.result.is_found |= member.is_target && !member.trail.entries.is_empty();
            self.note_hold(member);
        }

        for member in members.into_iter().filter(|member| member.hold.is_none()) {
            self.erase_contents(member, &scope.spared, roles).await?;
            let is_aimed = matches!(member.trail.subject, Subject::Fingerprint(_));
            for output in &member.outputs {
                self.erase_cached_output(output, is_aimed).await?;
            }
            if member.is_target {
                self.note_rest(member, roles);
            }
        }
        for output in &scope.outputs {
            self.erase_cached_output(output, false).await?;
        }

        let erased: BTreeSet<_> = scope.cases().map(|case| &case.trail.subject).collect();
        for case in &scope.listed {
            if case.link == Link::Recipient && !erased.contains(&case.subject) {
                self.losing_answers.push(case.subject.clone());
            }
            if let Some(description) = describe::listed(case)
                && (case.seq.is_some() || !erased.contains(&case.subject))
            {
                self.add_remaining(&case.subject, RemainingReason::OtherPerson, description);
            }
        }
        Ok(())
    }

    /// Notes the candidates that stay. Returns those that the review has excluded.
    pub(super) fn note_candidates(
        &mut self,
        scope: &Scope,
        review: &CandidateReview,
    ) -> BTreeSet<Seq> {
        let mut excluded = BTreeSet::new();
        for (_, candidate) in &scope.candidates {
            let entry = candidate.entry;
            let subject = &candidate.subject;
            if review.includes(candidate) == Some(false) {
                excluded.insert(entry);
                let description = format!("entry {entry} was reviewed, and is somebody else's");
                self.add_remaining(subject, RemainingReason::OtherPerson, description);
            } else {
                let description = format!("from entry {entry} on, {}", candidate.description());
                self.add_remaining(subject, RemainingReason::Unattributed, description);
                self.result.unattributed_contents += candidate.contents;
                self.result.candidates.push(candidate.clone());
            }
        }
        excluded
    }

    /// Records the requests for the cases that journals, imports and the lifting of a hold cannot
    /// match to the first one.
    async fn record_requests(&self, members: &[&Member]) -> Result<(), Error> {
        if self.dry_run.is_some() {
            return Ok(());
        }

        let request = |target| ErasureRequest::new(target, &[], self.reason, self.approver);
        let named = members.iter().filter(|member| member.link == Link::Person);
        let named = named.map(|member| &member.trail.subject).collect();
        Box::pin(request(String::new()).record_for_unnamed(&named, self.client)).await?;

        let unmatched = members.iter().filter(|member| needs_request(member));
        let unmatched: BTreeSet<_> = unmatched
            .map(|member| decision_target(&member.trail.subject))
            .collect();
        let requests: Vec<_> = unmatched.into_iter().map(request).collect();
        if !requests.is_empty() {
            for outcome in ErasureRequest::record(&requests, self.client).await? {
                outcome?;
            }
        }
        Ok(())
    }

    fn note_hold(&mut self, member: &Member) {
        let subject = &member.trail.subject;
        if let Some(hold) = &member.hold
            && self.held.insert(subject.clone())
        {
            let description = format!(
                "under a legal hold since {} (entry {})",
                hold.time, hold.seq
            );
            self.add_remaining(subject, RemainingReason::LegalHold, description);
        }
    }

    /// Notes what stays of a target's own case.
    fn note_rest(&mut self, member: &Member, roles: &[String]) {
        let trail = &*member.trail;
        let subject = &trail.subject;
        let entries: Vec<_> = trail.entries.iter().map(|event| &event.entry).collect();
        let records = records_of(trail);
        let inventory = inventory_of(trail);

        let retracted = retraction::retracted(&entries);
        for record in records
            .iter()
            .filter(|record| member.others.contains(&record.entry.seq))
        {
            let is_doubtful = retracted.contains_key(&record.entry.seq)
                && !inventory.contents(*record).is_empty();
            let description =
                describe::other_person(record.entry, self.client.key_ring(), is_doubtful);
            self.add_remaining(subject, RemainingReason::OtherPerson, description);
        }

        // Without their key, the other contents cannot be read either.
        if !roles.is_empty() && !roles.iter().any(|role| role == KEY_ROLE) {
            let readable = records
                .iter()
                .flat_map(|record| inventory.readable(*record));
            for role in readable.collect::<BTreeSet<_>>() {
                if !roles.contains(role) {
                    let description = format!("the role `{}` was not selected", escaped(role));
                    self.add_remaining(subject, RemainingReason::OtherRole, description);
                }
            }
        }

        if let Some(first) = member.seqs.first() {
            for export in entries
                .iter()
                .filter(|entry| entry.seq > *first && is_export(entry))
            {
                self.add_remaining(subject, RemainingReason::Exported, describe::export(export));
            }
            let fields = describe::permanent_fields(&member.records());
            self.add_remaining(subject, RemainingReason::Permanent, fields);
        }
    }

    async fn erase_contents(
        &mut self,
        member: &Member,
        spared: &BTreeSet<Seq>,
        roles: &[String],
    ) -> Result<(), Error> {
        let trail = &*member.trail;
        let inventory = inventory_of(trail);
        let pieces = inventory.pieces(|seq| spared.contains(&seq));

        let mut erased = Vec::new();
        for record in member.records() {
            // The key comes first, so what an interrupted erasure leaves is unreadable already.
            for (role, digest) in inventory.contents(record) {
                if !roles.is_empty() && !roles.contains(role) {
                    continue;
                }
                if let Some(only) = &member.only {
                    let seen = self.seen_contents.get(&trail.subject);
                    if !only.contains(&digest) || seen.is_some_and(|seen| seen.contains(&digest)) {
                        continue;
                    }
                }

                let description = format!("{} of entry {}", escaped(role), record.entry.seq);
                if pieces.contains(&digest) {
                    let description = format!(
                        "{description} is needed to read other records, which may be a stranger's: \
                         to lose those too, erase the whole case by its ID"
                    );
                    self.add_remaining(&trail.subject, RemainingReason::SharedPiece, description);
                } else {
                    self.enqueue(&trail.subject, digest, self.reason, description);
                    self.joint.note(member, record);
                    erased.push(digest);
                }
            }
        }

        let earlier = self.seen_contents.entry(trail.subject.clone()).or_default();
        if !erased.is_empty()
            && let Some(last) = self.queue.last_mut()
        {
            last.consequence =
                describe::affected_turns(trail, earlier, &erased).unwrap_or_default();
        }
        earlier.append(&mut erased);
        self.flush_if_full().await
    }

    /// `is_aimed` says that the output itself is to go, and not one of its recipients. Only that bars it.
    async fn erase_cached_output(&mut self, entry: &Entry, is_aimed: bool) -> Result<(), Error> {
        let (digest, decision) = match &entry.body {
            Body::Write(write) => (write.output_hash, write.told.decision.as_ref()),
            Body::ReadHit(hit) => (hit.output_hash, None),
            _ => return Ok(()),
        };
        self.result.is_found = true;
        if decision.is_some_and(|id| self.held.contains(&Subject::Decision(id.clone()))) {
            return Ok(());
        }
        if !self.seen_outputs.insert(digest) {
            if let Body::Write(write) = &entry.body {
                self.shared.add(entry, write);
            }
            return Ok(());
        }

        let trail = match self.last_result.take() {
            Some(last) if last.subject == entry.subject => last,
            _ => Arc::new(self.client.auditlog(&entry.subject.to_string()).await?),
        };
        self.last_result = Some(Arc::clone(&trail));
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
        if let Some(equal) = describe::equal_versions(&trail, write_seq, digest) {
            description = format!("{description}, which the same request stored again in {equal}");
        }
        let marked = format!("{}{OF_RECIPIENT}", self.reason);
        let is_marked = !is_aimed && names::check(&marked).is_ok();
        let reason = if is_marked { &marked } else { self.reason };
        self.enqueue(&entry.subject, digest, reason, description);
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
                let description = describe::export(entry);
                self.add_remaining(&trail.subject, RemainingReason::Exported, description);
            }
        }
    }

    fn enqueue(&mut self, subject: &Subject, digest: [u8; 32], reason: &str, description: String) {
        if let Some(erasable) = &mut self.dry_run {
            erasable.push((subject.clone(), description));
            return;
        }

        let value = ValueToErase {
            subject: subject.clone(),
            digest,
            reason: reason.to_owned(),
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

/// Whether a member is a target, or has anything to erase. A hold on any other blocks nothing.
fn matters(member: &Member) -> bool {
    let inventory = inventory_of(&member.trail);
    let is_readable = |record| !inventory.readable(record).is_empty();
    let is_accessory = member.link.is_leaf() || member.link.is_stray();
    !is_accessory || !member.outputs.is_empty() || member.records().into_iter().any(is_readable)
}

/// Whether all of a case is erased although it has neither the ID nor the name in the first request.
fn needs_request(member: &Member) -> bool {
    match member.link {
        Link::Nested => true,
        Link::Person => member.is_whole && member.has_aliases && member.hold.is_none(),
        Link::Span => member.is_whole && !member.is_target,
        link => link == Link::RestOfTrace || link.is_stray(),
    }
}
