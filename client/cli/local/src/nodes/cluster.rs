//! A local cluster: its files and its node processes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_client::{Client, ClientBuilder, TlsFiles};
use candor_ledger::signature::SigningKeys;
use candor_node::api::tokens::token_line;
use candor_node::env::simulated_clock::DEVELOPMENT_ORIGIN;
use tempfile::TempDir;
use tokio::time::Instant;

use super::http;
use super::node::{Hosts, Node, client_environment};
use super::ports::Ports;
use super::process::{POLL_INTERVAL, Process};
use super::random::{fill_random, random_name, write_secret};
use super::setup::{Principal, Setup};
use crate::WAIT_TIMEOUT;

/// A local cluster and its directory. Node IDs start at 1.
///
/// ```text
/// node-1.toml ..   configurations; node-1/ .. data directories, unless placed elsewhere
/// logs/            the nodes' logs; node-1.pid .. their process IDs while they run
/// log.key          the secret log keys, as installed on every node
/// tokens           hashes; operator.token, service-a.token .. the tokens themselves
/// policy           the trust policy for clients and auditors (after initialization)
/// client.toml      CLI and SDK configuration for `service-a` (after initialization)
/// ```
///
/// Dropping it kills every node and deletes the directory if it is temporary. During a panic, it
/// prints the tail of each node's log and keeps the directory.
pub struct Cluster {
    // Fields are dropped in this order, so no process writes to a directory that is being deleted.
    processes: BTreeMap<u64, Process<Node>>,
    /// The number of nodes created so far.
    created: u64,
    program: PathBuf,
    hosts: Arc<dyn Hosts>,
    ports: Ports,
    principals: Vec<Principal>,
    /// The TOML that all nodes' configurations share.
    sections: String,
    pub(crate) keys: SigningKeys,
    /// The trust policy; empty until the cluster is initialized.
    pub(crate) policy: String,
    /// The CA that clients verify the nodes with, if TLS is enabled.
    tls: Option<TlsFiles>,
    has_access_trail: bool,
    /// The rules version of the genesis.
    pub(crate) rules: u32,
    /// The parent of the nodes' data directories.
    folders_in: PathBuf,
    root: PathBuf,
    temporary: Option<TempDir>,
}

impl Setup {
    /// Creates, starts and initializes the cluster, and waits until every node has its first
    /// checkpoint.
    ///
    /// # Errors
    /// Reports the step that failed, with the log of a node that did not start.
    pub async fn bootstrap(self) -> anyhow::Result<Cluster> {
        let mut cluster = self.create()?;
        cluster.start_all().await?;
        cluster.bootstrap().await?;
        Ok(cluster)
    }

    /// Writes all files without starting any node.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn create(self) -> anyhow::Result<Cluster> {
        // Origins must be unique: a client would treat a second cluster with the same one as a
        // fork.
        let origin = format!("{DEVELOPMENT_ORIGIN}{}", random_name());
        let keys = SigningKeys::generate(&origin, &mut fill_random)?;
        let nodes = self.nodes;
        let mut cluster = Cluster::empty(self, keys)?;

        let root = &cluster.root;
        fs::create_dir_all(root.join("logs"))
            .with_context(|| format!("cannot create `{}`", root.display()))?;
        write_secret(&root.join("log.key"), &cluster.keys.to_secret_text())?;

        let mut lines = String::new();
        for principal in &cluster.principals {
            lines += &token_line(
                &principal.token,
                &principal.tenant,
                &principal.actor,
                &principal.rights,
            );
            write_secret(&token_file(root, principal), &principal.token)?;
        }
        write_secret(&root.join("tokens"), &lines)?;

        if let Some(files) = &cluster.tls {
            let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
            let certified = rcgen::generate_simple_self_signed(hosts)?;
            fs::write(&files.ca, certified.cert.pem())?;
            write_secret(
                &root.join("tls.key"),
                &certified.signing_key.serialize_pem(),
            )?;
        }

