//! `dev.json`, by which `candor dev` knows its own folder again. All else there is a local cluster's; see
//! [`Cluster`].

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::Config;
use candor_local::{Cluster, Setup};
use serde::{Deserialize, Serialize};

use crate::common::session;

const MARKER: &str = "dev.json";
const FORMAT: &str = "candor.dev.v1";
const NODES: u16 = 3;
const BASE_PORT: u16 = 7_400;
/// Client, peer and http.
const PORTS_PER_NODE: u16 = 3;

/// What the command line asks of the folder.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    pub(crate) nodes: Option<u16>,
    pub(crate) base_port: Option<u16>,
}

/// A local cluster's folder.
#[derive(Debug)]
pub(crate) struct DevFolder {
    /// As given on the command line, so that printed commands look like what was typed.
    root: PathBuf,
    marker: Marker,
}

/// `dev.json`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(deny_unknown_fields)]
struct Marker {
    format: String,
    nodes: u16,
    base_port: u16,
    /// The cluster was founded, and all files are there.
    founded: bool,
}

impl DevFolder {
    /// Reopens the folder, or makes a new one.
    ///
    /// # Errors
    /// Refuses a folder that holds something else, and one made with other numbers.
    pub(crate) fn open(root: &Path, wanted: Wanted, fresh: bool) -> anyhow::Result<Self> {
        let found = read_marker(root)?;
        if found.is_none() && !is_empty(root)? {
            bail!(
                "`{}` holds something that `candor dev` did not make: give another --dir",
                root.display()
            );
        }
        match found {
            // One that was never founded holds nothing to keep.
            Some(marker) if marker.founded && !fresh => reopen(root, marker, wanted),
            Some(_) => {
                fs::remove_dir_all(root)
                    .with_context(|| format!("cannot delete `{}`", root.display()))?;
                Self::make(root, wanted)
            }
            None => Self::make(root, wanted),
        }
    }

    fn make(root: &Path, wanted: Wanted) -> anyhow::Result<Self> {
        let marker = Marker {
            format: FORMAT.to_owned(),
            nodes: wanted.nodes.unwrap_or(NODES),
            base_port: wanted.base_port.unwrap_or(BASE_PORT),
            founded: false,
        };
        let folder = Self {
            root: root.to_owned(),
            marker,
        };
        let last = PORTS_PER_NODE.checked_mul(folder.marker.nodes);
        ensure!(
            last.and_then(|last| folder.marker.base_port.checked_add(last))
                .is_some(),
            "--base-port {} leaves no room for the ports of all nodes",
            folder.marker.base_port
        );
        fs::create_dir_all(root).with_context(|| format!("cannot make `{}`", root.display()))?;
        folder.write_marker()?;
        Ok(folder)
    }

    /// The cluster in it, reopened or new; no node runs yet.
    pub(crate) fn cluster(&self) -> anyhow::Result<Cluster> {
        let program = std::env::current_exe().context("cannot find this program's own file")?;
        let setup = Setup::plain(program)
            .access_trail()
            .folder(&self.root)
            .nodes(self.marker.nodes.into())
            .base_port(self.marker.base_port);
        if self.marker.founded {
            setup.reopen()
        } else {
            setup.make()
        }
    }

    /// The cluster was founded: from now on the folder is reopened as it is.
    pub(crate) fn finish(&mut self) -> anyhow::Result<()> {
        self.marker.founded = true;
        self.write_marker()
    }

    /// Whether the cluster was founded before.
    pub(crate) fn is_founded(&self) -> bool {
        self.marker.founded
    }

    /// The first port of its nodes.
    pub(crate) fn base_port(&self) -> u16 {
        self.marker.base_port
    }

