//! The part of "Within bounds?" that asks whether the reviewers were obeyed.

use std::collections::BTreeSet;

use super::Judge;
use crate::case::{repeats, review};
use crate::judge::mandate::interpretation::Interpreter;
use crate::judge::mandate::judgement::Answer::{No, Yes};
use crate::judge::mandate::judgement::Finding;
use crate::judge::mandate::judgement::Question::WithinBounds;
use crate::judge::mandate::uses::ModelUse;
use crate::judge::mandate::{interventions, outcomes};
use crate::record::rules::Rule;

impl<'a> Judge<'a> {
    pub(super) fn check_oversight(&mut self, uses: &[ModelUse<'a>], approvers: &[String]) {
        let interpreter = Interpreter::new(uses, self.approvals);
        let mut findings = self.objections(uses, &interpreter);
        if self.revision.has(Rule::Vocabulary) {
            let interpreter = interpreter.with_vocabulary(approvers);
            findings = self.apply_vocabulary(findings, uses, &interpreter);
        }
        for finding in findings {
            self.push(finding);
        }
    }

    fn objections(&self, uses: &[ModelUse<'_>], interpreter: &Interpreter<'_>) -> Vec<Finding> {
        let records = self.records;
        let approvals = self.approvals;
        let refiled = repeats::refiled(self.revision, records.iter().copied());
        let reviews = review::collect(records.iter().copied(), &refiled);

        let mut findings = Vec::new();
        if self.revision.has(Rule::Interventions) {
            findings = interventions::objections(records, &reviews, uses, approvals, interpreter);
        }
        if self.revision.has(Rule::OutcomesAreCompared) {
            let reviews = (reviews.as_slice(), &refiled);
            findings.extend(outcomes::objections(
                records,
                reviews,
                uses,
                approvals,
                interpreter,
                self.revision,
            ));
        }
        findings
    }

    /// Judges again with the model's vocabulary. That may have been stated afterwards, so it clears
    /// no violation, and each answer that rests on it names the statement.
    fn apply_vocabulary(
        &self,
        mut findings: Vec<Finding>,
        uses: &[ModelUse<'_>],
        interpreter: &Interpreter<'_>,
    ) -> Vec<Finding> {
        let explained: Vec<_> = self
            .records
            .iter()
            .filter_map(|record| Some((*record, interpreter.interpret(*record).meaning?)))
            .collect();
        if explained.is_empty() {
            return findings;
        }

        let mut ended: BTreeSet<_> = findings.iter().map(|finding| finding.entry).collect();
        findings.retain(|finding| finding.answer == No);
        let violations: BTreeSet<_> = findings.iter().map(|finding| finding.entry).collect();

        for mut finding in self.objections(uses, interpreter) {
            ended.remove(&finding.entry);
            if violations.contains(&finding.entry) {
                continue;
            }
            let position =
                explained.binary_search_by_key(&finding.entry, |(outcome, _)| outcome.entry.seq);
            if let Some((_, meaning)) = position.ok().and_then(|position| explained.get(position)) {
                finding.reason = format!("{}; {}", finding.reason, meaning.describe());
                finding.cites.push(meaning.seq);
            }
            findings.push(finding);
        }

        for (outcome, meaning) in explained {
            let seq = outcome.entry.seq;
            if ended.contains(&seq) && !violations.contains(&seq) {
                let cites = &[meaning.seq];
                findings.push(Finding::new(
                    WithinBounds,
                    Yes,
                    outcome,
                    cites,
                    meaning.describe(),
                ));
            }
        }
        findings
    }
}
