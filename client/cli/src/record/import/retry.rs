//! Decides which errors an import outlasts, and for how long.

use std::time::Duration;

use candor_client::{Error, Follower};
use candor_ledger::escape::escaped;
use candor_runtime::Backoff;
use tokio::time::Instant;

const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// An import gives up after this long without progress, unless it is throttled.
const OUTAGE_MAX: Duration = Duration::from_mins(10);

/// The failures since the import last made progress.
pub(super) struct Retries {
    backoff: Backoff,
    /// Before the first response, an unreachable cluster is more likely a wrong address than an outage.
    has_connected: bool,
    outage_since: Option<Instant>,
    /// The code of the last message.
    reported: String,
}

impl Retries {
    pub(super) fn new() -> Self {
        Self {
            backoff: Backoff::new(PAUSE_FIRST, PAUSE_MAX),
            has_connected: false,
            outage_since: None,
            reported: String::new(),
        }
    }

    pub(super) fn note_progress(&mut self) {
        *self = Self::new();
        self.has_connected = true;
    }

    /// Says why the import waits, and waits.
    ///
    /// # Errors
    /// The same error, if the import should stop.
    pub(super) async fn pause(&mut self, error: Error) -> Result<(), Error> {
        let Some(reason) = self.reason_to_wait(&error, Instant::now()) else {
            return Err(error);
        };
        if self.reported != error.code() {
            error.code().clone_into(&mut self.reported);
            eprintln!("{reason}: {}", escaped(&error.to_string()));
        }
        tokio::time::sleep(self.backoff.next_delay()).await;
        Ok(())
    }

    fn reason_to_wait(&mut self, error: &Error, now: Instant) -> Option<&'static str> {
        if error.code() == "SUBJECT_LIMIT" {
            self.outage_since = None;
            return Some("the import is throttled, and waits");
        }
        let is_transient = Follower::is_transient(error) || error.code() == "DEADLINE_PASSED";
        let outage = now - *self.outage_since.get_or_insert(now);
        (is_transient && self.has_connected && outage < OUTAGE_MAX)
            .then_some("the import was interrupted, and tries again")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_outlasts_any_throttling_and_a_short_outage_but_no_other_error() {
        let rejected = |code: &str| Error::Rejected {
            code: code.to_owned(),
            message: String::new(),
            field: None,
            endpoint: String::new(),
        };
        let down = Error::Unavailable {
            last: String::new(),
        };
        let mut retries = Retries::new();
        let start = Instant::now();
        assert_eq!(retries.reason_to_wait(&down, start), None);
        retries.note_progress();

        let mut waits = |error: &Error, minutes| {
            let now = start + Duration::from_mins(minutes);
            retries.reason_to_wait(error, now).is_some()
        };
        assert!(waits(&down, 0));
        assert!(!waits(&rejected("PERMISSION_DENIED"), 0));
        assert!(waits(&rejected("SUBJECT_LIMIT"), 59));
        assert!(waits(&down, 60) && waits(&down, 69));
        assert!(!waits(&down, 70));
    }
}
