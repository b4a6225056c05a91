//! What the last exchange with each peer brought: its answer to `Clock`, or a refusal.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use candor_proto::raft_v1::ClockResponse;

use super::lock;

/// By node number. A peer that does not answer has no report.
#[derive(Debug, Default)]
pub struct Reports {
    answers: Mutex<BTreeMap<u64, ClockResponse>>,
    refusals: Mutex<BTreeMap<u64, String>>,
}

impl Reports {
    /// The addresses at which other members have this member.
    pub fn addresses_of(&self, node: u64) -> Vec<String> {
        let answers = lock(&self.answers);
        let members = answers.values().flat_map(|answer| &answer.members);
        let found = members.filter(|member| member.node_id == node);
        found.map(|member| member.peer_address.clone()).collect()
    }

    /// The digests of the token files of the peers that report one.
    pub fn tokens_digests(&self) -> BTreeMap<u64, Bytes> {
        let answers = lock(&self.answers);
        let reported = answers
            .iter()
            .filter(|(_, it)| !it.tokens_digest.is_empty());
        reported
            .map(|(node, answer)| (*node, answer.tokens_digest.clone()))
            .collect()
    }

    /// Why handshakes fail with peers that are running, one sentence each.
    pub fn refusals(&self) -> BTreeMap<u64, String> {
        lock(&self.refusals).clone()
    }

    pub(super) fn set_answer(&self, node: u64, answer: Option<ClockResponse>) {
        set(&self.answers, node, answer);
    }

    pub(super) fn set_refusal(&self, node: u64, refusal: Option<String>) {
        set(&self.refusals, node, refusal);
    }

    /// Forgets nodes that are no longer members.
    pub(super) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        lock(&self.answers).retain(|node, _| is_member(*node));
        lock(&self.refusals).retain(|node, _| is_member(*node));
    }
}

fn set<T>(map: &Mutex<BTreeMap<u64, T>>, node: u64, value: Option<T>) {
    match value {
        Some(value) => lock(map).insert(node, value),
        None => lock(map).remove(&node),
    };
}
