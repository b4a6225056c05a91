//! Adds and removes nodes concurrently with the other faults, retrying like an operator until each
//! change is done.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use candor_client::Operator;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::harness::Cluster;
use crate::recording::{JoinRole, Membership, MembershipChange, execute_change};

/// The timeout for one step of a change; below the longest deadline that nodes accept.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Each node's URI and operator token.
type Endpoints = Arc<Mutex<BTreeMap<u64, (String, String)>>>;

/// A membership change in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// A node with an empty directory becomes a voter.
    Join,
    /// That node leaves again.
    Leave,
    /// A node that lost its directory, and is refused under its old ID, is removed.
    Wipe,
}

/// The pending membership changes and the task that performs them. Dropping it aborts the task.
pub(super) struct Changes {
    membership: Arc<Membership>,
    endpoints: Endpoints,
    pending: Vec<(Change, u64)>,
    /// The node that joined and may leave again.
    guest: Option<u64>,
    /// The change that was last tried, and its result.
    pub(super) last_attempt: Arc<Mutex<String>>,
    _task: JoinSet<()>,
}

impl Changes {
    /// Starts the task with no pending changes.
    pub(super) fn start() -> Self {
        let membership = Arc::<Membership>::default();
        let endpoints = Endpoints::default();

        let mut task = JoinSet::new();
        let last_attempt = Arc::default();
        task.spawn(work(
            Arc::clone(&membership),
            Arc::clone(&endpoints),
            Arc::clone(&last_attempt),
        ));
        Self {
            membership,
            endpoints,
            pending: Vec::new(),
            guest: None,
            last_attempt,
            _task: task,
        }
    }

    /// Registers the initial members.
    pub(super) fn set_initial_members(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let nodes: Vec<u64> = cluster.nodes().collect();
        for node in &nodes {
            self.register(*node, cluster.operator_credentials(*node)?);
        }
        self.membership.set_initial_members(&nodes);
        Ok(())
    }

    /// Schedules a running node to join.
    pub(super) fn join(&mut self, node: u64, endpoint: (String, String)) {
        self.register(node, endpoint);
        self.membership
            .request(MembershipChange::Join(node, JoinRole::Voter));
        self.pending.push((Change::Join, node));
    }

    /// Schedules the node that joined to leave. Returns `None` if none has joined yet.
    pub(super) fn leave(&mut self) -> Option<u64> {
        let node = self.guest.take()?;
        self.membership.request(MembershipChange::Leave(node));
        self.pending.push((Change::Leave, node));
        Some(node)
    }

    /// Schedules the removal of a member that lost its data.
    pub(super) fn lose(&mut self, node: u64) {
        self.membership.lose(node);
        self.pending.push((Change::Wipe, node));
    }

    /// Returns the changes completed since the last call.
    pub(super) fn done(&mut self) -> Vec<(Change, u64)> {
        let members = self.membership.members();
        let is_done = |(change, node): &mut (Change, u64)| {
            members.contains(node) == (*change == Change::Join)
        };
        let done: Vec<_> = self.pending.extract_if(.., is_done).collect();

        let joined = done.iter().find(|(change, _)| *change == Change::Join);
        self.guest = joined.map(|(_, node)| *node).or(self.guest);
        done
    }

    /// Whether any change is pending.
    pub(super) fn is_busy(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether a node is joining, leaving or only a temporary member.
    pub(super) fn is_about(&self, node: u64) -> bool {
        self.guest == Some(node) || self.pending.iter().any(|(_, changing)| *changing == node)
    }

    /// Whether a node has yet to become a voter.
    pub(super) fn is_joining(&self, node: u64) -> bool {
        self.pending.contains(&(Change::Join, node))
    }

    /// Whether a node is refused or being removed, so that its process may exit.
    pub(super) fn may_end(&self, node: u64) -> bool {
        self.pending
            .iter()
            .any(|(change, changing)| *changing == node && *change != Change::Join)
    }

    fn register(&self, node: u64, endpoint: (String, String)) {
        self.endpoints.lock().insert(node, endpoint);
    }
}

impl Change {
    /// Returns the name used in histories.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Leave => "leave",
            Self::Wipe => "wipe",
        }
    }
}

async fn work(membership: Arc<Membership>, endpoints: Endpoints, last_attempt: Arc<Mutex<String>>) {
    let operator = |node: u64| {
        let endpoints = endpoints.lock();
        let (uri, token) = endpoints.get(&node).context("unknown node")?;
        Ok(Operator::new(uri, Some(token), STEP_TIMEOUT)?)
    };

    loop {
        if let Some(change) = membership.next() {
            // The next attempt picks up wherever a failed one stopped.
            let result = execute_change(&membership, change, operator).await;
            *last_attempt.lock() = format!(
                "{change:?}: {:?}",
                result.map_err(|error| error.to_string())
            );
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
