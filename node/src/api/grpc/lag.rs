//! Handles requests for an entry or checkpoint that the caller may have seen on another node.
//!
//! A node that lacks it may merely be lagging, so only the leader may report that it does not
//! exist.

use std::time::Duration;

use candor_ledger::ids::{Seq, TreeSize};

use super::Api;
use crate::commit::applied::ApplyStatus;
use crate::env::Env;
use crate::error::ApiError;

/// How long the leader waits for its own apply, because a follower can apply a command slightly
/// earlier.
const APPLY_TIMEOUT: Duration = Duration::from_millis(500);

impl<E: Env> Api<E> {
    /// Ensures that this node either has the entry or is entitled to report it missing.
    ///
    /// # Errors
    /// `NOT_LEADER` or `NO_LEADER` if another node may have the entry. The methods below fail
    /// likewise.
    pub(super) async fn require_entry(&self, seq: Seq) -> Result<(), ApiError> {
        self.caught_up(|applied| applied.size.covers(seq))
            .await
            .map(drop)
    }

    /// Returns the sealed size. Only on the leader can it be less than `wanted`.
    pub(super) async fn sealed_size(&self, wanted: TreeSize) -> Result<TreeSize, ApiError> {
        Ok(self
            .caught_up(|applied| applied.sealed >= wanted)
            .await?
            .sealed)
    }

    /// Returns the apply progress, provided that it satisfies `is_enough` or this node is the leader.
    pub(super) async fn caught_up(
        &self,
        is_enough: impl Fn(&ApplyStatus) -> bool,
    ) -> Result<ApplyStatus, ApiError> {
        let mut applying = self.ledger.applying.clone();
        if !is_enough(&applying.borrow()) {
            self.cluster.require_ready_leader().await?;
            let applied = tokio::time::timeout(APPLY_TIMEOUT, applying.wait_for(is_enough));
            if applied.await.is_err() {
                self.cluster.require_leader()?;
            }
        }
        Ok(*self.ledger.applying.borrow())
    }
}
