//! Sends requests directly to the leader when possible. Any node can forward them, at the cost of a
//! second hop.
//!
//! A node that forwarded a request reports the leader's address. That address may be unreachable
//! for this client, for example behind a tunnel, so the client first probes it in the background
//! while calls continue as before.

use std::time::Duration;

use candor_proto::cluster_v1::GetIdentityRequest;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::endpoint::Endpoints;
use super::reachability::Reachability;

/// Time before an unreachable address is probed again.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Timeout of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl Endpoints {
    /// Notes a response from the node at this index, which may have forwarded the request to
    /// `leader`.
    pub(crate) fn record_response(&self, index: usize, leader: Option<&str>) {
        let leader = leader.and_then(|address| self.learn(address));
        let Some(leader) = leader.filter(|leader| *leader != index) else {
            self.set_reachability(index, Reachability::Reachable);
            return self.prefer(index);
        };

        match self.reachability(leader) {
            Reachability::Reachable => self.prefer(leader),
            reachability => {
                self.prefer(index);
                if reachability.may_probe() {
                    self.probe(leader);
                }
            }
        }
    }

    /// Makes the next calls start with another node, after this one has left a call without an
    /// answer. If it still leads, that other node will say so.
    pub(crate) fn leave(&self, index: usize) {
        match self.reachability(index) {
            // It may only have been slow, so one probe is worth it.
            Reachability::Reachable => self.set_reachability(index, Reachability::Untried),
            Reachability::Untried | Reachability::RetryAt(_) => self.mark_unreachable(index),
        }

        if self.preferred() == index {
            self.prefer((index + 1) % self.len());
        }
    }

    fn mark_unreachable(&self, index: usize) {
        self.set_reachability(
            index,
            Reachability::RetryAt(Instant::now() + PROBE_INTERVAL),
        );
    }

    fn probe(&self, index: usize) {
        // Until the probe succeeds. This also keeps other calls from starting a second one.
        self.mark_unreachable(index);

        let channel = self.channel(index, PROBE_TIMEOUT);
        let endpoints = self.clone();
        tokio::spawn(async move {
            let request = channel.request(GetIdentityRequest {});
            let mut node = channel.cluster();
            let response = tokio::time::timeout(PROBE_TIMEOUT, node.get_identity(request));
            let is_reachable = match response.await {
                Ok(Ok(_)) => true,
                Ok(Err(status)) => is_from_node(&status),
                Err(_) => false,
            };
            if is_reachable {
                endpoints.set_reachability(index, Reachability::Reachable);
            }
        });
    }
}

/// Whether the error came from the node itself rather than from the network.
fn is_from_node(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied
            | Code::ResourceExhausted
            | Code::Unauthenticated
            | Code::Unimplemented
    )
}
