//! The client host: it initializes the cluster, runs the workload, observes the nodes and settles
//! them at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::operator::is_settled;
use candor_client::{Client, Environment, Operator};
use candor_jepsen::expiry::{self, Access, Expirer};
use candor_jepsen::harness::bootstrap;
use candor_jepsen::recording::{
    ClientPlan, Clients, Leaders, Membership, Recorder, TIMEOUT, TRY_TIMEOUT, execute_change,
    served_checkpoint,
};
use candor_ledger::entry::ClusterId;
use candor_ledger::signature::KeySet;
use candor_node::api::principal::Right;
use candor_node::api::tokens::token_line;
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{Rng as _, RngExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::calls::CallProxy;
use crate::clock::Clock;
use crate::damage::VerifierStatus;
use crate::host::{address, connect, connect_for_calls};
use crate::streams::stream;
use crate::swarm::Swarm;

/// The client host's number, in the same range as node IDs.
pub(crate) const CLIENTS: u64 = 0;
pub(crate) const NAME: &str = "clients";
/// The ports of every node.
pub(crate) const CLIENT_PORT: u16 = 7401;
pub(crate) const PEER_PORT: u16 = 7402;
pub(crate) const HTTP_PORT: u16 = 7403;

/// The actor of all clients.
pub(crate) const ACTOR: &str = "service-a";
const TENANT: &str = "acme";
const TOKEN: &str = "a token of service-a, which only has to be long";
const OPERATOR_TOKEN: &str = "a token of the operator, which only has to be long";
const EXPIRY_TOKENS: [&str; 2] = [
    "a token of the author of the retention settings, which only has to be long",
    "a token of the officer who confirms them, which only has to be long",
];

/// The pause between two rounds of expiry. Nodes forget some rounds alone, and others together.
const EXPIRY_PAUSE_MS: Range<u64> = 0..4_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which all short-lived results have their expiry entries.
const LAST_EXPIRY: Duration = Duration::from_secs(6);
/// The timeout for all nodes to settle after the last fault.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(1);
/// The timeout for their files to be identical. They differ briefly when an idle ledger seals
/// itself.
const IDENTICAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The state shared between the driver and the client host.
#[derive(Default)]
pub(crate) struct Progress {
    /// Set once the cluster is initialized and the clients are running.
    pub(crate) initialized: AtomicBool,
    /// Set when the clients may stop.
    pub(crate) may_stop: AtomicBool,
    /// The ledger size at which all nodes settled. An idle ledger may seal itself beyond that.
    pub(crate) settled: AtomicUsize,
    /// The result of comparing the settled nodes' files; `None` until they are compared.
    pub(crate) compared: Mutex<Option<Result<(), String>>>,
    /// The number of removals of expired entries.
    pub(crate) expiries: AtomicUsize,
    /// The trust policy's text.
    pub(crate) policy: Mutex<String>,
    pub(crate) membership: Membership,
    pub(crate) observations: Observations,
}

/// The status that the nodes have reported.
#[derive(Default)]
pub(crate) struct Observations {
    pub(crate) leaders: Leaders,
    state: Mutex<ObservedState>,
}

#[derive(Default)]
struct ObservedState {
    /// How often each node's process has exited.
    exit_count: BTreeMap<u64, u64>,
    /// The nodes whose current process has responded.
    serving: BTreeSet<u64>,
    /// The highest term that each node's current process has reported. Across restarts, votes are
    /// checked against the disk instead, since a dying process may report a term that it could not
    /// persist.
    terms: BTreeMap<u64, u64>,
    /// The nodes with corrupted files, with their first and latest verifier status since.
    watched: BTreeMap<u64, Option<(VerifierStatus, VerifierStatus)>>,
    /// The nodes that run under an ID that is no longer theirs.
    impostors: BTreeSet<u64>,
    /// The first invariant violation observed.
    violation: Option<String>,
}

impl Observations {
    /// Records that a node's process has exited.
    pub(crate) fn record_exit(&self, node: u64) {
        let mut state = self.state();
        *state.exit_count.entry(node).or_default() += 1;
        state.serving.remove(&node);
        state.terms.remove(&node);
    }

    /// Marks a node as an impostor under this ID, whose reports are ignored from now on.
    pub(crate) fn mark_impostor(&self, node: u64) {
        let mut state = self.state();
        state.impostors.insert(node);
        state.serving.remove(&node);
    }

    /// Returns the nodes whose current process has responded.
    pub(crate) fn serving(&self) -> Vec<u64> {
        self.state().serving.iter().copied().collect()
    }

    /// Starts tracking the repair of a node whose files were corrupted.
    pub(crate) fn watch(&self, node: u64) {
        self.state().watched.insert(node, None);
    }

    /// Whether a node reports that it has repaired its files. Returns `true` only once.
    pub(crate) fn is_healed(&self, node: u64) -> bool {
        let mut state = self.state();
        let statuses = state.watched.get(&node).copied().flatten();
        let healed = statuses.is_some_and(|(first, last)| last.is_repaired_since(first));
        if healed {
            state.watched.remove(&node);
        }
        healed
    }

    fn is_watched(&self, node: u64) -> bool {
        self.state().watched.contains_key(&node)
    }

    fn record_verifier_status(&self, node: u64, status: VerifierStatus) {
        if let Some(statuses) = self.state().watched.get_mut(&node) {
            let (first, _) = statuses.get_or_insert((status, status));
            *statuses = Some((*first, status));
        }
    }

    /// Returns the first invariant violation observed.
    pub(crate) fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    fn exit_count(&self, node: u64) -> u64 {
        self.state()
            .exit_count
            .get(&node)
            .copied()
            .unwrap_or_default()
    }

    /// Records a node's status response. `exit_count` is its exit count when the request was sent.
    fn record_status(&self, node: u64, exit_count: u64, term: u64, leads: bool) {
        let mut state = self.state();
        if state.impostors.contains(&node) {
            return;
        }

        if state.exit_count.get(&node).copied().unwrap_or_default() == exit_count {
            state.serving.insert(node);
            let known = state.terms.entry(node).or_default();
            let before = *known;
            *known = before.max(term);
            if term < before {
                let violation = format!("node {node} went back from term {before} to term {term}");
                state.violation.get_or_insert(violation);
            }
        }

        if leads {
            self.leaders.saw(term, node);
        }
    }

    fn state(&self) -> MutexGuard<'_, ObservedState> {
        self.state.lock()
    }
}

