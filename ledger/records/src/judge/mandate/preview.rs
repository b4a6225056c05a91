//! Shows how a mandate would have judged recorded cases, before it becomes permanent.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use candor_ledger::entry::{Entry, Model};
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;

use super::Mandate;
use super::approvals::Approvals;
use super::judge::judge;
use super::judgement::Rating;
use super::phrases::join_list;
use crate::record::names;
use crate::record::view::{Record, Revision};

const EXAMPLES_MAX: usize = 5;

/// The verdicts that a draft gives to some cases of its model.
pub struct Preview {
    model: Model,
    approvals: Approvals,
    approver: String,
    counts: BTreeMap<Rating, usize>,
    /// One example of each kind of objection, the worst first.
    examples: BTreeMap<(Reverse<Rating>, String), String>,
}

impl Preview {
    /// The number of recent cases that a preview is given.
    pub const CASES_MAX: usize = 100;

    /// Starts a preview of the terms that `approver` is about to approve.
    pub fn new(
        model: Model,
        mut mandate: Mandate,
        artifact: Option<String>,
        approver: &str,
    ) -> Self {
        // These are conditions on the approval itself, which no case can meet or break.
        mandate.requires.documents.clear();
        mandate.requires.approvers = None;
        Self {
            approvals: Approvals::assuming(&model, mandate, artifact, approver),
            model,
            approver: approver.to_owned(),
            counts: BTreeMap::new(),
            examples: BTreeMap::new(),
        }
    }

    /// Judges a case, unless it does not use the model version.
    pub fn add(&mut self, case: &[&Entry], as_of: Micros) {
        let wanted = (self.model.name.as_str(), Some(self.model.version.as_str()));
        let is_other_use = |record: Record<'_>| {
            record.is_model_use()
                && !record
                    .model_spellings(Revision::default())
                    .contains(&wanted)
        };
        let mut entries = case.to_vec();
        entries.retain(|entry| !Record::of(entry).is_some_and(is_other_use));
        let Some(first) = entries
            .iter()
            .filter_map(|entry| Record::of(entry))
            .find(|record| record.is_model_use())
        else {
            return;
        };

        let approvers = std::slice::from_ref(&self.approver);
        let judgement = judge(&entries, &self.approvals, approvers, as_of);
        if judgement.findings.is_empty() {
            return;
        }

        let rating = judgement.rating();
        *self.counts.entry(rating).or_default() += 1;
        for finding in &judgement.findings {
            if finding.question.is_binding() && !finding.is_satisfied() {
                // Reasons that differ only in a number or a time are of one kind.
                let kind = finding
                    .reason
                    .replace(|char: char| char.is_ascii_digit(), "");
                let example = format!(
                    "{}: {}",
                    names::display_subject(&first.entry.subject),
                    finding.reason
                );
                self.examples
                    .entry((Reverse(finding.rating()), kind))
                    .or_insert(example);
            }
        }
    }

    /// Returns the worst verdict, or `None` if no case uses the version.
    pub fn worst(&self) -> Option<Rating> {
        self.counts.keys().copied().next_back()
    }

    /// Sums the verdicts up in one sentence.
    pub fn summary(&self) -> String {
        if self.counts.is_empty() {
            return "No recent case uses this version, so the terms could not be tried.".to_owned();
        }

        let parts = self.counts.iter().map(|(rating, count)| match rating {
            Rating::No => format!("{count} would have broken them"),
            Rating::NotEvidenced => format!("{count} would lack evidence"),
            Rating::AsStated => {
                format!("{count} would have kept to them only as stated afterwards")
            }
            Rating::Yes | Rating::NotRequired => format!("{count} would have kept to them"),
        });
        format!(
            "Had these terms applied to the recent cases, {}.",
            join_list(parts, "and")
        )
    }

    /// Returns some reasons why cases would not have been governed. They are safe to print.
    pub fn examples(&self) -> Vec<String> {
        let worst = self.examples.values().take(EXAMPLES_MAX);
        worst.map(|text| escaped(text).to_string()).collect()
    }
}
