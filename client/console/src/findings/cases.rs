//! Raises the findings about cases: violations, trials that may be in use, and reviews that are
//! nearly due.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::time::Micros;
use candor_records::case::Case;
use candor_records::judge::findings::{Cause, Kind, basis_of, violations};
use candor_records::judge::mandate::{Finding, Judgement, Question};
use candor_records::record::view::Record;

use super::Monitor;
use super::causes::CauseScan;
use super::store::{Breach, DETAILS_MAX, Facts, FindingStore};
use crate::governance::{ChangedCases, Judge};
use crate::replica::{Snapshot, format_time};

/// The number of open findings of one kind on cases. One faulty program can turn millions of calls
/// into violations, so further cases share a finding for each hour.
pub(super) const OPEN_MAX: usize = if cfg!(test) { 40 } else { 10_000 };

/// The number of cases that are looked up at once.
const BATCH: usize = 10_000;

const DETAIL_CHARS_MAX: usize = 400;
const MODEL_NAME_CHARS_MAX: usize = 200;

const HOUR_MICROS: u64 = 3_600_000_000;

/// One pass over the cases that have changed.
struct CaseScan {
    /// Deadlines up to this time are near.
    horizon: Micros,
    /// The number of open findings on cases, by kind.
    open: BTreeMap<Kind, usize>,
    causes: CauseScan,
}

impl Monitor {
    /// Raises or clears the findings of the cases that have changed. `notice` is in microseconds.
    pub(super) fn judge_changed_cases(
        &self,
        snapshot: &Snapshot,
        judge: &Judge,
        changed_cases: &ChangedCases,
        notice: u64,
    ) -> anyhow::Result<()> {
        let mut pass = CaseScan {
            horizon: Micros(snapshot.checkpoint.sealed().0.saturating_add(notice)),
            open: BTreeMap::new(),
            causes: CauseScan::new(&self.store()),
        };

        let mut rejudged_cases = self.store().members_in(&changed_cases.rejudged_segments);
        for status in self.store().all() {
            let finding = status.finding;
            if finding.cleared.is_some() || finding.facts.first_case().is_none() {
                continue;
            }

            if status.is_open() {
                *pass.open.entry(finding.facts.kind).or_default() += 1;
            }
            let Some(case) = &finding.facts.case else {
                continue;
            };
            let position = finding.position.unwrap_or(0);
            if changed_cases
                .rejudged_segments
                .iter()
                .any(|seqs| seqs.contains(&position))
            {
                rejudged_cases.push(case.clone());
            }
        }

        let batches = changed_cases
            .entries
            .chunks(BATCH)
            .map(|seqs| ChangedCases::cases_at(snapshot, seqs));
        for ids in std::iter::once(Ok(rejudged_cases)).chain(batches) {
            judge.judge_each(snapshot, ids?, |id, case, judgement| {
                let model_event = |seq| Some(&judge.models.event(seq)?.entry);
                let shared = Cause::of(case, judgement, model_event);
                pass.raise_or_clear(&mut self.store(), (id, case), judgement, shared);
            })?;
        }

        pass.causes.finish(&mut self.store(), snapshot.first);
        Ok(())
    }
}

