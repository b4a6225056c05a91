//! State-changing calls: verifies the entry that they create and waits for its seal.

use std::sync::Arc;

use candor_ledger::entry::{Entry, Op, Subject};
use candor_ledger::ids::{RequestId, Seq};
use candor_macros::compiled_once;
use candor_proto::audit_v1 as wire;
use candor_proto::audit_v1::get_receipt_request::Entry as EntrySelector;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::error::{Error, VerificationError};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::request::options::{ChangeOptions, WaitFor};
use crate::response::recorded::Recorded;
use crate::transport::call::CallKind;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;
use crate::verify::change::refusal;
use crate::verify::entry::verify_entry;
use crate::verify::own_entry::verify_own_entry;

/// The parts common to all responses to state changes.
pub(crate) struct ChangeResponse {
    pub(crate) recorded: Option<wire::Recorded>,
    pub(crate) checkpoint: Option<wire::CheckpointProof>,
    pub(crate) refused: Option<wire::Refused>,
}

impl Inner {
    /// Sends a request whose outcome is one entry or a refusal. `check` compares the entry with the
    /// request and returns its effect.
    pub(crate) async fn change<R, T, SF>(
        &self,
        op: Op,
        subject: &Subject,
        options: ChangeOptions,
        send: impl Fn(NodeChannel, RequestId) -> SF + Send,
        check: impl Fn(&Entry) -> Result<T, Unproven> + Send + Sync,
    ) -> Result<(Recorded, T), Error>
    where
        R: Into<ChangeResponse> + Send,
        T: Send,
        SF: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let check = &check;
        let verify = |channel: NodeChannel, request_id: RequestId, response: R| async move {
            let response = response.into();
            self.observe_time(response.recorded.as_ref());
            let checkpoint = self
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;

            let context = self.request_context(subject, request_id);
            let recorded =
                verify_own_entry(&context, response.recorded.as_ref(), checkpoint.as_ref())?;
            if let Some(refused) = &response.refused {
                return Err(refusal(&recorded.entry, refused, op));
            }
            let effect = check(&recorded.entry)?;
            Ok::<_, VerificationError>((recorded, effect))
        };

        let deadline = self.deadline(options.timeout);
        let changed = self.call(CallKind::Change, deadline, send, verify).await?;
        let (recorded, effect) = changed.value;
        Ok((
            self.wait_for_seal(recorded, options.wait_for, deadline)
                .await?,
            effect,
        ))
    }

    /// Waits until the deadline for the requested seal. A committed entry stays committed, so if
    /// the seal does not arrive, the entry is returned without it.
    #[compiled_once]
    pub(crate) async fn wait_for_seal(
        &self,
        recorded: Recorded,
        wait_for: Option<WaitFor>,
        deadline: Instant,
    ) -> Result<Recorded, Error> {
        if wait_for == Some(WaitFor::Committed) || recorded.sealed.is_some() {
            return Ok(recorded);
        }

        let replayed = recorded.replayed;
        let wanted = EntrySelector::Seq(recorded.seq().0);
        match self.receipt(&wanted, None, Some(deadline)).await {
            Ok(sealed) if sealed.line == recorded.line => Ok(Recorded { replayed, ..sealed }),
            // A different entry is proved to be at that position, so the first response was false.
            Ok(_) => {
                let last = format!(
                    "entry {} was returned in two different versions",
                    recorded.seq()
                );
                self.penalties.add(None, last.clone());
                match recorded.entry.request_id {
                    Some(request_id) => Err(Error::OutcomeUnknown { request_id, last }),
                    None => Ok(recorded),
                }
            }
            Err(error @ Error::Misbehaviour(_)) => Err(error),
            Err(_) => Ok(recorded),
        }
    }

    /// Reads an entry with its proof, against exactly the given checkpoint if there is one. The
    /// node waits for the seal.
    pub(crate) async fn receipt(
        &self,
        wanted: &EntrySelector,
        checkpoint: Option<&Arc<VerifiedCheckpoint>>,
        deadline: Option<Instant>,
    ) -> Result<Recorded, Error> {
        let send = |channel: NodeChannel, _| {
            let channel = channel.announcing(checkpoint);
            let request = channel.request(wire::GetReceiptRequest {
                entry: Some(wanted.clone()),
                known_size: channel.known_size(),
            });
            async move { channel.audit().get_receipt(request).await }
        };

        let verify = |channel: NodeChannel, _, response: wire::GetReceiptResponse| async move {
            let channel = channel.announcing(checkpoint);
            let verified = self
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let fetched = verify_entry(response.proof.as_ref(), verified.as_ref())?;
            let sealed = fetched
                .sealed
                .as_ref()
                .ok_or(Unproven::Missing("the entry's inclusion path"))?;
            if let Some(checkpoint) = checkpoint {
                let size = sealed.checkpoint.size();
                check_equal("the checkpoint's size", checkpoint.size(), size)?;
            }

            match wanted {
                EntrySelector::Seq(seq) => {
                    check_equal("the entry's seq", Seq(*seq), fetched.seq())?;
                }
                EntrySelector::RequestId(id) => {
                    let request_id = fetched.entry.request_id.map(|id| id.to_string());
                    check_equal(
                        "the entry's request id",
                        id,
                        &request_id.unwrap_or_default(),
                    )?;
                }
            }
            Ok(fetched)
        };
        self.read(deadline, send, verify).await
    }
}
