//! The JSON form of a case. The gateway's API description is derived from these types.

use candor_ledger::time::Micros;
use serde::Serialize;
use serde_json::{Value, json};

use crate::case::Case;
use crate::case::review::Review;
use crate::judge::mandate::{Approvals, Requirement};
use crate::record::names;
use crate::record::schema::{ReviewAction, field};
use crate::record::view::Record;
use crate::value::label::Label;

/// The result of a case's records, without the retracted ones. Labels are given as text.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct CaseSummary {
    /// The pseudonyms of the persons concerned.
    persons: Vec<String>,
    /// The latest decision.
    decision: Option<DecisionSummary>,
    /// Every review, oldest first.
    reviews: Vec<ReviewSummary>,
    /// The first that applies of `awaiting`, `overridden`, `reviewed` and `unreviewed`.
    review_state: &'static str,
    /// The result that stands after the reviews.
    result: Option<String>,
    /// How the case ended, such as "declined, then overridden to approved". The wording may change.
    ending: Option<String>,
    /// The action of the latest outcome.
    outcome: Option<String>,
    /// The latest true result.
    truth: Option<String>,
    /// Whether all of its decisions and model calls are retracted.
    retracted: bool,
    /// The entries that are retracted.
    retracted_entries: Vec<u64>,
    /// Present if all of its decisions and model calls are from `shadow` or `staging`.
    #[serde(skip_serializing_if = "Option::is_none")]
    trial: Option<bool>,
    /// The required records that are missing.
    due: Vec<DueSummary>,
}

/// A model's decision.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
struct DecisionSummary {
    /// Its entry in the ledger.
    entry: u64,
    /// The model's name.
    model: Option<String>,
    /// The model's version.
    model_version: Option<String>,
    /// The model's result.
    prediction: Option<String>,
}

/// A human review.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
struct ReviewSummary {
    /// Its entry, or that of the decision which states it.
    entry: u64,
    /// The entry of the reviewed decision.
    decision_entry: Option<u64>,
    /// The reviewer's action, if it is known.
    action: Option<&'static str>,
    /// The reviewer's name.
    reviewer: Option<String>,
    /// The reviewer's own result.
    result: Option<String>,
    /// Whether the reviewer departed from the model's result.
    #[serde(rename = "override")]
    is_override: bool,
    /// Whether only the decision states it.
    as_stated: bool,
}

/// A required record that is missing.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
struct DueSummary {
    /// The entry of the decision or model call that needs it.
    entry: u64,
    /// Its kind, such as `review`.
    kind: String,
    /// The approval whose mandate requires it. Without one, the application requested it.
    approval_entry: Option<u64>,
    /// The time by which it must be recorded.
    deadline: Option<String>,
}

impl Case<'_> {
    /// Returns the case as every program prints it in JSON. The verdict has its own form, because
    /// it also depends on the time and on the approvers whom the reader accepts.
    pub fn to_json(&self, approvals: &Approvals) -> Value {
        json!(CaseSummary::new(self, approvals))
    }
}

impl CaseSummary {
    /// Summarises a case.
    pub fn new(case: &Case<'_>, approvals: &Approvals) -> Self {
        let outcome = case
            .outcome()
            .and_then(|outcome| outcome.get(field::OUTCOME_ACTION));
        Self {
            persons: case.persons().into_iter().map(str::to_owned).collect(),
            decision: case.decision().map(DecisionSummary::new),
            reviews: case.reviews().iter().map(ReviewSummary::new).collect(),
            review_state: case.review_state(approvals).name(),
            result: case.result().as_ref().map(Label::to_string),
            ending: case.ending(),
            outcome: outcome.map(str::to_owned),
            truth: case.truth().as_ref().map(Label::to_string),
            trial: case.is_trial().then_some(true),
            retracted: case.is_retracted(),
            retracted_entries: case.retracted().keys().map(|seq| seq.0).collect(),
            due: case
                .due(approvals)
                .into_iter()
                .map(DueSummary::new)
                .collect(),
        }
    }
}

impl DecisionSummary {
    fn new(decision: Record<'_>) -> Self {
        Self {
            entry: decision.entry.seq.0,
            model: decision.get(field::MODEL).map(as_typed),
            model_version: decision.get(field::MODEL_VERSION).map(as_typed),
            prediction: decision
                .get(field::PREDICTION)
                .as_ref()
                .map(Label::to_string),
        }
    }
}

impl ReviewSummary {
    fn new(review: &Review<'_>) -> Self {
        Self {
            entry: review.record.entry.seq.0,
            decision_entry: review.decision.map(|decision| decision.entry.seq.0),
            action: review.action.map(ReviewAction::name),
            reviewer: review.reviewer.map(as_typed),
            result: review.after.as_ref().map(Label::to_string),
            is_override: review.is_override(),
            as_stated: review.is_stated(),
        }
    }
}

impl DueSummary {
    fn new(requirement: Requirement<'_>) -> Self {
        Self {
            entry: requirement.record.entry.seq.0,
            kind: requirement.kind,
            approval_entry: requirement.approval.map(|seq| seq.0),
            deadline: requirement.deadline.as_ref().map(Micros::to_string),
        }
    }
}

fn as_typed(name: &str) -> String {
    names::display(name).into_owned()
}
