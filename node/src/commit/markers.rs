//! The marker thread: makes the ledger data that apply has appended durable, in the background.
//!
//! A marker is written only for a log id at or below the write-ahead log's durable watermark,
//! because openraft may apply an entry before it is durable on this node. A failed write ends the
//! process, because the contents of the disk are then unknown until the next start reads them.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use crate::commit::marker_queue::MarkerQueue;
use crate::commit::snapshots::SnapshotRegistry;
use crate::data::shared_state::SharedState;
use crate::data::store::{MarkerWriter, StoreError};
use crate::data::wal::{EXIT_DISK, Wal};
use crate::env::Env;

/// The minimum time between two markers. A restart replays slightly more than this much of the log.
const MARKER_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which the watermark is polled; about the time of one log fsync.
const WATERMARK_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The task that writes markers, and its inputs.
pub(crate) struct MarkerTask<E: Env> {
    /// The node's environment.
    pub env: E,
    /// The write-ahead log, whose durable watermark bounds every marker.
    pub wal: Wal<E::Disk>,
    /// The newest marker draft from apply.
    pub offers: MarkerQueue,
    /// Requests to wait for a marker at an index, or to rewrite the newest marker.
    pub requests: mpsc::Receiver<MarkerRequest>,
    /// Writes the marker slots.
    pub writer: MarkerWriter<E::Disk>,
    /// The state, which is flushed up to each marker.
    pub state: SharedState,
    /// The snapshot registry, which is notified of each marker.
    pub shelf: SnapshotRegistry,
    /// Called after each marker, to persist what the peers have acknowledged so far.
    pub note_peers: Box<dyn Fn() + Send>,
    /// Set when the node drains. One last marker is then written.
    pub stopping: watch::Receiver<bool>,
}

/// A request to the marker thread.
#[derive(Debug)]
pub enum MarkerRequest {
    /// Waits for a marker at or above a log index.
    At {
        /// The minimum index.
        index: u64,
        /// Receives the marker's index once it is durable.
        reply: oneshot::Sender<u64>,
    },
    /// Rewrites the newest marker into both slots.
    Again {
        /// Notified once both slots are durable.
        reply: oneshot::Sender<()>,
    },
}

impl<E: Env> MarkerTask<E> {
    /// Runs on its own thread until the node drains and the last marker is written.
    pub(crate) async fn run(mut self) {
        let mut waiting: Vec<(u64, oneshot::Sender<u64>)> = Vec::new();
        loop {
            let stopping = *self.stopping.borrow_and_update();
            self.write_newest().await;

            let written = self.writer.newest().last_applied.map_or(0, |at| at.index);
            let (reached, pending): (Vec<_>, Vec<_>) = waiting
                .into_iter()
                .partition(|(index, _)| *index <= written);
            waiting = pending;
            for (_, reply) in reached {
                let _ = reply.send(written);
            }

            if stopping {
                self.state.end_flushing();
                return;
            }

            // After a request arrives during the pause, restart the loop before waiting again: its
            // marker may already be written, and no further draft may follow.
            if waiting.is_empty() {
                tokio::select! {
                    () = tokio::time::sleep(MARKER_INTERVAL) => {}
                    () = self.offers.hurried() => {}
                    Some(request) = self.requests.recv() => {
                        waiting.extend(self.handle_request(request));
                        continue;
                    }
                    _ = self.stopping.changed() => continue,
                }
            }

            if !self.offers.has_draft() {
                tokio::select! {
                    () = self.offers.offered() => {}
                    Some(request) = self.requests.recv() => {
                        waiting.extend(self.handle_request(request));
                    }
                    _ = self.stopping.changed() => {}
                }
            }
        }
    }

    /// Handles a rewrite request immediately, and returns a request that must wait for a marker.
    fn handle_request(&mut self, request: MarkerRequest) -> Option<(u64, oneshot::Sender<u64>)> {
        match request {
            MarkerRequest::At { index, reply } => Some((index, reply)),
            MarkerRequest::Again { reply } => {
                match self.writer.rewrite() {
                    Ok(()) => {
                        self.publish_snapshots();
                        _ = reply.send(());
                    }
                    Err(error) => self.postpone_or_exit(&error),
                }
                None
            }
        }
    }

    /// Writes the queued draft once the Raft log is durable up to it, and then flushes the state.
    async fn write_newest(&mut self) {
        let Some((draft, batches)) = self.offers.take() else {
            return;
        };

        let index = draft.last_applied().map_or(0, |at| at.index);
        while self
            .wal
            .durable_index()
            .is_none_or(|durable| durable < index)
        {
            tokio::time::sleep(WATERMARK_POLL_INTERVAL).await;
        }

        if let Err(error) = self.writer.write(draft.clone()) {
            self.postpone_or_exit(&error);
            self.offers.requeue(draft, batches);
            tokio::time::sleep(MARKER_INTERVAL).await;
            return;
        }

        self.publish_snapshots();
        (self.note_peers)();

        let durable = self.writer.newest().size;
        if let Err(error) = self.state.flush_or_hold(batches, durable) {
            tracing::error!(problem = %error, "the state store has failed; the state will be rebuilt from the ledger");
        }
    }

    /// Lets consensus offer the snapshots that both markers have reached.
    fn publish_snapshots(&self) {
        let older = self.writer.purgeable();
        let size = self.writer.newest().size;
        self.shelf.durable(older, size);
    }

    /// Handles a failed marker write. While the tail of a file is damaged, markers are postponed
    /// until the verifier repairs it, because a marker would copy the damage. Any other failure
    /// ends the process.
    fn postpone_or_exit(&self, error: &StoreError) {
        if self.writer.has_stopped() || matches!(error, StoreError::BadMarker { .. }) {
            let reason = format!("the marker cannot be written: {error}");
            self.env.exit(EXIT_DISK, &reason)
        }
        tracing::error!(problem = %error, "postponing markers until the damage is repaired");
    }
}
