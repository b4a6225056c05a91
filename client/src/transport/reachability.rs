//! Tracks whether this client can reach a node that was reported as the leader.

use tokio::time::Instant;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Reachability {
    #[default]
    Untried,
    /// A probe is running or has failed. Do not probe again before this time.
    RetryAt(Instant),
    /// The node has responded.
    Reachable,
}

impl Reachability {
    pub(crate) fn may_probe(self) -> bool {
        match self {
            Self::Untried => true,
            Self::RetryAt(time) => Instant::now() >= time,
            Self::Reachable => false,
        }
    }
}
