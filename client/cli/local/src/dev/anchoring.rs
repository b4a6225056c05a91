//! Runs `candor ops anchor` and a watcher beside the cluster. In production the watcher belongs to
//! somebody else; here both are on one machine, to show how they work.

use std::convert::Infallible;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;
use candor_admin::files::{AnchorFile, ClientFile, Heads, Index, Witness};
use candor_client::Config;
use candor_ledger::entry::reserved;
use candor_ledger::policy::Policy;
use candor_ledger::signing::HeadKey;
use candor_macros::compiled_once;
use candor_node::api::principal::Right;
use candor_services::files::read_text;
use candor_services::secrets::{fill_random, read_secret, write_secret};

use super::Reporter;
use super::auditor::Auditor;
use super::directory::DevDirectory;
use super::supervisor::supervise;
use crate::{Cluster, Process, Service};

/// The offsets of the watcher's and the index's ports from the cluster's base port.
const WATCHER_PORT_OFFSET: u16 = 70;
const INDEX_PORT_OFFSET: u16 = 71;

/// The cluster's trust policy, which also requires the watcher's cosignature.
pub(super) const WITNESSED_POLICY: &str = "witnessed.policy";
pub(super) const WATCHER_TOKEN: &str = "watcher.token";

/// The anchor's configuration and the watcher's process.
pub(super) struct Anchoring {
    config_file: PathBuf,
    watcher: Process<Watcher>,
}

struct Watcher {
    program: PathBuf,
    root: PathBuf,
    nodes: Vec<String>,
    address: String,
}

/// Adds the tokens of the anchor and the watcher, unless they exist. Call this before the nodes
/// start.
pub(super) fn add_tokens(folder: &DevDirectory) -> anyhow::Result<()> {
    let anchor = [Right::Anchor, Right::AuditAll];
    folder.add_token(reserved::TENANT, "anchor", &anchor)?;
    folder.add_token("outside", "watcher", &[Right::AuditAll])
}

/// Returns the nodes' client ports as the auditor takes them.
pub(super) fn node_urls(cluster: &Cluster) -> Vec<String> {
    let url = |node| format!("grpc://{}", cluster.client_address(node));
    cluster.nodes().map(url).collect()
}

pub(super) fn open_log(folder: &DevDirectory) -> anyhow::Result<File> {
    let log = folder.path("logs/anchor.log");
    let file = File::options().create(true).append(true).open(&log);
    file.with_context(|| format!("cannot write `{}`", log.display()))
}

pub(super) fn index_address(folder: &DevDirectory) -> String {
    address(folder, INDEX_PORT_OFFSET)
}

fn address(folder: &DevDirectory, offset: u16) -> String {
    format!("127.0.0.1:{}", folder.base_port().saturating_add(offset))
}

impl Anchoring {
    /// Writes the keys and configurations that are missing. The cluster must be initialized.
    #[compiled_once]
    pub(super) async fn prepare(
        folder: &DevDirectory,
        cluster: &Cluster,
        auditor: &Auditor,
    ) -> anyhow::Result<Self> {
        let watcher_address = address(folder, WATCHER_PORT_OFFSET);
        let index_address = index_address(folder);

        let config_file = folder.path("anchor.toml");
        if !config_file.exists() {
            let checker = write_witnessed_policy(folder, cluster, auditor).await?;
            write_client_configs(folder, &index_address)?;
            fs::write(
                &config_file,
                anchor_config(&watcher_address, &checker, &index_address),
            )?;
        }

        let watcher = Watcher {
            program: std::env::current_exe()?,
            root: cluster.root().to_owned(),
            nodes: node_urls(cluster),
            address: watcher_address,
        };
        let watcher = Process::new(watcher, cluster.root());
        Ok(Self {
            config_file,
            watcher,
        })
    }

