//! The result of a check, as the pages show it.

use super::error::describe_error;

/// The state of a check, from best to worst. Only evidence makes it `Ok`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    Ok,
    Unknown,
    Attention,
    Failed,
}

/// The state of a check, and its evidence in words.
pub(super) type Check = (Status, String);

/// A check with its evidence.
#[derive(Clone)]
pub(super) struct ChecklistItem {
    pub(super) title: String,
    pub(super) status: Status,
    pub(super) evidence: String,
    /// The next step, unless the status is `Ok`.
    pub(super) next_step: &'static str,
    /// The URL and the text of a link to the details.
    pub(super) link: Option<(String, &'static str)>,
}

impl Status {
    pub(super) const ALL: [Self; 4] = [Self::Ok, Self::Attention, Self::Failed, Self::Unknown];

    pub(super) fn class(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unknown => "neutral",
            Self::Attention => "warn",
            Self::Failed => "bad",
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "Passed",
            Self::Unknown => "Unknown",
            Self::Attention => "Needs attention",
            Self::Failed => "Failed",
        }
    }

    pub(super) fn is_ok(self) -> bool {
        self == Self::Ok
    }
}

impl ChecklistItem {
    pub(super) fn new(title: &str, (status, evidence): Check) -> Self {
        Self {
            title: title.to_owned(),
            status,
            evidence,
            next_step: "",
            link: None,
        }
    }

    /// Creates an item from a check that may itself have failed.
    pub(super) fn from_result(title: &str, result: anyhow::Result<Check>) -> Self {
        let unknown = |error| {
            (
                Status::Unknown,
                format!("Could not check: {}.", describe_error(&error)),
            )
        };
        Self::new(title, result.unwrap_or_else(unknown))
    }

    pub(super) fn next_step(self, next_step: &'static str) -> Self {
        Self { next_step, ..self }
    }

    pub(super) fn link(self, url: &str, text: &'static str) -> Self {
        let link = Some((url.to_owned(), text));
        Self { link, ..self }
    }
}
