//! One cluster: its files, and its nodes as processes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_client::{Client, ClientBuilder, TlsFiles};
use candor_ledger::signature::SigningKeys;
use candor_node::principal::token_line;
use tempfile::TempDir;
use tokio::time::Instant;

use super::http;
use super::node::{Hosts, Node, around};
use super::ports::Ports;
use super::process::{LOOK_EVERY, Process};
use super::secret::{fill_random, random_name, write_secret};
use super::setup::{Principal, Setup};
use crate::PATIENCE;

/// A cluster in its folder. Nodes are numbered from 1.
///
/// ```text
/// node-1.toml ..   configurations; node-1/ .. the nodes' folders, unless they lie elsewhere
/// logs/            what they say; node-1.pid .. their process ids, while they run
/// log.key          the log's secret keys, as installed in every node's folder
/// tokens           hashes; operator.token, service-a.token .. the tokens themselves
/// policy           the public keys: what clients and auditors need; since the cluster was founded
/// client.toml      for the commands of `candor`, and for the SDK, as `service-a`; since then
/// ```
///
/// Dropping it kills every node and deletes the folder if it is a temporary one; in a test that fails, the
/// ends of the nodes' logs are shown and the folder stays.
pub struct Cluster {
    // Fields are dropped in this order: no process writes into a folder that is being deleted.
    processes: BTreeMap<u64, Process<Node>>,
    /// Nodes made so far.
    made: u64,
    program: PathBuf,
    hosts: Arc<dyn Hosts>,
    ports: Ports,
    principals: Vec<Principal>,
    sections: String,
    pub(crate) keys: SigningKeys,
    /// Trust policy text; empty before founding.
    pub(crate) policy: String,
    /// What clients check the nodes by, where they speak TLS.
    tls: Option<TlsFiles>,
    has_access_trail: bool,
    folders_in: PathBuf,
    root: PathBuf,
    temporary: Option<TempDir>,
}

impl Setup {
    /// Makes the cluster, starts its nodes, founds it and waits until every node has its first checkpoint.
    ///
    /// # Errors
    /// Says which step failed; the nodes' logs are shown.
    pub async fn found(self) -> anyhow::Result<Cluster> {
        let mut cluster = self.make()?;
        cluster.start_all().await?;
        cluster.found().await?;
        Ok(cluster)
    }

    /// Writes all files and starts nothing.
    ///
    /// # Errors
    /// The disk's word.
    pub fn make(self) -> anyhow::Result<Cluster> {
        // Two clusters must not share an origin: a client that knew one would call the other a liar.
        let origin = format!("candor-dev.local/{}", random_name());
        let keys = SigningKeys::generate(&origin, &mut fill_random)?;
        let nodes = self.nodes;
        let mut cluster = Cluster::of(self, keys)?;
        let root = &cluster.root;
        fs::create_dir_all(root.join("logs"))
            .with_context(|| format!("cannot make `{}`", root.display()))?;
        write_secret(&root.join("log.key"), &cluster.keys.to_secret_text())?;
        let mut lines = String::new();
        for one in &cluster.principals {
            lines += &token_line(&one.token, &one.tenant, &one.actor, &one.rights);
            write_secret(&token_file(root, one), &one.token)?;
        }
        write_secret(&root.join("tokens"), &lines)?;
        if let Some(files) = &cluster.tls {
            let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
            let made = rcgen::generate_simple_self_signed(hosts)?;
            fs::write(&files.ca, made.cert.pem())?;
            write_secret(&root.join("tls.key"), &made.signing_key.serialize_pem())?;
        }
        for _ in 0..nodes {
            cluster.make_node()?;
        }
        Ok(cluster)
    }

