//! Whether a node that was named as the leader can be reached from here.

use tokio::time::Instant;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Reach {
    #[default]
    Untried,
    /// It is being tried, or was without success: not again before this time.
    Until(Instant),
    /// It has answered.
    Good,
}

impl Reach {
    pub(crate) fn may_be_tried(self) -> bool {
        match self {
            Self::Untried => true,
            Self::Until(time) => Instant::now() >= time,
            Self::Good => false,
        }
    }
}
