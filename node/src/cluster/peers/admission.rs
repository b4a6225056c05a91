//! Decides which callers get a peer session, and with what access.

use candor_proto::tls::{Certificate, host_of};

/// This node's knowledge about the node ID that a caller claims.
#[derive(Clone, Debug, Default)]
pub struct ClaimedMember {
    /// The peer addresses of that member; empty if no such member is known.
    pub addresses: Vec<String>,
    /// True if this node is joining and its operator listed no members.
    pub is_joining_uninvited: bool,
}

/// The calls that a session permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Every call.
    Member,
    /// Only consensus messages, which deliver the membership and cannot read data.
    Provisional,
}

/// Rejects client certificates. `None` means plain text, which is allowed only on loopback.
pub(super) fn require_node_certificate(certificate: Option<&Certificate>) -> Result<(), String> {
    match certificate {
        Some(certificate) if !certificate.is_for_a_server() => Err(format!(
            "`{}` is a client certificate, and this port is for members",
            certificate.names().join("`, `")
        )),
        _ => Ok(()),
    }
}

/// Determines the access of a caller that claims to be `node`. With TLS, its certificate must be
/// valid for that member's host.
pub(super) fn determine_access(
    node: u64,
    claimed: &ClaimedMember,
    certificate: Option<&Certificate>,
) -> Result<Access, String> {
    let is_its_host = |address: &String| {
        certificate.is_none_or(|certificate| certificate.is_for(host_of(address)))
    };
    if claimed.addresses.iter().any(is_its_host) {
        return Ok(Access::Member);
    }

    match (certificate, claimed.addresses.first()) {
        (Some(certificate), Some(address)) => Err(format!(
            "the caller's certificate is for `{}`, but node {node} is at `{address}`",
            certificate.names().join("`, `")
        )),
        (Some(_), None) if !claimed.is_joining_uninvited => Err(not_a_member(node)),
        _ => Ok(Access::Provisional),
    }
}

pub(super) fn not_a_member(node: u64) -> String {
    format!("node {node} is not a known member")
}
