//! Checks that the leader runs just before it proposes an operation.

use std::fmt;

use tokio::sync::oneshot;

use crate::error::ApiError;

/// A check that sees the state after every operation that precedes its own in the log.
///
/// Consecutive operations with preconditions share a command, so one that affects the checks of
/// others must be [`Precondition::last_in_command`]. No other client operation is in flight before
/// or after that command.
pub(crate) struct Precondition {
    check: Box<dyn FnOnce() -> Result<(), ApiError> + Send + Sync>,
    refusal: oneshot::Sender<ApiError>,
    /// Whether later operations with preconditions must wait for the next command.
    pub(super) is_last: bool,
}

/// Receives the error of a failed [`Precondition`].
pub(crate) type Refusal = oneshot::Receiver<ApiError>;

impl Precondition {
    /// Creates a precondition and the receiver of its error.
    pub(crate) fn new(
        check: impl FnOnce() -> Result<(), ApiError> + Send + Sync + 'static,
    ) -> (Self, Refusal) {
        let (refusal, receiver) = oneshot::channel();
        let precondition = Self {
            check: Box::new(check),
            refusal,
            is_last: false,
        };
        (precondition, receiver)
    }

    /// Lets no later operation with a precondition join the command.
    pub(crate) fn last_in_command(self) -> Self {
        Self {
            is_last: true,
            ..self
        }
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