    /// Takes over what an earlier run has made and founded in the same folder, and starts nothing.
    ///
    /// # Errors
    /// The file that cannot be read.
    pub fn reopen(mut self) -> anyhow::Result<Cluster> {
        let root = self.folder.clone().context("no folder to reopen")?;
        let read = |path: &Path| {
            fs::read_to_string(path).with_context(|| format!("cannot read `{}`", path.display()))
        };
        for one in &mut self.principals {
            read(&token_file(&root, one))?
                .trim()
                .clone_into(&mut one.token);
        }
        let keys = SigningKeys::parse_secret_text(&read(&root.join("log.key"))?)?;
        let nodes = self.nodes;
        let mut cluster = Cluster::of(self, keys)?;
        cluster.policy = read(&root.join("policy"))?;
        for _ in 0..nodes {
            cluster.next_node()?;
        }
        Ok(cluster)
    }
}

impl Cluster {
    /// Without any node.
    fn of(setup: Setup, keys: SigningKeys) -> anyhow::Result<Self> {
        let sections = setup.toml();
        let (root, temporary) = if let Some(folder) = setup.folder {
            (folder, None)
        } else {
            let below = setup.below.unwrap_or_else(std::env::temp_dir);
            let made = tempfile::Builder::new()
                .prefix("candor-")
                .tempdir_in(below)?;
            (made.path().to_owned(), Some(made))
        };
        Ok(Self {
            processes: BTreeMap::new(),
            made: 0,
            sections,
            program: setup.program,
            hosts: setup.hosts,
            ports: setup
                .base_port
                .map_or_else(|| Ports::Claimed(Vec::new()), Ports::After),
            principals: setup.principals,
            keys,
            policy: String::new(),
            tls: setup.is_secured.then(|| TlsFiles {
                ca: root.join("tls.crt"),
                own: None,
            }),
            has_access_trail: setup.has_access_trail,
            folders_in: setup.folders_in.unwrap_or_else(|| root.clone()),
            root,
            temporary,
        })
    }

    /// Writes the files of one more node, which is no member and does not run; returns its number.
    ///
    /// # Errors
    /// The disk's word.
    pub fn make_node(&mut self) -> anyhow::Result<u64> {
        let id = self.next_node()?;
        self.node(id).write(&self.sections, &self.keys)?;
        Ok(id)
    }

    fn next_node(&mut self) -> anyhow::Result<u64> {
        // No number is given twice, whatever became of its node.
        let id = self.made + 1;
        let host = self.hosts.address(id)?;
        let [client, peer, http] = self.ports.of(id)?.map(|port| format!("{host}:{port}"));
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
        self.made = id;
        Ok(id)
    }

    /// A node is of no use any more: its process ends, and nothing here speaks of it again. Its files stay.
    pub fn forget(&mut self, node: u64) {
        self.processes.remove(&node);
    }

    /// Takes all that a node had, but for the log's keys, as after its disk was replaced. It must not run.
    ///
    /// # Errors
    /// The disk's word.
    pub fn wipe(&self, node: u64) -> anyhow::Result<()> {
        ensure!(self.pid(node).is_none(), "node {node} runs");
        fs::remove_dir_all(self.folder(node))?;
        self.node(node).write_keys(&self.keys)
    }

    /// All nodes that were made, running or not.
    pub fn nodes(&self) -> impl Iterator<Item = u64> + use<> {
        let nodes: Vec<u64> = self.processes.keys().copied().collect();
        nodes.into_iter()
    }

    /// The cluster's folder.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Has the cluster's folder stay when the cluster is dropped; returns it.
    pub fn keep_folder(&mut self) -> &Path {
        if let Some(temporary) = &mut self.temporary {
            temporary.disable_cleanup(true);
        }
        &self.root
    }

