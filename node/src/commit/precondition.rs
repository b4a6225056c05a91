//! Checks that the leader runs just before it proposes an operation.

use std::fmt;

use tokio::sync::oneshot;

use crate::error::ApiError;

/// A check that sees the state after every operation that precedes its own in the log.
///
/// Consecutive operations with preconditions share a command, so they must not affect each other's
/// checks. No other client operation is in flight before or after that command.
pub(crate) struct Precondition {
    check: Box<dyn FnOnce() -> Result<(), ApiError> + Send + Sync>,
    refusal: oneshot::Sender<ApiError>,
}

/// Receives the error of a failed [`Precondition`].
pub(super) type Refusal = oneshot::Receiver<ApiError>;

impl Precondition {
    /// Creates a precondition and the receiver of its error.
    pub(crate) fn new(
        check: impl FnOnce() -> Result<(), ApiError> + Send + Sync + 'static,
    ) -> (Self, Refusal) {
        let (refusal, receiver) = oneshot::channel();
        let check = Box::new(check);
        (Self { check, refusal }, receiver)
    }

    /// Runs the check, and sends its error if it fails.
    pub(super) fn passes(self) -> bool {
        let Err(error) = (self.check)() else {
            return true;
        };
        let _ = self.refusal.send(error);
        false
    }
}

impl fmt::Debug for Precondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Precondition")
    }
}
