//! Gets new entries sealed for those who read them.
//!
//! The leader seals seldom while nobody waits. A reader that would notice asks for a checkpoint, and
//! so gets one that is no older than `sealing.interval_ms`. A reader that only tails asks for none.

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_proto::raft_v1::ForwardRequest;
use tokio::time::{Instant, timeout};

use super::Api;
use crate::commit::proposer::FRESH_MS;
use crate::env::Env;
use crate::env::gate::WriteGate;
use crate::error::{ApiError, ErrorCode};

/// The forwarded method by which a node tells the leader of an entry that a call waits for.
pub(super) const WANT_SEALED: &str = "want_sealed";

/// A reader goes on with the older checkpoint after this long.
const READER_WAIT_MAX: Duration = Duration::from_secs(2);

const RELAY_INTERVAL: Duration = Duration::from_millis(500);

impl<E: Env> Api<E> {
    /// Returns whether entries can stay unsealed for longer than the usual interval.
    fn seals_on_demand(&self) -> bool {
        self.sealing.unread_ms() > self.sealing.interval_ms
    }

    /// Returns whether there are entries that only the long interval keeps from being sealed.
    pub(super) fn is_checkpoint_stale(&self) -> bool {
        let applied = *self.ledger.applying.borrow();
        if !self.seals_on_demand() || applied.size <= applied.sealed {
            return false;
        }

        // Ledger time may also be ahead of this node's clock.
        let now = self.cluster.env.wall();
        let age = Duration::from_micros(now.0.abs_diff(applied.sealed_time.0));
        // A seal that is overdue will not come because of one more reader.
        let patience = Duration::from_millis(self.sealing.unread_ms()) + READER_WAIT_MAX;
        let is_stuck = Duration::from_micros(now.0.saturating_sub(applied.time.0)) > patience;
        age > Duration::from_millis(self.sealing.interval_ms) && !is_stuck
    }

    /// Waits briefly for the checkpoint of an entry that is being read.
    pub(super) async fn seal_for_reader(&self, seq: Option<Seq>, deadline: Instant) {
        if self.is_checkpoint_stale() {
            let now = self.cluster.env.monotonic();
            let wait = READER_WAIT_MAX.min(deadline.saturating_duration_since(now) / 2);
            self.wait_for_seal(seq, None, now + wait).await;
        }
    }

    /// Like [`Self::seal_for_reader`], for all entries that this node has.
    pub(crate) async fn seal_newest(&self, deadline: Instant) {
        let newest = self.ledger.applying.borrow().size.last();
        self.seal_for_reader(newest, deadline).await;
    }

    /// Gets a directory's reader a checkpoint with all entries and of the present, unless the ledger
    /// is at rest. An idle one seals seldom by itself.
    pub(super) async fn seal_directory(&self, deadline: Instant) -> Result<(), ApiError> {
        let env = &self.cluster.env;
        if !env.gate().is_some_and(WriteGate::is_open) {
            return Ok(());
        }

        let newest = self.ledger.applying.borrow().size.last();
        self.wait_for_seal(newest, None, deadline).await;
        let recently = Micros(env.wall().0.saturating_sub(FRESH_MS * 1_000));
        self.seal_since(recently, deadline.min(env.monotonic() + READER_WAIT_MAX))
            .await
    }

    /// Waits for a checkpoint from this time or later, and has one made if the time has passed.
    pub(super) async fn seal_since(&self, time: Micros, deadline: Instant) -> Result<(), ApiError> {
        let env = &self.cluster.env;
        let sealed = self.ledger.applying.borrow().sealed_time;
        if sealed < time && time <= env.wall() {
            self.cluster.require_up_to_date().await?;
            self.require_writable()?;
            env.gate().inspect(|gate| gate.wake());

            // Readers get no more seals than writers who do not wait.
            let pause = Duration::from_millis(self.sealing.interval_ms);
            if !self
                .wait_for_seal(None, Some(time), deadline.min(env.monotonic() + pause))
                .await
            {
                self.cluster.proposer.queue_seal();
            }
        }
        self.wait_for_seal(None, Some(time), deadline).await;
        Ok(())
    }

    /// Fails if the server of a directory has refused to write.
    pub(super) fn require_writable(&self) -> Result<(), ApiError> {
        match self.cluster.env.gate().and_then(WriteGate::refusal) {
            Some(message) => Err(ApiError::new(ErrorCode::PermissionDenied, message)),
            None => Ok(()),
        }
    }

    /// Tells the leader of the entries that calls on this node wait for. It is cancel-safe.
    pub(crate) async fn relay_wanted_seals(&self) {
        if !self.seals_on_demand() {
            return;
        }

        let mut wanted = self.cluster.proposer.wanted();
        let mut applying = self.ledger.applying.clone();
        loop {
            let newest = *wanted.borrow_and_update();
            let last_seal = applying.borrow().last_seal;
            let Some(seq) = newest.filter(|seq| Some(*seq) > last_seal) else {
                if wanted.changed().await.is_err() {
                    return;
                }
                continue;
            };

            self.ask_leader_to_seal(seq).await;
            let closed = applying.wait_for(|applied| applied.last_seal >= Some(seq));
            if matches!(timeout(RELAY_INTERVAL, closed).await, Ok(Err(_))) {
                return;
            }
        }
    }

    async fn ask_leader_to_seal(&self, seq: Seq) {
        let cluster = &self.cluster;
        let leader = cluster.consensus.status().leader;
        let Some(leader) = leader.filter(|leader| *leader != cluster.own.node.0) else {
            return;
        };
        let Some((address, _)) = cluster.address(leader) else {
            return;
        };

        let request = ForwardRequest {
            method: WANT_SEALED.to_owned(),
            message: Bytes::copy_from_slice(&seq.0.to_be_bytes()),
            ..ForwardRequest::default()
        };
        // If this fails, the leader seals at the usual interval anyway.
        let asked = cluster
            .peers
            .forward(leader, &address, request, READER_WAIT_MAX);
        if let Err(status) = asked.await {
            tracing::debug!(leader, problem = status.message(), "cannot ask for a seal");
        }
    }

    /// Handles [`WANT_SEALED`] from another node.
    pub(super) fn forwarded_want(&self, message: &[u8]) -> Result<Bytes, ApiError> {
        let seq = message
            .try_into()
            .map_err(|_| ApiError::field("message", "expected 8 bytes"))?;
        let seq = Seq(u64::from_be_bytes(seq));
        self.cluster.proposer.want_sealed(seq);
        Ok(Bytes::new())
    }
}
