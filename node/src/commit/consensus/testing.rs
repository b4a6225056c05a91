//! The consensus test harness: a state machine that records its commands, nodes that can lose
//! power, and links that can be cut in one or both directions.
#![allow(clippy::unwrap_used, reason = "test")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use parking_lot::{Mutex, MutexGuard};

use super::codec::APPEND_BYTES_MAX;
use super::*;
use crate::data::wal::{Limits, Wal};
use crate::env::sim::{Crash, SimDisk, SimEnv};

/// A state machine that records every command in order. [`Cluster::crash`] resets it.
#[derive(Clone, Default)]
pub(super) struct Journal(Arc<Mutex<JournalState>>);

#[derive(Clone, Default)]
pub(super) struct JournalState {
    pub(super) commands: Vec<Bytes>,
    pub(super) applied: Option<LogPos>,
    pub(super) membership: Option<Bytes>,
    /// A command that the state machine fails on.
    pub(super) poison: Option<Bytes>,
}

impl Journal {
    pub(super) fn state(&self) -> MutexGuard<'_, JournalState> {
        self.0.lock()
    }

    pub(super) fn commands(&self) -> Vec<Bytes> {
        self.state().commands.clone()
    }
}

impl Machine for Journal {
    /// The number of commands applied, including this one.
    type Reply = u64;

    fn applied(&self) -> (Option<LogPos>, Option<Bytes>) {
        let state = self.state();
        (state.applied, state.membership.clone())
    }

    async fn apply(&mut self, at: LogPos, payload: Payload) -> Result<u64, MachineError> {
        let mut state = self.state();
        assert!(
            state.applied < Some(at),
            "`{at}` after `{:?}`",
            state.applied
        );

        match payload {
            Payload::Blank => {}
            Payload::Membership(bytes) => state.membership = Some(bytes),
            Payload::Command(bytes) if state.poison.as_ref() == Some(&bytes) => {
                drop(state);
                assert_ne!(bytes, "panic", "injected panic");
                return Err(MachineError {
                    reason: "poisoned".into(),
                });
            }
            Payload::Command(bytes) => state.commands.push(bytes),
        }

        state.applied = Some(at);
        Ok(u64::try_from(state.commands.len()).unwrap())
    }
}

/// Snapshots whose manifest contains all commands applied so far.
#[derive(Clone, Default)]
pub(super) struct TestSnapshots {
    journal: Journal,
    /// Whether a snapshot is available.
    offers: Arc<AtomicBool>,
    received: Arc<Mutex<Option<(LogPos, Bytes)>>>,
}

impl TestSnapshots {
    pub(super) fn offer(&self) {
        self.offers.store(true, Ordering::SeqCst);
    }

    pub(super) fn received(&self) -> Option<(LogPos, Bytes)> {
        self.received.lock().clone()
    }

    /// Decodes a snapshot into the journal state that it covers.
    pub(super) fn decode(at: LogPos, manifest: &Bytes, membership: Option<Bytes>) -> JournalState {
        let lines = manifest.split(|byte| *byte == b'\n');
        let commands = lines.filter(|line| !line.is_empty());
        JournalState {
            commands: commands.map(Bytes::copy_from_slice).collect(),
            applied: Some(at),
            membership,
            poison: None,
        }
    }
}

impl Snapshots for TestSnapshots {
    fn newest(&self) -> Option<Snapshot> {
        if !self.offers.load(Ordering::SeqCst) {
            return None;
        }

        let state = self.journal.state();
        let mut manifest = Vec::new();
        for command in &state.commands {
            manifest.extend_from_slice(command);
            manifest.push(b'\n');
        }

        Some(Snapshot {
            at: state.applied?,
            membership: state.membership.clone()?,
            manifest: manifest.into(),
        })
    }

    fn offered(&self, _: u64, at: LogPos, manifest: Option<Bytes>) -> Receiving {
        let mut received = self.received.lock();
        if let Some(manifest) = manifest {
            *received = Some((at, manifest));
        }
        match &*received {
            Some((received_at, _)) if *received_at >= at => Receiving::Installing,
            _ => Receiving::Unknown,
        }
    }

