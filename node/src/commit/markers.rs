//! The marker lane: makes what apply has appended durable, after it and beside it.
//!
//! A marker is written only for a log id at or below the write-ahead log's own fsynced watermark:
//! openraft may apply an entry before this node has it on disk. A failed write ends the process,
//! because nobody knows then what the disk holds; the next start finds out.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use crate::commit::marker_queue::Offers;
use crate::commit::snapshots::Shelf;
use crate::data::shared_state::Fold;
use crate::data::store::{MarkerWriter, StoreError};
use crate::data::wal::{EXIT_DISK, Wal};
use crate::env::Env;

/// Least time between two markers: what a restart has to apply again, at most, and a little more.
const PAUSE: Duration = Duration::from_millis(500);
/// The watermark is looked at this often; one fsync of the log lies between two looks.
const WATERMARK_EVERY: Duration = Duration::from_millis(2);

/// What the lane owns.
pub struct Markers<E: Env> {
    /// The node's seams.
    pub env: E,
    /// Its watermark bounds every marker.
    pub wal: Wal<E::Disk>,
    /// The newest boundary that apply offers.
    pub offers: Offers,
    /// Who waits for a marker at an index, or wants the newest again.
    pub requests: mpsc::Receiver<MarkerRequest>,
    /// Writes the slots.
    pub writer: MarkerWriter<E::Disk>,
    /// Is kept up to each marker.
    pub state: Fold,
    /// Learns what is durable.
    pub shelf: Shelf,
    /// Called after each marker: writes down what peers acknowledged by then.
    pub note_peers: Box<dyn Fn() + Send>,
    /// Rises when the node drains; one last marker follows.
    pub stopping: watch::Receiver<bool>,
}

/// What the marker lane is asked for.
#[derive(Debug)]
pub enum MarkerRequest {
    /// A marker at or above a log index.
    At {
        /// At least this index.
        index: u64,
        /// Answered with the index it names, once it is durable.
        reply: oneshot::Sender<u64>,
    },
    /// The newest marker, into both slots again.
    Again {
        /// Answered once it is durable.
        reply: oneshot::Sender<()>,
    },
}

impl<E: Env> Markers<E> {
    /// Runs on a lane of its own, until the node drains and the last marker is written.
    pub async fn run(mut self) {
        let mut waiting: Vec<(u64, oneshot::Sender<u64>)> = Vec::new();
        loop {
            let stopping = *self.stopping.borrow_and_update();
            self.write_newest().await;
            let written = self.writer.newest().last_applied.map_or(0, |at| at.index);
            let (answered, still): (Vec<_>, Vec<_>) = waiting
                .into_iter()
                .partition(|(index, _)| *index <= written);
            waiting = still;
            for (_, reply) in answered {
                let _ = reply.send(written);
            }
            if stopping {
                self.state.end_keeping();
                return;
            }
            // Whatever is heard while resting is looked at before anything is waited for again: a
            // request may be about a marker that is written already, and no boundary follows it.
            if waiting.is_empty() {
                tokio::select! {
                    () = tokio::time::sleep(PAUSE) => {}
                    () = self.offers.hurried() => {}
                    Some(request) = self.requests.recv() => {
                        waiting.extend(self.hear(request));
                        continue;
                    }
                    _ = self.stopping.changed() => continue,
                }
            }
            if !self.offers.waiting() {
                tokio::select! {
                    () = self.offers.offered() => {}
                    Some(request) = self.requests.recv() => waiting.extend(self.hear(request)),
                    _ = self.stopping.changed() => {}
                }
            }
        }
    }

    /// Who has to wait for a marker at an index; anything else is done at once.
    fn hear(&mut self, request: MarkerRequest) -> Option<(u64, oneshot::Sender<u64>)> {
        match request {
            MarkerRequest::At { index, reply } => Some((index, reply)),
            MarkerRequest::Again { reply } => {
                match self.writer.again() {
                    Ok(()) => _ = reply.send(()),
                    Err(problem) => self.put_off(&problem),
                }
                None
            }
        }
    }

    async fn write_newest(&mut self) {
        let Some((draft, cuts)) = self.offers.take() else {
            return;
        };
        let index = draft.last_applied().map_or(0, |at| at.index);
        while self
            .wal
            .durable_index()
            .is_none_or(|durable| durable < index)
        {
            tokio::time::sleep(WATERMARK_EVERY).await;
        }
        if let Err(problem) = self.writer.write(draft.clone()) {
            self.put_off(&problem);
            self.offers.put_back(draft, cuts);
            return tokio::time::sleep(PAUSE).await;
        }
        let (older, size) = (self.writer.purgeable(), self.writer.newest().size);
        self.shelf.durable(older, size);
        (self.note_peers)();
        let durable = self.writer.newest().size;
        for cut in &cuts {
            if let Err(problem) = self.state.keep(cut, durable) {
                tracing::error!(%problem, "the state's store has failed; the ledger is folded again");
            }
        }
    }

    /// While the end of a file is damaged there is no marker, as it would have the damage in it.
    /// The verifier is at it. Anything else ends the process.
    fn put_off(&self, problem: &StoreError) {
        if self.writer.has_stopped() || matches!(problem, StoreError::BadMarker { .. }) {
            let why = format!("the marker cannot be written: {problem}");
            self.env.exit(EXIT_DISK, &why)
        }
        tracing::error!(%problem, "no marker is written until this is healed");
    }
}