        for _ in 0..nodes {
            cluster.create_node()?;
        }
        Ok(cluster)
    }

    /// Opens a cluster that an earlier run initialized in the same directory, without starting it.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn reopen(mut self) -> anyhow::Result<Cluster> {
        let root = self
            .folder
            .clone()
            .context("cannot reopen a cluster without a directory")?;
        let read = |path: &Path| {
            fs::read_to_string(path).with_context(|| format!("cannot read `{}`", path.display()))
        };

        for principal in &mut self.principals {
            read(&token_file(&root, principal))?
                .trim()
                .clone_into(&mut principal.token);
        }

        let keys = SigningKeys::parse_secret_text(&read(&root.join("log.key"))?)?;
        let nodes = self.nodes;
        let mut cluster = Cluster::empty(self, keys)?;
        cluster.policy = read(&root.join("policy"))?;
        for _ in 0..nodes {
            cluster.allocate_node()?;
        }
        Ok(cluster)
    }
}

impl Cluster {
    /// Creates a cluster that has no nodes yet.
    fn empty(setup: Setup, keys: SigningKeys) -> anyhow::Result<Self> {
        let sections = setup.toml();
        let (root, temporary) = if let Some(folder) = setup.folder {
            (folder, None)
        } else {
            let parent = setup.temp_parent.unwrap_or_else(std::env::temp_dir);
            let directory = tempfile::Builder::new()
                .prefix("candor-")
                .tempdir_in(parent)?;
            (directory.path().to_owned(), Some(directory))
        };

        Ok(Self {
            processes: BTreeMap::new(),
            created: 0,
            sections,
            program: setup.program,
            hosts: setup.hosts,
            ports: match setup.base_port {
                Some(base) => Ports::After(base),
                None => Ports::Claimed(Vec::new()),
            },
            principals: setup.principals,
            keys,
            policy: String::new(),
            tls: setup.has_tls.then(|| TlsFiles {
                ca: root.join("tls.crt"),
                own: None,
            }),
            has_access_trail: setup.has_access_trail,
            rules: setup.rules,
            folders_in: setup.folders_in.unwrap_or_else(|| root.clone()),
            root,
            temporary,
        })
    }

