//! Where a node listens, where others reach it, and with what it secures connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

use candor_proto::tls::{OwnFiles, TlsFiles, host_of};
use serde::Deserialize;

use super::{Config, ConfigError};

/// `[listen]`: IP addresses and ports; off loopback they take `[tls]`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ListenSection {
    /// gRPC for clients and auditors.
    pub client: SocketAddr,
    /// Raft and cosigning between nodes.
    pub peer: SocketAddr,
    /// `/livez`, `/readyz`, `/metrics`, `/checkpoint`.
    pub http: SocketAddr,
}

/// `[advertise]`: where others reach this node, `host:port`; where it listens when not said.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct AdvertiseSection {
    /// For clients and auditors.
    pub client: Option<String>,
    /// For the other nodes.
    pub peer: Option<String>,
}

/// `[peers]`: node number to `host:port`, for members that the cluster still looks for elsewhere. When all
/// addresses have changed at once, no leader could tell the members of the new ones.
pub type PeersSection = BTreeMap<String, String>;

/// `[tls]`: PEM files; relative paths count from the configuration file's folder.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct TlsSection {
    /// This node's certificate, for the hosts that it advertises, and those that lead to the authority.
    pub certificate: String,
    /// Its secret key.
    pub key: String,
    /// The CAs that issue the nodes' certificates.
    pub ca: String,
    /// The CAs that issue client certificates. Default: `ca`.
    pub client_ca: Option<String>,
}

impl ListenSection {
    /// Each address with its key.
    pub fn addresses(&self) -> [(&'static str, SocketAddr); 3] {
        [
            ("listen.client", self.client),
            ("listen.peer", self.peer),
            ("listen.http", self.http),
        ]
    }

    fn check(&self) -> Result<(), ConfigError> {
        let addresses = self.addresses();
        for (at, (key, address)) in addresses.into_iter().enumerate() {
            // Port 0 takes any free one.
            let mut earlier = addresses.into_iter().take(at);
            let same = earlier.find(|(_, other)| *other == address && address.port() != 0);
            if let Some((other, _)) = same {
                return Err(ConfigError::AddressTwice {
                    key,
                    address,
                    other,
                });
            }
        }
        Ok(())
    }
}

impl TlsSection {
    /// The same with its paths counted from this folder.
    #[must_use]
    pub fn beside(self, folder: &Path) -> Self {
        let from = |path: String| folder.join(path).to_string_lossy().into_owned();
        Self {
            certificate: from(self.certificate),
            key: from(self.key),
            ca: from(self.ca),
            client_ca: self.client_ca.map(from),
        }
    }

    /// The same for those who read them.
    pub fn files(&self) -> TlsFiles {
        TlsFiles {
            ca: (&self.ca).into(),
            own: Some(OwnFiles {
                certificate: (&self.certificate).into(),
                key: (&self.key).into(),
            }),
        }
    }
}

impl Config {
    /// `host:port` at which the other nodes, and clients, reach this one.
    pub fn advertised(&self) -> (String, String) {
        let (listen, advertise) = (&self.listen, &self.advertise);
        let or = |said: &Option<String>, address: SocketAddr| {
            said.clone().unwrap_or_else(|| address.to_string())
        };
        (
            or(&advertise.peer, listen.peer),
            or(&advertise.client, listen.client),
        )
    }

    /// Where members are that the cluster looks for elsewhere, by number.
    pub fn moved_peers(&self) -> BTreeMap<u64, String> {
        let known = self.peers.iter();
        let numbered = known.filter_map(|(node, at)| Some((node.parse().ok()?, at.clone())));
        numbered.collect()
    }

    /// The hosts of both, for which the node's certificate has to be.
    pub fn hosts(&self) -> Vec<String> {
        let (peer, client) = self.advertised();
        let hosts = BTreeSet::from([host_of(&peer).to_owned(), host_of(&client).to_owned()]);
        hosts.into_iter().collect()
    }
}

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let refuse = |key, found: String, want| Err(ConfigError::Range { key, found, want });
    for (key, address) in config.listen.addresses() {
        if !address.ip().is_loopback() && config.tls.is_none() {
            let want = "only loopback addresses go without `[tls]`";
            return refuse(key, address.to_string(), want);
        }
    }
    config.listen.check()?;
    let (listen, advertise) = (&config.listen, &config.advertise);
    for (key, said, address) in [
        ("advertise.client", &advertise.client, listen.client),
        ("advertise.peer", &advertise.peer, listen.peer),
    ] {
        match said {
            None if address.ip().is_unspecified() => {
                let want = "say where others reach this node, `host:port`";
                return refuse(key, "missing".to_owned(), want);
            }
            Some(said) if !is_address(said) => {
                return refuse(key, format!("`{said}`"), "want `host:port`");
            }
            Some(_) | None => {}
        }
    }
    for (node, address) in &config.peers {
        if !matches!(node.parse::<u64>(), Ok(1..)) || !is_address(address) {
            let found = format!("`{node} = \"{address}\"`");
            return refuse("peers", found, "want a node's number and `host:port`");
        }
    }
    Ok(())
}

fn is_address(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let is_host = !host.is_empty() && host.bytes().all(|b| b.is_ascii_graphic() && b != b'/');
    is_host && matches!(port.parse::<u16>(), Ok(1..))
}
