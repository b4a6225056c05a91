//! Revokes and reinstates the answer that one call got, whether or not that was cached.

use candor_ledger::entry::Op;
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::Seq;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;

use super::bars::Bar;
use super::identity::StoredOutput;
use super::outputs::output_of;
use super::revocation::{Revocations, check_reason};
use super::status::Change;
use super::words::{answer_in, request_in};
use crate::client::Client;
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::response::recorded::Revoked;

impl Client {
    /// Like [`Client::revoke_answer`], for the answer in a call's record, a hit or a write. The call
    /// may have skipped the cache. [`Client::answered_call`] finds that of a case.
    ///
    /// # Errors
    /// [`Error::Field`] if the entry has no answer to a cacheable request. See [`Client::revoke`].
    pub async fn revoke_call(
        &self,
        call: Seq,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revocations, Error> {
        let op = Op::CacheRevoke;
        let change = Change {
            op,
            reason,
            options,
        };
        self.change_call(call, change).await
    }

    /// Reverses [`Client::revoke_call`].
    ///
    /// # Errors
    /// See [`Client::revoke_call`] and [`Client::reinstate`].
    pub async fn reinstate_call(
        &self,
        call: Seq,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revocations, Error> {
        let op = Op::CacheReinstate;
        let change = Change {
            op,
            reason,
            options,
        };
        self.change_call(call, change).await
    }

    #[compiled_once]
    async fn change_call(&self, call: Seq, change: Change<'_>) -> Result<Revocations, Error> {
        let entry = self.entry(call).await?.entry;
        if let Some((result, Some(output))) = output_of(self, &entry).await? {
            return self.change_answer(result, output, change).await;
        }
        let Some((request, answer)) = request_in(&entry).zip(answer_in(&entry)) else {
            let problem = format!("is {call}, which has no answer that the cache could give");
            return Err(FieldError::new("entry", problem).into());
        };

        check_reason(change.reason)?;
        let bar = Bar {
            answer,
            origin: answer,
            fingerprint: request,
            stored_in: call,
            reason: change.reason.to_owned(),
        };
        if change.op == Op::CacheReinstate
            && let Some(lifted) = self.reinstate_origin(answer, change).await?
        {
            self.lift_bar(&bar, change.options).await?;
            return Ok(lifted);
        }

        let (recorded, state) = match change.op {
            Op::CacheRevoke => (self.add_bar(&bar, change.options).await?, "already"),
            _ => (self.lift_bar(&bar, change.options).await?, "not"),
        };

        // No write of these words can follow a bar, so this finds all that have them.
        self.await_committed().await?;
        if let Some((result, output)) = self.cached_as(request, answer).await? {
            match self.change_answer(result, output, change).await {
                Err(Error::Refused { .. }) if recorded.is_some() => {}
                changed => return changed,
            }
        }

        let Some(recorded) = recorded else {
            let problem = format!("is {call}, whose answer is {state} revoked");
            return Err(FieldError::new("entry", problem).into());
        };
        Ok(Revocations {
            fingerprint: None,
            requested: Revoked {
                version: 0,
                output_hash: answer.0,
                recorded,
            },
            related: Vec::new(),
            failure: None,
            is_of_gateway: false,
            has_unknown_words: false,
        })
    }

    /// Reinstates the answer under an earlier tenant key whose bar this one repeats, if there is one.
    async fn reinstate_origin(
        &self,
        answer: Fingerprint,
        change: Change<'_>,
    ) -> Result<Option<Revocations>, Error> {
        for bar in self.standing_bars(answer).await? {
            let stored = self.entry(bar.stored_in).await?.entry;
            let is_standing = !self.standing_bars(bar.origin).await?.is_empty();
            if bar.origin != answer && answer_in(&stored) != Some(answer) && is_standing {
                return Box::pin(self.change_call(bar.stored_in, change))
                    .await
                    .map(Some);
            }
        }
        Ok(None)
    }

    /// Returns a result of the request whose newest output has this answer, with that output.
    async fn cached_as(
        &self,
        request: Fingerprint,
        answer: Fingerprint,
    ) -> Result<Option<(Fingerprint, [u8; 32])>, Error> {
        let entries = self.entries_asking(request).await?;
        for trail in self.results_among(&entries, &[]).await? {
            if let Some((_, write)) = trail.newest_write()
                && let Some(output) =
                    StoredOutput::identify(self, &trail, write.output_hash).await?
                && output.answer == Some(answer)
            {
                return Ok(Some((output.fingerprint(), write.output_hash)));
            }
        }
        Ok(None)
    }
}
