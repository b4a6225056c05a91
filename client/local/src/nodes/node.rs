//! One node: its files, its addresses, and how its program is started.

use std::fmt::Debug;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use candor_client::{Operator, Surroundings, TlsFiles};
use candor_ledger::signature::SigningKeys;
use candor_node::config::Config;
use candor_node::keys::LOG_KEY_PATH;

use super::process::Service;
use super::secret::write_secret;

/// One question to a node that may be down.
pub(crate) const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// What nodes run on.
pub trait Hosts: Debug + Send + Sync {
    /// Where a node listens.
    ///
    /// # Errors
    /// When there is no place for it.
    fn address(&self, node: u64) -> anyhow::Result<String>;

    /// What starts a node's program, to be given its arguments.
    ///
    /// # Errors
    /// What is missing.
    fn command(&self, node: u64, program: &Path) -> anyhow::Result<Command>;
}

/// This machine, as it is.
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

/// A node as a program to run.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) id: u64,
    pub(crate) config: PathBuf,
    /// All that it keeps.
    pub(crate) folder: PathBuf,
    /// Where clients reach it.
    pub(crate) client_address: String,
    /// Where the other nodes reach it.
    pub(crate) peer_address: String,
    /// Where it serves HTTP.
    pub(crate) http_address: String,
    pub(crate) program: PathBuf,
    pub(crate) hosts: Arc<dyn Hosts>,
    pub(crate) operator_token: String,
    pub(crate) tls: Option<TlsFiles>,
    pub(crate) has_access_trail: bool,
}

impl Node {
    /// Writes what it needs to start: its configuration and the log's keys.
    pub(crate) fn write(&self, sections: &str, keys: &SigningKeys) -> anyhow::Result<()> {
        let (id, beside) = (self.id, self.config.parent());
        // A cluster's folder can be moved as a whole.
        let folder = beside.and_then(|beside| self.folder.strip_prefix(beside).ok());
        let text = format!(
            "# Written for a local cluster; `candor config example` shows every key.\n\n\
             [node]\nid = {id}\nfolder = \"{}\"\n\n\
             [listen]\nclient = \"{}\"\npeer = \"{}\"\nhttp = \"{}\"\n\n\
             [keys]\ntokens = \"tokens\"\n\n{sections}",
            folder.unwrap_or(&self.folder).display(),
            self.client_address,
            self.peer_address,
            self.http_address,
        );
        Config::parse(&text).with_context(|| format!("the configuration of node {id}:\n{text}"))?;
        fs::write(&self.config, text)?;
        self.write_keys(keys)
    }

    /// Makes its folder, with nothing but the log's keys.
    pub(crate) fn write_keys(&self, keys: &SigningKeys) -> anyhow::Result<()> {
        let key = self.folder.join(LOG_KEY_PATH);
        let key_folder = key.parent().context("a key lies in a folder")?;
        fs::create_dir_all(key_folder)?;
        fs::set_permissions(key_folder, Permissions::from_mode(0o700))?;
        write_secret(&key, &keys.to_secret_text())?;
        let above = self.folder.parent();
        let above = above.context("a node's folder lies in one")?;
        for folder in [key_folder, &self.folder, above] {
            File::open(folder)?.sync_all()?;
        }
        Ok(())
    }

    /// The node as its operator reaches it.
    pub(crate) fn operator(&self, timeout: Duration) -> anyhow::Result<Operator> {
        let around = around(self.tls.as_ref())?;
        let (uri, token) = (self.uri(), Some(self.operator_token.as_str()));
        Ok(Operator::within(around, &uri, token, timeout)?)
    }

    /// Where clients reach it.
    pub(crate) fn uri(&self) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.client_address)
    }
}

/// What a client of such a cluster needs around it.
pub(crate) fn around(tls: Option<&TlsFiles>) -> anyhow::Result<Surroundings> {
    let around = Surroundings::real();
    Ok(match tls {
        Some(files) => around.with_tls(files.clone())?,
        None => around,
    })
}

impl Service for Node {
    fn name(&self) -> String {
        format!("node {}", self.id)
    }

    fn command(&self) -> anyhow::Result<Command> {
        let mut command = self.hosts.command(self.id, &self.program)?;
        command
            .args(["node", "--exit-with-stdin", "--config"])
            .arg(&self.config);
        if !self.has_access_trail {
            // Not in the configuration file, which earlier releases must be able to read.
            command.env("CANDOR_ACCESS_TRAIL", "false");
        }
        Ok(command)
    }

    fn address(&self) -> &str {
        &self.client_address
    }

    async fn answers(&self) -> bool {
        match self.operator(LOOK_TIMEOUT) {
            Ok(operator) => operator.identity().await.is_ok(),
            Err(_) => false,
        }
    }
}
