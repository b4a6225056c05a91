//! Who gets a peer session, and for what.

use candor_proto::tls::{Certificate, host_of};

/// What this node knows about the node number that a caller claims.
#[derive(Clone, Debug, Default)]
pub struct Claimed {
    /// The peer addresses of that member; empty if no such member is known.
    pub addresses: Vec<String>,
    /// This node is joining, and its operator named no members.
    pub joins_blindly: bool,
}

/// What a session may be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Every call.
    Member,
    /// Only consensus messages, which bring the membership and read nothing.
    Provisional,
}

/// Refuses certificates that no node can have. `None` is plain text, which is for loopback only.
pub(super) fn need_node_certificate(certificate: Option<&Certificate>) -> Result<(), String> {
    match certificate {
        Some(certificate) if !certificate.is_for_a_server() => Err(format!(
            "`{}` is a client certificate, and this port is for members",
            certificate.names().join("`, `")
        )),
        _ => Ok(()),
    }
}

/// Decides on a caller that claims to be `node`. Over TLS its certificate must be for that
/// member's host.
pub(super) fn access_of(
    node: u64,
    claimed: &Claimed,
    certificate: Option<&Certificate>,
) -> Result<Access, String> {
    let is_its_host = |address: &String| certificate.is_none_or(|it| it.is_for(host_of(address)));
    if claimed.addresses.iter().any(is_its_host) {
        return Ok(Access::Member);
    }
    match (certificate, claimed.addresses.first()) {
        (Some(certificate), Some(address)) => Err(format!(
            "its certificate is for `{}`, and node {node} is at `{address}`",
            certificate.names().join("`, `")
        )),
        (Some(_), None) if !claimed.joins_blindly => Err(not_a_member(node)),
        _ => Ok(Access::Provisional),
    }
}

pub(super) fn not_a_member(node: u64) -> String {
    format!("node {node} is not known here as a member")
}