    fn sent(&self, _: u64, _: LogPos, _: Option<Receiving>) {}
}

/// The in-memory network: calls go directly to the other node's `handle`, unless the link is cut.
#[derive(Clone, Default)]
pub(super) struct Network(Arc<Mutex<NetworkState>>);

#[derive(Default)]
struct NetworkState {
    nodes: BTreeMap<u64, (Consensus<Journal>, Power)>,
    /// The directions in which links are cut.
    cut: BTreeSet<(u64, u64)>,
}

/// Turned off at the moment of a crash, so that other nodes see nothing that the node does
/// afterwards.
#[derive(Clone, Default)]
struct Power(Arc<AtomicBool>);

impl Power {
    fn turn_off(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    fn check(&self) -> Result<(), PeerError> {
        let off = self.0.load(Ordering::SeqCst);
        if off {
            Err(PeerError::Unreachable("no power".into()))
        } else {
            Ok(())
        }
    }
}

impl Network {
    fn links(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock()
    }

    fn check(&self, from: u64, to: u64) -> Result<(), PeerError> {
        let cut = self.links().cut.contains(&(from, to));
        if cut {
            Err(PeerError::Unreachable("cut".into()))
        } else {
            Ok(())
        }
    }
}

#[derive(Clone)]
pub(super) struct TestTransport {
    node: u64,
    power: Power,
    network: Network,
}

impl TestTransport {
    /// Creates a transport that is connected to no other node.
    pub(super) fn isolated(node: u64) -> Self {
        Self {
            node,
            power: Power::default(),
            network: Network::default(),
        }
    }
}

impl PeerTransport for TestTransport {
    async fn call(
        &self,
        to: u64,
        address: &str,
        kind: RaftCall,
        body: Bytes,
        _timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        assert_eq!(address, Cluster::peer(to).address);
        if matches!(kind, RaftCall::Append | RaftCall::Heartbeat) {
            let entries = codec::decode_append::<u64>(body.clone())
                .unwrap()
                .entries
                .len();
            let full = usize::try_from(APPEND_BYTES_MAX).unwrap() + (64 << 10);
            let len_max = if entries > 1 {
                full
            } else {
                PEER_MESSAGE_LEN_MAX
            };
            assert!(body.len() <= len_max);
            assert!(kind == RaftCall::Append || entries == 0);
        }

        let kind = RaftCall::try_from(u8::from(kind)).unwrap();
        self.power.check()?;
        self.network.check(self.node, to)?;

        let target = self.network.links().nodes.get(&to).cloned();
        let (target, power) = target.ok_or(PeerError::Unreachable("down".into()))?;
        let response = target.handle(kind, self.node, body).await;
        let response = response.map_err(|error| PeerError::Refused(error.to_string()))?;

        // The call has taken effect, but its response may be lost.
        power.check()?;
        self.network.check(to, self.node)?;
        Ok(response)
    }
}

/// Nodes in one process, with their disks.
#[derive(Default)]
pub(super) struct Cluster {
    /// Gives nodes started from now on timeouts so long that load cannot trigger an election.
    pub(super) stable: bool,
    network: Network,
    pub(super) disks: BTreeMap<u64, SimDisk>,
    pub(super) wals: BTreeMap<u64, Wal<SimDisk>>,
    pub(super) journals: BTreeMap<u64, Journal>,
    pub(super) snapshots: BTreeMap<u64, TestSnapshots>,
}

impl Cluster {
    /// Starts and initializes three nodes.
    pub(super) async fn initialized() -> Self {
        Self::create(false).await
    }

    /// Like `initialized`, for tests that need no second election.
    pub(super) async fn stable() -> Self {
        Self::create(true).await
    }

    async fn create(stable: bool) -> Self {
        let mut cluster = Self::default();
        cluster.stable = stable;
        for id in 1..=3 {
            cluster.start(id).await;
        }

        let members = (1..=3).map(|id| (id, Self::peer(id))).collect();
        cluster.node(1).initialize(members).await.unwrap();
        cluster
    }

