//! The JSON form of a case.

use serde_json::{Value, json};

use crate::case::Case;
use crate::label::Label;
use crate::mandate::{Approvals, Requirement};
use crate::names;
use crate::review::Review;
use crate::schema::{ReviewAction, field};
use crate::view::Record;

impl Case<'_> {
    /// Returns the case as every program prints it in JSON. The verdict has its own form, because
    /// it also depends on the time and on the approvers whom the reader accepts.
    pub fn to_json(&self, approvals: &Approvals) -> Value {
        json!({
            "persons": self.persons(),
            "decision": self.decision().map(decision_json),
            "reviews": self.reviews().iter().map(review_json).collect::<Value>(),
            "review_state": self.review_state(approvals).name(),
            "result": self.result().as_ref().map(Label::as_str),
            "ending": self.ending(),
            "outcome": self.outcome().and_then(|outcome| outcome.get(field::OUTCOME_ACTION)),
            "truth": self.truth().as_ref().map(Label::as_str),
            "retracted": self.is_retracted(),
            "retracted_entries": self.retracted().keys().map(|seq| seq.0).collect::<Value>(),
            "due": self.due(approvals).iter().map(requirement_json).collect::<Value>(),
        })
    }
}

fn decision_json(decision: Record<'_>) -> Value {
    json!({
        "entry": decision.entry.seq.0,
        "model": decision.get(field::MODEL).map(names::display),
        "model_version": decision.get(field::MODEL_VERSION).map(names::display),
        "prediction": decision.get(field::PREDICTION).as_ref().map(Label::as_str),
    })
}

fn review_json(review: &Review<'_>) -> Value {
    json!({
        "entry": review.record.entry.seq.0,
        "decision_entry": review.decision.map(|decision| decision.entry.seq.0),
        "action": review.action.map(ReviewAction::name),
        "reviewer": review.reviewer.map(names::display),
        "result": review.after.as_ref().map(Label::as_str),
        "override": review.is_override(),
        "as_stated": review.is_stated(),
    })
}

fn requirement_json(requirement: &Requirement<'_>) -> Value {
    json!({
        "entry": requirement.record.entry.seq.0,
        "kind": requirement.kind,
        "approval_entry": requirement.approval.map(|seq| seq.0),
        "deadline": requirement.deadline.map(|time| time.to_string()),
    })
}
