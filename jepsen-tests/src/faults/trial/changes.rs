//! Nodes that join and leave beside everything else, as an operator has it done: tried until it is.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use candor_client::Operator;
use tokio::task::JoinSet;

use crate::harness::Cluster;
use crate::recording::{Membership, Order, Rank, carry_out};

/// One step of a change; below the longest deadline that nodes accept.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
const AGAIN: Duration = Duration::from_millis(200);

/// Where an operator reaches each node, and by which token.
type Places = Arc<Mutex<BTreeMap<u64, (String, String)>>>;

/// A change that the operator is at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// A node with an empty folder becomes a voter.
    Join,
    /// It leaves again.
    Leave,
    /// A node that lost its folder, and is refused under its old number, is removed.
    Wipe,
}

/// What the operator is at. Dropping it ends that.
pub(super) struct Changes {
    membership: Arc<Membership>,
    places: Places,
    at: Vec<(Change, u64)>,
    /// Who joined and may leave.
    guest: Option<u64>,
    _task: JoinSet<()>,
}

impl Changes {
    /// Nothing to do yet.
    pub(super) fn start() -> Self {
        let (membership, places): (Arc<Membership>, Places) = (Arc::default(), Arc::default());
        let mut task = JoinSet::new();
        task.spawn(work(Arc::clone(&membership), Arc::clone(&places)));
        Self {
            membership,
            places,
            at: Vec::new(),
            guest: None,
            _task: task,
        }
    }

    /// The cluster as it was founded.
    pub(super) fn found(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let nodes: Vec<u64> = cluster.nodes().collect();
        for node in &nodes {
            self.knows(*node, cluster.operator_of(*node)?);
        }
        self.membership.found(&nodes);
        Ok(())
    }

    /// A node that runs, and is reached there, is to join.
    pub(super) fn join(&mut self, node: u64, place: (String, String)) {
        self.knows(node, place);
        self.membership.order(Order::Join(node, Rank::Voter));
        self.at.push((Change::Join, node));
    }

    /// Whoever joined is to leave; `None` while nobody has.
    pub(super) fn leave(&mut self) -> Option<u64> {
        let node = self.guest.take()?;
        self.membership.order(Order::Leave(node));
        self.at.push((Change::Leave, node));
        Some(node)
    }

    /// A member is not what it was, and is to be removed.
    pub(super) fn lose(&mut self, node: u64) {
        self.membership.lose(node);
        self.at.push((Change::Wipe, node));
    }

    /// What was done since the last time.
    pub(super) fn done(&mut self) -> Vec<(Change, u64)> {
        let members = self.membership.members();
        let is_done = |(change, node): &mut (Change, u64)| {
            members.contains(node) == (*change == Change::Join)
        };
        let done: Vec<_> = self.at.extract_if(.., is_done).collect();
        let joined = done.iter().find(|(change, _)| *change == Change::Join);
        self.guest = joined.map(|(_, node)| *node).or(self.guest);
        done
    }

    /// Whether something is still to be done.
    pub(super) fn is_busy(&self) -> bool {
        !self.at.is_empty()
    }

    /// Whether a node comes or goes, or is there only for a while.
    pub(super) fn is_about(&self, node: u64) -> bool {
        self.guest == Some(node) || self.at.iter().any(|(_, at)| *at == node)
    }

    /// Whether a node has yet to get its vote.
    pub(super) fn is_joining(&self, node: u64) -> bool {
        self.at.contains(&(Change::Join, node))
    }

    /// Whether a node is refused, or no member any more: its process may end by itself.
    pub(super) fn may_end(&self, node: u64) -> bool {
        let mut at = self.at.iter();
        at.any(|(change, at)| *at == node && *change != Change::Join)
    }

    fn knows(&self, node: u64, place: (String, String)) {
        let mut places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
        places.insert(node, place);
    }
}

impl Change {
    /// As in histories.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Leave => "leave",
            Self::Wipe => "wipe",
        }
    }
}

async fn work(membership: Arc<Membership>, places: Places) {
    let operator = |node: u64| {
        let places = places.lock().unwrap_or_else(PoisonError::into_inner);
        let (uri, token) = places.get(&node).context("nobody knows the node")?;
        Ok(Operator::new(uri, Some(token), STEP_TIMEOUT)?)
    };
    loop {
        if let Some(order) = membership.next() {
            // Whatever a try leaves half done, the next one finds so.
            let _ = carry_out(&membership, order, operator).await;
        }
        tokio::time::sleep(AGAIN).await;
    }
}
