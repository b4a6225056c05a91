//! The lifecycle of one node: startup, recovery, serving and shutdown.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use candor_ledger::ids::NodeId;
use candor_proto::tls::{Tls, TlsError};
use tokio::sync::{mpsc, watch};

use crate::api::directory::LocalDirectory;
use crate::api::grpc::{Api, Gateways, NewSubjects, SealWatch, StartCheck, TokenFiles};
use crate::api::rates::RateLimiter;
use crate::api::serve::{Listeners, observe, serve, wait_for_stop};
use crate::api::tokens::Tokens;
use crate::api::trail::Trail;
use crate::api::usage::Usage;
use crate::cluster::archiver::{self, Archiver};
use crate::cluster::compactor;
use crate::cluster::genesis::{GenesisRefused, StoredGenesis, recorded};
use crate::cluster::identity::{Identity, IdentityError};
use crate::cluster::invitation::Invitation;
use crate::cluster::keys::store::{ConfiguredSecrets, KeyStore};
use crate::cluster::keys::{Keys, KeysError};
use crate::cluster::members::{Cluster, OwnNode, RaftLog};
use crate::cluster::monitors::clock::watch_clocks;
use crate::cluster::monitors::disk::watch_storage;
use crate::cluster::monitors::forgetting::Forgetting;
use crate::cluster::monitors::integrity::watch_integrity;
use crate::cluster::monitors::recovery::finish_recovery;
use crate::cluster::monitors::removal::watch_removal;
use crate::cluster::monitors::retention::Retention;
use crate::cluster::monitors::retired_keys::delete_retired_keys;
use crate::cluster::monitors::transfer_leadership;
use crate::cluster::peers::{HandshakeState, Peers, Route};
use crate::cluster::redo::Redo;
use crate::cluster::restore::UnfinishedRestore;
use crate::cluster::snapshot;
use crate::cluster::snapshot::fetch::{Fetcher, roster_provider};
use crate::cluster::snapshot::purge::Purger;
use crate::cluster::snapshot::values::ValueFetcher;
use crate::cluster::verifier::Verifier;
use crate::commit::applied::{ApplyStatus, Replica};
use crate::commit::apply::{ApplyError, LedgerMachine};
use crate::commit::clock::ClockView;
use crate::commit::clock_step::{Reading, StepGuard};
use crate::commit::consensus::{Consensus, Health, Inspector, Settings, StartError};
use crate::commit::marker_queue::MarkerQueue;
use crate::commit::markers::{MarkerRequest, MarkerTask};
use crate::commit::proposer::{self, Inputs, Proposer, Readiness};
use crate::commit::sealer::{Sealer, Signer};
use crate::commit::snapshots::SnapshotRegistry;
use crate::config::Config;
use crate::data::shared_state::SharedState;
use crate::data::state::{self, StateError};
use crate::data::storage::StorageHealth;
use crate::data::store::{Ledger, Marker, MarkerWriter, Repairer, StoreError, make_compact};
use crate::data::wal::{self, Recovered, Wal, WalError};
use crate::env::gate::WriteGate;
use crate::env::{Disk, Env, Task};

/// How long the node reports "not ready" before it refuses connections.
const DRAIN_GRACE: Duration = Duration::from_millis(300);
/// Maximum time that flushing the access trail, or sealing, may delay a shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time to wait for a task to finish.
const TASK_JOIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of requests that may wait for the marker lane.
const MARKER_REQUESTS_MAX: usize = 16;

