//! Judges a case against the approvals of its models. Each question has a module, and
//! [`Rule`] names what differs between revisions.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use super::approvals::Approvals;
use super::due::DueRecord;
use super::evidence::Evidence;
use super::judgement::Answer::{No, NotEvidenced, Yes};
use super::judgement::Question::{Reconstructable, Usual, WithinBounds};
use super::judgement::{Answer, Cause, Finding, Judgement, Question, Rating};
use super::reading::Reading;
use super::uses::{ModelUse, join_repeats, mandates, uses};
use super::{seconds, tools};
use crate::case::{Case, repeats};
use crate::record::retraction::{self, is_undated_import};
use crate::record::rules::Rule;
use crate::record::schema::RecordKind;
use crate::record::view::{Record, Revision};

mod approved;
mod authorised;
mod bounds;
mod oversight;
mod reconstructable;
mod retractions;
mod reviews;
mod usual;

pub use retractions::rests_on_retraction;
use retractions::{ignored_reviews, own_retraction};
use reviews::ReviewerChecks;

impl Case<'_> {
    /// Returns the verdict. The arguments are those of [`judge`].
    pub fn verdict(&self, approvals: &Approvals, approvers: &[String], as_of: Micros) -> Judgement {
        let entries: Vec<_> = self.entries().collect();
        judge(&entries, approvals, approvers, as_of)
    }
}

/// Judges every decision and model call of a case.
///
/// `case` has the entries about one decision id, and `approvers` lists the actors whose approvals
/// the verifier accepts, beside the tenant's roles. Deadlines are compared with `as_of`, the time up to which the entries are
/// known. Retracted records are not judged. But if the case goes on without a record that was a
/// violation, it is at best governed as stated afterwards. A decider's own retraction clears no
/// violation against somebody else's review.
pub fn judge(
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Judgement {
    judge_under(Revision::default(), case, approvals, approvers, as_of)
}

/// Like [`judge`], under the rules of a given revision. Only the verification of a report needs one
/// that is not the current.
pub fn judge_under(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Judgement {
    let unretracted = retraction::standing(case);
    if !revision.has(Rule::Retractions) || unretracted.len() == case.len() {
        return judge_all(revision, case, approvals, approvers, as_of);
    }

    let mut judgement = judge_all(revision, &unretracted, approvals, approvers, as_of);
    let findings = &mut judgement.findings;
    if !findings.is_empty() {
        // A review that was still due counts as missed, or retracting in time would avoid it.
        let mut retracted =
            retracted_violations_under(revision, case, approvals, approvers, Micros(u64::MAX));
        let retractions = retraction::retracted(case);
        for finding in &mut retracted {
            finding.reason.insert_str(0, "with the retracted records, ");
            finding.cites.extend(retractions.get(&finding.entry));
            finding.set_as_stated();
        }

        let is_yes = |finding: &Finding| finding.is_satisfied() || !finding.question.is_binding();
        if retracted.is_empty() && findings.iter().all(is_yes) {
            retracted.extend(own_retraction(revision, case, approvals, approvers));
        }

        findings.append(&mut retracted);
    }

    let mut ignored = ignored_reviews(revision, case, approvals, approvers);
    let is_known = |finding: &Finding| {
        let same = |other: &Finding| other.entry == finding.entry && other.question == WithinBounds;
        findings
            .iter()
            .any(|other| same(other) && other.rating() >= finding.rating())
    };
    ignored.retain(|finding| !is_known(finding));
    let replaced: BTreeSet<_> = ignored.iter().map(|finding| finding.entry).collect();
    findings.retain(|other| other.question != WithinBounds || !replaced.contains(&other.entry));
    findings.append(&mut ignored);
    findings.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));
    judgement
}

