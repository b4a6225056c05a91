//! The directory of `candor dev`, identified by its `dev.json` marker. All other files in it belong
//! to the local [`Cluster`].

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_admin::files::ClientFile;
use candor_client::{Client, Config, TenantKey};
use candor_node::api::principal::Right;
use candor_services::files::read_text;
use candor_services::secrets::{fill_random, write_secret};
use candor_storage::file;
use serde::{Deserialize, Serialize};

use crate::{Cluster, Setup, provision};

const MARKER: &str = "dev.json";
const FORMAT: &str = "candor.dev.v1";
const NODES: u16 = 3;
const BASE_PORT: u16 = 7_400;
/// The client, peer and HTTP ports.
const PORTS_PER_NODE: u16 = 3;

/// The cluster layout requested on the command line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestedLayout {
    pub(crate) nodes: Option<u16>,
    pub(crate) base_port: Option<u16>,
}

/// A local cluster's directory.
#[derive(Debug)]
pub(crate) struct DevDirectory {
    /// The path as given on the command line, so that printed commands use the same spelling.
    root: PathBuf,
    marker: Marker,
}

/// The contents of `dev.json`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
struct Marker {
    format: String,
    nodes: u16,
    base_port: u16,
    /// Whether the cluster is initialized and all its files exist.
    #[serde(rename = "founded")]
    initialized: bool,
}

impl DevDirectory {
    /// Reopens the directory or creates a new one.
    ///
    /// # Errors
    /// Fails if the directory contains other files, or has a different node count or base port.
    pub(crate) fn open(
        root: &Path,
        requested: RequestedLayout,
        fresh: bool,
    ) -> anyhow::Result<Self> {
        let existing = read_marker(root)?;
        if existing.is_none() && !is_empty(root)? {
            bail!(
                "`{}` contains files that `candor dev` did not create: choose another --dir",
                root.display()
            );
        }

        match existing {
            // A cluster that was never initialized has no data to keep.
            Some(marker) if marker.initialized && !fresh => reopen(root, marker, requested),
            Some(_) => {
                fs::remove_dir_all(root)
                    .with_context(|| format!("cannot delete `{}`", root.display()))?;
                Self::create(root, requested)
            }
            None => Self::create(root, requested),
        }
    }

    fn create(root: &Path, requested: RequestedLayout) -> anyhow::Result<Self> {
        let marker = Marker {
            format: FORMAT.to_owned(),
            nodes: requested.nodes.unwrap_or(NODES),
            base_port: requested.base_port.unwrap_or(BASE_PORT),
            initialized: false,
        };
        let folder = Self {
            root: root.to_owned(),
            marker,
        };

        let last_port = PORTS_PER_NODE
            .checked_mul(folder.marker.nodes)
            .and_then(|count| folder.marker.base_port.checked_add(count));
        ensure!(
            last_port.is_some(),
            "--base-port {} is too high for the ports of all nodes",
            folder.marker.base_port
        );

        fs::create_dir_all(root).with_context(|| format!("cannot create `{}`", root.display()))?;
        folder.write_marker()?;
        Ok(folder)
    }

    /// Reopens or creates the cluster in this directory, without starting any node.
    pub(crate) fn cluster(&self) -> anyhow::Result<Cluster> {
        let program =
            std::env::current_exe().context("cannot find the path of the current executable")?;
        let setup = Setup::plain(program)
            .access_trail()
            .folder(&self.root)
            .nodes(self.marker.nodes.into())
            .base_port(self.marker.base_port);

        if self.marker.initialized {
            setup.reopen()
        } else {
            setup.create()
        }
    }

    /// Gives a new cluster's client configuration a tenant key.
    pub(crate) fn add_tenant_key(&self) -> anyhow::Result<()> {
        let path = self.path("client.toml");
        let mut config = ClientFile::read(&path)?;
        let key = self.path("tenant.key");
        if !key.exists() {
            let secret = TenantKey::generate(&config.tenant, &mut fill_random)?.to_secret_text();
            write_secret(&key, &secret)?;
        }

        config.tenant_key_file = Some("tenant.key".into());
        Ok(file::replace(&path, config.to_text())?)
    }

    /// Registers the tenant key, unless the tenant has a register or the ledger cannot have one.
    pub(crate) async fn register_key(&self) -> anyhow::Result<()> {
        let client = Client::from_config(&self.path("client.toml"))?;
        provision::register_key(&client).await
    }

    /// Adds an actor's token, unless it exists. Call this before the nodes start.
    pub(crate) fn add_token(
        &self,
        tenant: &str,
        actor: &str,
        rights: &[Right],
    ) -> anyhow::Result<()> {
        let file = self.token_path(actor);
        provision::add_token(&self.path("tokens"), &file, tenant, actor, rights)
    }

