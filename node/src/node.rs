//! One node, from an empty folder to a clean stop.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use candor_ledger::ids::NodeId;
use candor_proto::tls::{Tls, TlsError};
use tokio::sync::{mpsc, watch};

use crate::api::grpc::{Api, NewSubjects, TokenFiles};
use crate::api::rates::Rates;
use crate::api::serve::{Listeners, observe, raised, serve};
use crate::api::tokens::Tokens;
use crate::api::trail::Trail;
use crate::cluster::duties::alone::end_alone;
use crate::cluster::duties::clock::watch_clocks;
use crate::cluster::duties::disk::watch_storage;
use crate::cluster::duties::guard::watch_duty;
use crate::cluster::duties::hand_over;
use crate::cluster::duties::removal::watch_removal;
use crate::cluster::duties::retention::Retention;
use crate::cluster::genesis::{GenesisRefused, StoredGenesis, recorded};
use crate::cluster::identity::{Identity, IdentityError};
use crate::cluster::invitation::Invitation;
use crate::cluster::keys::{Keys, KeysError};
use crate::cluster::members::{Cluster, OwnNode, RaftLog};
use crate::cluster::peers::{Introductions, Peers, Route};
use crate::cluster::redo::Redo;
use crate::cluster::restore::NotBegun;
use crate::cluster::snapshot;
use crate::cluster::snapshot::fetch::{Fetcher, known};
use crate::cluster::snapshot::purge::Purger;
use crate::cluster::snapshot::values::ValueFetcher;
use crate::cluster::verifier::Verifier;
use crate::commit::applied::{Applying, Replica};
use crate::commit::apply::{ApplyError, LedgerMachine};
use crate::commit::clock::ClockView;
use crate::commit::clock_step::{Reading, StepGuard};
use crate::commit::consensus::{Consensus, Glass, Health, Settings, StartError};
use crate::commit::markers::{MarkerRequest, Markers};
use crate::commit::offers::Offers;
use crate::commit::proposer::{self, Inputs, Proposer, Readiness};
use crate::commit::sealer::{Sealer, Signer};
use crate::commit::shelf::Shelf;
use crate::config::Config;
use crate::data::fold::Fold;
use crate::data::state::{self, StateError};
use crate::data::storage::Storage;
use crate::data::store::{Ledger, Marker, MarkerWriter, Repairer, StoreError};
use crate::data::wal::{self, Recovered, Wal, WalError};
use crate::env::{Disk, Env, Task};

/// Load balancers and clients see "not ready" this long before connections are refused.
const DRAIN_GRACE: Duration = Duration::from_millis(300);
/// The last summaries of the access trail may delay a stop by this long.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);
/// A task may take this long to end.
const END_WITHIN: Duration = Duration::from_secs(3);

