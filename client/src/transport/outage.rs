//! Remembers that the ledger is unavailable, so that callers need not each wait to learn it.

use std::sync::{Arc, Mutex, Weak};

use candor_runtime::locked;

use crate::error::Error;

/// The error that showed an outage, for as long as that lasts.
#[derive(Default)]
pub(crate) struct Outage(Mutex<Weak<Error>>);

impl Outage {
    /// Notes an outage, which lasts until the result is dropped. Returns `None` if one is known.
    pub(crate) fn begin(&self, cause: &Error) -> Option<Arc<Error>> {
        let mut known = locked(&self.0);
        if known.strong_count() > 0 {
            return None;
        }

        // Later calls sent nothing, so their outcome is known whatever that of the first was.
        let last = match cause {
            Error::Unavailable { last } | Error::OutcomeUnknown { last, .. } => last.clone(),
            other => other.to_string(),
        };
        let error = Arc::new(Error::Unavailable { last });
        *known = Arc::downgrade(&error);
        Some(error)
    }

    /// Fails during an outage.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match locked(&self.0).upgrade() {
            Some(error) => Err(Error::clone(&error)),
            None => Ok(()),
        }
    }
}
