//! Requests that name an entry or a checkpoint which another node may have shown to the caller.
//!
//! A node that lacks it may only be lagging, so the leader alone says that there is none.

use std::time::Duration;

use candor_ledger::ids::{Seq, TreeSize};

use super::Api;
use crate::commit::applied::Applying;
use crate::env::Env;
use crate::error::ApiError;

/// How long the leader waits for itself: a follower can apply a command a moment earlier.
const APPLY_MAX: Duration = Duration::from_millis(500);

impl<E: Env> Api<E> {
    /// Before this node says that there is no such entry.
    ///
    /// # Errors
    /// `NOT_LEADER` or `NO_LEADER`, here and below: another node may have it.
    pub(super) async fn need_entry(&self, seq: Seq) -> Result<(), ApiError> {
        self.caught_up(|now| now.size.covers(seq)).await.map(drop)
    }

    /// The sealed size. Only the leader's can be less than `wanted`.
    pub(super) async fn sealed_size(&self, wanted: TreeSize) -> Result<TreeSize, ApiError> {
        Ok(self.caught_up(|now| now.sealed >= wanted).await?.sealed)
    }

    /// Where this node's ledger stands, if it has what was asked for or is the leader's.
    pub(super) async fn caught_up(
        &self,
        has_it: impl Fn(&Applying) -> bool,
    ) -> Result<Applying, ApiError> {
        let mut applying = self.ledger.applying.clone();
        if !has_it(&applying.borrow()) {
            self.cluster.need_ready_leader().await?;
            let applied = tokio::time::timeout(APPLY_MAX, applying.wait_for(has_it));
            if applied.await.is_err() {
                self.cluster.need_leader()?;
            }
        }
        Ok(*self.ledger.applying.borrow())
    }
}
