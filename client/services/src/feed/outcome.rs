//! The result of one attempt to deliver a batch.

use std::time::Duration;

/// A destination's response to one batch.
#[derive(Debug)]
pub(super) enum Outcome {
    Accepted {
        warning: Option<String>,
    },
    /// The same batch may succeed later, but not before `retry_after`.
    Unavailable {
        reason: String,
        retry_after: Duration,
    },
    /// A smaller batch may succeed.
    TooLarge(String),
    /// Some or all of the records were refused, and must not be retried.
    Rejected(String),
}