/// The inputs of the client host.
pub(crate) struct ClientHost {
    pub(crate) swarm: Swarm,
    pub(crate) clock: Clock,
    /// The proxy for the clients' requests, if the run has request-level faults.
    pub(crate) calls: Option<Arc<CallProxy>>,
    pub(crate) keys: KeySet,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) progress: Arc<Progress>,
}

/// Returns the token file for every node.
pub(crate) fn tokens() -> String {
    use Right::{Audit, AuditAll, Operate, Read, Write};
    let mut lines = token_line(TOKEN, TENANT, ACTOR, &[Read, Write, Audit])
        + &token_line(OPERATOR_TOKEN, "ops", "operator", &[Operate, AuditAll]);
    for (token, actor) in EXPIRY_TOKENS.into_iter().zip(expiry::ACTORS) {
        lines += &token_line(token, expiry::TENANT, actor, &expiry::RIGHTS);
    }
    lines
}

impl ClientHost {
    /// Runs from initialization until the nodes have settled, while the driver injects faults.
    ///
    /// # Errors
    /// Fails if the cluster does not make progress while there are no faults.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let nodes: Vec<u64> = (1..=self.swarm.nodes).collect();
        let policy = self
            .initialize(&nodes)
            .await
            .context("cannot initialize the cluster")?;

        let mut pollers = JoinSet::new();
        let membership = &self.progress.membership;
        membership.set_initial_members(&nodes);

        let clients = Clients::start(&self.recorder, self.client_plan(&nodes, &policy)?)?;
        *self.progress.policy.lock() = policy;
        self.progress.initialized.store(true, Ordering::SeqCst);

        let ((), expirer) =
            tokio::try_join!(self.follow_members(&mut pollers), self.expire(&nodes))?;

