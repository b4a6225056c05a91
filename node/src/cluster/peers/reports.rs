//! The result of the last exchange with each peer: its `Clock` response or a rejected handshake.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use candor_proto::raft_v1::ClockResponse;

use super::lock;

/// Reports by node ID. An unreachable peer has none.
#[derive(Debug, Default)]
pub struct Reports {
    responses: Mutex<BTreeMap<u64, ClockResponse>>,
    refusals: Mutex<BTreeMap<u64, String>>,
}

impl Reports {
    /// Returns the addresses that other members report for this member.
    pub fn addresses_of(&self, node: u64) -> Vec<String> {
        let responses = lock(&self.responses);
        let members = responses.values().flat_map(|response| &response.members);
        let matching = members.filter(|member| member.node_id == node);
        matching.map(|member| member.peer_address.clone()).collect()
    }

    /// The digests of the token files of the peers that report one.
    pub fn tokens_digests(&self) -> BTreeMap<u64, Bytes> {
        let responses = lock(&self.responses);
        let reported = responses
            .iter()
            .filter(|(_, it)| !it.tokens_digest.is_empty());
        reported
            .map(|(node, response)| (*node, response.tokens_digest.clone()))
            .collect()
    }

    /// Returns the reason for each running peer with which handshakes fail.
    pub fn refusals(&self) -> BTreeMap<u64, String> {
        lock(&self.refusals).clone()
    }

    pub(super) fn set_response(&self, node: u64, response: Option<ClockResponse>) {
        set(&self.responses, node, response);
    }

    pub(super) fn set_refusal(&self, node: u64, refusal: Option<String>) {
        set(&self.refusals, node, refusal);
    }

    /// Forgets nodes that are no longer members.
    pub(super) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        lock(&self.responses).retain(|node, _| is_member(*node));
        lock(&self.refusals).retain(|node, _| is_member(*node));
    }
}

fn set<T>(map: &Mutex<BTreeMap<u64, T>>, node: u64, value: Option<T>) {
    match value {
        Some(value) => lock(map).insert(node, value),
        None => lock(map).remove(&node),
    };
}
