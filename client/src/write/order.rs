//! Keeps batches of records in order while several are in flight.
//!
//! A batch names the request IDs of the one before it, and the nodes add it only after all of those.
//! Where that is not possible, it is not sent until the other has ended. Either way, nothing is added
//! after a record that may be sent again.

use std::sync::Arc;

use candor_proto::{ErrorCode, header};
use tokio::sync::watch;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::error::Error;
use crate::response::recorded::Recorded;
use crate::transport::batch::Round;

/// Batches that enter the ledger in order. After one of them has failed, all later ones fail too.
#[derive(Default)]
pub struct BatchSequence {
    last: Option<watch::Receiver<Stage>>,
}

/// One batch of a sequence. It watches the previous batch, and reports its own stage to the next.
pub(super) struct SequencedBatch {
    previous: Option<watch::Receiver<Stage>>,
    own: watch::Sender<Stage>,
}

#[derive(Clone)]
enum Stage {
    /// It is not sent yet, or not in a way that the next batch can refer to.
    Waiting,
    /// It is sent in one call, with these request IDs.
    Sent(Arc<[u8]>),
    /// Each record of it and of all earlier batches is added or invalid.
    Complete,
    Failed,
}

impl BatchSequence {
    pub(super) fn next_batch(&mut self) -> SequencedBatch {
        let (own, receiver) = watch::channel(Stage::Waiting);
        SequencedBatch {
            previous: self.last.replace(receiver),
            own,
        }
    }
}

impl SequencedBatch {
    /// Waits until the previous batch is complete or, if this one `may_overlap`, on its way.
    pub(super) async fn wait_for_turn(&self, may_overlap: bool) -> Result<(), Error> {
        let Some(mut previous) = self.previous.clone() else {
            return Ok(());
        };

        let is_decided = |stage: &Stage| match stage {
            Stage::Waiting => false,
            Stage::Sent(_) => may_overlap,
            Stage::Complete | Stage::Failed => true,
        };
        match previous.wait_for(is_decided).await.as_deref() {
            Ok(Stage::Sent(_) | Stage::Complete) => Ok(()),
            _ => Err(Error::Unavailable {
                last: "an earlier batch was not added".to_owned(),
            }),
        }
    }

    /// Returns the requests that a call must follow, once it is this batch's turn. Returns `None` if
    /// the previous batch has been taken back or has failed meanwhile.
    pub(super) fn overlap(&self) -> Option<Overlap<'_>> {
        let stage = self.previous.as_ref().map(|stage| stage.borrow().clone());
        let after = match stage {
            None | Some(Stage::Complete) => None,
            Some(Stage::Sent(requests)) => Some(requests),
            Some(Stage::Waiting | Stage::Failed) => return None,
        };
        Some(Overlap { batch: self, after })
    }

    /// Takes back a call that had no effect.
    pub(super) fn withdraw(&self) {
        self.own.send_replace(Stage::Waiting);
    }

    /// Tells the next batch how this one has ended.
    pub(super) async fn finish(&self, outcomes: &[Result<Recorded, Error>]) {
        let is_final = |outcome: &Result<Recorded, Error>| match outcome {
            Ok(_) => true,
            Err(error) => matches!(
                error.error_code(),
                Some(ErrorCode::InvalidField | ErrorCode::TooLarge)
            ),
        };
        let is_complete = outcomes.iter().all(is_final) && self.wait_for_turn(false).await.is_ok();
        self.own.send_replace(if is_complete {
            Stage::Complete
        } else {
            Stage::Failed
        });
    }
}

/// A call that has a whole batch, and may be sent while the previous one is in flight.
pub(super) struct Overlap<'p> {
    batch: &'p SequencedBatch,
    after: Option<Arc<[u8]>>,
}

impl Overlap<'_> {
    /// Makes an attempt follow the previous batch, and lets the next one follow this.
    pub(super) fn before_attempt(&self, round: &Round, metadata: &mut MetadataMap) {
        let previous = self.batch.previous.as_ref();
        let is_alone = previous.is_none_or(|stage| matches!(*stage.borrow(), Stage::Complete));
        if let Some(requests) = &self.after
            && !is_alone
        {
            metadata.insert_bin(header::AFTER, MetadataValue::from_bytes(requests));
        }

        // Later rounds have only some of the records.
        self.batch.own.send_if_modified(|stage| {
            let is_first = matches!(stage, Stage::Waiting);
            if is_first {
                *stage = Stage::Sent(round.iter().flat_map(|(_, id)| id.to_bytes()).collect());
            }
            is_first
        });
    }

    /// Whether a node has turned the whole call away, having waited in vain for the previous batch.
    pub(super) fn was_too_early(&self, outcomes: &[Result<Recorded, Error>]) -> bool {
        let is_turned_away = |outcome: &Result<Recorded, Error>| {
            matches!(outcome, Err(error @ Error::Rejected { .. })
                if error.error_code() == Some(ErrorCode::DeadlinePassed))
        };
        self.after.is_some() && outcomes.iter().all(is_turned_away)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::ids::RequestId;
    use futures::FutureExt as _;

    use super::*;

    /// Makes an attempt with one request, and returns the requests that it must follow.
    fn attempt(overlap: &Overlap<'_>, number: u8) -> Vec<u8> {
        let mut metadata = MetadataMap::new();
        overlap.before_attempt(&vec![(0, request(number))], &mut metadata);
        let after = metadata.get_bin(header::AFTER);
        after.map_or_else(Vec::new, |value| value.to_bytes().unwrap().to_vec())
    }

    fn request(number: u8) -> RequestId {
        RequestId::parse(&format!("01900000-0000-7000-8000-{number:012}")).unwrap()
    }

    /// Returns whether the batch may be sent, or `None` if it must wait.
    fn turn(batch: &SequencedBatch, may_overlap: bool) -> Option<bool> {
        let turn = batch.wait_for_turn(may_overlap).now_or_never()?;
        Some(turn.is_ok())
    }

    #[test]
    fn every_attempt_follows_the_first_round_of_the_previous_batch_until_that_is_complete() {
        let mut sequence = BatchSequence::default();
        let first = sequence.next_batch();
        let second = sequence.next_batch();
        assert_eq!(turn(&second, true), None);

        let call = first.overlap().unwrap();
        assert!(attempt(&call, 1).is_empty());
        assert!(attempt(&call, 2).is_empty());
        assert_eq!(turn(&second, true), Some(true));
        assert_eq!(turn(&second, false), None);

        let call = second.overlap().unwrap();
        assert_eq!(attempt(&call, 3), request(1).to_bytes());
        first.withdraw();
        assert_eq!(attempt(&call, 3), request(1).to_bytes());

        first.finish(&[]).now_or_never().unwrap();
        assert!(attempt(&call, 3).is_empty());
    }

    #[test]
    fn no_batch_is_sent_after_one_that_failed_or_was_dropped() {
        let mut sequence = BatchSequence::default();
        let [failed, empty, later] = [(); 3].map(|()| sequence.next_batch());
        let last = String::new();
        let outcomes = [Err(Error::Unavailable { last })];
        failed.finish(&outcomes).now_or_never().unwrap();
        empty.finish(&[]).now_or_never().unwrap();
        assert_eq!(turn(&later, true), Some(false));

        drop(sequence.next_batch());
        assert_eq!(turn(&sequence.next_batch(), true), Some(false));
    }
}