    /// A node's own folder.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn folder(&self, node: u64) -> PathBuf {
        self.node(node).folder.clone()
    }

    /// Where clients reach a node, `host:port`.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn client_address(&self, node: u64) -> &str {
        &self.node(node).client_address
    }

    /// Where a node serves HTTP, `host:port`.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn http_address(&self, node: u64) -> &str {
        &self.node(node).http_address
    }

    /// What a node's HTTP port answers to a GET, head and body.
    ///
    /// # Errors
    /// When nothing answers.
    pub fn http_get(&self, node: u64, path: &str) -> anyhow::Result<String> {
        Ok(http::get(self.http_address(node), path, PATIENCE)?)
    }

    /// All that a node has logged, over all of its lives.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn log_text(&self, node: u64) -> String {
        self.process(node).log_text()
    }

    /// No node that ever was has panicked: a task of one may, and its process go on.
    ///
    /// # Errors
    /// Names the log, and the line.
    pub fn no_panics(&self) -> anyhow::Result<()> {
        for id in 1..=self.made {
            let log = self.root.join(format!("logs/node-{id}.log"));
            let text = fs::read_to_string(&log).unwrap_or_default();
            let panicked = text.lines().find(|line| line.contains("panicked at"));
            ensure!(panicked.is_none(), "{}: {panicked:?}", log.display());
        }
        Ok(())
    }

    /// The trust policy: what clients and auditors are given.
    pub fn policy(&self) -> &str {
        &self.policy
    }

    /// A principal by its actor.
    ///
    /// # Errors
    /// When there is none.
    pub fn principal(&self, actor: &str) -> anyhow::Result<&Principal> {
        let mut principals = self.principals.iter();
        let found = principals.find(|principal| principal.actor == actor);
        found.with_context(|| format!("no principal has the actor `{actor}`"))
    }

    /// A client of this principal with all nodes as endpoints, in order.
    ///
    /// # Errors
    /// When there is no such principal.
    pub fn client(&self, actor: &str) -> anyhow::Result<Client> {
        Ok(self.client_builder(actor, 1)?.build()?)
    }

    /// Settings of such a client, which asks this node first and the others after it.
    ///
    /// # Errors
    /// When there is no such principal.
    pub fn client_builder(&self, actor: &str, first: u64) -> anyhow::Result<ClientBuilder> {
        let principal = self.principal(actor)?;
        let builder = Client::builder()
            .tenant(&principal.tenant)
            .token(&principal.token)
            .policy(&self.policy)
            .misbehaviour_dir(&self.root)
            .surroundings(around(self.tls.as_ref())?);
        let order = self.nodes().filter(|node| *node >= first);
        let order = order.chain(self.nodes().filter(|node| *node < first));
        Ok(order.fold(builder, |builder, node| {
            builder.endpoint(self.node(node).uri())
        }))
    }

    /// Starts a node and waits until it answers; returns how long that took.
    ///
    /// # Errors
    /// When it ends first, with what it said; or does not answer.
    pub async fn start(&mut self, node: u64) -> anyhow::Result<Duration> {
        self.start_within(node, PATIENCE).await
    }

    /// The same for a node whose ledger takes longer to check than those of tests.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub async fn start_within(
        &mut self,
        node: u64,
        patience: Duration,
    ) -> anyhow::Result<Duration> {
        self.process_mut(node).start(patience).await
    }

    /// Starts a node and waits for nothing.
    ///
    /// # Errors
    /// When it runs already, or cannot be started.
    pub fn spawn(&mut self, node: u64) -> anyhow::Result<()> {
        self.process_mut(node).spawn()
    }

    /// Has a node run another program from its next start on.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn replace_program(&mut self, node: u64, program: impl Into<PathBuf>) {
        self.process_mut(node).service_mut().program = program.into();
    }

    /// Starts every node that does not run, and waits until all answer.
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
            process.answers(PATIENCE).await?;
        }
        Ok(())
    }

    /// The process id of a node, if it runs.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn pid(&self, node: u64) -> Option<u32> {
        self.process(node).pid()
    }

    /// The nodes that were started and have not ended, as far as was looked.
    pub fn running(&self) -> Vec<u64> {
        let running = self.nodes().filter(|node| self.pid(*node).is_some());
        running.collect()
    }

    /// Ends a node with SIGKILL: no handler of it runs, nothing it has in memory is written.
    ///
    /// # Errors
    /// When it does not run.
    pub fn kill(&mut self, node: u64) -> anyhow::Result<()> {
        self.kill_each(&[node])
    }

    /// Ends every running node with SIGKILL, all before the first one is waited for.
    ///
    /// # Errors
    /// The system's word.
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

    /// Has a node drain, hand leadership over and end.
    ///
    /// # Errors
    /// When it ends in another way.
    pub async fn stop(&mut self, node: u64) -> anyhow::Result<()> {
        self.stop_each(&[node], PATIENCE).await
    }

    /// Stops every running node, all at once.
    ///
    /// # Errors
    /// As [`Cluster::stop`].
    pub async fn stop_all(&mut self) -> anyhow::Result<()> {
        self.stop_all_within(PATIENCE).await
    }

    /// The same; what takes longer than this is killed.
    ///
    /// # Errors
    /// As [`Cluster::stop`], after all have ended.
    pub async fn stop_all_within(&mut self, patience: Duration) -> anyhow::Result<()> {
        self.stop_each(&self.running(), patience).await
    }

    async fn stop_each(&mut self, nodes: &[u64], patience: Duration) -> anyhow::Result<()> {
        for node in nodes {
            self.ask_to_stop(*node)?;
        }
        let deadline = Instant::now() + patience;
        let mut all = Ok(());
        for node in nodes {
            all = all.and(self.process_mut(*node).stops(deadline).await);
        }
        all
    }

    /// Asks a node to stop, and does not wait for its end: [`Cluster::ended`] tells.
    ///
    /// # Errors
    /// When it does not run.
    pub fn ask_to_stop(&mut self, node: u64) -> anyhow::Result<()> {
        self.process_mut(node).ask_to_stop()
    }

    /// Waits until a node ends by itself; returns its exit code and the end of its log.
    ///
    /// # Errors
    /// When it goes on.
    pub async fn ends(&mut self, node: u64) -> anyhow::Result<(Option<i32>, String)> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(ended) = self.ended(node)? {
                return Ok(ended);
            }
            ensure!(Instant::now() < deadline, "node {node} still runs");
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// The same of a node that may have ended; `None` while it runs.
    ///
    /// # Errors
    /// When it was not started.
    pub fn ended(&mut self, node: u64) -> anyhow::Result<Option<(Option<i32>, String)>> {
        let process = self.process_mut(node);
        let status = process.ended()?;
        Ok(status.map(|status| (status.code(), process.log_end().join("\n"))))
    }

    /// Shows the ends of the nodes' logs and lets the cluster's folder stay, for whoever looks into it.
    pub fn keep(&mut self) {
        for (node, process) in &self.processes {
            let end = process.log_end().join("\n");
            eprintln!("--- end of node {node}'s log\n{end}");
        }
        let root = self.keep_folder().display();
        eprintln!("--- the cluster's folder stays: {root}");
    }

    /// The processes of all nodes, for whoever looks after them.
    pub fn processes(&mut self) -> impl Iterator<Item = &mut Process<Node>> {
        self.processes.values_mut()
    }

    pub(crate) fn node(&self, node: u64) -> &Node {
        self.process(node).service()
    }

    fn process(&self, node: u64) -> &Process<Node> {
        let process = self.processes.get(&node);
        process.unwrap_or_else(|| panic!("there is no node {node}"))
    }

    fn process_mut(&mut self, node: u64) -> &mut Process<Node> {
        let process = self.processes.get_mut(&node);
        process.unwrap_or_else(|| panic!("there is no node {node}"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.keep();
        }
    }
}

fn token_file(root: &Path, principal: &Principal) -> PathBuf {
    root.join(format!("{}.token", principal.actor))
}
