//! The result of the last exchange with each peer: its `Clock` response or a rejected handshake.

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_proto::raft_v1::ClockResponse;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::progress::PeerProgress;

/// Reports by node ID. An unreachable peer has none.
#[derive(Debug, Default)]
pub struct Reports {
    responses: Mutex<BTreeMap<u64, ClockResponse>>,
    refusals: Mutex<BTreeMap<u64, String>>,
    progress: Mutex<PeerProgress>,
}

impl Reports {
    /// Returns the addresses that other members report for this member.
    pub(crate) fn addresses_of(&self, node: u64) -> Vec<String> {
        self.responses
            .lock()
            .values()
            .flat_map(|response| &response.members)
            .filter(|member| member.node_id == node)
            .map(|member| member.peer_address.clone())
            .collect()
    }

    /// The digests of the token files of the peers that report one.
    pub(crate) fn tokens_digests(&self) -> BTreeMap<u64, Bytes> {
        self.responses
            .lock()
            .iter()
            .filter(|(_, response)| !response.tokens_digest.is_empty())
            .map(|(node, response)| (*node, response.tokens_digest.clone()))
            .collect()
    }

    /// Returns the reason for each running peer with which handshakes fail.
    pub fn refusals(&self) -> BTreeMap<u64, String> {
        self.refusals.lock().clone()
    }

    /// Returns whether a peer answered its last poll.
    pub(crate) fn has_responded(&self, node: u64) -> bool {
        self.responses.lock().contains_key(&node)
    }

    /// Returns the log index that this node should have applied by now, once a peer has responded.
    pub(crate) fn index_due(&self) -> Option<u64> {
        self.progress.lock().index_due()
    }

    pub(super) fn note_applied(&self, index: u64, now: Instant) {
        self.progress.lock().push(index, now);
    }

    pub(super) fn set_response(&self, node: u64, response: Option<ClockResponse>) {
        set(&self.responses, node, response);
    }

    pub(super) fn set_refusal(&self, node: u64, refusal: Option<String>) {
        set(&self.refusals, node, refusal);
    }

    /// Forgets nodes that are no longer members.
    pub(super) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.responses.lock().retain(|node, _| is_member(*node));
        self.refusals.lock().retain(|node, _| is_member(*node));
    }
}

fn set<T>(map: &Mutex<BTreeMap<u64, T>>, node: u64, value: Option<T>) {
    match value {
        Some(value) => map.lock().insert(node, value),
        None => map.lock().remove(&node),
    };
}
