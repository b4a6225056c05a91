//! A node that is being added.

use candor_ledger::ids::NodeId;

/// A member as an operator specifies it.
#[derive(Clone, Debug)]
pub struct NewMember {
    /// The node ID.
    pub node: NodeId,
    /// `host:port` for peers.
    pub peer_address: String,
    /// `host:port` for clients.
    pub client_address: String,
    /// Its raw Ed25519 cosigner key.
    pub cosigner: [u8; 32],
}

/// A learner whose entry waits until it has caught up.
#[derive(Clone)]
pub(crate) struct Joining {
    pub(super) actor: String,
    pub(super) member: NewMember,
}
