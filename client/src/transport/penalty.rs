//! Answers that were not believed, by who gave them: others answered, so the caller never heard of it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// An endpoint whose answers were not proved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blamed {
    /// The endpoint; `None` where an answer was shown to be false only later, by another one.
    pub endpoint: Option<String>,
    /// How many of its answers.
    pub answers: u64,
    /// What was wrong with the last of them.
    pub last: String,
}

/// Since the client was made.
#[derive(Debug, Default)]
pub(crate) struct Blames(Mutex<BTreeMap<Option<String>, Blamed>>);

impl Blames {
    pub(crate) fn add(&self, endpoint: Option<&str>, problem: String) {
        let endpoint = endpoint.map(str::to_owned);
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let blamed = all.entry(endpoint.clone()).or_insert(Blamed {
            endpoint,
            answers: 0,
            last: String::new(),
        });
        blamed.answers += 1;
        blamed.last = problem;
    }

    pub(crate) fn all(&self) -> Vec<Blamed> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.values().cloned().collect()
    }
}