    /// Writes the files for another node and returns its ID. The node is not started or added.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn create_node(&mut self) -> anyhow::Result<u64> {
        let id = self.allocate_node()?;
        self.node(id).write(&self.sections, &self.keys)?;
        Ok(id)
    }

    /// Gives another node its ID, ports and process, without writing any file. Returns the ID.
    fn allocate_node(&mut self) -> anyhow::Result<u64> {
        // IDs are never reused, even after a node is removed.
        let id = self.created + 1;
        let host = self.hosts.address(id)?;
        let [client, peer, http] = self
            .ports
            .allocate(id)?
            .map(|port| format!("{host}:{port}"));
        let node = Node {
            id,
            config: self.root.join(format!("node-{id}.toml")),
            folder: self.folders_in.join(format!("node-{id}")),
            client_address: client,
            peer_address: peer,
            http_address: http,
            program: self.program.clone(),
            hosts: Arc::clone(&self.hosts),
            operator_token: self.principal("operator")?.token.clone(),
            tls: self.tls.clone(),
            has_access_trail: self.has_access_trail,
        };

        self.processes.insert(id, Process::new(node, &self.root));
        self.created = id;
        Ok(id)
    }

    /// Kills a node and stops tracking it. Its files are kept.
    pub fn forget(&mut self, node: u64) {
        self.processes.remove(&node);
    }

    /// Deletes all of a stopped node's data except the log keys, as if its disk had been replaced.
    ///
    /// # Errors
    /// Fails if the node is running, or on an I/O error.
    pub fn wipe(&self, node: u64) -> anyhow::Result<()> {
        ensure!(self.pid(node).is_none(), "node {node} is still running");
        fs::remove_dir_all(self.folder(node))?;
        self.node(node).write_keys(&self.keys)
    }

    /// Returns the IDs of all nodes, running or not.
    pub fn nodes(&self) -> impl Iterator<Item = u64> + use<> {
        let nodes: Vec<u64> = self.processes.keys().copied().collect();
        nodes.into_iter()
    }

    /// Returns the cluster's directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Keeps the cluster's directory when the cluster is dropped, and returns it.
    pub fn keep_folder(&mut self) -> &Path {
        if let Some(temporary) = &mut self.temporary {
            temporary.disable_cleanup(true);
        }
        &self.root
    }

    /// Returns a node's data directory.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn folder(&self, node: u64) -> PathBuf {
        self.node(node).folder.clone()
    }

    /// Returns a node's client address, `host:port`.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn client_address(&self, node: u64) -> &str {
        &self.node(node).client_address
    }

    /// Returns a node's HTTP address, `host:port`.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn http_address(&self, node: u64) -> &str {
        &self.node(node).http_address
    }

    /// Sends a GET to a node's HTTP port and returns the response's headers and body.
    ///
    /// # Errors
    /// Fails if the node is unreachable.
    pub fn http_get(&self, node: u64, path: &str) -> anyhow::Result<String> {
        http::get(self.http_address(node), path, WAIT_TIMEOUT)
    }

    /// Returns a node's complete log, across restarts.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn log_text(&self, node: u64) -> String {
        self.process(node).log_text()
    }

    /// Checks the logs of all current and former nodes for panics. A task can panic without ending
    /// its process.
    ///
    /// # Errors
    /// Reports the log and the line with the panic.
    pub fn check_no_panics(&self) -> anyhow::Result<()> {
        for id in 1..=self.created {
            let log = self.root.join(format!("logs/node-{id}.log"));
            let text = fs::read_to_string(&log).unwrap_or_default();
            let panicked = text.lines().find(|line| line.contains("panicked at"));
            ensure!(panicked.is_none(), "{}: {panicked:?}", log.display());
        }
        Ok(())
    }

    /// Returns the trust policy for clients and auditors.
    pub fn policy(&self) -> &str {
        &self.policy
    }

    /// Looks up a principal by actor name.
    ///
    /// # Errors
    /// If there is none.
    pub fn principal(&self, actor: &str) -> anyhow::Result<&Principal> {
        self.principals
            .iter()
            .find(|principal| principal.actor == actor)
            .with_context(|| format!("no principal has the actor `{actor}`"))
    }

    /// Creates a client for this principal with all nodes as endpoints, in order.
    ///
    /// # Errors
    /// If there is no such principal.
    pub fn client(&self, actor: &str) -> anyhow::Result<Client> {
        Ok(self.client_builder(actor, 1)?.build()?)
    }

    /// Returns a client builder for this principal whose first endpoint is the node `first`.
    ///
    /// # Errors
    /// If there is no such principal.
    pub fn client_builder(&self, actor: &str, first: u64) -> anyhow::Result<ClientBuilder> {
        let principal = self.principal(actor)?;
        let mut builder = Client::builder()
            .tenant(&principal.tenant)
            .token(&principal.token)
            .policy(&self.policy)
            .misbehaviour_dir(&self.root)
            .environment(client_environment(self.tls.as_ref())?);

        let (before_first, from_first): (Vec<_>, Vec<_>) =
            self.nodes().partition(|node| *node < first);
        for node in from_first.into_iter().chain(before_first) {
            builder = builder.endpoint(self.node(node).uri());
        }
        Ok(builder)
    }

    /// Starts a node and waits until it is ready. Returns the time taken.
    ///
    /// # Errors
    /// Fails, with the tail of the node's log, if it exits or is not ready in time.
    pub async fn start(&mut self, node: u64) -> anyhow::Result<Duration> {
        self.start_within(node, WAIT_TIMEOUT).await
    }

    /// Like [`Cluster::start`] with a custom timeout, for nodes that have a large ledger to verify.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub async fn start_within(&mut self, node: u64, timeout: Duration) -> anyhow::Result<Duration> {
        self.process_mut(node).start(timeout).await
    }

    /// Starts a node without waiting for it.
    ///
    /// # Errors
    /// Fails if it is already running or cannot be started.
    pub fn spawn(&mut self, node: u64) -> anyhow::Result<()> {
        self.process_mut(node).spawn()
    }

    /// Sets the program that a node runs from its next start on.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn replace_program(&mut self, node: u64, program: impl Into<PathBuf>) {
        self.process_mut(node).service_mut().program = program.into();
    }

    /// Starts every stopped node and waits until all are ready.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub async fn start_all(&mut self) -> anyhow::Result<()> {
        for process in self.processes.values_mut() {
            if process.pid().is_none() {
                process.spawn()?;
            }
        }

        for process in self.processes.values_mut() {
            process.wait_until_ready(WAIT_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Returns a node's process ID if it is running.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn pid(&self, node: u64) -> Option<u32> {
        self.process(node).pid()
    }

    /// Returns the nodes that were started and have not been seen to exit.
    pub fn running(&self) -> Vec<u64> {
        self.nodes()
            .filter(|node| self.pid(*node).is_some())
            .collect()
    }

    /// Kills a node with SIGKILL, so that no handler runs and nothing in memory is written.
    ///
    /// # Errors
    /// If it is not running.
    pub fn kill(&mut self, node: u64) -> anyhow::Result<()> {
        self.kill_each(&[node])
    }

    /// Sends SIGKILL to all running nodes, then waits for them to exit.
    ///
    /// # Errors
    /// Fails if a process cannot be killed or waited for.
    pub fn kill_all(&mut self) -> anyhow::Result<()> {
        self.kill_each(&self.running())
    }

    fn kill_each(&mut self, nodes: &[u64]) -> anyhow::Result<()> {
        for node in nodes {
            self.process_mut(*node).kill()?;
        }
        for node in nodes {
            self.process_mut(*node).wait()?;
        }
        Ok(())
    }

    /// Stops a node gracefully: it drains requests, transfers leadership and exits.
    ///
    /// # Errors
    /// Fails if it does not exit cleanly.
    pub async fn stop(&mut self, node: u64) -> anyhow::Result<()> {
        self.stop_each(&[node], WAIT_TIMEOUT).await
    }

    /// Stops all running nodes at the same time.
    ///
    /// # Errors
    /// As [`Cluster::stop`].
    pub async fn stop_all(&mut self) -> anyhow::Result<()> {
        self.stop_all_within(WAIT_TIMEOUT).await
    }

    /// Like [`Cluster::stop_all`], but kills the nodes that take longer than `timeout`.
    ///
    /// # Errors
    /// As [`Cluster::stop`], reported after all nodes have exited.
    pub(crate) async fn stop_all_within(&mut self, timeout: Duration) -> anyhow::Result<()> {
        self.stop_each(&self.running(), timeout).await
    }

    async fn stop_each(&mut self, nodes: &[u64], timeout: Duration) -> anyhow::Result<()> {
        for node in nodes {
            self.request_stop(*node)?;
        }

        // A failure does not end the loop, so that no node is left running.
        let deadline = Instant::now() + timeout;
        let mut result = Ok(());
        for node in nodes {
            result = result.and(self.process_mut(*node).wait_for_stop(deadline).await);
        }
        result
    }

    /// Requests a graceful stop without waiting. Poll [`Cluster::exit_status`] for the outcome.
    ///
    /// # Errors
    /// If it is not running.
    pub fn request_stop(&mut self, node: u64) -> anyhow::Result<()> {
        self.process_mut(node).request_stop()
    }

    /// Waits for a node to exit on its own. Returns its exit code and the tail of its log.
    ///
    /// # Errors
    /// Fails if it is still running after the timeout.
    pub async fn wait_for_exit(&mut self, node: u64) -> anyhow::Result<(Option<i32>, String)> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(status) = self.exit_status(node)? {
                return Ok(status);
            }
            ensure!(Instant::now() < deadline, "node {node} is still running");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns a node's exit code and the tail of its log, or `None` while it is running.
    ///
    /// # Errors
    /// If it was not started.
    pub fn exit_status(&mut self, node: u64) -> anyhow::Result<Option<(Option<i32>, String)>> {
        let process = self.process_mut(node);
        let status = process.exit_status()?;
        Ok(status.map(|status| (status.code(), process.log_tail().join("\n"))))
    }

    /// Prints the tail of each node's log and keeps the cluster's directory.
    pub fn keep_for_debugging(&mut self) {
        for (node, process) in &self.processes {
            let tail = process.log_tail().join("\n");
            eprintln!("--- end of node {node}'s log\n{tail}");
        }
        let root = self.keep_folder().display();
        eprintln!("--- the cluster's directory is kept: {root}");
    }

    /// Returns the processes of all nodes, for supervision.
    pub fn processes(&mut self) -> impl Iterator<Item = &mut Process<Node>> {
        self.processes.values_mut()
    }

    pub(crate) fn node(&self, node: u64) -> &Node {
        self.process(node).service()
    }

    fn process(&self, node: u64) -> &Process<Node> {
        self.processes
            .get(&node)
            .unwrap_or_else(|| panic!("there is no node {node}"))
    }

    fn process_mut(&mut self, node: u64) -> &mut Process<Node> {
        self.processes
            .get_mut(&node)
            .unwrap_or_else(|| panic!("there is no node {node}"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.keep_for_debugging();
        }
    }
}

fn token_file(root: &Path, principal: &Principal) -> PathBuf {
    root.join(format!("{}.token", principal.actor))
}