/// Returns the violations that a case would have if none of its records were retracted, and that it
/// does not have now. The arguments are those of [`judge`].
pub fn retracted_violations(
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Vec<Finding> {
    retracted_violations_under(Revision::default(), case, approvals, approvers, as_of)
}

/// Like [`retracted_violations`], under the rules of a given revision.
pub fn retracted_violations_under(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Vec<Finding> {
    let unretracted = retraction::standing(case);
    if unretracted.len() == case.len() {
        return Vec::new();
    }

    let violations = |entries: &[&Entry]| {
        let judgement = judge_all(revision, entries, approvals, approvers, as_of);
        judgement
            .findings
            .into_iter()
            .filter(|finding| finding.answer == No && finding.question.is_binding())
    };

    let slot = |finding: &Finding| (finding.question, finding.entry);
    let mut remaining: BTreeSet<_> = violations(&unretracted)
        .map(|finding| slot(&finding))
        .collect();
    if has_use(&unretracted) {
        let ignored = ignored_reviews(revision, case, approvals, approvers);
        remaining.extend(ignored.iter().map(slot));
    }
    let removed = violations(case).filter(|finding| !remaining.contains(&slot(finding)));
    removed.collect()
}

fn has_use(entries: &[&Entry]) -> bool {
    let mut records = entries.iter().filter_map(|entry| Record::of(entry));
    records.any(Record::is_model_use)
}

/// Judges all of these entries, whether they are retracted or not.
fn judge_all(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Judgement {
    let all: Vec<_> = case.iter().filter_map(|entry| Record::of(entry)).collect();
    let records = if revision.has(Rule::Trials) {
        approvals.judged(&all)
    } else {
        all.clone()
    };

    let index = CaseIndex::new(case, &records, approvals);
    let findings_under = |reading| {
        let judge = Judge {
            index: &index,
            records: &records,
            approvals,
            as_of,
            revision,
            reading,
            findings: Vec::new(),
            answered: BTreeSet::new(),
            reviewer_checks: ReviewerChecks::default(),
        };
        judge.run(approvers)
    };

    let mut findings = if revision.has(Rule::StatedTimesProveNothing) {
        let mut findings = findings_under(Reading::Stated);
        // Without a late record, that reading has believed nothing.
        if records.iter().any(|record| record.is_late()) {
            apply_stricter(&mut findings, findings_under(Reading::Timely), false);
        }
        // Only this reading also adds its violations to the open answers, as remarks.
        apply_stricter(&mut findings, findings_under(Reading::Recorded), true);
        findings
    } else {
        findings_under(Reading::V1)
    };

    if revision.has(Rule::TrialsStayTrials) {
        findings.extend(approvals.trial_objection(&all, approvers));
    }

    findings.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));
    findings.dedup();
    Judgement {
        findings,
        has_trials: records.len() < all.len(),
        is_trial: revision.has(Rule::TrialsStayTrials) && approvals.is_trial(&all),
    }
}

/// Replaces each "yes" that a stricter reading does not confirm with "as stated afterwards". With
/// `note_violations`, an open answer also gets the violations of that reading as a remark.
fn apply_stricter(findings: &mut Vec<Finding>, stricter: Vec<Finding>, note_violations: bool) {
    let slot = |finding: &Finding| (finding.question, finding.entry);
    let mut worst = BTreeMap::new();
    for finding in &*findings {
        let rating = worst.entry(slot(finding)).or_insert(Rating::Yes);
        *rating = finding.rating().max(*rating);
    }

    let mut unconfirmed = BTreeSet::new();
    for mut strict_finding in stricter
        .into_iter()
        .filter(|finding| !finding.is_satisfied())
    {
        let stated = worst
            .get(&slot(&strict_finding))
            .copied()
            .unwrap_or(Rating::Yes);
        let is_remark =
            note_violations && stated == Rating::NotEvidenced && strict_finding.answer == No;
        if (stated != Rating::Yes && !is_remark) || !unconfirmed.insert(slot(&strict_finding)) {
            continue;
        }

        if !strict_finding.is_as_stated() {
            strict_finding.answer = NotEvidenced;
            strict_finding.reason.insert_str(0, "by the ledger alone, ");
            strict_finding.deadline = None;
            if !is_remark {
                strict_finding.set_as_stated();
            }
        }
        findings.push(strict_finding);
    }

    findings.retain(|finding| !finding.is_satisfied() || !unconfirmed.contains(&slot(finding)));
}

fn sort_key(finding: &Finding) -> (Question, Seq, &str) {
    (finding.question, finding.entry, &finding.reason)
}

/// What each use looks up in its case. A search for each would take quadratic time.
struct CaseIndex<'a> {
    evidence: Evidence<'a>,
    /// The first erasure of each value, after its position in the case.
    erasures: BTreeMap<[u8; 32], (usize, Seq)>,
}

impl<'a> CaseIndex<'a> {
    fn new(case: &[&Entry], records: &[Record<'a>], approvals: &Approvals) -> Self {
        let mut erasures = BTreeMap::new();
        for (position, entry) in case.iter().enumerate() {
            if let Body::Erase(erase) = &entry.body {
                erasures
                    .entry(erase.digest)
                    .or_insert((position, entry.seq));
            }
        }

        let evidence = Evidence::new(records, approvals);
        Self { evidence, erasures }
    }
}

/// One reading of a case.
struct Judge<'a> {
    index: &'a CaseIndex<'a>,
    records: &'a [Record<'a>],
    approvals: &'a Approvals,
    as_of: Micros,
    revision: Revision,
    reading: Reading,
    findings: Vec<Finding>,
    answered: BTreeSet<(Question, Seq)>,
    reviewer_checks: ReviewerChecks<'a>,
}

