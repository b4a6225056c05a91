//! The client's clock, randomness and network. Only this file uses the real ones, so that a
//! simulator can replace them.

use std::fmt;
use std::sync::Arc;

use candor_ledger::time::Micros;
use candor_proto::tls::{Tls, TlsError, TlsFiles};
use tonic::transport::{Channel, Endpoint};

use crate::dial;
use crate::local::LocalLedger;

/// The source of a client's time, random bytes and connections.
#[derive(Clone)]
pub struct Environment {
    clock: Arc<dyn Fn() -> Micros + Send + Sync>,
    fill: Arc<Fill>,
    dial: Arc<dyn Fn(&Endpoint) -> Channel + Send + Sync>,
    /// TLS settings for `https` endpoints.
    tls: Option<Arc<Tls>>,
    local_ledger: Option<LocalLedger>,
}

/// Fills a buffer with random bytes.
type Fill = dyn Fn(&mut [u8]) + Send + Sync;

impl Environment {
    /// Uses this machine's clock, randomness and network.
    pub fn real() -> Self {
        Self {
            clock: Arc::new(candor_runtime::now),
            fill: Arc::new(|bytes| rand::fill(bytes)),
            dial: Arc::new(dial::dial_plain),
            tls: None,
            local_ledger: None,
        }
    }

    /// Replaces the wall clock, which returns microseconds since the Unix epoch.
    #[must_use]
    pub fn with_clock(self, clock: impl Fn() -> Micros + Send + Sync + 'static) -> Self {
        let clock = Arc::new(clock);
        Self { clock, ..self }
    }

    /// Replaces the source of random bytes.
    #[must_use]
    pub fn with_random(self, fill: impl Fn(&mut [u8]) + Send + Sync + 'static) -> Self {
        let fill = Arc::new(fill);
        Self { fill, ..self }
    }

    /// Replaces the dialer. It must return immediately and connect on first use.
    #[must_use]
    pub fn with_dial(self, dial: impl Fn(&Endpoint) -> Channel + Send + Sync + 'static) -> Self {
        let dial = Arc::new(dial);
        Self { dial, ..self }
    }

    /// Sets the CA that verifies `https` endpoints, and the client certificate.
    ///
    /// # Errors
    /// [`TlsError`] names the file that cannot be used.
    pub fn with_tls(self, files: TlsFiles) -> Result<Self, TlsError> {
        let tls = Some(Arc::new(Tls::client(files)?));
        Ok(Self { tls, ..self })
    }

    /// Connects to the node of a local ledger, wherever it listens now, and starts it again if it
    /// has ended.
    #[must_use]
    pub fn with_local_ledger(mut self, ledger: LocalLedger) -> Self {
        self.local_ledger = Some(ledger);
        self
    }

    /// Returns the environment for a server that is not a node.
    pub(crate) fn without_local_ledger(mut self) -> Self {
        self.local_ledger = None;
        self
    }

    pub(crate) fn local_ledger(&self) -> Option<&LocalLedger> {
        self.local_ledger.as_ref()
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) fn now(&self) -> Micros {
        (self.clock)()
    }

    pub(crate) fn fill(&self, bytes: &mut [u8]) {
        (self.fill)(bytes);
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0. The modulo bias is below 2^-32
    /// for the retry delays that use it.
    pub(crate) fn random_below(&self, bound: u64) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_be_bytes(bytes).checked_rem(bound).unwrap_or(0)
    }

    pub(crate) fn dial(&self, endpoint: &Endpoint) -> Channel {
        match &self.tls {
            Some(tls) if endpoint.uri().scheme_str() == Some("https") => {
                dial::dial_tls(tls, endpoint, self.local_ledger.clone())
            }
            _ => (self.dial)(endpoint),
        }
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Environment")
    }
}
