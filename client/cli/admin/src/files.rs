//! The configuration files that `candor dev`, `candor serve` and `candor ops init` write.
//!
//! A description says only where a process runs and what it connects to. How it behaves is left to
//! the defaults of the program that reads the file, so that no way of setting up has its own.

use candor_client::internal::CONFIG_VERSION;
pub use candor_client::internal::ConfigFile as ClientFile;
use serde::Serialize;

/// A `node.toml`.
#[derive(Default, Serialize)]
pub struct NodeFile {
    pub node: NodeIdentity,
    pub listen: NodeAddresses,
    pub advertise: Option<NodeAddresses>,
    pub tls: Option<Tls>,
    pub keys: NodeKeys,
}

#[derive(Default, Serialize)]
pub struct NodeIdentity {
    pub id: u64,
    pub folder: String,
}

#[derive(Default, Serialize)]
pub struct NodeAddresses {
    pub client: String,
    pub peer: String,
    pub http: Option<String>,
}

#[derive(Default, Serialize)]
pub struct NodeKeys {
    pub tokens: String,
    pub log: Option<String>,
    /// `false` if the log keys are to stay out of the data directory.
    pub copy: Option<bool>,
}

/// A server's certificate. Only a node has CAs.
#[derive(Default, Serialize)]
pub struct Tls {
    pub certificate: String,
    pub key: String,
    pub ca: Option<String>,
    pub client_ca: Option<String>,
}

/// A `gateway.toml`.
#[derive(Default, Serialize)]
pub struct GatewayFile {
    pub listen: Option<String>,
    pub client: Option<String>,
    pub folder: Option<String>,
    pub tls: Option<Tls>,
    pub auth: Option<GatewayAuth>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Route>,
}

#[derive(Serialize)]
pub struct GatewayAuth {
    pub callers: Vec<String>,
}

#[derive(Serialize)]
pub struct Route {
    pub name: String,
    pub upstream: String,
    pub key_file: Option<String>,
}

/// An `anchor.toml`, or the `backup.toml` of a process that only backs up.
#[derive(Default, Serialize)]
pub struct AnchorFile {
    pub client: Option<String>,
    pub state: Option<String>,
    pub listen: Option<String>,
    pub metrics_token_file: Option<String>,
    pub tls: Option<Tls>,
    pub heads: Option<Heads>,
    pub daily: Option<Destination>,
    pub index: Option<Index>,
    pub backup: Option<Destination>,
}

#[derive(Serialize)]
pub struct Heads {
    pub key: String,
    pub interval: String,
    pub witness: Vec<Witness>,
}

#[derive(Serialize)]
pub struct Witness {
    pub name: String,
    pub url: String,
    pub key: String,
    pub checker: bool,
}

/// The place of the daily anchors or of the backup.
#[derive(Serialize)]
pub struct Destination {
    pub to: String,
    pub client: Option<String>,
}

#[derive(Default, Serialize)]
pub struct Index {
    pub listen: String,
    pub host: Option<String>,
    pub ca_file: Option<String>,
    pub certificate_file: Option<String>,
    pub key_file: Option<String>,
}

impl NodeFile {
    pub fn to_text(&self) -> String {
        with_header("# `candor ops config example` explains every key.", self)
    }
}

impl GatewayFile {
    pub fn to_text(&self) -> String {
        let header =
            format!("# `candor gateway example` explains every key.\nversion = {CONFIG_VERSION}");
        with_header(&header, self)
    }
}

impl AnchorFile {
    pub fn to_text(&self) -> String {
        let header = "# `candor ops anchor example` shows how to add witnesses and time stamps.";
        with_header(header, self)
    }
}

impl Tls {
    pub fn new(certificate: &str, key: &str) -> Self {
        Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            ..Self::default()
        }
    }
}

fn with_header(header: &str, file: &impl Serialize) -> String {
    let keys = toml::to_string(file).expect("invariant: a description is a table");
    format!("{header}\n{keys}")
}
