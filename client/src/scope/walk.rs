//! The one traversal: it takes the starting cases, and then whatever the verb's links lead to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_records::case::lineage::is_turn;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_records::transcript::uploads::linked_by;

use super::candidate::{Candidate, CandidateReason, CandidateReview};
use super::links::aliases::{Partition, persons};
use super::links::calls::has_matter;
use super::links::copies::Copies;
use super::links::files::{self, OtherUsers};
use super::links::nested::{self, Nesting};
use super::links::sessions::Sessions;
use super::links::{answers, outputs, people, spans};
use super::policy::{Link, Rule, Verb};
use super::start::{Seed, Start};
use super::{Listed, Member, Scope, inventory_of, records_of, seqs_of, strays};
use crate::cache::outputs::{output_in, output_of};
use crate::client::Client;
use crate::error::Error;
use crate::response::trail::AuditTrail;

mod doubtful;

const STRAYS: [Link; 4] = [
    Link::CallStray,
    Link::SessionStray,
    Link::SharedStray,
    Link::SessionDecision,
];
const COPIES: [Link; 4] = [
    Link::Copy,
    Link::LikelyCopy,
    Link::RestOfTrace,
    Link::SameTrace,
];
const RECIPIENTS: [Link; 2] = [Link::Recipient, Link::AnswerCopy];
const UPLOADS: [Link; 3] = [Link::Upload, Link::SharedUpload, Link::OthersUpload];

/// A traversal in progress.
pub(crate) struct Walk<'w> {
    client: &'w Client,
    start: Start,
    /// An officer's decisions about the candidates.
    pub(crate) review: CandidateReview,
    /// The cases that a hold covers without being their own, each with that hold.
    pub(crate) missing_holds: BTreeMap<Subject, Entry>,
    /// Whether it may read contents, which the ledger records.
    pub(crate) reads_contents: bool,
    pub(crate) scope: Scope,
    trails: BTreeMap<Subject, Arc<AuditTrail>>,
    taken: BTreeSet<Seq>,
    /// The number of members whose links are followed.
    followed: usize,
    /// The outputs whose recipients are reached.
    followed_outputs: BTreeSet<[u8; 32]>,
    /// The steps by which the members refer to files.
    file_links: Vec<Entry>,
}

impl Scope {
    /// Follows the links of a verb that searches no contents.
    pub(crate) async fn of(client: &Client, start: Start) -> Result<Self, Error> {
        let mut walk = Walk::new(client, start);
        walk.reads_contents = false;
        walk.follow_links().await?;
        Ok(walk.finish())
    }
}

impl<'w> Walk<'w> {
    pub(crate) fn new(client: &'w Client, start: Start) -> Self {
        Self {
            client,
            start,
            review: CandidateReview::default(),
            missing_holds: BTreeMap::new(),
            reads_contents: true,
            scope: Scope::default(),
            trails: BTreeMap::new(),
            taken: BTreeSet::new(),
            followed: 0,
            followed_outputs: BTreeSet::new(),
            file_links: Vec::new(),
        }
    }

    /// Takes the starting cases, and follows the links in permanent fields.
    ///
    /// # Errors
    /// [`Error::SeveralCases`] if the verb refuses a link. See [`Error`] for the rest.
    #[compiled_once]
    pub(crate) async fn follow_links(&mut self) -> Result<(), Error> {
        self.scope.listed = std::mem::take(&mut self.start.listed);

        // An included part of a starting case is taken with the rest of it.
        let surveyed = self.take_survey();
        for candidate in &surveyed {
            if self.review.includes(candidate) == Some(true) {
                self.scope
                    .spared
                    .retain(|seq| !candidate.entries.contains(seq));
            }
        }
        for seed in std::mem::take(&mut self.start.seeds) {
            self.take_seed(seed).await?;
        }
        self.offer_all(surveyed).await?;

        self.follow_person().await?;
        Box::pin(self.follow_namesakes()).await?;
        Box::pin(self.follow_mentions()).await?;
        if self.verb().heeds(&[Link::OtherCase]) {
            let records: Vec<_> = self
                .scope
                .members
                .iter()
                .flat_map(Member::records)
                .collect();
            for case in people::other_cases(self.client, &records).await? {
                self.list(&case, Link::OtherCase, None);
            }
        }
        self.drain().await
    }

