//! The judging rules of layout 1.

use candor_ledger::entry::Subject;
use candor_records::mandate::{Approvals, Question, judge};

use crate::cases::{ModelName, Selection};

/// Judges every case, with the same function as the console and `candor-audit mandates`.
pub(in crate::page) fn judge_cases(selection: &mut Selection<'_>) {
    let mut approvals = Approvals::default();
    for entry in selection.lifecycles.values().flatten() {
        approvals.add(entry);
    }
    // A list from which no actor is left must not read as no list. No actor has the name "".
    let approvers = selection.bundle.approvers.iter();
    let approvers = approvers.flat_map(|all| all.iter().cloned().chain([String::new()]));
    let approvers: Vec<_> = approvers.collect();
    let withheld = &selection.bundle.withheld;
    let subjects = withheld.models.iter().map(|it| Subject::parse(it));
    let models = subjects.filter_map(|subject| match subject {
        Ok(Subject::Model(model)) => Some(model),
        _ => None,
    });
    let models: Vec<_> = models.collect();
    for case in &mut selection.cases {
        let is_withheld = |name: ModelName| models.iter().any(|model| name.covers(model));
        let has_withheld_approval = case.models().any(is_withheld);
        case.has_withheld_approval = has_withheld_approval;
        let mut judgement = judge(&case.entries, &approvals, &approvers, selection.as_of);
        // The other answers could rest on the records that are left out.
        if withheld.cases.contains(case.id) {
            let findings = &mut judgement.findings;
            findings.retain(|one| one.question == Question::Approved);
        }
        let is_judged = !has_withheld_approval && !judgement.findings.is_empty();
        case.judgement = is_judged.then_some(judgement);
    }
}
