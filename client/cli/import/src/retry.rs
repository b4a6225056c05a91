//! Decides which errors an import outlasts, and for how long.

use std::sync::Arc;
use std::time::Duration;

use candor_client::{Error, ErrorCode};
use candor_ledger::escape::escaped;
use candor_runtime::Backoff;
use tokio::time::Instant;

use crate::Reporter;

const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// An import gives up after this long without progress, unless it is throttled.
const OUTAGE_MAX: Duration = Duration::from_mins(10);

/// The failures since the import last made progress.
pub(crate) struct Retries {
    backoff: Backoff,
    /// Before the first response, an unreachable cluster is more likely a wrong address than an outage.
    has_connected: bool,
    outage_since: Option<Instant>,
    /// The code of the last message.
    reported_code: String,
    reporter: Arc<dyn Reporter>,
}

impl Retries {
    pub(crate) fn new(reporter: Arc<dyn Reporter>) -> Self {
        Self {
            backoff: Backoff::new(PAUSE_FIRST, PAUSE_MAX),
            has_connected: false,
            outage_since: None,
            reported_code: String::new(),
            reporter,
        }
    }

    pub(crate) fn record_progress(&mut self) {
        *self = Self::new(Arc::clone(&self.reporter));
        self.has_connected = true;
    }

    /// Says why the import waits, and waits.
    ///
    /// # Errors
    /// The same error, if the import should stop.
    pub(crate) async fn pause_or_give_up(&mut self, error: Error) -> Result<(), Error> {
        let Some(reason) = self.reason_to_wait(&error, Instant::now()) else {
            return Err(error);
        };

        if self.reported_code != error.code() {
            error.code().clone_into(&mut self.reported_code);
            self.reporter
                .notice(&format!("{reason}: {}", escaped(&error.to_string())));
        }

        tokio::time::sleep(self.backoff.next_delay()).await;
        Ok(())
    }

    /// Returns the notice for the user, or `None` if the import should stop. It also tracks the
    /// outage.
    fn reason_to_wait(&mut self, error: &Error, now: Instant) -> Option<&'static str> {
        if error.error_code() == Some(ErrorCode::SubjectLimit) {
            self.outage_since = None;
            return Some("the import is throttled, and waits");
        }

        let is_transient =
            error.is_transient() || error.error_code() == Some(ErrorCode::DeadlinePassed);
        let outage = now - *self.outage_since.get_or_insert(now);
        if is_transient && self.has_connected && outage < OUTAGE_MAX {
            Some("the import was interrupted, and tries again")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Progress;

    struct Silent;

    impl Reporter for Silent {
        fn notice(&self, _text: &str) {}

        fn start_progress(&self, _label: &'static str, _rows: u64) -> Box<dyn Progress> {
            unreachable!("retries show no progress")
        }
    }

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
        let mut retries = Retries::new(Arc::new(Silent));
        let start = Instant::now();
        assert_eq!(retries.reason_to_wait(&down, start), None);
        retries.record_progress();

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