    /// Searches nearby calls for the words of the starting cases. `noted` are those that an earlier
    /// search has found.
    #[compiled_once]
    pub(crate) async fn search_quotations(&mut self, noted: &BTreeSet<Seq>) -> Result<(), Error> {
        if !self.reads_contents || !self.verb().heeds(&[Link::Quotation]) {
            return Ok(());
        }

        self.start.survey.add_quotations(self.client, noted).await?;
        let found = self.take_survey();
        self.offer_all(found).await?;
        self.drain().await
    }

    pub(crate) fn finish(mut self) -> Scope {
        let scope = &mut self.scope;
        scope.spared.retain(|seq| !self.taken.contains(seq));
        scope
            .candidates
            .sort_by_key(|(_, candidate)| candidate.entry);
        self.scope
    }

    fn verb(&self) -> Verb {
        self.start.verb
    }

    /// Moves the survey's findings into the scope, and returns its candidates.
    fn take_survey(&mut self) -> Vec<Candidate> {
        let survey = &mut self.start.survey;
        self.scope.spared.append(&mut survey.spared);
        self.scope.to_note.append(&mut survey.quoting);
        self.scope.gaps.append(&mut survey.gaps);
        std::mem::take(&mut survey.candidates)
    }

    /// Follows links until they lead to nothing new.
    async fn drain(&mut self) -> Result<(), Error> {
        loop {
            let mut calls = Vec::new();
            while self.followed < self.scope.members.len() {
                calls.extend(Box::pin(self.follow_member(self.followed)).await?);
                self.followed += 1;
            }

            Box::pin(self.follow_strays(&calls)).await?;
            Box::pin(self.follow_uploads()).await?;
            if self.followed == self.scope.members.len() {
                self.settle_candidates().await?;
            }
            if self.followed == self.scope.members.len() {
                return Box::pin(self.follow_recipients()).await;
            }
        }
    }

    /// Reaches the other calls that got the covered outputs. Their own links lead no further.
    async fn follow_recipients(&mut self) -> Result<(), Error> {
        if !self.verb().heeds(&RECIPIENTS) {
            return Ok(());
        }

        let of_members = self.scope.members.iter().flat_map(|member| &member.outputs);
        let entries = of_members.chain(&self.scope.outputs);
        let mut covered = BTreeMap::<_, BTreeSet<_>>::new();
        for entry in entries {
            let output = output_in(entry).filter(|output| self.followed_outputs.insert(*output));
            covered
                .entry(entry.subject.clone())
                .or_default()
                .extend(output);
        }

        for (result, mut digests) in covered {
            let is_target = self
                .scope
                .cases()
                .any(|member| member.trail.subject == result);
            let trail = self.trail(&result).await?;
            let inventory = inventory_of(&trail);
            let has_other_users = |output: &[u8; 32]| {
                let entries = trail.entries.iter();
                let uses = entries.filter(|event| output_in(&event.entry) == Some(*output));
                uses.count() > 1 && !inventory.is_erased(output)
            };
            digests.retain(|output| is_target || has_other_users(output));
            if digests.is_empty() {
                continue;
            }

            let recipients = outputs::recipients(self.client, &trail, &digests).await?;
            for (link, call) in &recipients {
                if *link == Link::Recipient && !self.taken.contains(&call.seq) {
                    self.list(&call.subject, *link, None);
                } else if is_target && self.verb().follows(*link) {
                    self.take_copies(call).await?;
                }
            }

            if is_target && self.verb().follows(Link::AnswerCopy) {
                let calls: Vec<_> = recipients.iter().map(|(_, call)| call).collect();
                Box::pin(self.take_same_answers(&calls)).await?;
            }
        }
        Ok(())
    }

