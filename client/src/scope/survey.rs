//! Finds out which records are a person's, and which only may be, before any is erased or disclosed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::case::inventory::Inventory;
use candor_records::case::lineage::{Division, Follow, Lineage, is_turn};
use candor_records::record::schema::RecordKind;
use candor_records::record::turn::TurnMarks;
use candor_records::record::view::Record;

use super::{inventory_of, records_of};
use crate::client::Client;
use crate::error::Error;
use crate::record::person::Gap;
use crate::response::trail::AuditTrail;
use crate::scope::candidate::{Candidate, CandidateReason};
use crate::scope::id::CaseSet;
use crate::scope::links::aliases::Names;
use crate::scope::links::branches::Branches;
use crate::scope::links::copies::is_observed;
use crate::scope::links::nearby::{self, Sign};

/// The most cases that are examined as other branches.
const BRANCHES_MAX: usize = 1_000;

/// The most calls of candidates whose quotations are looked for too.
const CANDIDATE_CALLS_MAX: usize = 100;

/// The records from which a survey starts.
#[derive(Clone, Copy)]
pub(crate) enum Root<'s> {
    /// Those that name any of these pseudonyms.
    Person(&'s [String]),
    /// The calls that have this set's ID as their trace or session.
    Calls(&'s CaseSet),
    WholeCase,
}

#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) candidates: Vec<Candidate>,
    /// The records of the examined cases that are not known to be the person's.
    pub(crate) spared: BTreeSet<Seq>,
    /// The calls that only the person's words lead to.
    pub(crate) quoting: BTreeSet<Seq>,
    /// The starting cases of which only a part is the person's.
    pub(crate) divided: BTreeSet<Subject>,
    pub(crate) gaps: Vec<Gap>,
    /// The person's readable calls, case by case.
    own_calls: Vec<Entry>,
    /// The same for the closest candidates.
    candidate_calls: Vec<Entry>,
    examined: BTreeSet<Subject>,
    pending: VecDeque<(Subject, CandidateReason)>,
    is_cut: bool,
}

impl Survey {
    /// Examines these cases, and the branches that their stored links lead to. It reads no contents.
    pub(crate) async fn new(
        client: &Client,
        cases: BTreeSet<Subject>,
        root: Root<'_>,
        follow: Follow,
    ) -> Result<Self, Error> {
        let mut survey = Self {
            examined: cases.clone(),
            ..Self::default()
        };
        for case in &cases {
            let trail = client.trail_or_empty(case).await?;
            let records = records_of(&trail);
            let branches = Box::pin(Branches::find(client, &records)).await?;
            let division = root.divide(&records, &branches.forks, follow);
            survey.add_own(&trail, &division, &branches);
        }

        let mut count = 0;
        while count < BRANCHES_MAX
            && let Some((case, reason)) = survey.pending.pop_front()
        {
            let trail = client.trail_or_empty(&case).await?;
            let branches = Box::pin(Branches::find(client, &records_of(&trail))).await?;
            survey.add_branch(&trail, &branches, reason);
            count += 1;
        }
        if survey.is_cut || !survey.pending.is_empty() {
            survey.gaps.push(Gap::FurtherBranches);
        }
        Ok(survey)
    }

    /// Leaves all records of a case alone, except these.
    pub(crate) fn spare_except(&mut self, trail: &AuditTrail, part: &BTreeSet<Seq>) {
        let mut records = records_of(trail);
        records.retain(|record| !part.contains(&record.entry.seq));
        self.spare(&records);
        self.divided.insert(trail.subject.clone());
    }

    /// Adds the calls nearby that quote the person, and those that were `listed` as such before.
    pub(crate) async fn add_quotations(
        &mut self,
        client: &Client,
        listed: &BTreeSet<Seq>,
    ) -> Result<(), Error> {
        self.own_calls.append(&mut self.candidate_calls);
        let mut nearby = Box::pin(nearby::search(client, &self.own_calls, &self.examined)).await?;
        if nearby.unread > 0 {
            self.gaps.push(Gap::UnreadCalls(nearby.unread));
        }

        for seq in listed {
            let subject = match client.entry(*seq).await {
                // Its case has expired.
                Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => continue,
                found => found?.entry.subject,
            };
            let calls = nearby.found.entry(subject).or_default();
            calls
                .entry(*seq)
                .or_insert((CandidateReason::ListedBefore, None));
        }

        for (case, calls) in nearby.found {
            if self.examined.insert(case.clone()) {
                let trail = client.trail_or_empty(&case).await?;
                let branches = Box::pin(Branches::find(client, &records_of(&trail))).await?;
                self.add_quoting(&trail, &branches, &calls);
            }
        }
        Ok(())
    }

