//! Keeps the cases that share a [`Cause`], and raises one finding for each cause.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::ids::Seq;
use candor_records::case::Case;
use candor_records::judge::findings::{Cause, Kind, UNVERSIONED};

use super::store::{Breach, DETAILS_MAX, Facts, FindingStatus, FindingStore, Member, SharedCases};
use crate::counts::pluralize;

/// The number of cases that one finding lists, at about 100 bytes each. It still stands for further
/// ones, but then no longer closes by itself.
pub(super) const MEMBERS_MAX: usize = if cfg!(test) { 100 } else { 50_000 };

/// The shared findings during one pass over the cases that have changed.
pub(super) struct CauseScan {
    /// By ID. Only the counts are current before [`Self::finish`].
    findings: BTreeMap<String, SharedFinding>,
}

struct SharedFinding {
    facts: Facts,
    cases: SharedCases,
    /// The reasons of the cases that this pass has judged.
    details: Vec<String>,
}

impl CauseScan {
    pub(super) fn new(store: &FindingStore) -> Self {
        let findings = store.all().filter_map(|status| {
            let facts = &status.finding.facts;
            let finding = SharedFinding {
                cases: facts.shared.clone()?,
                facts: facts.clone(),
                details: Vec::new(),
            };
            Some((facts.id.clone(), finding))
        });
        Self {
            findings: findings.collect(),
        }
    }

    pub(super) fn has(&self, shared: &Cause) -> bool {
        self.findings.contains_key(&shared.id)
    }

    /// Takes a case out of the finding that it shares, if there is one.
    pub(super) fn remove(&mut self, store: &mut FindingStore, id: &str) {
        if let Some(member) = store.members.remove(id)
            && let Some(finding) = self.findings.get_mut(&member.finding)
        {
            finding.cases.count = finding.cases.count.saturating_sub(1);
        }
    }

    /// Adds a case to the finding of its cause. `facts` describe the case alone.
    pub(super) fn add(
        &mut self,
        store: &mut FindingStore,
        (id, case): (&str, &Case<'_>),
        shared: Cause,
        facts: Facts,
        breach: Breach,
    ) {
        let details = facts.details.clone();
        let deciders = facts.deciders.clone();
        let finding = self
            .findings
            .entry(shared.id.clone())
            .or_insert_with(|| SharedFinding {
                facts: Facts {
                    id: shared.id.clone(),
                    version: Some(shared.model.version).filter(|version| version != UNVERSIONED),
                    model: Some(shared.model.name),
                    ..facts
                },
                cases: SharedCases {
                    breach,
                    ..SharedCases::default()
                },
                details: Vec::new(),
            });
        finding.facts.deciders.extend(deciders);
        for detail in details {
            if finding.details.len() < DETAILS_MAX && !finding.details.contains(&detail) {
                finding.details.push(detail);
            }
        }

        if finding.cases.count >= MEMBERS_MAX {
            finding.cases.uncounted = finding.cases.uncounted.max(Some(shared.since.0));
            return;
        }

        finding.cases.count += 1;
        let member = Member {
            finding: shared.id,
            first: case.entries().next().map_or(0, |entry| entry.seq.0),
            last: case.entries().next_back().map_or(0, |entry| entry.seq.0),
            since: shared.since.0,
        };
        store.members.insert(id.to_owned(), member);
    }

    /// Raises the findings that have cases, and clears the others. `first` is the replica's first
    /// entry.
    pub(super) fn finish(self, store: &mut FindingStore, first: Seq) {
        store.members.retain(|_, member| member.last >= first.0);
        let members = std::mem::take(&mut store.members);
        let mut by_finding = BTreeMap::<_, Vec<_>>::new();
        for (id, member) in &members {
            by_finding
                .entry(&member.finding)
                .or_default()
                .push((id.as_str(), member));
        }

        for (id, finding) in self.findings {
            let members = by_finding.get(&id).map_or(&[][..], Vec::as_slice);
            let position = members.iter().map(|(_, member)| member.last).max();
            match finding.into_facts(members) {
                Some(facts) => store.raise(facts, position),
                None => store.clear_shared(&id),
            }
        }
        store.members = members;
    }
}

impl SharedFinding {
    /// Describes the finding with these cases. Returns `None` if it stands for none.
    fn into_facts(self, members: &[(&str, &Member)]) -> Option<Facts> {
        let Self {
            mut facts,
            mut cases,
            details,
        } = self;

        let newest = members.iter().map(|(_, member)| member.since).max();
        facts.basis = Cause::basis(Seq(newest.max(cases.uncounted)?));
        if !details.is_empty() {
            facts.details = details;
        }

        cases.count = members.len();
        if let Some((id, _)) = members.iter().min_by_key(|(_, member)| member.first) {
            (*id).clone_into(&mut cases.first);
        }

        let subject = match (cases.count, cases.uncounted) {
            (1, None) => "A case".to_owned(),
            (count, None) => pluralize(count, "case"),
            (count, Some(_)) => format!("More than {}", pluralize(count, "case")),
        };
        let breach = if cases.count == 1 {
            &cases.breach.singular
        } else {
            &cases.breach.plural
        };
        facts.summary = format!("{subject} {breach}.");
        facts.shared = Some(cases);
        Some(facts)
    }
}

impl FindingStore {
    /// Returns the finding that a case shares with others.
    pub(crate) fn find_shared(&self, case: &str) -> Option<FindingStatus<'_>> {
        self.find(&self.members.get(case)?.finding)
    }

    /// Returns the shared finding that has replaced a case's own, which old messages link to.
    pub(crate) fn find_successor(&self, id: &str) -> Option<FindingStatus<'_>> {
        let had_id =
            |member: &&Member| Facts::id_of(Kind::Violation, &[&member.first.to_string()]) == id;
        self.find(&self.members.values().find(had_id)?.finding)
    }

    /// Returns the IDs of a shared finding's cases, the newest first.
    pub(crate) fn cases_of(&self, finding: &str) -> Vec<&str> {
        let members = self.members.iter();
        let mut members: Vec<_> = members
            .filter(|(_, member)| member.finding == finding)
            .collect();
        members.sort_unstable_by_key(|(_, member)| std::cmp::Reverse(member.since));
        members.into_iter().map(|(id, _)| id.as_str()).collect()
    }

    /// Returns the cases of shared findings whose newest entry is in one of these segments.
    pub(super) fn members_in(&self, segments: &[Range<u64>]) -> Vec<String> {
        let is_inside = |member: &Member| segments.iter().any(|seqs| seqs.contains(&member.last));
        let members = self.members.iter().filter(|(_, member)| is_inside(member));
        members.map(|(id, _)| id.clone()).collect()
    }
}