    /// Takes the same words for the same request from other calls, and from the results that those got.
    async fn take_same_answers(&mut self, calls: &[&Entry]) -> Result<(), Error> {
        for call in self.client.calls_with_same_answer(calls).await? {
            self.take_copies(&call).await?;
            if let Some((result, Some(output))) = output_of(self.client, &call).await?
                && self.followed_outputs.insert(output)
            {
                let trail = self.trail(&Subject::Fingerprint(result)).await?;
                let mut writes = trail.writes();
                let write = writes.find(|(_, write)| write.output_hash == output);
                let entry = write.map(|(event, _)| event.entry.clone());
                self.scope.outputs.extend(entry);
            }
        }
        Ok(())
    }

    async fn take_copies(&mut self, call: &Entry) -> Result<(), Error> {
        let Some(call) = Record::of(call) else {
            return Ok(());
        };

        let case = self.trail(&call.entry.subject).await?;
        let copies = Box::pin(answers::in_case(self.client, &case, call)).await?;
        if !copies.is_empty() {
            // One record can have copies of several outputs.
            let member = self.take(&case, Link::AnswerCopy, BTreeSet::new());
            member.seqs = copies.keys().copied().collect();
            member.only = Some(copies.into_values().flatten().collect());
        }
        Ok(())
    }

