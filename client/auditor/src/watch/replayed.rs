//! The part of the replay that the witness reads while the follower extends it.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_ledger::tree::{NodeHash, consistency_path, root_at, verify_consistency};
use tokio::sync::watch;

use super::alarm::Accusation;
use super::error::WatchError;
use super::policy::SignedCheckpoint;
use super::tree::TreeFile;

/// The followed ledger, as far as it was replayed.
pub(super) struct ReplayedLedger {
    pub(super) origin: String,
    pub(super) tree: TreeFile,
    pub(super) position: watch::Sender<Option<Arc<Position>>>,
    /// The reason why the follower's last round failed, if it did.
    pub(super) stall_reason: watch::Sender<Option<StallReason>>,
    /// Ends the follower's pause.
    pub(super) wake: SyncSender<()>,
}

/// A reason why the replay does not advance, however long a caller waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StallReason {
    /// The trust policy does not accept the ledger's checkpoints.
    Policy,
    /// The ledger cannot be read.
    Source,
}

/// A checkpoint up to which every entry and index run was verified.
pub(super) struct Position {
    pub(super) signed: SignedCheckpoint,
    /// The receipts of the membership changes and key rotations below it.
    pub(super) changes: Vec<String>,
    /// The size of the smallest head that the checker's key may cosign, if there is one.
    pub(super) checked_from: Option<TreeSize>,
}

impl ReplayedLedger {
    pub(super) fn position(&self) -> Option<Arc<Position>> {
        self.position.borrow().clone()
    }

    /// Returns a position that covers `size`, if the replay gets there in time.
    pub(super) async fn wait_for_size(
        &self,
        size: TreeSize,
        timeout: Duration,
    ) -> Option<Arc<Position>> {
        let covers = |position: &Option<Arc<Position>>| {
            position
                .as_ref()
                .is_some_and(|position| position.signed.checkpoint.size >= size)
        };
        let mut position = self.position.subscribe();
        if !covers(&position.borrow()) {
            // A full channel means that the follower is about to wake anyway.
            let _ = self.wake.try_send(());
        }

        match tokio::time::timeout(timeout, position.wait_for(covers)).await {
            Ok(Ok(position)) => position.clone(),
            _ => None,
        }
    }

    /// Compares a note that is no larger than the checkpoint `ours` with the tree. Returns an
    /// accusation if they differ, which holds only if the note's signatures are valid.
    pub(super) fn contradiction(
        &self,
        ours: &SignedCheckpoint,
        note: &str,
        size: TreeSize,
        root: NodeHash,
    ) -> Result<Option<Accusation>, WatchError> {
        let actual = root_at(&self.tree, size).map_err(WatchError::damaged)?;
        if actual == root {
            return Ok(None);
        }

        let larger = ours.checkpoint.size;
        let explanation = format!(
            "the log signed two histories: a note of size {size} contradicts the checkpoint of size \
             {larger}"
        );

        // A damaged tree file must not incriminate the log.
        let path = consistency_path(&self.tree, size, larger).map_err(WatchError::damaged)?;
        verify_consistency(size, &actual, larger, &ours.checkpoint.root, &path)
            .map_err(WatchError::damaged)?;

        Accusation::fork(explanation, (note, size), (&ours.note, larger), &self.tree)
            .map(Some)
            .map_err(WatchError::damaged)
    }
}
