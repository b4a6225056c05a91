//! What took effect: the outcomes that followed the decisions, and the uses that were only trials.

use std::collections::BTreeMap;

use candor_records::judge::mandate::{Approvals, Finding, Rating};
use candor_records::record::layout::Layout;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::value::label::Label;

use super::case_names::{self, case_name};
use super::decisions::most_frequent;
use super::words::{NAME_CHARS_MAX, counted, truncate};
use crate::cases::{Selection, approver_list};
use crate::figures::{Outcomes, Trials};

/// The results whose outcomes are listed apart. A score can have as many as there are cases.
const RESULTS_MAX: usize = 6;

impl Trials {
    pub(super) fn add(&mut self, selection: &Selection<'_>, approvals: &Approvals) {
        let mut unapproved = Vec::new();
        for case in selection.unretracted_cases() {
            let uses = case
                .unretracted_records()
                .filter(|record| record.is_model_use());
            for record in uses.filter(|record| record.is_trial()) {
                let is_without_effect = case.folded.without_effect().contains(&record.entry.seq);
                if !is_without_effect && case.layout < Layout::V6 {
                    self.carried_out += usize::from(record.is_a(RecordKind::Decision));
                    continue;
                }

                self.without_effect += 1;
                if !case.has_withheld_approval && !approvals.has_approval_for(record) {
                    unapproved.push(describe_model(selection, record));
                }
            }

            let own = case.trial_judgement.as_ref();
            if own.is_some_and(|judgement| judgement.rating() == Rating::No) {
                self.violations.add(case_name(case));
            }
            let judgement = own.or(case.judgement.as_ref());
            if judgement
                .is_some_and(|judgement| judgement.findings.iter().any(Finding::is_about_trial))
            {
                self.matched.add(case_name(case));
            }
        }
        self.unapproved.extend_texts(unapproved.into_iter());
    }

    /// Returns an empty text if there are none.
    pub(super) fn describe(&self) -> String {
        let mut sentences = Vec::new();
        if self.without_effect > 0 {
            sentences.push(format!(
                "The operator labelled {} as shadow or staging, meaning without effect, so no \
                 other figure counts them.",
                counted(self.without_effect, "use")
            ));
        }
        if self.unapproved.total > 0 {
            let versions = most_frequent(&self.unapproved);
            sentences.push(format!("Not approved: {versions}."));
        }
        if !self.violations.is_empty() {
            let cases = case_names::list(&self.violations);
            sentences.push(format!("Trials that broke their terms: {cases}."));
        }
        if self.matched.is_empty() {
            sentences.extend(self.describe_carried_out());
        } else {
            let cases = case_names::list(&self.matched);
            sentences.push(format!(
                "Cases whose outcome agrees only with a trial, which may have been used: {cases}."
            ));
        }
        sentences.join(" ")
    }

    pub(super) fn describe_carried_out(&self) -> Option<String> {
        if !self.matched.is_empty() {
            let cases = counted(self.matched.total, "case");
            return Some(format!("In {cases}, the outcome agrees only with a trial."));
        }
        (self.carried_out > 0).then(|| {
            format!(
                "Outcomes carried out {} labelled as shadow or staging, counted here as real.",
                counted(self.carried_out, "decision")
            )
        })
    }
}

fn describe_model(selection: &Selection<'_>, record: Record<'_>) -> String {
    let shown = |name| truncate(&selection.bundle.display_name(name), NAME_CHARS_MAX);
    let Some(model) = record.model() else {
        return "an unnamed model".to_owned();
    };
    match model.version {
        Some(version) => format!("{}, version {}", shown(model.name), shown(version)),
        None => shown(model.name),
    }
}

impl Outcomes {
    pub(super) fn add(&mut self, selection: &Selection<'_>, approvals: &Approvals) {
        let short = |label: &Label<'_>| truncate(label.as_str(), NAME_CHARS_MAX);
        let approvers = approver_list(selection.bundle.approvers.as_ref());
        let mut actions = BTreeMap::<String, Vec<String>>::new();
        let mut after_stops = Vec::new();
        let mut harms = Vec::new();
        let mut harmed_cases = Vec::new();
        for case in selection.unretracted_cases() {
            let folded = &case.folded;
            let harm = folded
                .effective_records()
                .filter(|record| record.is_a(RecordKind::Outcome))
                .filter_map(|outcome| outcome.get(field::HARM))
                .rfind(|harm| *harm != Label::new("false"));
            if let Some(harm) = harm {
                harms.push(short(&harm));
                harmed_cases.push(case_name(case));
            }
            // The label of a trial hides no harm, but its outcomes are no real use.
            if case.layout >= Layout::V6 && folded.is_trial() {
                continue;
            }

            if folded.result().is_none() && folded.prediction().is_some() {
                let outcomes = folded.effective_records();
                let mut outcomes = outcomes.filter(|record| record.is_a(RecordKind::Outcome));
                let action = outcomes.find_map(|outcome| outcome.get(field::OUTCOME_ACTION));
                after_stops.extend(action.map(|action| truncate(action, NAME_CHARS_MAX)));
            }

            let execution = folded.execution_for(approvals, &approvers);
            let Some((result, execution)) = folded.result().zip(execution) else {
                continue;
            };
            let is_replaced = folded.prediction().as_ref() != Some(&result);
            if is_replaced && !execution.is_carried_out {
                self.unconfirmed_overrides += 1;
                if case.layout >= Layout::V6 {
                    self.unconfirmed_cases.add(case_name(case));
                }
            }
            if let Some(action) = &execution.action {
                actions
                    .entry(short(&result))
                    .or_default()
                    .push(short(action));
            }
        }

        self.set_aside.extend_texts(after_stops.into_iter());
        self.harms.extend_texts(harms.into_iter());
        self.harmed_cases.extend_texts(harmed_cases.into_iter());
        for (mut result, actions) in actions {
            if self.by_result.len() >= RESULTS_MAX && !self.by_result.contains_key(&result) {
                result.clear();
            }
            let ranking = self.by_result.entry(result).or_default();
            ranking.extend_texts(actions.into_iter());
        }
    }

    /// Returns an empty text if no outcome is recorded.
    pub(super) fn describe(&self) -> String {
        let mut sentences = Vec::new();
        for (result, actions) in &self.by_result {
            let result = match result.as_str() {
                "" => "other results",
                result => result,
            };
            sentences.push(format!("After {result}: {}.", most_frequent(actions)));
        }
        if self.set_aside.total > 0 {
            let actions = most_frequent(&self.set_aside);
            sentences.push(format!("Where a reviewer set the result aside: {actions}."));
        }
        sentences.join(" ")
    }
}