    async fn take_seed(&mut self, seed: Seed) -> Result<(), Error> {
        let trail = match seed.trail {
            Some(trail) => Arc::new(trail),
            None => self.trail(&seed.subject).await?,
        };
        if let Some(part) = seed.part {
            self.take(&trail, seed.link, part);
            return Ok(());
        }

        let set = &self.start.set;
        let is_of_other_session = |record: &Record<'_>| {
            is_turn(*record) && record.has(field::CONVERSATION) && !set.is_of_session(*record)
        };
        if seed.link == Link::Session && records_of(&trail).iter().any(is_of_other_session) {
            set.check_link(self.verb(), Link::MixedSession)?;
        }
        self.take_target(&trail, seed.link);
        Ok(())
    }

    /// Takes a case, except what is about other persons, or only may belong to the target.
    fn take_target(&mut self, trail: &Arc<AuditTrail>, link: Link) {
        let partition = self.partition(trail);
        let mut seqs = seqs_of(&partition.own);
        seqs.retain(|seq| !self.scope.spared.contains(seq));

        let member = self.take(trail, link, seqs);
        member.is_target = true;
        member.others = seqs_of(&partition.others);
        member.has_aliases = partition.has_aliases;
    }

    fn take(
        &mut self,
        trail: &Arc<AuditTrail>,
        link: Link,
        mut seqs: BTreeSet<Seq>,
    ) -> &mut Member {
        let is_whole = seqs.len() == records_of(trail).len();
        seqs.retain(|seq| self.taken.insert(*seq));
        for seq in &seqs {
            self.scope.spared.remove(seq);
        }

        let own_hold = trail.hold().map(|event| &event.entry);
        let hold = own_hold.or(self.missing_holds.get(&trail.subject));
        self.scope.members.push(Member {
            trail: Arc::clone(trail),
            link,
            seqs,
            hold: hold.cloned(),
            outputs: Vec::new(),
            is_target: false,
            is_whole,
            others: BTreeSet::new(),
            has_aliases: false,
            only: None,
        });
        let member = self.scope.members.last_mut();
        member.expect("invariant: it was just added")
    }

    /// Applies the verb's rule to some records of a case. With a `reason`, an officer can decide
    /// about them; without one, a listed case is only named.
    fn reach(
        &mut self,
        trail: &Arc<AuditTrail>,
        link: Link,
        records: &[Record<'_>],
        reason: Option<CandidateReason>,
    ) {
        if records
            .iter()
            .all(|record| self.taken.contains(&record.entry.seq))
        {
            return;
        }

        let candidate =
            reason.and_then(|reason| Candidate::new(records, &inventory_of(trail), reason));
        let is_excluded = candidate
            .as_ref()
            .is_some_and(|found| self.review.excludes(found));
        match (self.verb().rule(link), candidate) {
            (Rule::Follow, _) if !is_excluded => drop(self.take(trail, link, seqs_of(records))),
            (Rule::Follow | Rule::List, Some(candidate)) => {
                self.scope.candidates.push((link, candidate));
            }
            (Rule::Follow | Rule::List, None) | (Rule::Wait, _) => {
                self.list(&trail.subject, link, None);
            }
            (Rule::Refuse | Rule::Ignore, _) => {}
        }
    }

    /// Like [`Self::reach`], for candidates that a survey has described already.
    async fn offer_all(&mut self, candidates: Vec<Candidate>) -> Result<(), Error> {
        for candidate in candidates {
            let link = Link::of_candidate(candidate.reason);
            match self.verb().rule(link) {
                Rule::Follow => {
                    let trail = self.trail(&candidate.subject).await?;
                    self.take(&trail, link, candidate.entries.into_iter().collect());
                }
                Rule::List => self.scope.candidates.push((link, candidate)),
                Rule::Wait | Rule::Refuse | Rule::Ignore => {}
            }
        }
        Ok(())
    }

    fn list(&mut self, subject: &Subject, link: Link, seq: Option<Seq>) {
        let listed = Listed {
            subject: subject.clone(),
            link,
            seq,
        };
        if self.verb().rule(link) != Rule::Ignore && !self.scope.listed.contains(&listed) {
            self.scope.listed.push(listed);
        }
    }

    /// Takes the candidates that the review includes, and cuts the others to what is not taken.
    async fn settle_candidates(&mut self) -> Result<(), Error> {
        let members = self.scope.members.iter().filter(|member| member.is_target);
        let targets: BTreeSet<_> = members.map(|member| member.trail.subject.clone()).collect();

        let mut by_case = BTreeMap::<_, Vec<_>>::new();
        for (link, candidate) in std::mem::take(&mut self.scope.candidates) {
            // The survey has said what of a target's case is its own.
            if link != Link::SameTrace || !targets.contains(&candidate.subject) {
                by_case
                    .entry(candidate.subject.clone())
                    .or_default()
                    .push((link, candidate));
            }
        }

        for (subject, candidates) in by_case {
            let trail = self.trail(&subject).await?;
            let inventory = inventory_of(&trail);
            let records = records_of(&trail).into_iter();
            let mut left: BTreeMap<_, _> =
                records.map(|record| (record.entry.seq, record)).collect();
            left.retain(|seq, _| !self.taken.contains(seq));

            for (link, earlier) in candidates {
                // It may have been taken as a copy meanwhile, or be part of an earlier candidate.
                let entries = earlier.entries.iter();
                let records: Vec<_> = entries.filter_map(|seq| left.remove(seq)).collect();
                let Some(mut candidate) = Candidate::new(&records, &inventory, earlier.reason)
                else {
                    continue;
                };
                candidate.passage = earlier.passage;

                if self.review.includes(&candidate) == Some(true) {
                    self.take(&trail, link, seqs_of(&records));
                } else {
                    self.scope.candidates.push((link, candidate));
                }
            }
        }
        Ok(())
    }

    /// Follows the links that start at a person, and not at one of their cases.
    async fn follow_person(&mut self) -> Result<(), Error> {
        let Some(person) = &self.start.person else {
            return Ok(());
        };

        if self.verb().follows(Link::Output) {
            let entries = person.found.iter().map(|item| &item.entry);
            self.scope.outputs = entries
                .filter(|entry| outputs::is_output(entry))
                .cloned()
                .collect();
        }

        let members = self.scope.members.iter();
        let own: BTreeSet<_> = members.map(|member| member.trail.subject.clone()).collect();
        for (subject, nesting) in nested::find(self.client, &person.found, &person.names).await? {
            if own.contains(&subject) {
                continue;
            }

            let trail = self.trail(&subject).await?;
            if !self.partition(&trail).others.is_empty() {
                let inventory = inventory_of(&trail);
                if records_of(&trail)
                    .iter()
                    .any(|record| !inventory.readable(*record).is_empty())
                {
                    self.list(&subject, Link::OthersNested, None);
                }
            } else if nesting == Nesting::Certain && self.verb().follows(Link::Nested) {
                self.take_target(&trail, Link::Nested);
            } else {
                self.reach_rest_of(&trail);
            }
        }
        Ok(())
    }

    /// Follows the links of one member. Returns its calls, whose strays are looked up together.
    async fn follow_member(&mut self, position: usize) -> Result<Vec<Entry>, Error> {
        let verb = self.verb();
        let Some(member) = self.scope.members.get(position) else {
            return Ok(Vec::new());
        };
        if member.link.is_leaf() || (member.hold.is_some() && verb.stops_at_holds()) {
            return Ok(Vec::new());
        }

        let is_persons_alone = member.link == Link::Person && member.is_whole;
        let trail = Arc::clone(&member.trail);
        let mut records = records_of(&trail);
        records.retain(|record| member.seqs.contains(&record.entry.seq));

        if verb.follows(Link::Output) {
            let found = outputs::find(self.client, &trail, &records, &self.scope.spared).await?;
            self.add_outputs(position, found);
        }
        if verb.heeds(&[Link::Source]) {
            self.follow_sources(&records).await?;
        }
        // From an ID, the cases beneath are among the starting ones.
        if is_persons_alone && verb.heeds(&[Link::Span, Link::SharedSpan]) {
            self.follow_spans(&records).await?;
        }
        if verb.heeds(&COPIES) {
            self.follow_copies(position, &trail.subject, &records)
                .await?;
        }

        let links = records
            .iter()
            .filter(|record| linked_by(**record).is_some());
        self.file_links.extend(links.map(|link| link.entry.clone()));
        let calls = records.iter().filter(|record| has_matter(**record));
        Ok(calls.map(|call| call.entry.clone()).collect())
    }

    fn add_outputs(&mut self, position: usize, outputs: Vec<Entry>) {
        if let Some(member) = self.scope.members.get_mut(position) {
            member.outputs.extend(outputs);
        }
    }

    async fn follow_sources(&mut self, records: &[Record<'_>]) -> Result<(), Error> {
        for (seq, source) in outputs::sources(self.client, records).await? {
            let Some(source) = source else {
                self.scope.without_source.push(seq);
                continue;
            };
            let trail = self.trail(&source).await?;
            // The source may have nothing but its cached answer.
            if self.verb().follows(Link::Source) {
                self.take(&trail, Link::Source, seqs_of(&records_of(&trail)));
            }
        }
        Ok(())
    }

    async fn follow_spans(&mut self, records: &[Record<'_>]) -> Result<(), Error> {
        for beneath in spans::beneath(self.client, records).await? {
            let Some(first) = beneath.entries.first() else {
                continue;
            };
            let trail = self.trail(&first.subject).await?;
            let seqs: BTreeSet<_> = beneath.entries.iter().map(|entry| entry.seq).collect();
            let mut own = self.partition(&trail).own;
            own.retain(|record| seqs.contains(&record.entry.seq));

            // The turns that follow in another trace may be rebuilt from these.
            let rest = records_of(&trail)
                .into_iter()
                .map(|record| record.entry.seq);
            let rest: Vec<_> = rest.filter(|seq| !self.taken.contains(seq)).collect();
            self.scope.spared.extend(rest);
            self.reach(&trail, beneath.link(), &own, None);
        }
        Ok(())
    }

    async fn follow_copies(
        &mut self,
        position: usize,
        subject: &Subject,
        records: &[Record<'_>],
    ) -> Result<(), Error> {
        let names = records.iter().copied().flat_map(persons).collect();
        let copies = Box::pin(Copies::find(self.client, subject, records, &names)).await?;
        if self.verb().follows(Link::Output) {
            self.add_outputs(position, copies.cache_writes);
        }

        for (subject, case) in &copies.cases {
            let trail = self.trail(subject).await?;
            let records = records_of(&trail);
            let is_spared_call = |record: &Record<'_>| {
                is_turn(*record) && self.scope.spared.contains(&record.entry.seq)
            };
            if case.is_covered(&records, &names) && !records.iter().any(is_spared_call) {
                self.reach(&trail, Link::RestOfTrace, &records, None);
                continue;
            }

            for link in [Link::Copy, Link::LikelyCopy] {
                let mut copies = records.clone();
                copies.retain(|record| case.link_of(*record) == Some(link));
                let is_candidate = link == Link::LikelyCopy && self.verb().rule(link) == Rule::List;
                let reason = is_candidate.then_some(CandidateReason::SameTrace);
                self.reach(&trail, link, &copies, reason);
            }
            self.reach_rest_of(&trail);
        }
        Ok(())
    }

    /// Reaches the records that name nobody in a case of the same trace.
    fn reach_rest_of(&mut self, trail: &Arc<AuditTrail>) {
        let mut records = records_of(trail);
        records.retain(|record| persons(*record).is_empty());
        self.reach(
            trail,
            Link::SameTrace,
            &records,
            Some(CandidateReason::SameTrace),
        );
    }

    async fn follow_strays(&mut self, calls: &[Entry]) -> Result<(), Error> {
        let verb = self.verb();
        if calls.is_empty() || !verb.heeds(&STRAYS) {
            return Ok(());
        }

        let sessions = Sessions {
            typed: self.start.set.id(),
            reads_all: self.reads_contents && verb.heeds(&[Link::SessionDecision]),
            is_thorough: self.reads_contents || verb == Verb::Access,
            may_read: self.reads_contents,
        };
        let members = self.scope.members.iter();
        let covered = members.map(|member| member.trail.subject.clone()).collect();
        for stray in strays::find(self.client, calls, sessions, &covered).await? {
            let trail = self.trail(&stray.subject).await?;
            let records = records_of(&trail);
            let Some(link) = stray.link(&records) else {
                continue;
            };

            // Only a session's ID leads to such a decision, and that ID is erased with the chat.
            if link == Link::SharedSessionDecision {
                self.scope.to_note.extend(seqs_of(&records));
            }
            self.reach(&trail, link, &records, Some(stray.reason()));
        }
        Ok(())
    }

    /// Who else uses a file depends on all the calls that are taken, so each round asks again.
    async fn follow_uploads(&mut self) -> Result<(), Error> {
        if !self.verb().heeds(&UPLOADS) {
            return Ok(());
        }

        let links: Vec<_> = self.file_links.iter().filter_map(Record::of).collect();
        for upload in files::find(self.client, &links).await? {
            let trail = self.trail(&upload.entry.subject).await?;
            let records = Vec::from_iter(Record::of(&upload.entry));
            let inventory = inventory_of(&trail);
            let is_readable = records
                .iter()
                .any(|record| !inventory.readable(*record).is_empty());
            match upload.other_users {
                OtherUsers::None => self.reach(&trail, Link::Upload, &records, None),
                OtherUsers::Unnamed => {
                    self.reach(
                        &trail,
                        Link::SharedUpload,
                        &records,
                        Some(CandidateReason::File),
                    );
                }
                OtherUsers::Named if self.verb().follows(Link::OthersUpload) => {
                    self.reach(&trail, Link::OthersUpload, &records, None);
                }
                OtherUsers::Named if is_readable && !self.taken.contains(&upload.entry.seq) => {
                    self.list(&trail.subject, Link::OthersUpload, Some(upload.entry.seq));
                }
                OtherUsers::Named => {}
            }
        }
        Ok(())
    }

    fn partition<'t>(&self, trail: &'t AuditTrail) -> Partition<'t> {
        let names = self.start.person.as_ref().map(|person| &*person.names);
        Partition::new(records_of(trail), names)
    }

    async fn trail(&mut self, subject: &Subject) -> Result<Arc<AuditTrail>, Error> {
        if let Some(known) = self.trails.get(subject) {
            return Ok(Arc::clone(known));
        }
        let trail = Arc::new(self.client.trail_or_empty(subject).await?);
        self.trails.insert(subject.clone(), Arc::clone(&trail));
        Ok(trail)
    }
}
