//! The result of a check, as the pages show it.

use super::error::describe_error;

/// The state of a check, from best to worst. Only evidence makes it `Ok`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::web) enum Status {
    Ok,
    Unknown,
    Attention,
    Failed,
}

/// The state of a check, and its evidence in words.
pub(in crate::web) type Check = (Status, String);

/// A check with its evidence.
#[derive(Clone)]
pub(in crate::web) struct ChecklistItem {
    pub(in crate::web) title: String,
    pub(in crate::web) status: Status,
    pub(in crate::web) evidence: String,
    /// The next step, unless the status is `Ok`.
    pub(in crate::web) next_step: &'static str,
    /// The URL and the text of a link to the details.
    pub(in crate::web) link: Option<(String, &'static str)>,
}

impl Status {
    pub(in crate::web) const ALL: [Self; 4] =
        [Self::Ok, Self::Attention, Self::Failed, Self::Unknown];

    pub(in crate::web) fn class(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unknown => "neutral",
            Self::Attention => "warn",
            Self::Failed => "bad",
        }
    }

    pub(in crate::web) fn name(self) -> &'static str {
        match self {
            Self::Ok => "Passed",
            Self::Unknown => "Unknown",
            Self::Attention => "Needs attention",
            Self::Failed => "Failed",
        }
    }

    pub(in crate::web) fn is_ok(self) -> bool {
        self == Self::Ok
    }
}

impl ChecklistItem {
    pub(in crate::web) fn new(title: &str, (status, evidence): Check) -> Self {
        Self {
            title: title.to_owned(),
            status,
            evidence,
            next_step: "",
            link: None,
        }
    }

    /// Creates an item from a check that may itself have failed.
    pub(in crate::web) fn from_result(title: &str, result: anyhow::Result<Check>) -> Self {
        let unknown = |error| {
            (
                Status::Unknown,
                format!("Could not check: {}.", describe_error(&error)),
            )
        };
        Self::new(title, result.unwrap_or_else(unknown))
    }

    pub(in crate::web) fn next_step(self, next_step: &'static str) -> Self {
        Self { next_step, ..self }
    }

    pub(in crate::web) fn link(self, url: &str, text: &'static str) -> Self {
        let link = Some((url.to_owned(), text));
        Self { link, ..self }
    }
}
