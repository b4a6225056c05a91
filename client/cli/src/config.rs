//! `candor config`: nodes' configuration files.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::bail;
use candor_node::config::EXAMPLE;
use candor_node::process::Settings;
use clap::Subcommand;

use crate::common::output::write_data;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Read a node's configuration and the files it names, and say what is wrong with them.
    Check {
        /// The file; give those of all nodes to find also what two of them must not share.
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Print an example with every key, its default and what it does.
    Example,
}

/// Checks files or prints the example.
pub(crate) fn run(command: &Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Check { files } => {
            let mut lines = Vec::new();
            let mut taken = Taken::default();
            for file in files {
                let settings = Settings::read(file)?;
                settings.check_certificate()?;
                taken.add(file, &settings)?;
                let config = &settings.config;
                lines.push(format!(
                    "ok: node {}, clients on {}",
                    config.node.id, config.listen.client
                ));
            }
            write_data(lines.join("\n").as_bytes(), true)?;
        }
        Command::Example => write_data(EXAMPLE.as_bytes(), false)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// What each node must have for itself, with the file that has it.
#[derive(Default)]
struct Taken<'a> {
    ids: BTreeMap<u64, &'a Path>,
    folders: BTreeMap<PathBuf, &'a Path>,
    /// By the host that the node advertises.
    addresses: BTreeMap<(String, SocketAddr), &'a Path>,
}

impl<'a> Taken<'a> {
    fn add(&mut self, file: &'a Path, settings: &Settings) -> anyhow::Result<()> {
        let (config, name) = (&settings.config, file.display());
        if settings.folder.exists() && !settings.folder.is_dir() {
            let folder = settings.folder.display();
            bail!("`{name}`: `node.folder` is `{folder}`, which is no folder");
        }
        if let Some(other) = self.ids.insert(config.node.id, file) {
            let (id, other) = (config.node.id, other.display());
            bail!("`{name}`: `node.id` is {id}, which `{other}` has already");
        }
        if let Some(other) = self.folders.insert(settings.folder.clone(), file) {
            let (folder, other) = (settings.folder.display(), other.display());
            bail!("`{name}`: `node.folder` is `{folder}`, which `{other}` has already");
        }
        let (_, client) = config.advertised();
        let host = client.rsplit_once(':').map_or("", |(host, _)| host);
        for (key, address) in config.listen.addresses() {
            // The same port of two hosts is no conflict: `0.0.0.0:7401` on each.
            let taken = (host.to_owned(), address);
            let other = self.addresses.insert(taken, file);
            // Port 0 takes any free one.
            if let Some(other) = other.filter(|_| address.port() != 0) {
                let other = other.display();
                bail!("`{name}`: `{key}` is {address}, which `{other}` has already");
            }
        }
        Ok(())
    }
}