impl<'a> Judge<'a> {
    fn run(mut self, approvers: &[String]) -> Vec<Finding> {
        let approvals = self.approvals;
        let refiled = repeats::refiled(self.revision, self.records.iter().copied());
        let mut uses = uses(self.records, approvals, self.reading);
        join_repeats(&mut uses, &refiled);
        let mandates = mandates(&uses);
        let judged: BTreeMap<_, _> = uses
            .iter()
            .filter(|model_use| !model_use.is_step)
            .map(|model_use| (model_use.record.entry.seq, model_use))
            .collect();

        for record in self.records {
            let seq = record.entry.seq;
            // A use is held to its own mandate, and the other records to those of the case.
            let terms: Vec<_> = match judged.get(&seq) {
                Some(model_use) if self.reading != Reading::V1 => {
                    model_use.terms().into_iter().collect()
                }
                _ => mandates
                    .iter()
                    .copied()
                    .filter(|(from, _)| *from <= seq)
                    .collect(),
            };
            let bounds: Vec<_> = terms
                .iter()
                .flat_map(|(_, mandate)| &mandate.bounds)
                .collect();
            self.check_stated_results(*record, &bounds);
        }

        for finding in tools::objections(self.records, &uses, approvals, self.revision) {
            self.push(finding);
        }
        self.check_oversight(&uses, approvers);
        for model_use in uses.iter().filter(|model_use| model_use.is_answered) {
            self.check_approved(model_use, approvals);
            if !model_use.is_step {
                self.check_authorised(model_use, approvers);
                self.check_against_mandate(model_use);
            }
        }
        self.findings
    }

    fn add(
        &mut self,
        question: Question,
        answer: Answer,
        record: Record<'_>,
        cites: &[Seq],
        reason: impl Into<String>,
    ) {
        self.push(Finding::new(question, answer, record, cites, reason.into()));
    }

    fn push(&mut self, finding: Finding) {
        self.answered.insert((finding.question, finding.entry));
        self.findings.push(finding);
    }

    /// Answers "yes", unless there is another finding on this question and use. Terms that were
    /// recorded after the event can have been chosen to fit it, so they give no more than "as
    /// stated afterwards".
    fn answer_yes_by_default(
        &mut self,
        question: Question,
        model_use: &ModelUse<'_>,
        cites: &[Seq],
        reason: &str,
    ) {
        let record = model_use.record;
        if self.answered.contains(&(question, record.entry.seq)) {
            return;
        }

        let mut finding = Finding::new(question, Yes, record, cites, reason.to_owned());
        let is_stated = matches!(self.reading, Reading::Stated | Reading::Timely);
        if is_stated
            && let Some(approval) = model_use.approval
            && !approval.is_recorded_before(record)
        {
            let recorded = seconds(approval.recorded);
            finding.reason = format!("{reason}, but the approval was recorded later, {recorded}");
            finding.set_as_stated();
        } else if self.revision.has(Rule::UndatedImports) && is_undated_import(record) {
            finding.reason = format!("{reason}, but the record was imported without a time");
            finding.set_as_stated();
        }
        self.push(finding);
    }

    /// Answers a question on which the approval states no term.
    fn answer_unstated(
        &mut self,
        question: Question,
        record: Record<'_>,
        approval: Seq,
        reason: &str,
    ) {
        let mut finding = Finding::new(
            question,
            NotEvidenced,
            record,
            &[approval],
            reason.to_owned(),
        );
        if self.revision.has(Rule::UnstatedTermsNotRequired) {
            finding.set_not_required();
        }
        self.push(finding);
    }

    fn check_against_mandate(&mut self, model_use: &ModelUse<'a>) {
        let record = model_use.record;
        self.check_own_review(model_use);
        let Some((approval, mandate)) = model_use.terms() else {
            for question in [Reconstructable, WithinBounds, Usual] {
                match model_use.approval.filter(|approval| approval.is_plain) {
                    Some(approval) => self.answer_unstated(
                        question,
                        record,
                        approval.seq,
                        "the approval has no terms",
                    ),
                    None => self.add(question, NotEvidenced, record, &[], "no mandate applies"),
                }
            }
            return;
        };

        self.check_reconstructable(model_use, mandate, approval);
        self.check_within_bounds(model_use, mandate, approval);
        self.check_usual(model_use, mandate, approval);
    }

    /// Adds a finding unless the record that is due arrived in time.
    fn check_due(&mut self, question: Question, what: &str, due: &DueRecord<'a>, approval: Seq) {
        let Some(shortfall) = due.shortfall(self.reading, self.as_of) else {
            if due
                .found
                .iter()
                .any(|record| record.is_a(RecordKind::Review))
            {
                self.check_readable_review(question, due.model_use);

                let reading = self.reading;
                let as_of = self.as_of;
                let suffices = |found| {
                    let independent = DueRecord { found, ..*due };
                    independent.shortfall(reading, as_of).is_none()
                };
                self.check_independent_review(question, due.model_use, due.hours, suffices);
            }
            return;
        };

        let cites: Vec<_> = [approval].into_iter().chain(shortfall.cites).collect();
        let reason = format!("{what} {}", shortfall.reason);
        let mut finding = Finding::new(question, shortfall.answer, due.model_use, &cites, reason);
        finding.deadline = shortfall.deadline;
        finding.cause = shortfall.is_absent.then_some(Cause::AbsentRecord);
        self.push(finding);
    }
}

fn describe_check(guardrail: Option<&str>, field: &str) -> String {
    match guardrail {
        Some(name) => format!("the guardrail `{name}`"),
        None => format!("`{field}`"),
    }
}

fn describe_result(name: &str, value: &str) -> String {
    format!("{name} is `{value}`")
}