impl CaseScan {
    /// Raises or clears each kind of finding on one case, and keeps count of the open ones.
    fn raise_or_clear(
        &mut self,
        store: &mut FindingStore,
        (id, case): (&str, &Case<'_>),
        judgement: &Judgement,
        shared: Option<Cause>,
    ) {
        self.causes.remove(store, id);
        let mut violation = violation_facts(case, judgement);
        if let Some(shared) =
            shared.filter(|shared| !judgement.is_trial() && self.has_room_for(shared))
            && let Some(facts) = violation.take()
        {
            self.share(store, (id, case), shared, facts, describe_breach(judgement));
        }

        let candidates = [
            (Kind::Violation, violation),
            (Kind::TrialUsed, trial_facts(case, judgement)),
            (
                Kind::ReviewDue,
                review_due_facts(case, judgement, self.horizon),
            ),
        ];

        for (kind, facts) in candidates {
            let existing = store.find_by_case(kind, id);
            let is_new = existing.is_none();
            let was_open = existing.is_some_and(|status| status.is_open());
            let open = self.open.entry(kind).or_default();

            let Some((mut facts, last)) = facts.zip(case.entries().next_back()) else {
                if was_open {
                    *open = open.saturating_sub(1);
                }
                let is_retracted = !case.retracted().is_empty();
                store.clear(
                    kind,
                    id,
                    is_retracted.then_some("a record of this case was retracted"),
                );
                continue;
            };

            if is_new && *open >= OPEN_MAX {
                store.raise(overflow_facts(kind, last.time), None);
                continue;
            }

            if is_new {
                *open += 1;
            }
            facts.case = Some(id.to_owned());
            store.raise(facts, Some(last.seq.0));
        }
    }

    /// A program that names a new version in each call would otherwise raise findings without end.
    fn has_room_for(&self, shared: &Cause) -> bool {
        self.causes.has(shared)
            || self
                .open
                .get(&Kind::Violation)
                .is_none_or(|open| *open < OPEN_MAX)
    }

    /// Adds a case to the finding of its cause, which replaces any of its own.
    fn share(
        &mut self,
        store: &mut FindingStore,
        (id, case): (&str, &Case<'_>),
        shared: Cause,
        facts: Facts,
        breach: Breach,
    ) {
        let open = self.open.entry(Kind::Violation).or_default();
        let own = store.find_by_case(Kind::Violation, id);
        if own.is_some_and(|status| status.is_open()) {
            *open = open.saturating_sub(1);
        }
        if !self.causes.has(&shared) {
            *open += 1;
        }

        store.remove_own(id);
        self.causes.add(store, (id, case), shared, facts, breach);
    }
}

/// Describes a case's violations, if it has any.
fn violation_facts(case: &Case<'_>, judgement: &Judgement) -> Option<Facts> {
    let basis = basis_of(judgement)?;
    let reasons: Vec<_> = violations(judgement).collect();
    let subject = if judgement.is_trial() {
        "A trial in shadow or staging"
    } else {
        "A case"
    };
    let summary = format!("{subject} {}.", describe_breach(judgement).singular);
    case_facts(Kind::Violation, case, &reasons, summary, basis)
}

/// Describes an outcome that agrees only with a trial, if the case has one.
fn trial_facts(case: &Case<'_>, judgement: &Judgement) -> Option<Facts> {
    let reason = judgement
        .findings
        .iter()
        .find(|finding| finding.is_about_trial())?;
    let summary = "An outcome agrees only with a trial in shadow or staging. Check whether the trial \
        was really used. If the outcome is part of it, record such outcomes with the same environment.";
    case_facts(
        Kind::TrialUsed,
        case,
        &[reason],
        summary.to_owned(),
        Cause::basis(reason.entry),
    )
}

/// Says what is wrong with a case, without a subject.
fn describe_breach(judgement: &Judgement) -> Breach {
    let questions: BTreeSet<_> = violations(judgement)
        .map(|finding| finding.question)
        .collect();
    let words = questions.into_iter().map(|question| match question {
        Question::Approved => (
            "used a model that was not approved",
            "used a model that was not approved",
        ),
        Question::Authorised => (
            "involved an actor without authority",
            "involved an actor without authority",
        ),
        Question::Reconstructable => ("lacks required data", "lack required data"),
        _ => (
            "is outside the approved bounds",
            "are outside the approved bounds",
        ),
    });

    let (singular, plural): (Vec<_>, Vec<_>) = words.unzip();
    Breach {
        singular: singular.join(", and "),
        plural: plural.join(", and "),
    }
}

/// Describes a case's deadlines up to `horizon`, if it has any.
fn review_due_facts(case: &Case<'_>, judgement: &Judgement, horizon: Micros) -> Option<Facts> {
    let is_near = |finding: &&Finding| finding.deadline.is_some_and(|time| time <= horizon);
    let reasons: Vec<_> = judgement.findings.iter().filter(is_near).collect();
    let deadline = reasons
        .iter()
        .filter_map(|finding| finding.deadline)
        .min()?;

    let summary = format!(
        "A case becomes a violation at {}, unless its review or another required record arrives.",
        format_time(deadline)
    );
    case_facts(
        Kind::ReviewDue,
        case,
        &reasons,
        summary,
        format!("d{}", deadline.0),
    )
}

/// Describes a finding on the record that the first reason is about. The caller sets `case`.
fn case_facts(
    kind: Kind,
    case: &Case<'_>,
    reasons: &[&Finding],
    summary: String,
    basis: String,
) -> Option<Facts> {
    let seq = reasons.first()?.entry;
    // A violation can outlast the retraction of its record.
    let records = || case.entries().filter_map(Record::of);
    let judged = records().find(|record| record.entry.seq == seq)?;
    let model = std::iter::once(judged)
        .chain(case.records())
        .chain(records())
        .find_map(Record::model);
    let shorten = |name: &str| name.chars().take(MODEL_NAME_CHARS_MAX).collect::<String>();

    let mut details: Vec<String> = reasons
        .iter()
        .map(|finding| finding.reason.chars().take(DETAIL_CHARS_MAX).collect())
        .collect();

    details.dedup();
    details.truncate(DETAILS_MAX);

    // The ID leaves the console, and a digest of a case's ID could be guessed.
    let first_seq = case.entries().next()?.seq.to_string();
    Some(Facts {
        details,
        model: model.map(|model| shorten(model.name)),
        version: model.and_then(|model| model.version).map(shorten),
        deciders: case.deciders().into_iter().map(str::to_owned).collect(),
        entry: Some((seq.0, judged.entry.actor.clone())),
        basis,
        ..Facts::new(kind, &[&first_seq], summary)
    })
}

/// Describes the finding that the cases of one hour share once [`OPEN_MAX`] are open.
fn overflow_facts(kind: Kind, recorded: Micros) -> Facts {
    let hour = format_time(Micros(recorded.0 - recorded.0 % HOUR_MICROS));
    let summary = format!(
        "{OPEN_MAX} findings of this kind are open, so this one stands for further cases that were \
         recorded in the hour from {hour}."
    );
    Facts::new(kind, &["overflow", &hour], summary)
}
