//! In which order the steps in the life of a model may come.

/// Each step, and those that may stand before it. An evaluation changes nothing: a model is looked at again at any time.
const STEPS: [(&str, &[&str]); 7] = [
    (
        "training_started",
        &["training_started", "training_completed"],
    ),
    ("training_completed", &["training_started"]),
    ("deployment_approved", &["training_completed", "rollback"]),
    ("deployed", &["deployment_approved"]),
    ("rollback", &["deployed"]),
    ("deprecated", &["deployed", "rollback"]),
    (
        "retired",
        &[
            "training_completed",
            "deployment_approved",
            "rollback",
            "deprecated",
        ],
    ),
];

/// Whether a step may follow what happened to the same version of a model, oldest first.
///
/// # Errors
/// Which step it cannot follow, and what has to come before it.
pub fn follows<'s>(before: impl IntoIterator<Item = &'s str>, step: &str) -> Result<(), String> {
    let before: Vec<&str> = before.into_iter().collect();
    let last = before.iter().rfind(|step| **step != "evaluation_completed");
    let Some((_, after)) = STEPS.iter().find(|(name, _)| *name == step) else {
        return match last {
            Some(&"retired") => Err("the model is retired".to_owned()),
            _ => Ok(()),
        };
    };
    let wanted = after.join("` or `");
    match last {
        Some(last) if after.contains(last) => Ok(()),
        Some(last) => Err(format!("`{step}` cannot follow `{last}`, only `{wanted}`")),
        // A model of somebody else was trained elsewhere; that it was evaluated stands for it.
        None if step.starts_with("training_") => Ok(()),
        None if step == "deployment_approved" && !before.is_empty() => Ok(()),
        None => Err(format!(
            "`{step}` cannot be the first step: record `{}` first",
            first(step)
        )),
    }
}

/// What is missing when nothing stands before a step.
fn first(step: &str) -> &'static str {
    match step {
        "deployment_approved" => "evaluation_completed",
        "deployed" => "deployment_approved",
        _ => "deployed",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn a_model_is_deployed_only_after_somebody_approved_it() {
        let life = [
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
        for (at, step) in life.iter().enumerate() {
            assert_eq!(follows(life[..at].iter().copied(), step), Ok(()), "{step}");
        }
        assert!(follows(life, "evaluation_completed").is_err());
        assert!(follows(life, "deployed").is_err());
        assert!(follows([], "deployed").is_err());
        assert!(follows([], "deployment_approved").is_err());
        assert_eq!(
            follows(["evaluation_completed"], "deployment_approved"),
            Ok(())
        );
        assert!(follows(["training_started"], "deployed").is_err());
    }
}
