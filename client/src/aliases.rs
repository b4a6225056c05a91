//! Former names of public items. They keep existing programs compiling and are hidden from the
//! documentation.

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::canonical::Object;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;

use crate::{
    AuditTrail, Client, ClientBuilder, Deduplicator, EndpointPenalty, Environment, Error,
    NewRecord, Operator, PastLookup, PastOutcome, Provenance, SetOptions, Source, Verified,
};
pub use crate::{
    CacheMiss as Missed, Deduplicator as Repeats, EndpointPenalty as Blamed,
    Environment as Surroundings, PastLookup as Historical, PastOutcome as Then,
    PastValue as HistoricalValue, Provenance as About, RangeBoundary as Located,
    SearchPage as Found, is_truncated as is_cut_short,
};

impl AuditTrail {
    #[doc(hidden)]
    pub fn contents_left(&self, record: Seq) -> Vec<[u8; 32]> {
        self.remaining_contents(record)
    }
}

impl Client {
    #[doc(hidden)]
    pub fn blamed(&self) -> Vec<EndpointPenalty> {
        self.endpoint_penalties()
    }

    #[doc(hidden)]
    pub fn present_policy(&self) -> Policy {
        self.current_policy()
    }

    #[doc(hidden)]
    pub fn recorded_as(&self, record: &NewRecord) -> Object {
        self.ledger_fields(record)
    }
}

impl ClientBuilder {
    #[doc(hidden)]
    #[must_use]
    pub fn surroundings(self, environment: Environment) -> Self {
        self.environment(environment)
    }
}

impl Deduplicator {
    #[doc(hidden)]
    pub async fn find(&mut self, records: &[NewRecord]) -> Result<Vec<bool>, Error> {
        self.find_duplicates(records).await
    }

    #[doc(hidden)]
    pub fn forget(&mut self) {
        self.clear();
    }
}

impl Environment {
    #[doc(hidden)]
    #[must_use]
    pub fn with_wall(self, clock: impl Fn() -> Micros + Send + Sync + 'static) -> Self {
        self.with_clock(clock)
    }
}

impl Operator {
    #[doc(hidden)]
    pub fn within(
        environment: Environment,
        uri: &str,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        Self::with_environment(environment, uri, token, timeout)
    }
}

impl PastLookup {
    #[doc(hidden)]
    pub fn then(&self) -> &PastOutcome {
        self.outcome()
    }
}

impl SetOptions {
    #[doc(hidden)]
    pub fn finished(self, reason: &str) -> Result<Self, FieldError> {
        self.with_finish_reason(reason)
    }
}

impl Source {
    #[doc(hidden)]
    pub fn among(
        environment: Environment,
        uris: &[String],
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        Self::with_endpoints(environment, uris, token, timeout)
    }

    #[doc(hidden)]
    pub async fn kept_note(&self, size: TreeSize) -> Result<Option<Bytes>, Error> {
        self.stored_note(size).await
    }

    #[doc(hidden)]
    pub fn turn(&self) {
        self.switch_node();
    }

    #[doc(hidden)]
    pub fn within(
        environment: Environment,
        uri: &str,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        Self::with_environment(environment, uri, token, timeout)
    }
}

impl<V> Verified<V> {
    #[doc(hidden)]
    pub fn about(&self) -> &Provenance {
        self.provenance()
    }
}
