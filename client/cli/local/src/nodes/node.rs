//! One node: its files, its addresses and its command line.

use std::fmt::Debug;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use candor_admin::files::{NodeAddresses, NodeFile, NodeIdentity, NodeKeys};
use candor_client::{Environment, Operator, TlsFiles};
use candor_ledger::signature::SigningKeys;
use candor_node::cluster::keys::LOG_KEY_PATH;
use candor_node::config::Config;
use candor_storage::file::sync_directory;

use super::process::Service;
use super::random::write_secret;

/// The timeout for one request to a node that may be down.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The hosts that nodes run on, such as the loopback interface or network namespaces.
pub trait Hosts: Debug + Send + Sync {
    /// Returns the address that a node listens on.
    ///
    /// # Errors
    /// Fails if there is no host for this node.
    fn address(&self, node: u64) -> anyhow::Result<String>;

    /// Returns the command that runs `program` on the node's host. The caller adds the arguments.
    ///
    /// # Errors
    /// Fails if the host cannot run the program.
    fn command(&self, node: u64, program: &Path) -> anyhow::Result<Command>;
}

/// Runs all nodes directly on this machine.
#[derive(Debug)]
pub(crate) struct Loopback;

impl Hosts for Loopback {
    fn address(&self, _node: u64) -> anyhow::Result<String> {
        Ok("127.0.0.1".to_owned())
    }

    fn command(&self, _node: u64, program: &Path) -> anyhow::Result<Command> {
        Ok(Command::new(program))
    }
}

/// A node, as a [`Service`] that a process can run.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) id: u64,
    pub(crate) config: PathBuf,
    /// The data directory.
    pub(crate) folder: PathBuf,
    pub(crate) client_address: String,
    pub(crate) peer_address: String,
    pub(crate) http_address: String,
    pub(crate) program: PathBuf,
    pub(crate) hosts: Arc<dyn Hosts>,
    pub(crate) operator_token: String,
    pub(crate) tls: Option<TlsFiles>,
    pub(crate) has_access_trail: bool,
}

impl Node {
    /// Writes the node's configuration and the log keys.
    pub(crate) fn write(&self, sections: &str, keys: &SigningKeys) -> anyhow::Result<()> {
        let id = self.id;
        let config_directory = self.config.parent();
        // Use a relative path, so that the cluster's directory can be moved.
        let folder = config_directory
            .and_then(|config_directory| self.folder.strip_prefix(config_directory).ok());
        let file = NodeFile {
            node: NodeIdentity {
                id,
                folder: folder.unwrap_or(&self.folder).display().to_string(),
            },
            listen: NodeAddresses {
                client: self.client_address.clone(),
                peer: self.peer_address.clone(),
                http: Some(self.http_address.clone()),
            },
            keys: NodeKeys {
                tokens: "tokens".into(),
                ..NodeKeys::default()
            },
            ..NodeFile::default()
        };
        let text = format!("{}\n{sections}", file.to_text());

        Config::parse(&text)
            .with_context(|| format!("invalid configuration for node {id}:\n{text}"))?;
        fs::write(&self.config, text)?;
        self.write_keys(keys)
    }

    /// Creates the data directory with only the log keys in it.
    pub(crate) fn write_keys(&self, keys: &SigningKeys) -> anyhow::Result<()> {
        let key = self.folder.join(LOG_KEY_PATH);
        let key_folder = key
            .parent()
            .context("the key's path has no parent directory")?;
        fs::create_dir_all(key_folder)?;
        fs::set_permissions(key_folder, Permissions::from_mode(0o700))?;
        write_secret(&key, &keys.to_secret_text())?;

        let parent = self
            .folder
            .parent()
            .context("the node's directory has no parent")?;
        for folder in [&self.folder, parent] {
            sync_directory(folder)?;
        }
        Ok(())
    }

    /// Creates an operator client for this node.
    pub(crate) fn operator(&self, timeout: Duration) -> anyhow::Result<Operator> {
        let environment = client_environment(self.tls.as_ref())?;
        let uri = self.uri();
        let token = Some(self.operator_token.as_str());
        Ok(Operator::with_environment(
            environment,
            &uri,
            token,
            timeout,
        )?)
    }

    /// Returns the URI that clients connect to.
    pub(crate) fn uri(&self) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.client_address)
    }
}

/// Builds the client environment for a local cluster.
pub(crate) fn client_environment(tls: Option<&TlsFiles>) -> anyhow::Result<Environment> {
    let environment = Environment::real();
    Ok(match tls {
        Some(files) => environment.with_tls(files.clone())?,
        None => environment,
    })
}

impl Service for Node {
    fn name(&self) -> String {
        format!("node {}", self.id)
    }

    fn command(&self) -> anyhow::Result<Command> {
        let mut command = self.hosts.command(self.id, &self.program)?;
        command
            .args(["ops", "node", "--exit-with-stdin", "--config"])
            .arg(&self.config);
        if !self.has_access_trail {
            // Not in the configuration file, which the last release reads in the test of upgrades.
            command.env("CANDOR_ACCESS_TRAIL", "false");
        }
        Ok(command)
    }

    fn address(&self) -> &str {
        &self.client_address
    }

    async fn answers(&self) -> bool {
        match self.operator(PROBE_TIMEOUT) {
            Ok(operator) => operator.identity().await.is_ok(),
            Err(_) => false,
        }
    }
}