/// The reason why a node failed to start or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Another process has locked the data directory, or the disk failed.
    #[error("cannot use the data directory: {0}")]
    Folder(#[source] std::io::Error),
    /// The data directory belongs to another node.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory was restored from a backup and is not ready to start.
    #[error(transparent)]
    NotBegun(UnfinishedRestore),
    /// The keys cannot be used.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// The stored genesis cannot be used.
    #[error(transparent)]
    Genesis(#[from] GenesisRefused),
    /// The ledger's files cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The archive's settings cannot be used.
    #[error("cannot use `archive.location`: {0}")]
    Archive(#[source] std::io::Error),
    /// The state cannot be loaded or rebuilt.
    #[error(transparent)]
    State(#[from] StateError),
    /// The Raft log cannot be opened.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// Raft failed to start.
    #[error(transparent)]
    Consensus(#[from] StartError),
    /// Commands cannot be applied to the recovered ledger.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// Binding a listen address failed.
    #[error("`{what}` cannot listen on {address}")]
    Listen {
        /// The configuration key of the listener.
        what: &'static str,
        /// The configured address.
        address: std::net::SocketAddr,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Consensus stopped unexpectedly.
    #[error("consensus stopped: {0}")]
    Failed(String),
    /// This node's ledger differs from the majority's.
    #[error("this node's ledger has diverged from the majority's: replace this node")]
    Diverged,
}

/// Runs one node until `stop` resolves or a fatal error occurs.
///
/// On return, the Raft log and a marker at the last applied entry are durable.
///
/// # Errors
/// [`NodeError`]. The process should then exit with a failure status.
pub async fn run<E: Env>(
    env: E,
    config: Config,
    tokens: Tokens,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), NodeError> {
    run_with_inspector(env, config, tokens, stop, |_| {}).await
}

/// Like [`run`], but calls `inspect` with a new Raft inspector at each start, so that a test can
/// check the protocol's invariants.
pub async fn run_with_inspector<E: Env>(
    env: E,
    config: Config,
    tokens: Tokens,
    stop: impl Future<Output = ()> + Send,
    inspect: impl Fn(Inspector) + Send + Sync,
) -> Result<(), NodeError> {
    let secrets = ConfiguredSecrets::default();
    run_with_secrets(env, config, &secrets, tokens, stop, inspect).await
}

/// Like [`run_with_inspector`], with the secrets that the process read from the configured files.
pub(crate) async fn run_with_secrets<E: Env>(
    env: E,
    config: Config,
    secrets: &ConfiguredSecrets,
    tokens: Tokens,
    stop: impl Future<Output = ()> + Send,
    inspect: impl Fn(Inspector) + Send + Sync,
) -> Result<(), NodeError> {
    // Only one process may use the data directory.
    let _lock = env.disk().lock("lock").map_err(NodeError::Folder)?;
    // Fail on a port that is in use before anything is changed. The ports are released during
    // recovery, so that clients are refused immediately and try another node.
    drop(listen(&env, &config).await?);

    let mut stop = std::pin::pin!(stop);
    loop {
        let run = run_once(
            env.clone(),
            config.clone(),
            secrets,
            tokens.clone(),
            stop.as_mut(),
            &inspect,
        );
        // Boxed, because the caller would otherwise hold this large future inline.
        match Box::pin(run).await? {
            ExitReason::Stopped => return Ok(()),
            ExitReason::SnapshotReceived => {
                tracing::info!("restarting to install the received snapshot");
            }
        }
    }
}

/// The reason why [`run_once`] returned without an error.
enum ExitReason {
    /// A stop was requested.
    Stopped,
    /// A snapshot has been received completely. The next start installs it.
    SnapshotReceived,
}

/// Starts the node once and runs it until it must stop or restart.
///
/// A snapshot is installed by a restart, not in a running node. Readers, state, sealer, lanes and
/// Raft each hold a part of the ledger, and at startup all of them load it from disk in a fixed
/// order that the crash tests cover.
async fn run_once<E: Env>(
    env: E,
    config: Config,
    secrets: &ConfiguredSecrets,
    tokens: Tokens,
    stop: impl Future<Output = ()> + Send,
    inspect: &(impl Fn(Inspector) + Send + Sync),
) -> Result<ExitReason, NodeError> {
    let route = Route {
        tls: load_tls(&config)?,
        moved: config.moved_peers(),
    };
    let data = recover(&env, &config, secrets).await?;
    let redo = data.redo.clone();

    let (clock, clock_rx) = watch::channel(ClockView::unsure());
    let (storage, storage_rx) = watch::channel(StorageHealth::default());
    let (stopping, stopping_rx) = watch::channel(false);
    let readiness = Readiness {
        clock: clock_rx,
        storage: storage_rx,
        stopping: stopping_rx,
    };

    let mut running = start_consensus(env, config, route, data, readiness, inspect).await?;
    running.start_background_tasks(clock, storage, redo);

    let api = running.serve(tokens).await?;
    let exit_reason = running.wait_for_exit(stop).await;
    let gate = api.cluster.env.gate();
    let may_write = gate.is_none_or(WriteGate::is_open);
    if running.config.access.trail && may_write {
        api.flush_trail(api.cluster.env.monotonic() + FLUSH_TIMEOUT)
            .await;
    }

    // The whole cluster may be stopping, and its files are then audited as they are.
    if matches!(exit_reason, Ok(ExitReason::Stopped)) {
        if may_write {
            api.seal_newest(api.cluster.env.monotonic() + FLUSH_TIMEOUT)
                .await;
        }
        if gate.is_some() {
            snapshot::purge::shorten(&api.cluster).await;
        }
    }

    drop(api);
    running.drain(&stopping).await;
    exit_reason
}

/// Loads the TLS certificates. This runs before the data directory is touched, so that a node with
/// unusable certificates does not start.
///
/// # Errors
/// [`TlsError`] names the file.
pub(crate) fn load_tls(config: &Config) -> Result<Option<Arc<Tls>>, TlsError> {
    let Some(section) = &config.tls else {
        return Ok(None);
    };
    let client_ca = section.client_ca.as_ref().map(Into::into);
    let tls = Tls::member_with_client_ca(section.files(), client_ca, config.hosts())?;
    Ok(Some(Arc::new(tls)))
}

/// Everything that a start loads from the data directory.
struct RecoveredData<E: Env> {
    introductions: Arc<HandshakeState<E>>,
    keys: Keys,
    genesis: Option<StoredGenesis>,
    /// The ledger, truncated to its marker or extended to a received snapshot.
    ledger: Ledger<E::Disk>,
    marker: Marker,
    marker_writer: MarkerWriter<E::Disk>,
    /// The state derived from the ledger.
    state: SharedState,
    /// The commands after the marker, and possibly some before it.
    log: (Wal<E::Disk>, Recovered),
    shelf: SnapshotRegistry,
    invitation: Invitation,
    /// The remaining steps of a restore.
    redo: Option<Redo>,
}

/// Loads the data directory. Afterwards the node's identity is durable, and ledger, state and Raft
/// log are consistent with each other.
async fn recover<E: Env>(
    env: &E,
    config: &Config,
    secrets: &ConfiguredSecrets,
) -> Result<RecoveredData<E>, NodeError> {
    if let Some(restored) = UnfinishedRestore::find(env.disk()).map_err(NodeError::Folder)? {
        return Err(NodeError::NotBegun(restored));
    }

    Identity::check(env, config.node.id)?;
    let node = NodeId(config.node.id);
    let in_memory = config.keys.in_memory.as_ref();
    let (keys, key_store) = Keys::load_all(env, node, in_memory, secrets)?;

    make_compact(env.disk())?;
    let opened = Ledger::open(env.disk().clone())?;
    // The expiries of a snapshot can have entries in the archive. A rejected one reopens the ledger.
    archiver::attach(env, &config.archive, &opened.ledger.reader()).map_err(NodeError::Archive)?;
    let (opened, received) = snapshot::install::apply_staged(env.disk(), opened)?;
    if let Some(why) = opened.slot_lost {
        tracing::error!(%why, "a marker slot is damaged; using the other one");
    }
    for problem in opened.restored {
        tracing::error!(%problem, "a derived file was damaged and has been rebuilt");
    }

    let ledger = opened.ledger;
    let marker = opened.marker;
    ledger.limit_pending_values(config.values.index_pending_max);
    archiver::attach(env, &config.archive, &ledger.reader()).map_err(NodeError::Archive)?;
    let genesis = StoredGenesis::load(env, recorded(&ledger.reader()).as_ref())?;

    let (engine, limits) = state::engine_in(env.disk(), &config.state);
    let (state, origin) = state::open(engine.as_ref(), limits, &ledger.reader(), &marker)?;
    let claim = state.claim();
    tracing::info!(%node, sealed = %marker.sealed, state = %claim, ?origin, "ledger opened");

    let applied = marker.last_applied.map(|at| at.index);
    let mut log_limits = wal::Limits::default();
    if env.gate().is_some() {
        // Only whole segments are purged.
        log_limits.segment_bytes = log_limits.segment_bytes.min(config.raft.purge_bytes);
    }
    let (wal, mut recovered) = Wal::open_after(env, "raft", log_limits, applied)?;
    if let Some(torn) = &recovered.torn {
        tracing::info!(?torn, "truncated the unacknowledged tail of the Raft log");
    }
    if let Some(manifest) = received {
        snapshot::install::finish(env, &wal, &mut recovered, &manifest)
            .await
            .map_err(NodeError::Folder)?;
    }

    let shelf = SnapshotRegistry::load(env.disk(), marker.last_applied, marker.size)
        .map_err(NodeError::Folder)?;
    let invitation = Invitation::load(env.disk()).map_err(NodeError::Folder)?;
    let redo = Redo::load(env.disk()).map_err(NodeError::Folder)?;

    // This comes last, so that a start that fails above is not counted.
    let identity = Identity::start(env, config.node.id)?;
    Ok(RecoveredData {
        introductions: load_handshake_state(env, identity, key_store, genesis.as_ref(), &wal)?,
        shelf,
        invitation,
        redo,
        keys,
        genesis,
        ledger,
        marker,
        marker_writer: opened.markers,
        state: SharedState::new(state, engine),
        log: (wal, recovered),
    })
}

/// A running node.
struct RunningNode<E: Env> {
    config: Config,
    cluster: Arc<Cluster<E>>,
    readiness: Readiness,
    repairer: Repairer<E::Disk>,
    /// Becomes true if this node's ledger differs from the majority's.
    diverged: watch::Receiver<bool>,
    tasks: Vec<Task>,
    /// Stops after all other tasks, because it writes the last marker.
    marker_lane: Task,
}

/// Starts Raft with the ledger as its state machine. Afterwards the node is a follower or the
/// leader, and commands are proposed, applied, sealed and made durable.
async fn start_consensus<E: Env>(
    env: E,
    config: Config,
    route: Route,
    data: RecoveredData<E>,
    readiness: Readiness,
    inspect: &(impl Fn(Inspector) + Send + Sync),
) -> Result<RunningNode<E>, NodeError> {
    let (wal, recovered) = data.log;
    let tls = route.tls.clone();
    let peers = Peers::with_route(env.clone(), Arc::clone(&data.introductions), route);
    let (genesis, _) = watch::channel(data.genesis.map(|stored| stored.body));
    let reader = data.ledger.reader();
    let repairer = data.ledger.repairer();

    let (applied, applying) = watch::channel(ApplyStatus::default());
    let offers = MarkerQueue::default();
    let machine = LedgerMachine::new(
        data.ledger,
        data.state.clone(),
        &data.marker,
        genesis.subscribe(),
        applied,
        offers.clone(),
        data.shelf.clone(),
    )?
    .with_keyring(data.introductions.key_store.ring.clone());
    let consensus = Consensus::start(
        &env,
        &raft_settings(&config),
        (wal.clone(), &recovered),
        machine,
        peers.clone(),
        Arc::new(data.shelf.clone()),
    )
    .await?;
    inspect(consensus.inspector(wal.clone()));

    let inputs = Inputs {
        readiness: readiness.clone(),
        leadership: consensus.leadership(),
        applying: applying.clone(),
        damages: reader.damages(),
        genesis: genesis.subscribe(),
    };
    let (proposer, proposing) = start_proposer(&env, &consensus, inputs, &config);

    let (markers, requests) = mpsc::channel(MARKER_REQUESTS_MAX);
    let cluster = Arc::new(Cluster {
        own: OwnNode {
            node: NodeId(config.node.id),
            addresses: config.advertised(),
            tls,
            keys: data.keys,
            genesis,
            introductions: data.introductions,
            invitation: data.invitation,
        },
        peers,
        consensus,
        log: RaftLog {
            wal,
            shelf: data.shelf,
            markers,
        },
        proposer,
        ledger: Replica {
            reader,
            state: data.state,
            applying,
        },
        metrics: Arc::default(),
        step_guard: step_guard(&env, &config),
        is_restoring: data.redo.is_some().into(),
        env,
    });

    // Let the node contact its peers right away: they may report that it was removed while it was
    // down.
    cluster.refresh_peer_addresses();

    let (diverged, diverged_rx) = watch::channel(false);
    let sealer = start_sealer(&cluster, &readiness, diverged);
    let marker_lane = start_markers(&cluster, &readiness, offers, requests, data.marker_writer);
    Ok(RunningNode {
        config,
        cluster,
        readiness,
        repairer,
        diverged: diverged_rx,
        tasks: [proposing].into_iter().chain(sealer).collect(),
        marker_lane,
    })
}

fn load_handshake_state<E: Env>(
    env: &E,
    identity: Identity,
    key_store: KeyStore,
    genesis: Option<&StoredGenesis>,
    wal: &Wal<E::Disk>,
) -> Result<Arc<HandshakeState<E>>, IdentityError> {
    let digest = genesis.map(|stored| stored.digest);
    let mut state = HandshakeState::new(env.clone(), identity, digest, wal.clone())?;
    state.key_store = Arc::new(key_store);
    if let Some(StoredGenesis { body, digest }) = genesis {
        state.bind(&body.cluster_id.to_string(), &body.origin, *digest)?;
    }
    Ok(Arc::new(state))
}

fn start_proposer<E: Env>(
    env: &E,
    consensus: &Consensus<LedgerMachine<E>>,
    inputs: Inputs,
    config: &Config,
) -> (Proposer, Task) {
    let limits = config.limits.clone();
    let sealing = config.sealing.clone();
    let (proposer, proposing) =
        proposer::proposer(env.clone(), consensus.clone(), inputs, limits, sealing);
    (proposer, env.spawn("proposer", proposing))
}

fn step_guard(env: &impl Env, config: &Config) -> Mutex<StepGuard> {
    let limit = Duration::from_millis(config.limits.clock_step_max_ms);
    Mutex::new(StepGuard::new(Reading::now(env), limit))
}

fn raft_settings(config: &Config) -> Settings {
    Settings {
        heartbeat: Duration::from_millis(config.raft.heartbeat_ms),
        election_min: Duration::from_millis(config.raft.election_min_ms),
        election_max: Duration::from_millis(config.raft.election_max_ms),
        ..Settings::new(config.node.id, "candor")
    }
}

/// Starts the sealer. Returns `None` if the node lacks a signing key.
fn start_sealer<E: Env>(
    cluster: &Arc<Cluster<E>>,
    readiness: &Readiness,
    diverged: watch::Sender<bool>,
) -> Option<Task> {
    let cosigner = cluster.own.keys.cosigner.as_ref()?;
    let sealer = Sealer {
        env: cluster.env.clone(),
        consensus: cluster.consensus.clone(),
        peers: cluster.peers.clone(),
        node: cluster.own.node,
        ledger: cluster.ledger.clone(),
        cosigner: Arc::clone(cosigner),
        signer: Signer::with_keyring(&cluster.env, cluster.own.key_store().ring.clone()),
        leadership: cluster.consensus.leadership(),
        diverged,
    };
    let sealing = run_until_stopped(readiness.stopping.clone(), sealer.run());
    Some(cluster.env.spawn("sealer", sealing))
}

fn start_markers<E: Env>(
    cluster: &Arc<Cluster<E>>,
    readiness: &Readiness,
    offers: MarkerQueue,
    requests: mpsc::Receiver<MarkerRequest>,
    writer: MarkerWriter<E::Disk>,
) -> Task {
    let own = Arc::clone(&cluster.own.introductions);
    let consensus = cluster.consensus.clone();
    let markers = MarkerTask {
        env: cluster.env.clone(),
        wal: cluster.log.wal.clone(),
        offers,
        requests,
        writer,
        state: cluster.ledger.state.clone(),
        shelf: cluster.log.shelf.clone(),
        note_peers: Box::new(move || own.record_acknowledged(&consensus.status())),
        stopping: readiness.stopping.clone(),
    };
    cluster.env.lane("marker", move || markers.run())
}

impl<E: Env> RunningNode<E> {
    /// Starts the background tasks that purge the log, fetch missing or damaged data from peers,
    /// and keep an unhealthy node from leading.
    fn start_background_tasks(
        &mut self,
        clock: watch::Sender<ClockView>,
        storage: watch::Sender<StorageHealth>,
        redo: Option<Redo>,
    ) {
        let env = self.cluster.env.clone();
        let config = self.config.clone();
        let cluster = || Arc::clone(&self.cluster);
        let stopping = || self.readiness.stopping.clone();

        let purger = Purger {
            cluster: cluster(),
            limits: config.raft,
            stopping: stopping(),
        };
        let fetcher = Fetcher {
            env: env.clone(),
            node: self.cluster.own.node.0,
            shelf: self.cluster.log.shelf.clone(),
            reader: self.cluster.ledger.reader.clone(),
            roster: roster_provider(
                self.cluster.own.genesis.subscribe(),
                self.cluster.ledger.clone(),
            ),
            sources: self.cluster.peers.clone(),
        };
        let values = ValueFetcher {
            cluster: cluster(),
            repairer: self.repairer.clone(),
        };
        let verifier = Verifier {
            cluster: cluster(),
            repairer: self.repairer.clone(),
            config: config.verifier,
            values: config.values.clone(),
        };
        let retention = Retention {
            cluster: cluster(),
            repairer: self.repairer.clone(),
            config: config.values,
        };
        let forgetting = Forgetting {
            cluster: cluster(),
            repairer: self.repairer.clone(),
            storage: self.readiness.storage.clone(),
            reserve_bytes: config.limits.disk_reserve_bytes,
        };
        let forgetting = run_until_stopped(stopping(), forgetting.run());
        let disk = watch_storage(cluster(), config.limits, storage, stopping());
        let retired_keys = delete_retired_keys(cluster());
        let compacting = run_until_stopped(stopping(), compactor::run(cluster()));

        self.tasks.extend([
            env.lane("purge", move || purger.run()),
            env.lane("compactor", move || compacting),
            env.spawn("fetcher", run_until_stopped(stopping(), fetcher.run())),
            env.spawn("values", run_until_stopped(stopping(), values.run())),
            env.spawn("clock", watch_clocks(cluster(), clock, stopping())),
            env.spawn("guard", watch_integrity(cluster(), stopping())),
            env.spawn("alone", finish_recovery(cluster(), redo, stopping())),
            env.spawn("removal", watch_removal(cluster(), stopping())),
            env.spawn("verifier", run_until_stopped(stopping(), verifier.run())),
            env.spawn("retention", run_until_stopped(stopping(), retention.run())),
            env.lane("forgetting", move || forgetting),
            env.spawn("storage", disk),
            env.spawn("keys", run_until_stopped(stopping(), retired_keys)),
        ]);
        if config.archive.location.is_some() {
            let archiver = Archiver::new(cluster(), config.archive, self.config.verifier.heal);
            let archiving = run_until_stopped(stopping(), archiver.run());
            self.tasks.push(env.lane("archiver", move || archiving));
        }
    }

    /// Starts the peer, client and HTTP servers.
    async fn serve(&mut self, tokens: Tokens) -> Result<Arc<Api<E>>, NodeError> {
        let env = &self.cluster.env;
        let api = Arc::new(Api {
            cluster: Arc::clone(&self.cluster),
            ledger: self.cluster.ledger.clone(),
            tokens,
            limits: self.config.limits.clone(),
            sealing: self.config.sealing.clone(),
            directory: LocalDirectory::load(env.disk(), &self.cluster.ledger.reader),
            token_history: tokio::sync::Mutex::default(),
            usage: Usage::load(env.disk(), &self.cluster.ledger.reader),
            administration: tokio::sync::Mutex::default(),
            rates: RateLimiter::default(),
            new_subjects: NewSubjects::default(),
            trail: Trail::default(),
            token_files: TokenFiles::default(),
            seal_watch: SealWatch::default(),
            start_check: StartCheck::load(env.disk()),
            backup: crate::api::grpc::BackupWatch::load(env.disk(), env.monotonic()),
            gateways: Gateways::default(),
            rounds: watch::Sender::default(),
            readiness: self.readiness.clone(),
            started: env.monotonic(),
            archive_after_s: self.config.archive.after_s,
        });
        let listeners = listen(env, &self.config).await?;
        self.tasks.extend(serve(&api, listeners));

        let observer = observe(Arc::clone(&self.cluster), self.readiness.stopping.clone());
        self.tasks.push(env.spawn("observer", observer));

        let trail_api = Arc::clone(&api);
        let is_enabled = self.config.access.trail;
        let trail = async move { trail_api.run_trail(is_enabled).await };
        self.tasks.push(env.spawn("trail", trail));

        let relay_api = Arc::clone(&api);
        let relay = async move { relay_api.relay_wanted_seals().await };
        let relay = run_until_stopped(self.readiness.stopping.clone(), relay);
        self.tasks.push(env.spawn("seal relay", relay));

        let tenants = Arc::clone(&api).follow_tenants();
        self.tasks.push(env.spawn("tenants", tenants));

        let node = self.cluster.own.node;
        tracing::info!(%node, client = %self.config.listen.client, "serving");
        Ok(api)
    }

    /// Waits for a stop request, or for a condition that requires a restart.
    async fn wait_for_exit(
        &mut self,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<ExitReason, NodeError> {
        let mut health = self.cluster.consensus.health();
        tokio::select! {
            () = stop => Ok(ExitReason::Stopped),
            () = self.cluster.log.shelf.ready() => Ok(ExitReason::SnapshotReceived),
            failed = health.wait_for(|health| !matches!(health, Health::Running)) => {
                Err(NodeError::Failed(match failed {
                    Ok(health) => format!("{:?}", *health),
                    Err(error) => error.to_string(),
                }))
            }
            Ok(_) = self.diverged.wait_for(|diverged| *diverged) => Err(NodeError::Diverged),
        }
    }

    /// Transfers leadership, waits for work in flight, and writes a marker at the last entry.
    async fn drain(self, stopping: &watch::Sender<bool>) {
        tracing::info!(node = %self.cluster.own.node, "stopping");
        transfer_leadership(&self.cluster).await;
        stopping.send_replace(true);
        tokio::time::sleep(DRAIN_GRACE).await;

        for task in self.tasks {
            let name = task.name();
            if tokio::time::timeout(TASK_JOIN_TIMEOUT, task.join())
                .await
                .is_err()
            {
                tracing::warn!(name, "a task did not end in time");
            }
        }

        self.cluster.consensus.shutdown().await;
        let _ = tokio::time::timeout(TASK_JOIN_TIMEOUT, self.marker_lane.join()).await;
        // Close the log, because the next start in this process reopens it.
        self.cluster.log.wal.close().await;
    }
}

async fn listen<E: Env>(env: &E, config: &Config) -> Result<Listeners<E::Listener>, NodeError> {
    let bind = async |what, address| {
        env.listen(address)
            .await
            .map_err(|source| NodeError::Listen {
                what,
                address,
                source,
            })
    };
    Ok(Listeners {
        peer: bind("listen.peer", config.listen.peer).await?,
        client: bind("listen.client", config.listen.client).await?,
        http: bind("listen.http", config.listen.http).await?,
    })
}

/// Runs `work`, which must be cancel-safe, until the node stops.
async fn run_until_stopped(stopping: watch::Receiver<bool>, work: impl Future<Output = ()>) {
    tokio::select! {
        // Work that was blocked for long must not go on: the next start may have opened the files.
        biased;
        () = wait_for_stop(stopping) => {}
        () = work => {}
    }
}
