//! Allocates node ports: either fixed, or reserved against other clusters on this machine.

use std::net::{TcpListener, UdpSocket};

use anyhow::{Context as _, bail};

/// The client, peer and HTTP ports.
pub(crate) const PER_NODE: u16 = 3;
/// The range lies below the ephemeral ports, because an outgoing connection could otherwise take
/// the port of a node that is down.
const FIRST: u16 = 12_000;
const COUNT: u16 = 20_000;

/// The port allocation strategy.
#[derive(Debug)]
pub(crate) enum Ports {
    /// Consecutive ports after this one, in node order.
    After(u16),
    /// Free ports, each reserved by a UDP socket with the same number. Nodes do not use UDP, so the
    /// reservation survives their restarts.
    Claimed(Vec<UdpSocket>),
}

impl Ports {
    /// Allocates a node's three ports. Call it once per node.
    ///
    /// # Errors
    /// Fails if no ports are left.
    pub(crate) fn allocate(&mut self, node: u64) -> anyhow::Result<[u16; 3]> {
        match self {
            Self::After(base) => {
                let first = u16::try_from(node - 1)
                    .ok()
                    .and_then(|before| before.checked_mul(PER_NODE))
                    .and_then(|before| base.checked_add(before)?.checked_add(1));
                let first = first
                    .filter(|first| *first <= u16::MAX - 2)
                    .with_context(|| format!("no port is left for node {node}"))?;
                Ok([first, first + 1, first + 2])
            }
            Self::Claimed(claims) => Ok([claim(claims)?, claim(claims)?, claim(claims)?]),
        }
    }
}

/// Reserves a free port on the loopback address.
pub(crate) fn claim(claims: &mut Vec<UdpSocket>) -> anyhow::Result<u16> {
    let start = rand::random_range(0..COUNT);
    for step in 0..COUNT {
        let port = FIRST + (start + step) % COUNT;
        if let Ok(claim) = UdpSocket::bind(("127.0.0.1", port))
            && TcpListener::bind(("127.0.0.1", port)).is_ok()
        {
            claims.push(claim);
            return Ok(port);
        }
    }
    bail!("no free port on the loopback address")
}