    /// A file or folder in it.
    pub(crate) fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.root.join(name)
    }

    /// Whether the commands of `candor` find it without being told.
    pub(crate) fn is_default(&self) -> bool {
        let found = Path::new(candor_client::DEV_CONFIG).canonicalize();
        let ours = self.path("client.toml").canonicalize();
        matches!((found, ours), (Ok(found), Ok(ours)) if found == ours)
    }

    /// The settings of `service-a`.
    pub(crate) fn client_settings(&self, timeout: Duration) -> anyhow::Result<Config> {
        let mut config = Config::read(&self.path("client.toml"))?;
        config.timeout = Some(timeout);
        Ok(config)
    }

    /// Whole or not at all, so that a marker that is there can be read.
    fn write_marker(&self) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(&self.marker)? + "\n";
        let (path, draft) = (self.path(MARKER), self.path("dev.json.new"));
        fs::write(&draft, text)
            .and_then(|()| fs::rename(&draft, &path))
            .with_context(|| format!("cannot write `{}`", path.display()))
    }
}

fn reopen(root: &Path, marker: Marker, wanted: Wanted) -> anyhow::Result<DevFolder> {
    for (flag, wanted, found) in [
        ("--nodes", wanted.nodes, marker.nodes),
        ("--base-port", wanted.base_port, marker.base_port),
    ] {
        if let Some(wanted) = wanted.filter(|wanted| *wanted != found) {
            bail!(
                "`{}` was made with {flag} {found}, not {wanted}: give another --dir, or --fresh",
                root.display()
            );
        }
    }
    Ok(DevFolder {
        root: root.to_owned(),
        marker,
    })
}

fn read_marker(root: &Path) -> anyhow::Result<Option<Marker>> {
    let path = root.join(MARKER);
    if !path.is_file() {
        return Ok(None);
    }
    let marker: Marker = serde_json::from_str(&session::text_of(&path)?)
        .with_context(|| format!("`{}` is damaged", path.display()))?;
    ensure!(
        marker.format == FORMAT,
        "`{}` has the format `{}`, this program writes `{FORMAT}`",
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

    const ANY: Wanted = Wanted {
        nodes: None,
        base_port: None,
    };

    fn refused(root: &Path, wanted: Wanted, fresh: bool) -> String {
        DevFolder::open(root, wanted, fresh)
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn only_a_folder_of_ours_is_reopened_or_deleted() {
        let outside = tempfile::tempdir().unwrap();
        let root = outside.path().join("dev");
        fs::create_dir(&root).unwrap();
        fs::write(root.join("thesis.txt"), "years of work").unwrap();
        for fresh in [false, true] {
            assert!(refused(&root, ANY, fresh).contains("did not make"));
        }
        assert!(root.join("thesis.txt").is_file());
        fs::remove_file(root.join("thesis.txt")).unwrap();

        let mut folder = DevFolder::open(&root, ANY, false).unwrap();
        folder.cluster().unwrap();
        let first = fs::read(root.join("log.key")).unwrap();
        assert!(!folder.is_founded());
        let again = DevFolder::open(&root, ANY, false).unwrap();
        again.cluster().unwrap();
        let kept = fs::read(root.join("log.key")).unwrap();
        assert_ne!(kept, first, "half-made: made again");

        fs::write(root.join("policy"), "candor-policy v1\n").unwrap();
        folder.finish().unwrap();
        let reopened = DevFolder::open(&root, ANY, false).unwrap();
        assert!(reopened.is_founded());
        let cluster = reopened.cluster().unwrap();
        assert_eq!(cluster.client_address(3), "127.0.0.1:7407");
        assert_eq!(fs::read(root.join("log.key")).unwrap(), kept);
        let five = Wanted {
            nodes: Some(5),
            ..ANY
        };
        assert!(refused(&root, five, false).contains("--nodes 3"));
        let other = Wanted {
            base_port: Some(9_000),
            ..ANY
        };
        assert!(refused(&root, other, false).contains("--base-port 7400"));
        assert!(!DevFolder::open(&root, other, true).unwrap().is_founded());
    }
}