    /// Runs both until the future is dropped. The cluster serves without them, so a failure of the
    /// anchor is only reported, and the watcher is restarted.
    #[compiled_once]
    pub(super) async fn run(mut self, reporter: &dyn Reporter) -> anyhow::Result<Infallible> {
        self.watcher.spawn()?;

        let anchor = async {
            let run_once = false;
            if let Err(failure) = candor_services::anchor::run_file(
                &self.config_file,
                run_once,
                std::future::pending(),
            )
            .await
            {
                reporter.problem(&failure.context("the anchor stopped"));
            }
            std::future::pending().await
        };

        tokio::select! {
            never = anchor => never,
            error = supervise(&mut self.watcher, reporter) => error,
        }
    }

    /// Describes both for the terminal.
    pub(super) fn describe(&self) -> String {
        let Watcher { root, address, .. } = self.watcher.service();
        format!(
            "watcher     replays the ledger and cosigns its heads at http://{address}; audits \
             under {} require that",
            root.join(WITNESSED_POLICY).display()
        )
    }
}

/// Creates the head key and the watcher's keys, and returns the checker's verifier key.
async fn write_witnessed_policy(
    folder: &DevDirectory,
    cluster: &Cluster,
    auditor: &Auditor,
) -> anyhow::Result<String> {
    let policy = Policy::parse(cluster.policy())?;
    let origin = policy
        .keysets()
        .first()
        .context("the policy has no keys")?
        .origin();

    let head_file = folder.path("head.key");
    if !head_file.exists() {
        let key = HeadKey::generate(origin, &mut fill_random)?;
        write_secret(&head_file, &key.to_secret_text())?;
    }
    let head = HeadKey::parse_secret_text(&read_secret(&head_file)?)?;

    let init = [
        "audit",
        "watch",
        "--state",
        "watcher",
        "--init",
        "watcher.local",
    ];
    let run = auditor.run(&init, cluster.root()).await?;
    let checker = run
        .text
        .lines()
        .find_map(|line| line.strip_prefix("checker "))
        .ok_or_else(|| run.unexpected("cannot create the watcher's keys"))?;

    let head = head.verifier_key();
    let lines = format!("head {head}\nchecker watcher {checker}\nwitnessed watcher\n");
    fs::write(
        folder.path(WITNESSED_POLICY),
        policy.with_lines(&lines)?.to_text(),
    )?;
    Ok(checker.to_owned())
}

/// Writes the anchor's client configuration, and tells the other clients where the index is.
fn write_client_configs(folder: &DevDirectory, index: &str) -> anyhow::Result<()> {
    let path = folder.path("client.toml");
    let endpoints = Config::read(&path)?.endpoints;
    let anchor = ClientFile::new(endpoints, reserved::TENANT, "anchor.token");
    fs::write(folder.path("anchor-client.toml"), anchor.to_text())?;

    let text = read_text(&path)?;
    if !text.lines().any(|line| line.starts_with("index ")) {
        let setting = format!("# Serves proofs of completeness.\nindex = \"http://{index}\"\n");
        fs::write(&path, format!("{}\n{setting}", text.trim_end()))?;
    }
    Ok(())
}

fn anchor_config(watcher: &str, checker: &str, index: &str) -> String {
    let file = AnchorFile {
        client: Some("anchor-client.toml".into()),
        state: Some("anchor-state".into()),
        heads: Some(Heads {
            key: "head.key".into(),
            interval: "2s".into(),
            witness: vec![Witness {
                name: "watcher".into(),
                url: format!("http://{watcher}"),
                key: checker.into(),
                checker: true,
            }],
        }),
        index: Some(Index {
            listen: index.into(),
            ..Index::default()
        }),
        ..AnchorFile::default()
    };
    file.to_text()
}

impl Service for Watcher {
    fn name(&self) -> String {
        "watcher".to_owned()
    }

    fn command(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(&self.program);
        command
            .current_dir(&self.root)
            .env_remove("CANDOR_CA_FILE")
            .args(["audit", "watch", "--exit-with-stdin", "--state", "watcher"])
            .args(["--trust", WITNESSED_POLICY, "--token-file", WATCHER_TOKEN])
            .args(["--listen", &self.address, "--interval", "60"])
            .args(&self.nodes);
        Ok(command)
    }

    fn address(&self) -> &str {
        &self.address
    }

    async fn answers(&self) -> bool {
        tokio::net::TcpStream::connect(&self.address).await.is_ok()
    }
}
