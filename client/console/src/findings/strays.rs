//! Raises a finding for each cause of [strays](candor_report::strays): the records that a report on
//! a period may miss. Closing it tells every report that they belong to no case of its scope.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::findings::{Cause, Kind, Step};
use candor_report::strays::{LabelSum, Labels, Reason, StrayCause, stray_causes};
use tokio::task::block_in_place;

use super::measures::{TestOutcome, TestResult, quote};
use super::store::Facts;
use crate::counts::pluralize;
use crate::governance::Models;
use crate::replica::Snapshot;
use crate::replica::outline::Span;
use crate::replica::segment::Segment;

/// A program that misspells a name anew in each call would otherwise raise findings without end.
const CAUSES_MAX: usize = 1_000;

/// Returns a failed test for each cause.
pub(super) fn test(snapshot: &Snapshot) -> anyhow::Result<Vec<TestResult>> {
    let models = Models::load(snapshot)?;
    let sums = block_in_place(|| sum_labels(snapshot))?;
    let mut causes = Vec::from_iter(stray_causes(&sums, &models.versions()));

    // Before the first approval no name is the right one, and no report can be green.
    if !models.has_approval() {
        causes.retain(|(_, cause)| matches!(cause.reason, Reason::Rejected | Reason::UnknownKind));
    }
    causes.sort_by_key(|(_, cause)| cause.sum.first.0);
    causes.truncate(CAUSES_MAX);

    let results = causes.into_iter().map(|(id, cause)| TestResult {
        facts: facts(id, cause),
        outcome: TestOutcome::Failed,
    });
    Ok(results.collect())
}

fn facts(id: String, cause: StrayCause) -> Facts {
    let (first, subject) = &cause.sum.first;
    let summary = format!(
        "Reports may miss {} {}.",
        pluralize(cause.sum.count, "record"),
        cause.reason.in_words()
    );
    let details = vec![
        format!("they have in common: {}", quote(&cause.names)),
        format!("the oldest is entry {first}, about {}", quote(subject)),
        "correct their source, and record again what belongs in a report. Closing this finding \
         states that the rest belongs in none"
            .to_owned(),
    ];

    Facts {
        id,
        details,
        deciders: [cause.actor.clone()].into(),
        entry: Some((*first, cause.actor)),
        basis: Cause::basis(Seq(cause.sum.newest)),
        ..Facts::new(Kind::Gap, &[], summary)
    }
}

fn sum_labels(snapshot: &Snapshot) -> anyhow::Result<BTreeMap<Labels, LabelSum>> {
    let mut all = BTreeMap::new();
    for part in snapshot.parts() {
        let sums: BTreeMap<Labels, LabelSum> = part.derive("labels", &(), || {
            let mut sums = BTreeMap::new();
            each_possible_event(part, &(Micros(0)..=Micros::MAX), |entry| {
                if let Some(labels) = Labels::of(entry) {
                    let sum = LabelSum::new(entry.seq.0, entry.subject.to_string());
                    add(&mut sums, labels, sum);
                }
            })?;
            Ok(sums)
        })?;

        for (labels, sum) in sums {
            add(&mut all, labels, sum);
        }
    }
    Ok(all)
}

fn add(sums: &mut BTreeMap<Labels, LabelSum>, labels: Labels, sum: LabelSum) {
    sums.entry(labels)
        .and_modify(|total| total.add(&sum))
        .or_insert(sum);
}

/// Calls `visit` with each of the tenant's records that could have [`Labels`], and that occurred or
/// was recorded in a period. That includes retracted ones, since a decider can retract its own.
pub(crate) fn each_possible_event(
    part: &Segment,
    period: &RangeInclusive<Micros>,
    mut visit: impl FnMut(&Entry),
) -> anyhow::Result<()> {
    let span = Span {
        first: period.start().0,
        last: period.end().0,
    };
    let outline = &part.outline;
    let mut times = outline.occurred.into_iter().chain(outline.recorded);
    if !times.any(|times| times.overlaps(span)) || !outline.may_have("kind", Labels::may_have_kind)
    {
        return Ok(());
    }

    let rows = part.read_with_retracted(&["kind", "occurred", "time"])?;
    let kinds = rows.texts("kind");
    let occurred = rows.occurred();
    let recorded = rows.times("time");
    let mut seqs = Vec::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        let mut times = occurred(row).into_iter().chain(recorded(row));
        if kinds.get(row).is_some_and(Labels::may_have_kind)
            && times.any(|time| period.contains(&time))
        {
            seqs.push(*seq);
        }
    }

    if !seqs.is_empty() {
        for line in part.lines_at(&seqs)?.texts("line").values() {
            visit(&Entry::parse(line.as_bytes())?);
        }
    }
    Ok(())
}

/// Returns the steps that can close the findings on strays.
pub(crate) fn steps(snapshot: &Snapshot) -> anyhow::Result<Vec<Step>> {
    let mut steps = super::steps::since(snapshot, 0)?;
    steps.retain(|step| step.kind == Kind::Gap);
    Ok(steps)
}
