//! Has the anchor call its witnesses and time-stamp authorities at once, instead of by its timer.

use std::time::Duration;

use candor_ledger::ids::{Seq, TreeSize};
use candor_macros::compiled_once;
use candor_proto::record_v1::{self as wire, RoundState};
use tokio::time::Instant;

use super::{AnchorOptions, TIMESTAMP_ROUNDS_MAX};
use crate::client::Client;
use crate::error::Error;
use crate::transport::endpoint::NodeChannel;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The leader gives up on a round earlier, but a request may wait for two.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// A cluster without a leader still exports, and must not keep the caller waiting for one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Asks for cosignatures and time stamps up to the entry `last`, and waits for the answers.
    /// Returns a warning that says who gave none.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub(crate) async fn request_outside_proofs(&self, last: Seq) -> Result<Option<String>, Error> {
        let policy = self.policy();
        let is_expected =
            !policy.witnesses().is_empty() || !policy.timestamp_authorities().is_empty();
        if is_expected
            && self.silent_witnesses(last).await?.is_empty()
            && self.silent_authorities(last).await?.is_empty()
        {
            return Ok(None);
        }

        let state = self.await_round(last, is_expected).await;
        if state != RoundState::NoAnchor {
            // Later reads then skip the nodes that lack what the round has stored.
            self.checkpoint(None).await?;
        }

        let mut silent = self.silent_witnesses(last).await?;
        // If no party has failed and a stamp is missing, the anchor stamps by its timer alone.
        if state != RoundState::Done {
            silent.append(&mut self.silent_authorities(last).await?);
        }
        if state == RoundState::Failed && !is_expected {
            silent.push("a witness or a time-stamp authority".to_owned());
        }
        if silent.is_empty() {
            return Ok(None);
        }

        let silent = silent.join(" and ");
        Ok(Some(match state {
            RoundState::NoAnchor => format!(
                "no running anchor could ask {silent}, so the file lacks that proof for its newest entries"
            ),
            _ => format!(
                "{silent} did not answer or refused, so the file lacks that proof for its newest entries: the \
                 log of `candor serve` or of the anchor has the cause"
            ),
        }))
    }

    /// Like [`Client::request_outside_proofs`], and passes its warning on.
    pub(super) async fn request_or_warn(
        &self,
        last: Seq,
        options: &AnchorOptions,
    ) -> Result<(), Error> {
        match (self.request_outside_proofs(last).await?, options.on_warning) {
            (Some(warning), Some(show)) => show(&warning),
            (Some(warning), None) => tracing::warn!("{warning}"),
            (None, _) => {}
        }
        Ok(())
    }

    async fn await_round(&self, last: Seq, is_expected: bool) -> RoundState {
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            match self.request_round(last, is_expected).await {
                RoundState::Pending => tokio::time::sleep(POLL_INTERVAL).await,
                state => return state,
            }
        }
        RoundState::Failed
    }

    /// A cluster without a leader counts as having no anchor.
    #[compiled_once]
    pub(super) async fn request_round(&self, last: Seq, is_expected: bool) -> RoundState {
        let send = |channel: NodeChannel, _| {
            let size = last.0.saturating_add(1);
            let request = channel.request(wire::RequestRoundRequest { size, is_expected });
            async move { channel.issues().request_round(request).await }
        };
        let read = |_, _, response: wire::RequestRoundResponse| async move { Ok(response.state()) };

        let deadline = Instant::now() + LEADER_TIMEOUT;
        let state = self.inner.read(Some(deadline), send, read).await;
        state.unwrap_or(RoundState::NoAnchor)
    }

    /// Names the policy's witnesses of which the ledger has no cosignature that covers an entry.
    async fn silent_witnesses(&self, last: Seq) -> Result<Vec<String>, Error> {
        let mut witnesses = self.policy().witnesses();
        if !witnesses.is_empty() {
            let (heads, _) = self.newest_heads(last, false).await?;
            for stored in heads.iter().filter(|stored| stored.head.size.covers(last)) {
                let lines = &stored.note.signatures;
                witnesses.retain(|witness| !lines.iter().any(|line| witness.key.names(line)));
            }
        }

        let names = witnesses.iter().map(|witness| &witness.name);
        Ok(names.map(|name| format!("the witness `{name}`")).collect())
    }

    /// Names the policy's authorities of which the ledger has no time stamp that covers an entry.
    async fn silent_authorities(&self, last: Seq) -> Result<Vec<String>, Error> {
        let mut authorities = self.policy().timestamp_authorities().to_vec();
        if !authorities.is_empty() {
            let (first, _) = self.find_timestamp(last, 1).await?;
            for round in first..first + TIMESTAMP_ROUNDS_MAX {
                let Some(stamp) = self.stored_timestamp(round).await? else {
                    break;
                };
                // A policy may call an authority otherwise than the anchor does.
                if stamp.is_complete {
                    authorities.clear();
                    break;
                }
                authorities
                    .retain(|authority| stamp.authorities().all(|name| name != authority.name));
            }
        }

        let authorities = authorities
            .iter()
            .map(|authority| format!("the time-stamp authority `{}`", authority.name));
        Ok(authorities.collect())
    }

    /// For the anchor: reports the round over `finished` entries, unless that is 0, and returns the
    /// size that somebody asks for next.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub(crate) async fn poll_round(
        &self,
        finished: TreeSize,
        has_failed: bool,
    ) -> Result<Option<TreeSize>, Error> {
        let send = |channel: NodeChannel, _| {
            let request = channel.request(wire::PollRoundRequest {
                finished: finished.0,
                has_failed,
            });
            async move { channel.issues().poll_round(request).await }
        };
        let read = |_, _, response: wire::PollRoundResponse| async move { Ok(response.size) };

        let size = self.inner.read(None, send, read).await?;
        Ok((size > 0).then_some(TreeSize(size)))
    }
}