    pub(super) fn peer(id: u64) -> Peer {
        Peer {
            address: format!("node-{id}:7000"),
        }
    }

    pub(super) fn node(&self, id: u64) -> Consensus<Journal> {
        self.network.links().nodes.get(&id).unwrap().0.clone()
    }

    pub(super) fn journal(&self, id: u64) -> &Journal {
        self.journals.get(&id).unwrap()
    }

    pub(super) fn disk(&self, id: u64) -> &SimDisk {
        self.disks.get(&id).unwrap()
    }

    /// Returns the index of the last entry in a node's log, durable or not.
    pub(super) fn last(&self, id: u64) -> Option<u64> {
        self.wals.get(&id).unwrap().last_index()
    }

    /// Starts a node from the contents of its disk.
    pub(super) async fn start(&mut self, id: u64) {
        let disk = self.disks.entry(id).or_default().clone();
        let journal = self.journals.entry(id).or_default().clone();
        let env = SimEnv::new(disk, id);
        let (wal, recovered) = Wal::open(&env, "raft", Limits::default()).unwrap();
        self.wals.insert(id, wal.clone());

        let power = Power::default();
        let transport = TestTransport {
            node: id,
            power: power.clone(),
            network: self.network.clone(),
        };
        let log = (wal, &recovered);
        let snapshots = TestSnapshots {
            journal: journal.clone(),
            ..TestSnapshots::default()
        };
        self.snapshots.insert(id, snapshots.clone());

        let snapshots = Arc::new(snapshots);
        let node = Consensus::start(
            &env,
            &settings(id, self.stable),
            log,
            journal,
            transport,
            snapshots,
        )
        .await
        .unwrap();
        self.network.links().nodes.insert(id, (node, power));
    }

    /// Cuts a node's power. Its memory is lost, and `crash` decides which unsynced writes survive.
    pub(super) async fn crash(&mut self, id: u64, crash: &Crash) {
        let (node, power) = self.network.links().nodes.remove(&id).unwrap();
        power.turn_off();
        let disk = self.disk(id).fork();
        disk.crash(crash);
        self.journals.insert(id, Journal::default());

        // The remains of the old node run on a disk that is never read again.
        self.disks.insert(id, disk).unwrap().release_syncs();
        node.shutdown().await;
        self.wals.remove(&id).unwrap().close().await;
    }

    /// Shuts one node down cleanly, keeping its journal.
    pub(super) async fn stop_one(&mut self, id: u64) {
        let (node, _) = self.network.links().nodes.remove(&id).unwrap();
        node.shutdown().await;
        self.wals.remove(&id).unwrap().close().await;
    }

    /// Shuts every node down cleanly.
    pub(super) async fn stop(&self) {
        let nodes = std::mem::take(&mut self.network.links().nodes);
        for (node, _) in nodes.into_values() {
            node.shutdown().await;
        }
        for wal in self.wals.values() {
            wal.close().await;
        }
    }

    /// Cuts one direction.
    pub(super) fn cut(&self, from: u64, to: u64) {
        self.network.links().cut.insert((from, to));
    }

    pub(super) fn isolate(&self, id: u64) {
        for other in self.disks.keys().filter(|other| **other != id) {
            self.cut(id, *other);
            self.cut(*other, id);
        }
    }

    pub(super) fn heal(&self) {
        self.network.links().cut.clear();
    }

    /// Waits until one of `among` may propose.
    pub(super) async fn leader(&self, among: &[u64]) -> (Consensus<Journal>, u64) {
        until("a leader that may propose", || {
            among
                .iter()
                .find_map(|id| match *self.node(*id).leadership().borrow() {
                    Leadership::Leader {
                        term,
                        since: Some(_),
                    } => Some((self.node(*id), term)),
                    _ => None,
                })
        })
        .await
    }

