//! The network sections: listen addresses, advertised addresses and TLS.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

use candor_proto::tls::{OwnFiles, TlsFiles, host_of};
use serde::Deserialize;

use super::{Config, ConfigError};

/// `[listen]`: IP addresses and ports. Any address other than loopback requires `[tls]`.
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

/// `[advertise]`: the `host:port` at which others reach this node. Defaults to the listen
/// addresses.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct AdvertiseSection {
    /// For clients and auditors.
    pub client: Option<String>,
    /// For the other nodes.
    pub peer: Option<String>,
}

/// `[peers]`: maps node IDs to `host:port`, overriding the membership. If all addresses change at
/// the same time, there is no leader to distribute the new ones.
pub type PeersSection = BTreeMap<String, String>;

/// `[tls]`: PEM files. Relative paths are resolved against the configuration file's directory.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct TlsSection {
    /// This node's certificate chain, valid for the hosts that it advertises.
    pub certificate: String,
    /// The certificate's private key.
    pub key: String,
    /// The CAs that issue the nodes' certificates.
    pub ca: String,
    /// The CAs that issue client certificates. Default: `ca`.
    pub client_ca: Option<String>,
}

impl ListenSection {
    /// Returns each address with its configuration key.
    pub fn addresses(&self) -> [(&'static str, SocketAddr); 3] {
        [
            ("listen.client", self.client),
            ("listen.peer", self.peer),
            ("listen.http", self.http),
        ]
    }

    fn check(&self) -> Result<(), ConfigError> {
        let addresses = self.addresses();
        for (index, (key, address)) in addresses.into_iter().enumerate() {
            // Port 0 picks a free port, so it never conflicts.
            let mut earlier = addresses.into_iter().take(index);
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
    /// Resolves relative paths against `directory`.
    #[must_use]
    pub(crate) fn relative_to(self, directory: &Path) -> Self {
        let resolve = |path: String| directory.join(path).to_string_lossy().into_owned();
        Self {
            certificate: resolve(self.certificate),
            key: resolve(self.key),
            ca: resolve(self.ca),
            client_ca: self.client_ca.map(resolve),
        }
    }

    /// Returns the paths in the form that the TLS loader takes.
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
    /// Returns the advertised peer address and client address, as `host:port`.
    pub fn advertised(&self) -> (String, String) {
        let peer = self
            .advertise
            .peer
            .clone()
            .unwrap_or_else(|| self.listen.peer.to_string());
        let client = self
            .advertise
            .client
            .clone()
            .unwrap_or_else(|| self.listen.client.to_string());
        (peer, client)
    }

    /// Returns the peer address overrides by node ID.
    pub(crate) fn moved_peers(&self) -> BTreeMap<u64, String> {
        self.peers
            .iter()
            .filter_map(|(node, address)| Some((node.parse().ok()?, address.clone())))
            .collect()
    }

    /// Returns the advertised hosts, for which the node's certificate must be valid.
    pub fn hosts(&self) -> Vec<String> {
        let (peer, client) = self.advertised();
        let hosts = BTreeSet::from([host_of(&peer).to_owned(), host_of(&client).to_owned()]);
        hosts.into_iter().collect()
    }
}

pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let reject = |key, found: String, want| Err(ConfigError::Range { key, found, want });
    for (key, address) in config.listen.addresses() {
        if !address.ip().is_loopback() && config.tls.is_none() {
            let want = "an address other than loopback requires `[tls]`";
            return reject(key, address.to_string(), want);
        }
    }
    config.listen.check()?;

    let listen = &config.listen;
    let advertise = &config.advertise;
    for (key, advertised, address) in [
        ("advertise.client", &advertise.client, listen.client),
        ("advertise.peer", &advertise.peer, listen.peer),
    ] {
        match advertised {
            None if address.ip().is_unspecified() => {
                let want = "set it to the `host:port` at which others reach this node";
                return reject(key, "missing".to_owned(), want);
            }
            Some(advertised) if !is_address(advertised) => {
                return reject(key, format!("`{advertised}`"), "expected `host:port`");
            }
            Some(_) | None => {}
        }
    }

    for (node, address) in &config.peers {
        if !matches!(node.parse::<u64>(), Ok(1..)) || !is_address(address) {
            let found = format!("`{node} = \"{address}\"`");
            return reject("peers", found, "expected a node ID and `host:port`");
        }
    }
    Ok(())
}

fn is_address(text: &str) -> bool {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let is_host = !host.is_empty()
        && host
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'/');
    is_host && matches!(port.parse::<u16>(), Ok(1..))
}