    fn add_own(&mut self, trail: &AuditTrail, division: &Division<'_>, branches: &Branches) {
        let inventory = inventory_of(trail);
        self.own_calls
            .extend(readable_calls(&division.own, &inventory));
        self.follow_links(&division.own, branches);

        for line in &division.doubtful {
            self.divided.insert(trail.subject.clone());
            self.spare(line);
            self.add_line(line, &inventory, CandidateReason::SameCase);
            self.follow_links(line, branches);
        }
    }

    fn add_branch(&mut self, trail: &AuditTrail, branches: &Branches, reason: CandidateReason) {
        let inventory = inventory_of(trail);
        let records = records_of(trail);
        self.spare(&records);
        for line in unnamed_lines(&records, branches) {
            self.add_line(&line, &inventory, reason);
            self.follow_links(&line, branches);
        }
    }

    fn add_quoting(
        &mut self,
        trail: &AuditTrail,
        branches: &Branches,
        calls: &BTreeMap<Seq, Sign>,
    ) {
        let inventory = inventory_of(trail);
        let records = records_of(trail);
        self.spare(&records);

        // What an earlier erasure has listed may also name somebody, such as a clerk.
        let mut lines = unnamed_lines(&records, branches);
        let mut rest = records.clone();
        rest.retain(|record| {
            let is_same = |other: &Record<'_>| other.entry.seq == record.entry.seq;
            let sign = calls.get(&record.entry.seq);
            matches!(sign, Some((CandidateReason::ListedBefore, _)))
                && !lines.iter().flatten().any(is_same)
        });
        lines.push(rest);

        for mut line in lines {
            let quoting: Vec<_> = line
                .iter()
                .filter_map(|record| calls.get_key_value(&record.entry.seq))
                .collect();
            let Some((_, (reason, passage))) = quoting.first() else {
                continue;
            };
            self.quoting.extend(quoting.iter().map(|(seq, _)| **seq));

            // One case can have the summaries of all users, so only a single conversation goes whole.
            let is_start = |record: &&Record<'_>| {
                is_turn(**record) && TurnMarks::of(**record).follows.is_none()
            };
            if line.iter().filter(is_start).count() != 1 {
                line.retain(|record| calls.contains_key(&record.entry.seq));
            }
            if let Some(mut candidate) = Candidate::new(&line, &inventory, *reason) {
                candidate.passage.clone_from(passage);
                self.candidates.push(candidate);
            }
        }
    }

    fn add_line(
        &mut self,
        line: &[Record<'_>],
        inventory: &Inventory<'_>,
        reason: CandidateReason,
    ) {
        self.candidates
            .extend(Candidate::new(line, inventory, reason));
        let room = CANDIDATE_CALLS_MAX - self.candidate_calls.len();
        self.candidate_calls
            .extend(readable_calls(line, inventory).take(room));
    }

    fn spare(&mut self, records: &[Record<'_>]) {
        self.spared
            .extend(records.iter().map(|record| record.entry.seq));
    }

    fn follow_links(&mut self, records: &[Record<'_>], branches: &Branches) {
        self.is_cut |= branches.is_cut;
        let linked = records
            .iter()
            .filter_map(|record| branches.cases.get(&record.entry.seq));
        for (case, reason) in linked.flatten() {
            if self.examined.insert(case.clone()) {
                self.pending.push_back((case.clone(), *reason));
            }
        }
    }
}

impl Root<'_> {
    pub(crate) fn divide<'e>(
        self,
        records: &[Record<'e>],
        forks: &BTreeSet<String>,
        follow: Follow,
    ) -> Division<'e> {
        let lineage = Lineage::new(records, forks);
        match self {
            Self::Person(pseudonyms) => {
                let names = Names::new(pseudonyms.iter().map(String::as_str).collect(), records);
                let is_own = |record| names.has_any(&lineage.stated_persons(record));
                lineage.divide(is_own, |record| names.is_about_another(record), follow)
            }
            Self::Calls(set) => {
                // A tool's record has the trace of the call before.
                let is_own = |record| set.names(record) && !record.is_a(RecordKind::Tool);
                lineage.divide(is_own, |_| false, follow)
            }
            Self::WholeCase => lineage.divide(|_| true, |_| false, follow),
        }
    }
}

fn readable_calls(
    records: &[Record<'_>],
    inventory: &Inventory<'_>,
) -> impl Iterator<Item = Entry> {
    let calls = records
        .iter()
        .filter(|record| is_observed(**record) && !inventory.readable(**record).is_empty());
    calls.map(|call| call.entry.clone())
}

/// Returns the sequences of turns in which no call names a person. If only the third of five turns
/// names Bo, all five are Bo's, and none is a candidate in the erasure of anybody else.
fn unnamed_lines<'e>(records: &[Record<'e>], branches: &Branches) -> Vec<Vec<Record<'e>>> {
    let lineage = Lineage::new(records, &branches.forks);
    let mut lines = lineage.lines();
    lines.retain(|line| {
        line.iter()
            .all(|record| lineage.stated_persons(*record).is_empty())
    });
    lines
}
