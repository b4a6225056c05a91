//! Counts rejected responses per endpoint. The caller would otherwise not notice them, because
//! another endpoint responds instead.

use std::collections::BTreeMap;
use std::sync::Mutex;

use candor_runtime::locked;

/// An endpoint whose responses failed verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointPenalty {
    /// The endpoint, or `None` if a response was only later proved false by another one.
    pub endpoint: Option<String>,
    /// The number of rejected responses.
    pub answers: u64,
    /// The reason why the last one was rejected.
    pub last: String,
}

/// The penalties since the client was built.
#[derive(Debug, Default)]
pub(crate) struct Penalties(Mutex<BTreeMap<Option<String>, EndpointPenalty>>);

impl Penalties {
    pub(crate) fn add(&self, endpoint: Option<&str>, reason: String) {
        let endpoint = endpoint.map(str::to_owned);
        let mut penalties = locked(&self.0);
        let penalty = penalties
            .entry(endpoint.clone())
            .or_insert(EndpointPenalty {
                endpoint,
                answers: 0,
                last: String::new(),
            });
        penalty.answers += 1;
        penalty.last = reason;
    }

    pub(crate) fn all(&self) -> Vec<EndpointPenalty> {
        let penalties = locked(&self.0);
        penalties.values().cloned().collect()
    }
}