/// Why a node does not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Another process holds the folder, or the disk failed.
    #[error("the node's folder: {0}")]
    Folder(#[source] std::io::Error),
    /// The folder is another node's.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The folder was made of a backup.
    #[error(transparent)]
    NotBegun(NotBegun),
    /// The keys cannot be used.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// The stored genesis cannot be used.
    #[error(transparent)]
    Genesis(#[from] GenesisRefused),
    /// The ledger's files.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The fold of the ledger's files.
    #[error(transparent)]
    State(#[from] StateError),
    /// The Raft log.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// Raft.
    #[error(transparent)]
    Consensus(#[from] StartError),
    /// What recovery found cannot be continued.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// An address cannot be listened on.
    #[error("`{what}` cannot listen on {address}")]
    Listen {
        /// Which of the three.
        what: &'static str,
        /// As configured.
        address: std::net::SocketAddr,
        /// The system's word.
        source: std::io::Error,
    },
    /// The certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Consensus stopped by itself.
    #[error("consensus stopped: {0}")]
    Failed(String),
    /// A majority computes another ledger than this node.
    #[error("a majority of the members computes another ledger than this node; it must be rebuilt")]
    Diverged,
}

/// Runs one node until `stop` resolves or it cannot go on.
///
/// Durable on return: the Raft log, and a marker at the last entry applied.
///
/// # Errors
/// [`NodeError`]; the process should exit with a failure then.
pub async fn run<E: Env>(
    env: E,
    config: Config,
    tokens: Tokens,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), NodeError> {
    run_behind_glass(env, config, tokens, stop, |_| {}).await
}

/// The same, showing its Raft to whoever holds the protocol's invariants against it: a new
/// [`Glass`] at each start.
pub async fn run_behind_glass<E: Env>(
    env: E,
    config: Config,
    tokens: Tokens,
    stop: impl Future<Output = ()> + Send,
    show: impl Fn(Glass) + Send + Sync,
) -> Result<(), NodeError> {
    // One process per folder.
    let _lock = env.disk().lock("lock").map_err(NodeError::Folder)?;
    // A port in use fails the start before it has changed anything. The ports are not held during
    // recovery, so that clients are refused at once and try another node.
    drop(listen(&env, &config).await?);
    let mut stop = std::pin::pin!(stop);
    loop {
        let (env, config, tokens) = (env.clone(), config.clone(), tokens.clone());
        // On the heap: whoever runs a node holds this for as long as it lives.
        match Box::pin(life(env, config, tokens, stop.as_mut(), &show)).await? {
            Ended::Stopped => return Ok(()),
            Ended::Received => tracing::info!("starting again with the snapshot received"),
        }
    }
}

/// Why a life of the node ended in good order.
enum Ended {
    /// It was told to.
    Stopped,
    /// A snapshot is whole: the next start installs it.
    Received,
}

/// One start and what follows it.
///
/// A snapshot is installed by a new start and not under a running node: readers, state, sealer,
/// lanes and Raft each hold a part of the ledger, and a start is where all of them take it up from
/// the disk in one known order, which the crash tests walk through.
async fn life<E: Env>(
    env: E,
    config: Config,
    tokens: Tokens,
    stop: impl Future<Output = ()> + Send,
    show: &(impl Fn(Glass) + Send + Sync),
) -> Result<Ended, NodeError> {
    let route = Route {
        tls: secured(&config)?,
        moved: config.moved_peers(),
    };
    let folder = recover(&env, &config).await?;
    let redo = folder.redo.clone();
    let (clock, clock_seen) = watch::channel(ClockView::unsure());
    let (storage, storage_seen) = watch::channel(Storage::default());
    let (stopping, stopping_seen) = watch::channel(false);
    let readiness = Readiness {
        clock: clock_seen,
        storage: storage_seen,
        stopping: stopping_seen,
    };
    let mut running = join(env, (config, route), folder, readiness, show).await?;
    running.watch(clock, storage, redo);
    let api = running.serve(tokens).await?;
    let ended = running.until_it_ends(stop).await;
    if running.config.access.trail {
        api.flush_trail(api.cluster.env.monotonic() + FLUSH_WITHIN)
            .await;
    }
    drop(api);
    running.drain(&stopping).await;
    ended
}

/// Before anything of the folder is touched: a node that nobody could reach does not start.
///
/// # Errors
/// [`TlsError`] names the file.
pub(crate) fn secured(config: &Config) -> Result<Option<Arc<Tls>>, TlsError> {
    let tls = config.tls.as_ref();
    let tls = tls.map(|tls| {
        let client_ca = tls.client_ca.as_ref().map(Into::into);
        Tls::member_with_client_ca(tls.files(), client_ca, config.hosts())
    });
    Ok(tls.transpose()?.map(Arc::new))
}

/// What a start takes up from the folder.
struct Contents<E: Env> {
    identity: Identity,
    keys: Keys,
    genesis: Option<StoredGenesis>,
    /// Cut to its marker, or grown to a snapshot that was received.
    ledger: Ledger<E::Disk>,
    marker: Marker,
    marker_writer: MarkerWriter<E::Disk>,
    /// Folded from the ledger.
    state: Fold,
    /// The commands after the marker, and perhaps some before it.
    log: (Wal<E::Disk>, Recovered),
    shelf: Shelf,
    invitation: Invitation,
    /// What a restore has left to do.
    redo: Option<Redo>,
}

/// Takes up what the folder holds. After this the folder's identity is durable, and ledger, state
/// and Raft log fit together.
async fn recover<E: Env>(env: &E, config: &Config) -> Result<Contents<E>, NodeError> {
    if let Some(restored) = NotBegun::find(env.disk()).map_err(NodeError::Folder)? {
        return Err(NodeError::NotBegun(restored));
    }
    Identity::check(env, config.node.id)?;
    let keys = Keys::load_with(env, NodeId(config.node.id), config.keys.in_memory.as_ref())?;

    let opened = Ledger::open(env.disk().clone())?;
    let (opened, received) = snapshot::install::grow(env.disk(), opened)?;
    if let Some(why) = opened.slot_lost {
        tracing::error!(%why, "a marker slot is damaged; the other one is used");
    }
    for problem in opened.restored {
        tracing::error!(%problem, "a derived file was damaged and has been made anew");
    }
    let (ledger, marker) = (opened.ledger, opened.marker);
    let genesis = StoredGenesis::load(env, recorded(&ledger.reader()).as_ref())?;
    let (engine, limits) = state::engine_in(env.disk(), &config.state);
    let (state, origin) = state::open(engine.as_ref(), limits, &ledger.reader(), &marker)?;
    let (node, claim) = (NodeId(config.node.id), state.claim());
    tracing::info!(%node, sealed = %marker.sealed, state = %claim, ?origin, "ledger opened");

    let (wal, mut recovered) = Wal::open(env, "raft", wal::Limits::default())?;
    if let Some(torn) = &recovered.torn {
        tracing::info!(?torn, "the unacknowledged end of the raft log was cut off");
    }
    if let Some(manifest) = received {
        let settled = snapshot::install::settle(env, &wal, &mut recovered, &manifest);
        settled.await.map_err(NodeError::Folder)?;
    }
    let shelf = Shelf::load(env.disk(), marker.last_applied, marker.size);
    Ok(Contents {
        shelf: shelf.map_err(NodeError::Folder)?,
        invitation: Invitation::load(env.disk()).map_err(NodeError::Folder)?,
        redo: Redo::load(env.disk()).map_err(NodeError::Folder)?,
        // Last, so that a start that fails above is not counted.
        identity: Identity::start(env, config.node.id)?,
        keys,
        genesis,
        ledger,
        marker,
        marker_writer: opened.markers,
        state: Fold::new(state, engine),
        log: (wal, recovered),
    })
}

/// A node under way.
struct Running<E: Env> {
    config: Config,
    cluster: Arc<Cluster<E>>,
    readiness: Readiness,
    repairer: Repairer<E::Disk>,
    /// Rises when a majority computes another ledger.
    diverged: watch::Receiver<bool>,
    tasks: Vec<Task>,
    /// Ends after all others: it writes the last marker.
    marker_lane: Task,
}

/// Starts Raft with apply as its machine. After this the node follows or leads: commands are
/// proposed, applied, sealed and made durable.
async fn join<E: Env>(
    env: E,
    (config, route): (Config, Route),
    folder: Contents<E>,
    readiness: Readiness,
    show: &(impl Fn(Glass) + Send + Sync),
) -> Result<Running<E>, NodeError> {
    let (wal, recovered) = folder.log;
    let introductions = introduce(&env, folder.identity, folder.genesis.as_ref(), &wal)?;
    let tls = route.tls.clone();
    let peers = Peers::by(env.clone(), Arc::clone(&introductions), route);
    let (genesis, _) = watch::channel(folder.genesis.map(|stored| stored.body));
    let (reader, repairer) = (folder.ledger.reader(), folder.ledger.repairer());
    let (applied, applying) = watch::channel(Applying::default());
    let offers = Offers::default();
    let machine = LedgerMachine::new(
        folder.ledger,
        folder.state.clone(),
        &folder.marker,
        genesis.subscribe(),
        applied,
        offers.clone(),
        folder.shelf.clone(),
    )?;
    let consensus = Consensus::start(
        &env,
        &raft_settings(&config),
        (wal.clone(), &recovered),
        machine,
        peers.clone(),
        Arc::new(folder.shelf.clone()),
    )
    .await?;
    show(consensus.glass(wal.clone()));

    let inputs = Inputs {
        readiness: readiness.clone(),
        leadership: consensus.leadership(),
        applying: applying.clone(),
        damages: reader.damages(),
        genesis: genesis.subscribe(),
    };
    let (proposer, proposing) = start_proposer(&env, &consensus, inputs, &config);
    let mut tasks = vec![proposing];
    let (markers, requests) = mpsc::channel(16);
    let cluster = Arc::new(Cluster {
        own: OwnNode {
            node: NodeId(config.node.id),
            addresses: config.advertised(),
            tls,
            keys: folder.keys,
            genesis,
            introductions,
            invitation: folder.invitation,
        },
        peers,
        consensus,
        log: RaftLog {
            wal,
            shelf: folder.shelf,
            markers,
        },
        proposer,
        ledger: Replica {
            reader,
            state: folder.state,
            applying,
        },
        metrics: Arc::default(),
        step_guard: step_guard(&env, &config),
        is_restoring: folder.redo.is_some().into(),
        env,
    });
    // Whoever is asked first may have news: that this node was removed while it was away.
    cluster.know_addresses();
    let (diverged, diverged_seen) = watch::channel(false);
    tasks.extend(start_sealer(&cluster, &readiness, diverged));
    let marker_lane = start_markers(&cluster, &readiness, offers, requests, folder.marker_writer);
    Ok(Running {
        config,
        cluster,
        readiness,
        repairer,
        diverged: diverged_seen,
        tasks,
        marker_lane,
    })
}

fn introduce<E: Env>(
    env: &E,
    identity: Identity,
    genesis: Option<&StoredGenesis>,
    wal: &Wal<E::Disk>,
) -> Result<Arc<Introductions<E>>, IdentityError> {
    let digest = genesis.map(|stored| stored.digest);
    let introductions = Introductions::new(env.clone(), identity, digest, wal.clone())?;
    if let Some(StoredGenesis { body, digest }) = genesis {
        introductions.bind(&body.cluster_id.to_string(), &body.origin, *digest)?;
    }
    Ok(Arc::new(introductions))
}

fn start_proposer<E: Env>(
    env: &E,
    consensus: &Consensus<LedgerMachine<E>>,
    inputs: Inputs,
    config: &Config,
) -> (Proposer, Task) {
    let (limits, sealing) = (config.limits.clone(), config.sealing.clone());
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

/// `None` on a node that lacks a key.
fn start_sealer<E: Env>(
    cluster: &Arc<Cluster<E>>,
    readiness: &Readiness,
    diverged: watch::Sender<bool>,
) -> Option<Task> {
    let (log, cosigner) = (
        cluster.own.keys.log.as_ref()?,
        cluster.own.keys.cosigner.as_ref()?,
    );
    let sealer = Sealer {
        env: cluster.env.clone(),
        consensus: cluster.consensus.clone(),
        peers: cluster.peers.clone(),
        node: cluster.own.node,
        ledger: cluster.ledger.clone(),
        cosigner: Arc::clone(cosigner),
        signer: Signer::start(&cluster.env, Arc::clone(log)),
        leadership: cluster.consensus.leadership(),
        diverged,
    };
    let sealing = until_raised(readiness.stopping.clone(), sealer.run());
    Some(cluster.env.spawn("sealer", sealing))
}

fn start_markers<E: Env>(
    cluster: &Arc<Cluster<E>>,
    readiness: &Readiness,
    offers: Offers,
    requests: mpsc::Receiver<MarkerRequest>,
    writer: MarkerWriter<E::Disk>,
) -> Task {
    let (own, consensus) = (
        Arc::clone(&cluster.own.introductions),
        cluster.consensus.clone(),
    );
    let markers = Markers {
        env: cluster.env.clone(),
        wal: cluster.log.wal.clone(),
        offers,
        requests,
        writer,
        state: cluster.ledger.state.clone(),
        shelf: cluster.log.shelf.clone(),
        note_peers: Box::new(move || own.note_acknowledged(&consensus.status())),
        stopping: readiness.stopping.clone(),
    };
    cluster.env.lane("marker", move || markers.run())
}

impl<E: Env> Running<E> {
    /// After this the log is purged, what is missing or damaged comes from peers, and a node that
    /// is unfit to lead does not.
    fn watch(
        &mut self,
        clock: watch::Sender<ClockView>,
        storage: watch::Sender<Storage>,
        redo: Option<Redo>,
    ) {
        let (env, config) = (self.cluster.env.clone(), self.config.clone());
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
            roster: known(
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
        let disk = watch_storage(cluster(), config.limits, storage, stopping());
        self.tasks.extend([
            env.lane("purge", move || purger.run()),
            env.spawn("fetcher", until_raised(stopping(), fetcher.run())),
            env.spawn("values", until_raised(stopping(), values.run())),
            env.spawn("clock", watch_clocks(cluster(), clock, stopping())),
            env.spawn("guard", watch_duty(cluster(), stopping())),
            env.spawn("alone", end_alone(cluster(), redo, stopping())),
            env.spawn("removal", watch_removal(cluster(), stopping())),
            env.spawn("verifier", until_raised(stopping(), verifier.run())),
            env.spawn("retention", until_raised(stopping(), retention.run())),
            env.spawn("storage", disk),
        ]);
    }

    /// After this peers, clients and machines that watch are answered.
    async fn serve(&mut self, tokens: Tokens) -> Result<Arc<Api<E>>, NodeError> {
        let env = &self.cluster.env;
        let api = Arc::new(Api {
            cluster: Arc::clone(&self.cluster),
            ledger: self.cluster.ledger.clone(),
            tokens,
            limits: self.config.limits.clone(),
            rates: Rates::default(),
            new_subjects: NewSubjects::default(),
            trail: Trail::default(),
            token_files: TokenFiles::default(),
            readiness: self.readiness.clone(),
            started: env.monotonic(),
        });
        let listeners = listen(env, &self.config).await?;
        self.tasks.extend(serve(&api, listeners));
        let observer = observe(Arc::clone(&self.cluster), self.readiness.stopping.clone());
        self.tasks.push(env.spawn("observer", observer));
        let (keeper, is_on) = (Arc::clone(&api), self.config.access.trail);
        let trail = async move { keeper.keep_trail(is_on).await };
        self.tasks.push(env.spawn("trail", trail));
        let node = self.cluster.own.node;
        tracing::info!(%node, client = %self.config.listen.client, "serving");
        Ok(api)
    }

    /// Waits until the node is told to stop, or for something that only a start repairs.
    async fn until_it_ends(
        &mut self,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<Ended, NodeError> {
        let mut health = self.cluster.consensus.health();
        tokio::select! {
            () = stop => Ok(Ended::Stopped),
            () = self.cluster.log.shelf.ready() => Ok(Ended::Received),
            failed = health.wait_for(|health| !matches!(health, Health::Running)) => {
                Err(NodeError::Failed(failed.map_or_else(|e| e.to_string(), |h| format!("{:?}", *h))))
            }
            Ok(_) = self.diverged.wait_for(|diverged| *diverged) => Err(NodeError::Diverged),
        }
    }

    /// After this another node leads, what was on its way has ended, and a marker stands at the
    /// last entry.
    async fn drain(self, stopping: &watch::Sender<bool>) {
        tracing::info!(node = %self.cluster.own.node, "stopping");
        hand_over(&self.cluster).await;
        stopping.send_replace(true);
        tokio::time::sleep(DRAIN_GRACE).await;
        for task in self.tasks {
            let name = task.name();
            if tokio::time::timeout(END_WITHIN, task.join()).await.is_err() {
                tracing::warn!(name, "a task did not end in time");
            }
        }
        self.cluster.consensus.shutdown().await;
        let _ = tokio::time::timeout(END_WITHIN, self.marker_lane.join()).await;
        // The next start in this process opens it again.
        self.cluster.log.wal.close().await;
    }
}

async fn listen<E: Env>(env: &E, config: &Config) -> Result<Listeners<E::Listener>, NodeError> {
    let on = async |what, address| {
        env.listen(address)
            .await
            .map_err(|source| NodeError::Listen {
                what,
                address,
                source,
            })
    };
    Ok(Listeners {
        peer: on("listen.peer", config.listen.peer).await?,
        client: on("listen.client", config.listen.client).await?,
        http: on("listen.http", config.listen.http).await?,
    })
}

/// Work that may be dropped at any await, and is when the node stops.
async fn until_raised(stopping: watch::Receiver<bool>, work: impl Future<Output = ()>) {
    tokio::select! {
        () = work => {}
        () = raised(stopping) => {}
    }
}