        clients.finish().await?;
        tokio::time::sleep(LAST_EXPIRY).await;
        let members: Vec<u64> = membership.members().into_iter().collect();
        if let Some(expirer) = expirer {
            for node in &members {
                expirer.wait_until_finished(*node).await?;
            }
        }

        // Stop observing first, so that no recorded checkpoint exceeds the settled size.
        pollers.shutdown().await;
        let settled = self.settle(&members).await?;
        self.progress.settled.store(settled, Ordering::SeqCst);
        self.compare().await
    }

    /// Observes every member and makes the planned changes of members, until the clients may stop.
    async fn follow_members(&self, pollers: &mut JoinSet<()>) -> anyhow::Result<()> {
        let membership = &self.progress.membership;
        let mut polled = BTreeSet::new();
        while !self.progress.may_stop.load(Ordering::SeqCst) || membership.next().is_some() {
            for node in membership.members() {
                if polled.insert(node) {
                    pollers.spawn(self.poller(node)?.run());
                }
            }

            if let Some(change) = membership.next() {
                let operator = |node| self.operator(node, OPERATOR_TIMEOUT);
                if let Err(error) = execute_change(membership, change, operator).await {
                    tracing::info!(order = ?change, problem = %error, "not yet");
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Lets cases and results expire until the clients may stop, if the seed says so.
    async fn expire(&self, nodes: &[u64]) -> anyhow::Result<Option<Expirer>> {
        if !self.swarm.has_expiry {
            return Ok(None);
        }

        let calls = self.calls.clone();
        let clock = self.clock.clone();
        let access = Access {
            nodes: nodes.to_vec(),
            connect: Box::new(move |node| {
                Ok(dial(&Endpoint::from_shared(uri(node))?, calls.clone()))
            }),
            tokens: EXPIRY_TOKENS.map(str::to_owned),
            now: Box::new(move || clock.wall()),
        };

        let mut rng = stream(self.swarm.seed, "expiry pauses");
        let mut expirer = Expirer::start(access).await?;
        loop {
            expirer.write().await?;
            expirer.expire().await?;
            self.progress.expiries.fetch_add(1, Ordering::SeqCst);

            let pause = Duration::from_millis(rng.random_range(EXPIRY_PAUSE_MS));
            tokio::time::sleep(pause).await;
            if self.progress.may_stop.load(Ordering::SeqCst) {
                return Ok(Some(expirer));
            }
        }
    }

    /// Waits until the driver finds all members' ledgers identical.
    async fn compare(&self) -> anyhow::Result<()> {
        let deadline = self.clock.now() + IDENTICAL_TIMEOUT;
        loop {
            match self.progress.compared.lock().take() {
                Some(Ok(())) => return Ok(()),
                Some(Err(difference)) if self.clock.now() > deadline => {
                    bail!("the nodes are settled, but their ledgers differ in {difference}")
                }
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn initialize(&self, nodes: &[u64]) -> anyhow::Result<String> {
        let operators = nodes
            .iter()
            .map(|node| self.operator(*node, OPERATOR_TIMEOUT))
            .collect::<anyhow::Result<Vec<_>>>()?;
        for operator in &operators {
            while operator.identity().await.is_err() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }

        let mut id = [0; 16];
        stream(self.swarm.seed, "cluster id").fill_bytes(&mut id);
        bootstrap(&operators, &self.keys, ClusterId(id)).await?;

        for operator in &operators {
            while operator.status().await?.sealed_size == 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }

        let first = operators
            .first()
            .context("a cluster needs at least one node")?;
        Ok(first.policy().await?)
    }

    /// Waits until all nodes have settled, and returns the ledger size.
    async fn settle(&self, nodes: &[u64]) -> anyhow::Result<usize> {
        let deadline = self.clock.now() + SETTLE_TIMEOUT;
        let mut last_response = String::new();
        while self.clock.now() < deadline {
            for node in nodes {
                match self.operator(*node, OPERATOR_TIMEOUT)?.settle().await {
                    Ok(statuses) if is_settled(&statuses) => {
                        let size = statuses.first().map_or(0, |node| node.ledger_size);
                        return Ok(usize::try_from(size)?);
                    }
                    Ok(statuses) => last_response = format!("{statuses:?}"),
                    // Prefer the leader's response, which says what is missing.
                    Err(error) if last_response.is_empty() => last_response = error.to_string(),
                    Err(_) => {}
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("the nodes did not settle: {last_response}")
    }

    fn client_plan(&self, nodes: &[u64], policy: &str) -> anyhow::Result<ClientPlan> {
        let client = |(number, first): (u64, &u64)| {
            let mut builder = Client::builder()
                .tenant(TENANT)
                .token(TOKEN)
                .policy(policy)
                .environment(
                    self.client_environment(&format!("client {number}"), self.calls.clone()),
                )
                .timeout(TIMEOUT)
                .attempt_timeout(TRY_TIMEOUT)
                .retries_max(1_000_000);

            // The endpoints are rotated, so that each client tries its own node first.
            let from_first = nodes.iter().filter(|node| *node >= first);
            let before_first = nodes.iter().filter(|node| *node < first);
            for node in from_first.chain(before_first) {
                builder = builder.endpoint(uri(*node));
            }
            anyhow::Ok((*first, builder.build()?))
        };

        let assignments = (0..self.swarm.clients).zip(nodes.iter().cycle());
        Ok(ClientPlan {
            tenant: TENANT.to_owned(),
            clients: assignments.map(client).collect::<Result<_, _>>()?,
            pause: self.swarm.pause,
            seed: self.swarm.seed,
        })
    }

    fn operator(&self, node: u64, timeout: Duration) -> anyhow::Result<Operator> {
        let environment = self.client_environment(&format!("operator of {node}"), None);
        Ok(Operator::with_environment(
            environment,
            &uri(node),
            Some(OPERATOR_TOKEN),
            timeout,
        )?)
    }

    fn client_environment(&self, stream_name: &str, calls: Option<Arc<CallProxy>>) -> Environment {
        let clock = self.clock.clone();
        let rng: Mutex<Rng> = Mutex::new(stream(self.swarm.seed, stream_name));
        Environment::real()
            .with_clock(move || clock.wall())
            .with_random(move |bytes| rng.lock().fill_bytes(bytes))
            .with_dial(move |endpoint| dial(endpoint, calls.clone()))
    }

    fn poller(&self, node: u64) -> anyhow::Result<Poller> {
        Ok(Poller {
            node,
            operator: self.operator(node, PROBE_TIMEOUT)?,
            recorder: Arc::clone(&self.recorder),
            progress: Arc::clone(&self.progress),
        })
    }
}

/// The polling task for one node.
struct Poller {
    node: u64,
    operator: Operator,
    recorder: Arc<Recorder>,
    progress: Arc<Progress>,
}

impl Poller {
    async fn run(self) {
        let observations = &self.progress.observations;
        loop {
            let exit_count = observations.exit_count(self.node);
            if let Ok(status) = self.operator.status().await {
                let leads = status.leader_id == Some(self.node);
                observations.record_status(self.node, exit_count, status.term, leads);
                if observations.is_watched(self.node)
                    && let Ok(Ok(metrics)) = timeout(PROBE_TIMEOUT, self.get("/metrics")).await
                {
                    observations
                        .record_verifier_status(self.node, VerifierStatus::read(&metrics, &status));
                }
            }

            if let Ok(Ok(note)) = timeout(PROBE_TIMEOUT, self.fetch_checkpoint()).await {
                self.recorder.saw(self.node, note);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn fetch_checkpoint(&self) -> anyhow::Result<String> {
        served_checkpoint::note_of(&self.get(served_checkpoint::PATH).await?)
    }

    async fn get(&self, path: &str) -> anyhow::Result<String> {
        let mut stream = connect(&address(self.node, HTTP_PORT)).await?;
        stream
            .write_all(served_checkpoint::get_request(path).as_bytes())
            .await?;

        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }
}

fn uri(node: u64) -> String {
    format!("http://{}", address(node, CLIENT_PORT))
}

fn dial(endpoint: &Endpoint, calls: Option<Arc<CallProxy>>) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
        let calls = calls.clone();
        async move {
            let to = uri.authority().map_or("", |authority| authority.as_str());
            let stream = connect_for_calls(to, calls.as_ref()).await?;
            std::io::Result::Ok(TokioIo::new(stream))
        }
    }))
}
