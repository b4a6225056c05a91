//! The allowed order of a model's lifecycle events.

use crate::record::schema::ModelEvent::{
    self, Deployed, DeploymentApproved, Deprecated, DocumentAdded, EvaluationCompleted, Retired,
    Rollback, TrainingCompleted, TrainingStarted,
};
use crate::record::view::Revision;

/// The event that adds a document to a model version. It is no step of the lifecycle.
pub(crate) const DOCUMENT_EVENT: &str = DocumentAdded.name();

/// Each event, with the events that may precede it. Evaluations are not listed, because a model may
/// be evaluated at any time.
const TRANSITIONS: [(ModelEvent, &[ModelEvent]); 7] = [
    (TrainingStarted, &[TrainingStarted, TrainingCompleted]),
    (TrainingCompleted, &[TrainingStarted]),
    (DeploymentApproved, &[TrainingCompleted, Rollback]),
    (Deployed, &[DeploymentApproved]),
    (Rollback, &[Deployed]),
    (Deprecated, &[Deployed, Rollback]),
    (
        Retired,
        &[TrainingCompleted, DeploymentApproved, Rollback, Deprecated],
    ),
];

/// Checks that an event may follow the earlier events of the same model version, given oldest
/// first.
///
/// # Errors
/// Returns a message that names the event which has to come first.
pub fn check_model_event<'s>(
    before: impl IntoIterator<Item = &'s str>,
    event: &str,
) -> Result<(), String> {
    check_model_event_under(Revision::default(), before, event)
}

pub(crate) fn check_model_event_under<'s>(
    revision: Revision,
    before: impl IntoIterator<Item = &'s str>,
    event: &str,
) -> Result<(), String> {
    if event == DOCUMENT_EVENT {
        return Ok(());
    }

    let before: Vec<&str> = before
        .into_iter()
        .filter(|event| *event != DOCUMENT_EVENT)
        .collect();
    let last = before.iter().rfind(|event| **event != EvaluationCompleted);
    let Some(&(event, predecessors)) = TRANSITIONS.iter().find(|(known, _)| event == *known) else {
        return match last {
            Some(last) if *last == Retired => Err(format!("`{event}` follows `retired`")),
            _ => Ok(()),
        };
    };

    // A second approver or another category adds an approval, and one can be withdrawn unused.
    if revision >= Revision::V3
        && matches!(event, DeploymentApproved | Rollback)
        && last.is_some_and(|last| *last == DeploymentApproved)
    {
        return Ok(());
    }

    // Only its mandate can require an evaluation, and an approval is renewed while the model is in use.
    if revision >= Revision::V4
        && event == DeploymentApproved
        && last.is_none_or(|last| *last == Deployed)
    {
        return Ok(());
    }

    // A version can be retired at once, and be approved again after its reinstatement.
    let is_return = event == DeploymentApproved && last.is_some_and(|last| *last == Retired);
    if revision >= Revision::V7 && (event == Retired || is_return) {
        return Ok(());
    }

    let predecessors: Vec<_> = predecessors.iter().map(|event| event.name()).collect();
    let expected = predecessors.join("` or `");
    match last {
        Some(last) if predecessors.contains(last) => Ok(()),
        Some(last) => Err(format!(
            "`{event}` follows `{last}` instead of `{expected}`"
        )),
        // A third-party model was trained elsewhere, so an evaluation is enough for its approval.
        None if matches!(event, TrainingStarted | TrainingCompleted) => Ok(()),
        None if event == DeploymentApproved && !before.is_empty() => Ok(()),
        None => Err(format!(
            "`{event}` has no `{}` before it",
            prerequisite(event)
        )),
    }
}

/// Returns the event to suggest when `event` has no predecessor.
fn prerequisite(event: ModelEvent) -> ModelEvent {
    match event {
        DeploymentApproved => EvaluationCompleted,
        Deployed => DeploymentApproved,
        _ => Deployed,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn a_model_is_deployed_only_after_approval() {
        let lifecycle = [
            "training_started",
            "training_completed",
            "evaluation_completed",
            "deployment_approved",
            "deployed",
            "evaluation_completed",
            "rollback",
            "deprecated",
            "retired",
        ];
        for (at, event) in lifecycle.iter().enumerate() {
            assert_eq!(
                check_model_event(lifecycle[..at].iter().copied(), event),
                Ok(()),
                "{event}"
            );
        }

        assert!(check_model_event(lifecycle, "evaluation_completed").is_err());
        assert!(check_model_event(lifecycle, "deployed").is_err());
        assert!(check_model_event([], "deployed").is_err());
        assert_eq!(check_model_event(lifecycle, DOCUMENT_EVENT), Ok(()));
        assert_eq!(check_model_event([], "deployment_approved"), Ok(()));
        assert!(
            check_model_event_under(Revision::V3, [DOCUMENT_EVENT], "deployment_approved").is_err()
        );
        assert_eq!(
            check_model_event(["evaluation_completed"], "deployment_approved"),
            Ok(())
        );
        assert!(check_model_event(["training_started"], "deployed").is_err());
    }
}
