//! Detects the changes to the token file that the access trail has not recorded yet.
//!
//! The last recorded state is stored in `tokens-recorded.json`, so that changes made while the node
//! was down are detected too.

use std::collections::BTreeMap;

use candor_ledger::ids::NodeId;

use super::tokens::GrantSummary;
use crate::cluster::events::Event;
use crate::env::{Disk, MODE_SECRET};

const PATH: &str = "tokens-recorded.json";

/// Grants by token ID.
pub(super) type Grants = BTreeMap<String, GrantSummary>;

/// Loads the last recorded state. At a node's first start, that is the current state. A damaged
/// file counts as empty, so that every token is recorded.
pub(super) fn load_recorded(disk: &impl Disk, present: &Grants) -> Grants {
    match disk.read(PATH) {
        Ok(None) => {
            save(disk, present);
            present.clone()
        }
        Ok(Some(bytes)) => serde_json::from_slice(&bytes).unwrap_or_default(),
        Err(_) => Grants::new(),
    }
}

/// Saves the recorded state. After a failure, the next start records the same changes again.
pub(super) fn save(disk: &impl Disk, grants: &Grants) {
    let bytes = serde_json::to_vec(grants).map_err(std::io::Error::other);
    if let Err(error) = bytes.and_then(|bytes| disk.write_durable(PATH, &bytes, MODE_SECRET)) {
        tracing::warn!(problem = %error, "cannot write `{PATH}`");
    }
}

/// Returns one event for each token that was added, changed or removed.
pub(super) fn changes(node: NodeId, before: &Grants, now: &Grants) -> Vec<Event> {
    let removed = before
        .iter()
        .filter(|(id, _)| !now.contains_key(*id))
        .map(|(id, granted)| event("token_removed", node, id, Some(granted)));
    let others = now.iter().filter_map(|(id, granted)| match before.get(id) {
        None => Some(event("token_added", node, id, Some(granted))),
        Some(old) if old != granted => Some(event("token_changed", node, id, Some(granted))),
        Some(_) => None,
    });
    removed.chain(others).collect()
}

/// Builds an event about one token.
pub(super) fn event(name: &str, node: NodeId, id: &str, granted: Option<&GrantSummary>) -> Event {
    Event::new(name, node)
        .with("token_id", Some(id))
        .with("tenant", granted.map(|grant| grant.tenant.as_str()))
        .with("actor", granted.map(|grant| grant.actor.as_str()))
        .with("rights", granted.map(|grant| grant.rights.as_str()))
        .with("until", granted.and_then(|grant| grant.until.as_deref()))
}
