//! The lifecycles of the sample's models, from training to retirement.

use anyhow::anyhow;
use candor_ledger::entry::{Model, Subject};
use candor_records::judge::mandate::{Histogram, Limit, Tail};
use candor_records::record::schema::{ModelEvent, RecordKind};
use serde_json::{Value, json};

use crate::calendar::{APPROVER_LEAVES, Actor, HOUR_MS, Year, digest};

/// The number of results in a synthetic evaluation.
const EVALUATED: usize = 3_000;

/// One version of a model.
#[derive(Clone, Copy)]
pub(crate) struct Version {
    pub(crate) model: &'static str,
    pub(crate) number: &'static str,
    /// The age in days of its first day in use.
    pub(crate) since: u64,
    pub(crate) accuracy: &'static str,
}

impl Version {
    pub(crate) fn checksum(self) -> String {
        digest(&format!("{}/{}", self.model, self.number))
    }

    /// Returns the fields by which a use names the version.
    pub(crate) fn identity(self) -> Value {
        json!({ "model": self.model, "model_version": self.number, "model_checksum": self.checksum() })
    }

    /// Records the version's way into production, and the retirement of the version it replaces.
    pub(crate) fn release(
        self,
        year: &mut Year,
        mandate: &Value,
        replaces: Option<Self>,
    ) -> anyhow::Result<()> {
        let evaluation = json!([{ "metric": "accuracy", "value": self.accuracy, "threshold": "0.8", "passed": true }]);
        let artifact = self.checksum();
        // Each step has the number of days by which it precedes the first day in use.
        let steps = [
            (
                12,
                json!({ "event": ModelEvent::TrainingCompleted, "training_data": "synthetic-data" }),
            ),
            (
                8,
                json!({ "event": ModelEvent::EvaluationCompleted, "evaluations": evaluation }),
            ),
            (
                1,
                json!({ "event": ModelEvent::Deployed, "artifact": artifact }),
            ),
        ];
        for (days_before, fields) in steps {
            self.add_event(year, Actor::Platform, self.since + days_before, fields)?;
        }

        let approver = if self.since > APPROVER_LEAVES {
            Actor::Approver
        } else {
            Actor::NextApprover
        };
        let approval = json!({
            "event": ModelEvent::DeploymentApproved,
            "approver": approver.name(),
            "artifact": artifact,
            "mandate": mandate,
        });
        self.add_event(year, approver, self.since + 3, approval)?;

        if let Some(old) = replaces {
            for (days_after, event) in [(1, ModelEvent::Deprecated), (7, ModelEvent::Retired)] {
                old.add_event(
                    year,
                    Actor::Platform,
                    self.since - days_after,
                    json!({ "event": event }),
                )?;
            }
        }
        Ok(())
    }

    fn add_event(
        self,
        year: &mut Year,
        actor: Actor,
        age: u64,
        fields: Value,
    ) -> anyhow::Result<()> {
        let subject = Subject::Model(Model {
            name: self.model.to_owned(),
            version: self.number.to_owned(),
        });
        let time = year
            .day(age)
            .plus_millis(year.between(9 * HOUR_MS, 17 * HOUR_MS));
        year.add(actor, &subject, RecordKind::Model, time, fields)?;
        Ok(())
    }
}

/// Returns a mandate's reference for one field, from values that `draw` generates.
pub(crate) fn reference(
    field: &str,
    tail: Tail,
    with_bins: bool,
    draw: impl FnMut() -> String,
) -> anyhow::Result<Value> {
    let values: Vec<_> = std::iter::repeat_with(draw).take(EVALUATED).collect();
    let limit = Limit::of(field, &values, tail, 0.001).map_err(|error| anyhow!(error))?;
    let histogram = Histogram::of(field, &values).map_err(|error| anyhow!(error))?;

    let mut bins = Vec::new();
    if with_bins {
        bins.push(histogram.to_json());
    }
    Ok(json!({ "data": digest(&values.join("\n")), "bins": bins, "limits": [limit.to_json()] }))
}
