//! Derives leadership, health and status from openraft's metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::ServerState;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::errors::Fatal;
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use tokio::sync::watch;

use super::codec::Reply;
use super::state_machine::Signals;
use super::types::{
    Failure, Health, Leadership, LogPos, Machine, PeerStatus, Role, Status, TypeConfig,
};

/// The task that publishes leadership and health changes to the rest of the node.
pub(super) struct Observer<M: Machine> {
    pub(super) node: u64,
    pub(super) server: Watched<M, RaftServerMetrics<TypeConfig<M::Reply>>>,
    pub(super) metrics: Watched<M, RaftMetrics<TypeConfig<M::Reply>>>,
    pub(super) signals: Signals,
    pub(super) stopping: Arc<AtomicBool>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) health: watch::Sender<Health>,
}

type Watched<M, T> = WatchReceiverOf<TypeConfig<<M as Machine>::Reply>, T>;

impl<M: Machine> Observer<M> {
    pub(super) async fn run(mut self) {
        loop {
            let server = self.server.borrow_watched().clone();
            let own_blank_entry = *self.signals.own_blank.borrow();
            self.publish(leadership(self.node, &server, own_blank_entry));
            tokio::select! {
                changed = self.server.changed() => if changed.is_err() { break },
                // The state machine is dropped after the core, unless it panicked.
                own_blank = self.signals.own_blank.changed() => if own_blank.is_err() { break },
            }
        }

        // Consensus has stopped, so there is no known leader.
        self.publish(Leadership::None);

        let ended = self.metrics.borrow_watched().running_state.clone();
        let requested = self.stopping.load(Ordering::SeqCst);
        self.health.send_replace(match ended {
            Err(Fatal::Stopped) if requested => Health::Stopped,
            Err(fatal) => Health::Failed(failure(&fatal, &self.signals.failed)),
            // A panic records no error, and a failed state machine ends before the core notices.
            Ok(()) => Health::Failed(failure(
                &Fatal::<TypeConfig<M::Reply>>::Panicked,
                &self.signals.failed,
            )),
        });
    }

    fn publish(&self, leadership: Leadership) {
        self.leadership.send_if_modified(|current| {
            let changed = *current != leadership;
            *current = leadership;
            changed
        });
    }
}

fn leadership<R: Reply>(
    node: u64,
    server: &RaftServerMetrics<TypeConfig<R>>,
    own_blank_entry: Option<LogPos>,
) -> Leadership {
    let elected = server.vote.leader_id;
    if server.state == ServerState::Leader && server.vote.committed && elected.node_id == node {
        let since = own_blank_entry
            .filter(|blank| blank.term == elected.term)
            .map(|blank| blank.index);
        return Leadership::Leader {
            term: elected.term,
            since,
        };
    }

    match server.current_leader {
        Some(leader) if leader != node => Leadership::Follower {
            term: elected.term,
            leader,
            address: server
                .membership_config
                .get_node(&leader)
                .map(|peer| peer.address.clone()),
        },
        _ => Leadership::None,
    }
}

pub(super) fn status<R: Reply>(metrics: &RaftMetrics<TypeConfig<R>>) -> Status {
    let membership = &metrics.membership_config;
    let peers = membership.nodes().map(|(id, peer)| {
        let matched = metrics
            .replication
            .as_ref()
            .and_then(|by_peer| *by_peer.get(id)?);
        let heard = metrics
            .heartbeat
            .as_ref()
            .and_then(|by_peer| by_peer.get(id).copied().flatten());
        let status = PeerStatus {
            address: peer.address.clone(),
            matched: matched.map(LogPos::from),
            silent: heard.map(|at| at.elapsed()),
        };
        (*id, status)
    });

    Status {
        node: metrics.id,
        role: match metrics.state {
            ServerState::Learner => Role::Learner,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => Role::Stopped,
        },
        term: metrics.current_term,
        leader: metrics.current_leader,
        last_log: metrics.last_log_index,
        committed: metrics.local_committed.map(LogPos::from),
        applied: metrics.last_applied.map(LogPos::from),
        purged: metrics.purged.map(LogPos::from),
        voters: membership.voter_ids().collect(),
        learners: membership.membership().non_write_voter_ids().collect(),
        changing: membership.get_joint_config().len() > 1
            || membership.log_id() != metrics.committed_membership_config.log_id(),
        peers: peers.collect(),
    }
}

/// Returns why consensus stopped. A failure of the state machine takes precedence over `fatal`.
pub(super) fn failure<R: Reply>(
    fatal: &Fatal<TypeConfig<R>>,
    machine: &watch::Receiver<Option<Failure>>,
) -> Failure {
    if let Some(failure) = machine.borrow().clone() {
        return failure;
    }
    match fatal {
        Fatal::StorageError(error) => Failure::Log(error.to_string()),
        // An unrequested stop means that a task the core depends on is gone.
        Fatal::Panicked | Fatal::Stopped => Failure::Panicked,
    }
}
