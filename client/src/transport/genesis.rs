//! Fetches the proof of the ledger's first entry, which ties evidence to a pinned genesis.

use std::time::Duration;

use candor_ledger::ids::Seq;
use candor_ledger::tree::{NodeHash, leaf_hash, verify_inclusion};
use candor_proto::audit_v1::GetEntryRequest;

use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::entry::hashes;
use crate::transport::endpoint::NodeChannel;

/// Short, because the lifecycle waits for it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the genesis entry and its verified path to a checkpoint. A failure is not an error,
/// because the lifecycle is proved without it, and an audit that needs it says so.
pub(crate) async fn fetch(
    channel: &NodeChannel,
    checkpoint: &VerifiedCheckpoint,
) -> Option<(String, Vec<NodeHash>)> {
    let mut channel = channel.clone();
    channel.timeout = channel.timeout.min(TIMEOUT);
    let (size, root) = (checkpoint.size(), &checkpoint.checkpoint().root);
    let request = channel.request(GetEntryRequest {
        seq: 0,
        known_size: size.0,
    });
    let response = channel.response(channel.audit().get_entry(request)).await;
    let proof = response.ok()?.proof?;
    let path = hashes(&proof.path).ok()?;
    verify_inclusion(&leaf_hash(&proof.entry), Seq(0), size, &path, root).ok()?;
    Some((String::from_utf8(proof.entry.to_vec()).ok()?, path))
}
