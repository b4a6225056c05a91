//! Finds the metrics that a model version has failed, and who may overturn a failure.

use std::collections::BTreeMap;

use candor_ledger::entry::Model;
use candor_ledger::rules::roles::Role;

use super::duties::Standing;
use super::{Approvals, Event, Objection};
use crate::judge::mandate::Mandate;
use crate::judge::mandate::judgement::Answer;

/// The failures of one metric that no independent evaluation has overturned.
#[derive(Default)]
struct Failures<'a> {
    /// The latest that only an independent evaluation overturns.
    independent: Option<&'a Event>,
    /// The latest that the decider or an ingester stated, unless they have stated a pass since.
    stated: Option<&'a Event>,
    /// The latest pass since, which is not independent.
    pass: Option<(&'a Event, Standing)>,
}

/// The results of a model version's evaluations, by metric.
#[derive(Default)]
pub(super) struct Evaluations<'a>(BTreeMap<&'a str, Failures<'a>>);

impl<'a> Evaluations<'a> {
    /// Applies the next event. Without `can_pass`, only its failures count.
    pub(super) fn add(&mut self, event: &'a Event, standing: Standing, can_pass: bool) {
        for (metric, passed) in &event.evaluations {
            if !passed {
                let failures = self.0.entry(metric).or_default();
                failures.pass = None;
                if standing.is_stated() {
                    failures.stated = Some(event);
                } else {
                    failures.independent = Some(event);
                }
            } else if can_pass && standing == Standing::Independent {
                self.0.remove(metric.as_str());
            } else if can_pass && let Some(failures) = self.0.get_mut(metric.as_str()) {
                failures.pass = Some((event, standing));
                if standing.is_stated() {
                    failures.stated = None;
                }
            }
        }
    }

    /// Returns an objection for each metric that has no independent pass after its last failure.
    pub(super) fn objections(&self) -> impl Iterator<Item = Objection> {
        self.0
            .iter()
            .filter_map(|(metric, failures)| failures.objection(metric))
    }
}

impl Failures<'_> {
    fn objection(&self, metric: &str) -> Option<Objection> {
        let failure = self.independent.or(self.stated);
        let Some((pass, standing)) = self.pass else {
            let reason = format!("the latest evaluation of `{metric}` had failed");
            return Some(failure?.objection(Answer::No, reason));
        };

        let remark = standing.explain("a later pass", &pass.actor);
        let reason = format!("an evaluation of `{metric}` had failed; {remark}");
        Some(match failure {
            Some(failure) => failure.objection(Answer::No, reason),
            None => pass.statement(reason),
        })
    }
}

impl Approvals {
    /// Returns the metrics that keep a decision made now, under this mandate, from a "yes".
    pub fn failed_metrics(&self, model: &Model, mandate: Option<&Mandate>) -> Vec<&str> {
        let deciders: Vec<_> = mandate.into_iter().flat_map(Mandate::deciders).collect();
        let can_pass = true;
        let mut evaluations = Evaluations::default();
        for event in self.lifecycle(&model.name, &model.version) {
            let standing = self.standing(event.author(), Role::Evaluate, &deciders);
            if !self.is_unticked(event, Role::Evaluate) {
                evaluations.add(event, standing, can_pass);
            }
        }
        evaluations.0.into_keys().collect()
    }
}
