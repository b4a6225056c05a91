//! The queue of background work for the semantic cache.

use std::sync::Arc;

use axum::http::request::Parts;
use bytes::Bytes;
use candor_client::Attested;

use crate::route::ActiveRoute;
use crate::semantic::{CallOrigin, MatchAttempt};

/// The most follow-ups that may wait. Further ones are dropped, which costs a row or a check.
pub(crate) const QUEUE_LEN: usize = 1_024;

/// The work that remains after a call with a semantic attempt.
pub(crate) struct FollowUp {
    pub(crate) route: Arc<ActiveRoute>,
    pub(crate) actor: Option<String>,
    pub(crate) origin: CallOrigin,
    pub(crate) attempt: MatchAttempt,
    pub(crate) response: ModelResponse,
}

/// The model's own response to the call's prompt.
pub(crate) enum ModelResponse {
    /// The caller received it.
    Known {
        text: String,
        /// The cache write and its model version, if the response was stored.
        written: Option<Box<(Attested, String)>>,
    },
    /// The caller received a semantic hit, which is checked by sending its request upstream.
    Missing {
        path: String,
        request: Box<Parts>,
        body: Bytes,
    },
}