    /// Proposes on whichever of `among` is the leader, retrying until the command is known to be
    /// applied.
    ///
    /// The command must be unique.
    pub(super) async fn propose_until_applied(&self, among: &[u64], command: impl Into<Bytes>) {
        let command = command.into();
        loop {
            let (leader, term) = self.leader(among).await;
            match leader.propose(command.clone(), term).await {
                Ok(_) => return,
                // Nothing was appended.
                Err(ProposeError::NotLeader { .. } | ProposeError::NoQuorum) => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                // A command that a new leader has not applied by the time it may propose is lost
                // permanently.
                Err(ProposeError::Unknown) => {
                    if self.settle(among).await.contains(&command) {
                        return;
                    }
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Waits until `ids` have applied everything committed so far, and returns those commands.
    pub(super) async fn settle(&self, ids: &[u64]) -> Vec<Bytes> {
        let (leader, _) = self.leader(ids).await;
        let count = self.journal(leader.status().node).commands().len();
        self.agree(ids, count).await
    }

    /// Waits until the logs of `ids` are durable. A node may apply entries that it has only in
    /// memory.
    pub(super) async fn synced(&self, ids: &[u64]) {
        until("every log is on disk", || {
            let mut logs = ids.iter().map(|id| self.wals.get(id).unwrap());
            let done = logs.all(|log| log.durable_index() == log.last_index());
            done.then_some(())
        })
        .await;
    }

    /// Waits until the journals of `ids` are equal and hold `count` commands.
    pub(super) async fn agree(&self, ids: &[u64], count: usize) -> Vec<Bytes> {
        let first = self.journal(*ids.first().unwrap());
        until("every node has applied every command", || {
            let done = ids
                .iter()
                .all(|id| self.journal(*id).commands().len() == count);
            done.then_some(())
        })
        .await;

        for id in ids {
            assert_eq!(self.journal(*id).commands(), first.commands(), "node {id}");
        }
        first.commands()
    }
}

impl Drop for Cluster {
    /// Lets a failing test end: its runtime would wait for threads blocked in a held sync.
    fn drop(&mut self) {
        for disk in self.disks.values() {
            disk.release_syncs();
        }
    }
}

pub(super) fn settings(id: u64, stable: bool) -> Settings {
    let slower = if stable { 20 } else { 1 };
    Settings {
        heartbeat: Duration::from_millis(300),
        election_min: Duration::from_millis(1500) * slower,
        election_max: Duration::from_secs(3) * slower,
        ..Settings::new(id, "test")
    }
}

/// Polls `check` with a generous timeout. The tests assert that a condition occurs, not how
/// quickly.
pub(super) async fn until<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    for _ in 0..6000 {
        if let Some(value) = check() {
            return value;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("timed out waiting for: {what}");
}

/// The Raft log as consensus stores it, for tests of other components that share its disk.
pub(crate) struct LogOnDisk {
    pub(crate) wal: Wal<SimDisk>,
    log: LogStore<SimDisk>,
}

impl LogOnDisk {
    /// Opens a log as [`Consensus::start`] does.
    pub(crate) async fn open(wal: Wal<SimDisk>, recovered: &Recovered) -> Self {
        let log = LogStore::open(wal.clone(), recovered).await.unwrap();
        Self { wal, log }
    }

    /// Appends one command durably.
    pub(crate) async fn append(&mut self, at: LogPos, command: Bytes) {
        let entry = types::Entry {
            log_id: at.into(),
            payload: types::EntryPayload::Normal(RawCommand(command)),
        };
        let done = openraft::storage::IOFlushed::noop();
        let log = &mut self.log;
        let appended = RaftLogStorage::<TypeConfig<u64>>::append(log, [entry], done);
        appended.await.unwrap();

        while self.wal.durable_index() < Some(at.index) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub(crate) async fn purge(&mut self, upto: LogPos) {
        let purged = RaftLogStorage::<TypeConfig<u64>>::purge(&mut self.log, upto.into());
        purged.await.unwrap();
    }

    pub(crate) fn purged(&self) -> Option<LogPos> {
        self.log.purged().map(LogPos::from)
    }

    /// Returns the entries that a start would apply from `index` on.
    pub(crate) fn from(&self, index: u64) -> Vec<LogPos> {
        let last = self.log.last().map_or(0, |last| last.index);
        let entry = |index| LogPos::from(self.log.entry(index).unwrap().log_id);
        (index..=last).map(entry).collect()
    }
}
