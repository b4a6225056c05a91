//! Judges the cases of a report.

use std::collections::BTreeSet;

use candor_ledger::entry::{Model, Subject};
use candor_records::judge::findings::{Cause, Step};
use candor_records::judge::mandate::{
    Question, Rating, rests_on_retraction, retracted_violations_under,
};
use candor_records::judge::strays::judge_with_strays;
use candor_records::record::layout::Layout;

use crate::cases::{Case, ModelName, Selection, approver_list};
use crate::completeness;
use crate::figures::Figures;

/// Judges every case, with the same function as the console and `candor-audit mandates`.
pub(crate) fn judge_cases(mut selection: Selection<'_>, layout: Layout) -> Selection<'_> {
    let approvals = selection.approvals(layout);

    let approvers = approver_list(selection.bundle.approvers.as_ref());

    let withheld = &selection.bundle.withheld;
    let models = models_of(&withheld.models);
    let model_entries = selection.lifecycles.values().flatten();
    let model_steps: Vec<_> = model_entries.filter_map(|entry| Step::of(entry)).collect();

    for case in &mut selection.cases {
        let is_withheld = |name: ModelName| models.iter().any(|model| name.covers(model));
        let has_withheld_approval = case
            .models()
            .chain(case.interpreted_models())
            .any(is_withheld);
        case.has_withheld_approval = has_withheld_approval;

        let entries = &case.entries;
        let as_of = selection.as_of;
        let with_strays = (entries.as_slice(), case.strays.as_slice());
        let mut judgement =
            judge_with_strays(layout.judge(), with_strays, &approvals, &approvers, as_of);

        // The other answers could rest on the records that are left out.
        if withheld.cases.contains(case.id) {
            let findings = &mut judgement.findings;
            findings.retain(|finding| finding.question == Question::Approved);
        } else if !has_withheld_approval {
            case.review_state = Some(case.folded.review_state(&approvals));
        }

        // A decider who went against a review does not leave the figures by retracting the case.
        let is_violation = !has_withheld_approval && judgement.rating() == Rating::No;
        if layout >= Layout::V7 && is_violation && case.has_only_retracted_uses() {
            case.is_retracted = false;
        }

        let is_judged = !has_withheld_approval && !judgement.findings.is_empty();
        let is_trial = judgement.is_trial();
        case.judgement = (is_judged && !case.is_retracted).then_some(judgement);
        if is_trial {
            case.trial_judgement = case.judgement.take();
        }
        if !case.retracted.is_empty() && !has_withheld_approval {
            case.retracted_violations =
                retracted_violations_under(layout.judge(), entries, &approvals, &approvers, as_of);
            case.rests_on_retraction =
                rests_on_retraction(layout.judge(), entries, &approvals, &approvers);
        } else if layout >= Layout::V4 {
            // Without the approval, nothing shows that the retracted records were in order.
            case.rests_on_retraction = case.is_retracted;
        }

        let mut steps: Vec<_> = entries.iter().filter_map(|entry| Step::of(entry)).collect();
        let model_event = |seq| selection.entries.by_seq.get(&seq);
        if layout >= Layout::V3
            && let Some(judgement) = &case.judgement
            && let Some(cause) = Cause::of(&case.folded, judgement, model_event)
        {
            steps = model_steps
                .iter()
                .filter(|step| step.finding == cause.id)
                .cloned()
                .collect();
            steps.sort_by_key(|step| step.seq);
            case.shared_finding = Some((steps.clone(), Cause::basis(cause.since)));
        }

        for step in steps {
            if !step.counts(&approvals, &case.folded.deciders()) {
                case.void_steps.insert(step.seq);
            }
        }
    }

    if selection.bundle.layout() != Layout::V1 && selection.bundle.scope.is_period() {
        // Only the first cases are shown in detail.
        let is_exception = |case: &Case<'_>| {
            case.governed() == Some(Rating::No) || !case.retracted_violations.is_empty()
        };
        selection.cases.sort_by_key(|case| !is_exception(case));
    }

    selection.figures = selection.bundle.figures.clone().unwrap_or_else(|| {
        let mut figures = Figures::default();
        figures.add(&selection);
        figures
    });
    selection.totals = completeness::totals(&selection);
    selection
}

fn models_of(subjects: &BTreeSet<String>) -> Vec<Model> {
    let models = subjects
        .iter()
        .filter_map(|subject| match Subject::parse(subject) {
            Ok(Subject::Model(model)) => Some(model),
            _ => None,
        });
    models.collect()
}