    /// Returns the path of an actor's token.
    pub(crate) fn token_path(&self, actor: &str) -> PathBuf {
        self.path(format!("{actor}.token"))
    }

    /// Marks the cluster as initialized, so that later runs reopen it.
    pub(crate) fn mark_initialized(&mut self) -> anyhow::Result<()> {
        self.marker.initialized = true;
        self.write_marker()
    }

    /// Returns whether the cluster is initialized.
    pub(crate) fn is_initialized(&self) -> bool {
        self.marker.initialized
    }

    /// Returns the port after which the nodes' ports follow.
    pub(crate) fn base_port(&self) -> u16 {
        self.marker.base_port
    }

    /// Returns the path of a file or subdirectory.
    pub(crate) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.root.join(name)
    }

    /// Returns the client configuration of `service-a`.
    pub(crate) fn client_settings(&self, timeout: Duration) -> anyhow::Result<Config> {
        let mut config = Config::read(&self.path("client.toml"))?;
        config.timeout = Some(timeout);
        Ok(config)
    }

    /// Writes the marker atomically, so that an existing marker is always readable.
    fn write_marker(&self) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(&self.marker)? + "\n";
        let path = self.path(MARKER);
        file::replace(&path, text).with_context(|| format!("cannot write `{}`", path.display()))
    }
}

fn reopen(root: &Path, marker: Marker, requested: RequestedLayout) -> anyhow::Result<DevDirectory> {
    for (flag, requested, existing) in [
        ("--nodes", requested.nodes, marker.nodes),
        ("--base-port", requested.base_port, marker.base_port),
    ] {
        if let Some(requested) = requested
            && requested != existing
        {
            bail!(
                "`{}` was created with {flag} {existing}, not {requested}: choose another --dir, \
                     or pass --fresh",
                root.display()
            );
        }
    }

    Ok(DevDirectory {
        root: root.to_owned(),
        marker,
    })
}

fn read_marker(root: &Path) -> anyhow::Result<Option<Marker>> {
    let path = root.join(MARKER);
    if !path.is_file() {
        return Ok(None);
    }

    let marker: Marker = serde_json::from_str(&read_text(&path)?)
        .with_context(|| format!("`{}` is corrupt", path.display()))?;
    ensure!(
        marker.format == FORMAT,
        "`{}` has format `{}`, but this version uses `{FORMAT}`",
        path.display(),
        marker.format
    );
    Ok(Some(marker))
}

fn is_empty(root: &Path) -> anyhow::Result<bool> {
    match fs::read_dir(root) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error).with_context(|| format!("cannot read `{}`", root.display())),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    const ANY: RequestedLayout = RequestedLayout {
        nodes: None,
        base_port: None,
    };

    fn open_error(root: &Path, requested: RequestedLayout, fresh: bool) -> String {
        DevDirectory::open(root, requested, fresh)
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn only_a_directory_created_by_dev_is_reopened_or_deleted() {
        let outside = tempfile::tempdir().unwrap();
        let root = outside.path().join("dev");
        fs::create_dir(&root).unwrap();
        fs::write(root.join("thesis.txt"), "years of work").unwrap();
        for fresh in [false, true] {
            assert!(open_error(&root, ANY, fresh).contains("did not create"));
        }

        assert!(root.join("thesis.txt").is_file());
        fs::remove_file(root.join("thesis.txt")).unwrap();

        let mut folder = DevDirectory::open(&root, ANY, false).unwrap();
        folder.cluster().unwrap();
        let first = fs::read(root.join("log.key")).unwrap();
        assert!(!folder.is_initialized());
        let again = DevDirectory::open(&root, ANY, false).unwrap();
        again.cluster().unwrap();
        let second = fs::read(root.join("log.key")).unwrap();
        assert_ne!(second, first, "an uninitialized directory is recreated");

        fs::write(root.join("policy"), "candor-policy v1\n").unwrap();
        folder.mark_initialized().unwrap();
        let reopened = DevDirectory::open(&root, ANY, false).unwrap();
        assert!(reopened.is_initialized());
        let cluster = reopened.cluster().unwrap();
        assert_eq!(cluster.client_address(3), "127.0.0.1:7407");
        assert_eq!(fs::read(root.join("log.key")).unwrap(), second);

        let five = RequestedLayout {
            nodes: Some(5),
            ..ANY
        };
        assert!(open_error(&root, five, false).contains("--nodes 3"));

        let other = RequestedLayout {
            base_port: Some(9_000),
            ..ANY
        };
        assert!(open_error(&root, other, false).contains("--base-port 7400"));
        assert!(
            !DevDirectory::open(&root, other, true)
                .unwrap()
                .is_initialized()
        );
    }
}
