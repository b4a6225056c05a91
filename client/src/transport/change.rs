//! Requests that change something: the entry they make, and the seal that their callers wait for.

use std::sync::Arc;

use candor_ledger::entry::{Entry, Op, Subject};
use candor_ledger::ids::{RequestId, Seq};
use candor_proto::audit_v1 as wire;
use candor_proto::audit_v1::get_receipt_request::Entry as Wanted;
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::error::{Doubt, Error};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};
use crate::request::options::{ChangeOptions, WaitFor};
use crate::response::recorded::Recorded;
use crate::transport::call::Kind;
use crate::transport::endpoint::Line;
use crate::transport::inner::Inner;
use crate::verify::change::refusal;
use crate::verify::entry::recorded;
use crate::verify::own_entry::own_entry;

/// The parts that replies to changes have in common.
pub(crate) struct Made {
    pub(crate) recorded: Option<wire::Recorded>,
    pub(crate) checkpoint: Option<wire::CheckpointProof>,
    pub(crate) refused: Option<wire::Refused>,
}

impl Inner {
    /// A request whose outcome is one entry or a refusal; `check` compares the entry with what was
    /// asked and says what it did.
    pub(crate) async fn change<R, T, SF>(
        &self,
        op: Op,
        subject: &Subject,
        options: ChangeOptions,
        send: impl Fn(Line, RequestId) -> SF + Send,
        check: impl Fn(&Entry) -> Result<T, Unproven> + Send + Sync,
    ) -> Result<(Recorded, T), Error>
    where
        R: Into<Made> + Send,
        T: Send,
        SF: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let check = &check;
        let judge = |line: Line, request_id: RequestId, reply: R| async move {
            let made = reply.into();
            self.learn_time(made.recorded.as_ref());
            let under = self.establish(&line, made.checkpoint.as_ref()).await?;
            let asked = self.asked(subject, request_id);
            let own = own_entry(&asked, made.recorded.as_ref(), under.as_ref())?;
            if let Some(refused) = &made.refused {
                return Err(refusal(&own.entry, refused, op));
            }
            let did = check(&own.entry)?;
            Ok::<_, Doubt>((own, did))
        };
        let deadline = self.deadline(options.timeout);
        let made = self.call(Kind::Change, deadline, send, judge).await?;
        let (own, did) = made.answer;
        Ok((self.settle(own, options.wait_for, deadline).await?, did))
    }

    /// Waits for the seal that was asked for, as long as there is time. What is committed stays so:
    /// when the seal does not come, the entry is returned without it.
    pub(crate) async fn settle(
        &self,
        recorded: Recorded,
        wait_for: Option<WaitFor>,
        deadline: Instant,
    ) -> Result<Recorded, Error> {
        if wait_for == Some(WaitFor::Committed) || recorded.sealed.is_some() {
            return Ok(recorded);
        }
        let replayed = recorded.replayed;
        let wanted = Wanted::Seq(recorded.seq().0);
        match self.receipt(&wanted, None, Some(deadline)).await {
            Ok(sealed) if sealed.line == recorded.line => Ok(Recorded { replayed, ..sealed }),
            // Another entry is proved to stand there: the first answer was false.
            Ok(_) => {
                let last = format!("entry {} was shown in two versions", recorded.seq());
                self.blames.add(None, last.clone());
                match recorded.entry.request_id {
                    Some(request_id) => Err(Error::OutcomeUnknown { request_id, last }),
                    None => Ok(recorded),
                }
            }
            Err(error @ Error::Misbehaviour(_)) => Err(error),
            Err(_) => Ok(recorded),
        }
    }

    /// One entry with its proof: under this very checkpoint, when one is given. The node waits for the
    /// seal.
    pub(crate) async fn receipt(
        &self,
        wanted: &Wanted,
        under: Option<&Arc<VerifiedCheckpoint>>,
        deadline: Option<Instant>,
    ) -> Result<Recorded, Error> {
        let send = |line: Line, _| {
            let line = line.knowing(under);
            let request = line.request(wire::GetReceiptRequest {
                entry: Some(wanted.clone()),
                known_size: line.known_size(),
            });
            async move { line.audit().get_receipt(request).await }
        };
        let judge = |line: Line, _, reply: wire::GetReceiptResponse| async move {
            let line = line.knowing(under);
            let shown = self.establish(&line, reply.checkpoint.as_ref()).await?;
            let found = recorded(reply.proof.as_ref(), shown.as_ref())?;
            let sealed = found.sealed.as_ref();
            let sealed = sealed.ok_or(Unproven::Missing("the path of the entry"))?;
            if let Some(under) = under {
                let size = sealed.checkpoint.size();
                same("the checkpoint's size", under.size(), size)?;
            }
            match wanted {
                Wanted::Seq(seq) => same("the entry's seq", Seq(*seq), found.seq())?,
                Wanted::RequestId(id) => {
                    let request_id = found.entry.request_id.map(|id| id.to_string());
                    same(
                        "the entry's request id",
                        id,
                        &request_id.unwrap_or_default(),
                    )?;
                }
            }
            Ok(found)
        };
        self.read(deadline, send, judge).await
    }
}
