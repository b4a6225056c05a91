//! What a transport knows about the messages that it passes on.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use crate::gateway::Gateway;

/// The facts that a transport has about the messages of one request or line.
#[derive(Default)]
pub(super) struct Context<'a> {
    /// A random number that stands for the request or line.
    pub(super) exchange: u64,
    pub(super) actor: Option<String>,
    pub(super) decision: Option<String>,
    /// The trace ID and the parent span.
    pub(super) parent: Option<(String, String)>,
    /// The deferred pseudonyms of the persons concerned.
    pub(super) persons: Vec<String>,
    pub(super) purpose: Option<String>,
    /// The gateway whose model calls may have requested the tool.
    pub(super) gateway: Option<&'a Gateway>,
    pub(super) share: Option<Share>,
}

/// Counts a request against `max_in_flight` and `max_buffered_bytes` until its last call ends.
pub(super) type Share = Arc<(OwnedSemaphorePermit, Bytes)>;
