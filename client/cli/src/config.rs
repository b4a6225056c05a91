//! `candor ops config`: validates node configuration files.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::bail;
use candor_node::config::EXAMPLE;
use candor_node::process::Settings;
use clap::Subcommand;
use serde_json::json;

use crate::common::output::{Output, write_data};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Validate a node configuration and the files it refers to.
    Check {
        /// Configuration files. Pass those of all nodes to also detect duplicate IDs, directories
        /// and addresses.
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Print an example configuration that documents every key and its default.
    Example,
}

/// Runs `candor ops config`.
pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::Check { files } => {
            let mut lines = Vec::new();
            let mut nodes = Vec::new();
            let mut unique = UniqueSettings::default();
            for file in files {
                let settings = Settings::read(file)?;
                settings.check_certificate()?;
                require_archive_directory(file, &settings)?;
                unique.add(file, &settings)?;

                let config = &settings.config;
                nodes.push(json!({ "id": config.node.id, "client": config.listen.client }));
                lines.push(format!(
                    "ok: node {}, clients on {}",
                    config.node.id, config.listen.client
                ));
            }
            output.print(json!({ "nodes": nodes }), || lines.join("\n"))?;
        }
        Command::Example => write_data(EXAMPLE.as_bytes())?,
    }
    Ok(ExitCode::SUCCESS)
}

/// A node starts without its archive, which may be mounted later, so only this check refuses it.
fn require_archive_directory(file: &Path, settings: &Settings) -> anyhow::Result<()> {
    match &settings.config.archive.location {
        Some(location) if !location.contains("://") && !Path::new(location).is_dir() => bail!(
            "`{}`: `archive.location` is `{location}`, which is not an existing directory",
            file.display()
        ),
        _ => Ok(()),
    }
}

/// The settings that must be unique per node, each with the file that uses it.
#[derive(Default)]
struct UniqueSettings<'a> {
    ids: BTreeMap<u64, &'a Path>,
    folders: BTreeMap<PathBuf, &'a Path>,
    /// Listen addresses, keyed by the host that the node advertises.
    addresses: BTreeMap<(String, SocketAddr), &'a Path>,
}

impl<'a> UniqueSettings<'a> {
    /// Adds a node's settings, and fails if an earlier file has one of them.
    fn add(&mut self, file: &'a Path, settings: &Settings) -> anyhow::Result<()> {
        let config = &settings.config;
        let name = file.display();
        if settings.folder.exists() && !settings.folder.is_dir() {
            let folder = settings.folder.display();
            bail!("`{name}`: `node.folder` is `{folder}`, which is not a directory");
        }

        if let Some(other) = self.ids.insert(config.node.id, file) {
            let id = config.node.id;
            let other = other.display();
            bail!("`{name}`: `node.id` is {id}, which `{other}` already uses");
        }

        if let Some(other) = self.folders.insert(settings.folder.clone(), file) {
            let folder = settings.folder.display();
            let other = other.display();
            bail!("`{name}`: `node.folder` is `{folder}`, which `{other}` already uses");
        }

        let (_, client) = config.advertised();
        let host = client.rsplit_once(':').map_or("", |(host, _)| host);
        for (key, address) in config.listen.addresses() {
            // Two hosts may use the same address, such as `0.0.0.0:7401`.
            let endpoint = (host.to_owned(), address);
            let other = self.addresses.insert(endpoint, file);
            // Port 0 selects any free port.
            if address.port() != 0
                && let Some(other) = other
            {
                let other = other.display();
                bail!("`{name}`: `{key}` is {address}, which `{other}` already uses");
            }
        }
        Ok(())
    }
}
