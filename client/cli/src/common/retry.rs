//! Repeats an operator's step through an election or another passing failure.

use candor_admin::cluster::POLL_INTERVAL;
use candor_client::{Error, ErrorCode};
use tokio::time::{Instant, sleep};

/// A failure that a later attempt may not have.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct TransientError(pub(crate) String);

/// Repeats `attempt` until it succeeds, fails for good, or the deadline passes.
pub(crate) async fn retry<T>(
    deadline: Instant,
    attempt: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    loop {
        match attempt().await {
            Err(error) if should_retry(&error) && Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn should_retry(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<Error>() {
        Some(Error::Unavailable { .. }) => true,
        Some(error @ Error::Rejected { .. }) => matches!(
            error.error_code(),
            Some(
                ErrorCode::ClockUnsure
                    | ErrorCode::MembershipBusy
                    | ErrorCode::NotInitialized
                    | ErrorCode::NotLeader
                    | ErrorCode::NotSealed
                    | ErrorCode::NoLeader
                    | ErrorCode::OutcomeUnknown
                    | ErrorCode::QueueFull
                    | ErrorCode::ShuttingDown
            )
        ),
        _ => error.is::<TransientError>(),
    }
}
