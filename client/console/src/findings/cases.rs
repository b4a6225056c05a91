//! Raises the findings about cases: violations, and reviews that are nearly due.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Entry;
use candor_ledger::time::Micros;
use candor_records::findings::{Kind, basis_of, violations};
use candor_records::mandate::{Finding, Judgement, Question};
use candor_records::retraction::is_retraction;
use candor_records::view::Record;

use super::Monitor;
use super::board::{Board, Facts};
use crate::governance::{Judge, Leads};
use crate::replica::{Snapshot, format_time};

/// The number of cases that have an open finding of one kind. One unapproved model can turn
/// millions of calls into violations, so further cases share a finding for each hour.
pub(super) const OPEN_MAX: usize = if cfg!(test) { 40 } else { 10_000 };

/// The number of cases that are looked up at once.
const BATCH: usize = 10_000;

/// The number of reasons that a finding keeps, and the characters of each.
const DETAILS_MAX: (usize, usize) = (5, 400);

const HOUR_MICROS: u64 = 3_600_000_000;

/// One pass over the cases that have changed.
struct Pass {
    /// Deadlines up to this time are near.
    horizon: Micros,
    /// The number of open findings on cases, by kind.
    open: BTreeMap<Kind, usize>,
}

impl Monitor {
    /// `notice` is in microseconds.
    pub(super) fn follow_leads(
        &self,
        (snapshot, judge): (&Snapshot, &Judge),
        leads: &Leads,
        notice: u64,
    ) -> anyhow::Result<()> {
        let mut pass = Pass {
            horizon: Micros(snapshot.checkpoint.sealed().0.saturating_add(notice)),
            open: BTreeMap::new(),
        };
        let mut renewed = Vec::new();
        for one in self.board().all() {
            let facts = &one.finding.facts;
            let position = one.finding.position.unwrap_or(0);
            if let Some(case) = facts
                .case
                .as_ref()
                .filter(|_| one.finding.cleared.is_none())
            {
                *pass.open.entry(facts.kind).or_default() += usize::from(one.is_open());
                let is_renewed = leads.renewed.iter().any(|seqs| seqs.contains(&position));
                renewed.extend(is_renewed.then(|| case.clone()));
            }
        }

        let batches = leads
            .entries
            .chunks(BATCH)
            .map(|seqs| Leads::cases_at(snapshot, seqs));
        for ids in std::iter::once(Ok(renewed)).chain(batches) {
            judge.each_of(snapshot, ids?, |id, entries, judgement| {
                pass.apply(&mut self.board(), id, entries, judgement);
            })?;
        }
        Ok(())
    }
}

impl Pass {
    fn apply(&mut self, board: &mut Board, case: &str, entries: &[&Entry], judgement: &Judgement) {
        let found = [
            (Kind::Violation, violation(entries, judgement)),
            (
                Kind::ReviewDue,
                nearly_due(entries, judgement, self.horizon),
            ),
        ];
        for (kind, facts) in found {
            let known = board.of_case(kind, case).map(|it| it.is_open());
            let open = self.open.entry(kind).or_default();
            let Some((mut facts, last)) = facts.zip(entries.last()) else {
                *open = open.saturating_sub(usize::from(known == Some(true)));
                let is_retracted = entries.iter().copied().any(is_retraction);
                board.clear(
                    kind,
                    case,
                    is_retracted.then_some("an import into this case was retracted"),
                );
                continue;
            };

            if known.is_none() && *open >= OPEN_MAX {
                board.raise(overflow(kind, last.time), None);
                continue;
            }
            *open += usize::from(known.is_none());
            facts.case = Some(case.to_owned());
            board.raise(facts, Some(last.seq.0));
        }
    }
}

fn violation(entries: &[&Entry], judgement: &Judgement) -> Option<Facts> {
    let basis = basis_of(judgement)?;
    let reasons: Vec<_> = violations(judgement).collect();
    let questions: BTreeSet<_> = reasons.iter().map(|one| one.question).collect();
    let words = questions.into_iter().map(|question| match question {
        Question::Approved => "used a model that was not approved",
        Question::Authorised => "involved an actor without authority",
        Question::Reconstructable => "lacks required data",
        _ => "is outside the approved bounds",
    });
    let summary = format!("A case {}.", words.collect::<Vec<_>>().join(", and "));
    facts_of(Kind::Violation, entries, &reasons, summary, basis)
}

fn nearly_due(entries: &[&Entry], judgement: &Judgement, horizon: Micros) -> Option<Facts> {
    let is_near = |one: &&Finding| one.deadline.is_some_and(|time| time <= horizon);
    let reasons: Vec<_> = judgement.findings.iter().filter(is_near).collect();
    let deadline = reasons.iter().filter_map(|one| one.deadline).min()?;
    let summary = format!(
        "A case becomes a violation at {}, unless its review or another required record arrives.",
        format_time(deadline)
    );
    facts_of(
        Kind::ReviewDue,
        entries,
        &reasons,
        summary,
        format!("d{}", deadline.0),
    )
}

fn facts_of(
    kind: Kind,
    entries: &[&Entry],
    reasons: &[&Finding],
    summary: String,
    basis: String,
) -> Option<Facts> {
    let records = || entries.iter().filter_map(|entry| Record::of(entry));
    let seq = reasons.first()?.entry;
    let judged = records().find(|record| record.entry.seq == seq)?;
    let used = std::iter::once(judged)
        .chain(records())
        .find(|it| it.text("model").is_some());
    let text = |name| Some(used?.text(name)?.chars().take(200).collect::<String>());
    let cut = |one: &&Finding| one.reason.chars().take(DETAILS_MAX.1).collect::<String>();
    let mut details: Vec<_> = reasons.iter().map(cut).collect();
    details.dedup();
    details.truncate(DETAILS_MAX.0);

    // The ID leaves the console, and a digest of a case's ID could be guessed.
    let first = entries.first()?.seq.to_string();
    Some(Facts {
        details,
        model: text("model"),
        version: text("model_version"),
        entry: Some((seq.0, judged.entry.actor.clone())),
        basis,
        ..Facts::new(kind, &[&first], summary)
    })
}

fn overflow(kind: Kind, recorded: Micros) -> Facts {
    let hour = format_time(Micros(recorded.0 - recorded.0 % HOUR_MICROS));
    let summary = format!(
        "{OPEN_MAX} findings of this kind are open, so this one stands for further cases that were \
         recorded in the hour from {hour}."
    );
    Facts::new(kind, &["overflow", &hour], summary)
}
