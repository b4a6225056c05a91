//! Queries a peer's capabilities: whether it can lead, and which rules it supports.

use std::time::Duration;

use candor_proto::raft_v1::{ClockRequest, ClockResponse};

use super::client::{Lane, Peers, Source};
use crate::env::Env;

/// Short, because clients may be waiting for a leader in the meantime.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

impl<E: Env> Peers<E> {
    /// Asks whether a peer could lead now. Returns `None` if it is unreachable.
    pub(crate) async fn can_lead(&self, node: u64) -> Option<bool> {
        self.query_capabilities(node)
            .await
            .map(|response| !response.cannot_lead)
    }

    /// Returns the newest rules version that a peer supports, or `None` if it is unreachable.
    pub async fn rules(&self, node: u64) -> Option<u32> {
        // A peer that omits the field, which then reads as 0, supports version 1.
        self.query_capabilities(node)
            .await
            .map(|response| response.rules.max(1))
    }

    async fn query_capabilities(&self, node: u64) -> Option<ClockResponse> {
        let response = self
            .call_in_session(
                Source::member(node),
                Lane::Priority,
                QUERY_TIMEOUT,
                |mut client, session| async move { client.clock(ClockRequest { session }).await },
            )
            .await;
        response.ok()
    }
}
