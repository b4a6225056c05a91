//! The pause that a witness or a time-stamp authority gets after a failure. Every export asks for a
//! round, so without one a party in trouble would be called again at once, and each export would wait.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use candor_runtime::locked;
use reqwest::StatusCode;
use tokio::time::Instant;

use super::http::Response;

const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);

/// The pause after a 429 that states none.
const RATE_LIMIT_PAUSE: Duration = Duration::from_mins(1);

/// The pause of one party. Clones share it.
#[derive(Clone)]
pub(super) struct Pause {
    /// Its length if the party states none.
    default: Duration,
    /// Its end and its cause.
    current: Arc<Mutex<Option<(Instant, String)>>>,
}

impl Pause {
    pub(super) fn new(default: Duration) -> Self {
        Self {
            default,
            current: Arc::default(),
        }
    }

    /// Starts a pause after a response that was of no use.
    pub(super) fn after_response(&self, response: &Response, cause: String) {
        let len = match response.retry_after {
            Some(len) => len.min(RETRY_AFTER_MAX),
            None if response.status == StatusCode::TOO_MANY_REQUESTS => RATE_LIMIT_PAUSE,
            None => self.default,
        };
        *locked(&self.current) = Some((Instant::now() + len, cause));
    }

    /// Starts a pause after a request without a response. A refused connection needs none: it costs
    /// nobody anything, and a party that is started again should count at once.
    pub(super) fn after_error(&self, error: &anyhow::Error) {
        let request = error.downcast_ref::<reqwest::Error>();
        if !request.is_some_and(|error| error.is_connect() && !error.is_timeout()) {
            *locked(&self.current) = Some((Instant::now() + self.default, format!("{error:#}")));
        }
    }

    /// Says why the party must not be called yet, if so.
    pub(super) fn reason(&self) -> Option<String> {
        let (end, cause) = locked(&self.current).clone()?;
        let left = end.saturating_duration_since(Instant::now());
        let seconds = left.as_secs() + 1;
        (!left.is_zero())
            .then(|| format!("it is not asked for another {seconds} s, after: {cause}"))
    }
}
