//! Carries the revocation or the reinstatement of one output over to its whole answer.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Op, Revocation};
use candor_ledger::fingerprint::{FieldError, Fingerprint, Pattern};
use candor_ledger::internal::FieldErrorExt as _;
use candor_proto::ErrorCode;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

use super::bars::Bar;
use super::identity::StoredOutput;
use super::status::Change;
use super::words::scope_answer_id;
use crate::client::Client;
use crate::error::Error;
use crate::request::options::WaitFor;
use crate::response::recorded::{Recorded, Revoked};
use crate::response::trail::{AuditTrail, TrailEntry};

/// What has been changed so far. It is kept if a later step fails.
pub(super) struct Spread<'s> {
    client: &'s Client,
    change: Change<'s>,
    /// Nodes before version 6 of the rules take no conditions with a write, so no bar would hold.
    has_bars: bool,
    /// Why no bar could be recorded. The results are ended all the same.
    denial: Option<Error>,
    /// The record that has barred the answer, or lifted its bar.
    pub(super) bar: Option<Recorded>,
    /// Whether nothing shows the words of the revoked output, so that they have no bar.
    pub(super) has_unknown_words: bool,
    /// The changes of other results.
    pub(super) related: Vec<Revoked>,
}

impl<'s> Spread<'s> {
    pub(super) fn new(client: &'s Client, change: Change<'s>) -> Self {
        Self {
            client,
            change,
            has_bars: false,
            denial: None,
            bar: None,
            has_unknown_words: false,
            related: Vec::new(),
        }
    }

    pub(super) async fn run(&mut self, own: &AuditTrail, output: [u8; 32]) -> Result<(), Error> {
        let register = self.client.inner.fetch_register(None).await?;
        self.has_bars = register.has_result_service();
        if self.change.op == Op::CacheReinstate {
            return self.reinstate(own, output).await;
        }
        if self.has_bars {
            self.revoke(own, output).await?;
            return self.denial.take().map_or(Ok(()), Err);
        }

        for (_, trail) in self.client.related(own).await? {
            if let Some(trail) = trail {
                self.end(&trail).await?;
            }
        }
        Ok(())
    }

    async fn revoke(&mut self, own: &AuditTrail, output: [u8; 32]) -> Result<(), Error> {
        let client = self.client;
        let Some(mut wrong) = StoredOutput::identify(client, own, output).await? else {
            return Ok(());
        };
        let is_newest = newest_output(own) == Some(output);
        if wrong.answer.is_none() && !is_newest {
            let problem =
                "names a replaced output whose words are erased, or need the right `audit`";
            return Err(FieldError::new("output_hash", problem).into());
        }
        self.has_unknown_words = wrong.answer.is_none();
        self.bar = self.bar_output(&wrong, wrong.answer).await?;

        // The bar stands now, so this finds every write that it has not stopped.
        client.await_committed().await?;
        let mut related = client.related(own).await?;
        related.push((
            wrong.fingerprint(),
            client.result_trail(wrong.fingerprint()).await?,
        ));
        let strangers = client.other_results_of_request(&related).await?;

        for trail in related.iter().filter_map(|(_, trail)| trail.as_ref()) {
            self.end_if_same(&mut wrong, trail, is_newest).await?;
        }
        for trail in &strangers {
            let is_same = self.end_if_same(&mut wrong, trail, false).await?;
            if is_same && wrong.write.fields.pattern() == Pattern::Semantic {
                for peer in client
                    .related(trail)
                    .await?
                    .iter()
                    .filter_map(|(_, peer)| peer.as_ref())
                {
                    self.end_if_same(&mut wrong, peer, true).await?;
                }
            }
        }
        Ok(())
    }

    /// Ends a result unless its words are known to differ, and returns whether they are the same.
    /// `is_in_group` says that another prompt's result agrees in meaning, whatever its words.
    async fn end_if_same(
        &mut self,
        wrong: &mut StoredOutput<'_>,
        trail: &AuditTrail,
        is_in_group: bool,
    ) -> Result<bool, Error> {
        let client = self.client;
        let Some(hash) = newest_output(trail) else {
            return Ok(false);
        };
        let Some(other) = StoredOutput::identify(client, trail, hash).await? else {
            return Ok(false);
        };

        let is_other_prompt =
            other.request.key == wrong.request.key && other.request.id != wrong.request.id;
        let is_same = if is_in_group && is_other_prompt {
            Some(true)
        } else {
            let expected = wrong.answer_to(client, &other.request).await?;
            expected.zip(other.answer).map(|(one, other)| one == other)
        };

        // Ending a result that may be right only costs a call to the model.
        if is_same != Some(false) {
            self.end(trail).await?;
        }
        if is_same == Some(true) {
            self.bar_output(&other, wrong.answer).await?;
        }
        Ok(is_same == Some(true))
    }

    async fn bar_output(
        &mut self,
        output: &StoredOutput<'_>,
        origin: Option<Fingerprint>,
    ) -> Result<Option<Recorded>, Error> {
        let (Some(answer), None) = (output.answer, &self.denial) else {
            return Ok(None);
        };
        let mut bar = Bar {
            answer,
            origin: origin.unwrap_or(answer),
            fingerprint: output.fingerprint(),
            stored_in: output.seq,
            reason: self.change.reason.to_owned(),
        };
        let added = match self.client.add_bar(&bar, self.change.options).await {
            Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => {
                self.denial = Some(error);
                return Ok(None);
            }
            added => added?,
        };

        if let Some(answer) = self.scope_answer(output).await? {
            bar.answer = answer;
            self.client.add_bar(&bar, self.change.options).await?;
        }
        Ok(added)
    }

    /// Returns the ID that keeps an output's words from returning as the answer to a similar prompt.
    async fn scope_answer(&self, output: &StoredOutput<'_>) -> Result<Option<Fingerprint>, Error> {
        if output.write.fields.pattern() != Pattern::Semantic {
            return Ok(None);
        }

        let own = output.fingerprint();
        let kind = RecordKind::SemanticPrompt.name();
        let prompts = self.client.records_naming(own, kind).await?;
        let version = output.write.version;
        let first = output
            .trail
            .first_write_of(version)
            .map(|event| event.entry.seq);
        let next = output
            .trail
            .first_write_of(version + 1)
            .map(|event| event.entry.seq);

        let is_of_output = |prompt: &Record<'_>| {
            let seq = prompt.entry.seq;
            super::recipients::names(prompt.entry) == Some(own)
                && Some(seq) > first
                && next.is_none_or(|next| seq < next)
        };
        let prompt = prompts.iter().filter_map(Record::of).find(is_of_output);
        let words = prompt.and_then(|prompt| prompt.get(field::CANDOR_WORDS_ID));
        Ok(words.map(scope_answer_id))
    }

    /// Revokes a result's newest output.
    async fn end(&mut self, trail: &AuditTrail) -> Result<(), Error> {
        match newest_output(trail) {
            Some(output) if trail.standing_revocation().is_none() => {
                self.change_result(trail, output).await
            }
            _ => Ok(()),
        }
    }

    async fn reinstate(&mut self, own: &AuditTrail, output: [u8; 32]) -> Result<(), Error> {
        let client = self.client;
        let mut related = client.related(own).await?;
        related.extend(own.fingerprint().map(|result| (result, Some(own.clone()))));

        let strangers;
        let mut barred = Vec::new();
        if self.has_bars {
            strangers = client.other_results_of_request(&related).await?;
            let trails = related.iter().filter_map(|(_, trail)| trail.as_ref());
            for trail in trails.chain(&strangers) {
                let Some(result) = trail.fingerprint() else {
                    continue;
                };
                let bars = client.bars_naming(result).await?;
                barred.extend(bars.into_iter().map(|bar| (bar, trail)));
            }
            self.lift_bars(own, output, &barred).await?;
        }

        // Without a bar, only the reason shows that a result was revoked along with this one.
        let mut revocations = own.entries.iter().rev().filter_map(revocation_of);
        let cause = revocations.find(|revocation| revocation.output_hash == output);
        for trail in related
            .iter()
            .rev()
            .skip(1)
            .filter_map(|(_, trail)| trail.as_ref())
        {
            if let Some(standing) = trail.standing_revocation().and_then(revocation_of)
                && cause.is_some_and(|cause| cause.reason == standing.reason)
                && !barred.iter().any(|(bar, _)| is_of_newest(bar, trail))
            {
                self.change_result(trail, standing.output_hash).await?;
            }
        }
        Ok(())
    }

    /// Lifts the bars that were set along with an output's, and reinstates what they ended.
    async fn lift_bars(
        &mut self,
        own: &AuditTrail,
        output: [u8; 32],
        barred: &[(Bar, &AuditTrail)],
    ) -> Result<(), Error> {
        let Some(wrong) = StoredOutput::identify(self.client, own, output).await? else {
            return Ok(());
        };
        let mut origins: BTreeSet<_> = wrong.answer.into_iter().collect();
        for (bar, _) in barred {
            if Some(bar.answer) == wrong.answer {
                origins.insert(bar.origin);
            }
        }

        for (bar, trail) in barred {
            if !origins.contains(&bar.origin) && !origins.contains(&bar.answer) {
                continue;
            }
            let lifted = self.lift(bar.clone()).await?;
            self.bar = self.bar.take().or(lifted);

            if let Some(standing) = trail.standing_revocation().and_then(revocation_of)
                && is_of_newest(bar, trail)
            {
                self.change_result(trail, standing.output_hash).await?;
            }
        }
        Ok(())
    }

    async fn lift(&self, bar: Bar) -> Result<Option<Recorded>, Error> {
        let reason = self.change.reason.to_owned();
        let lifting = Bar { reason, ..bar };
        self.client.lift_bar(&lifting, self.change.options).await
    }

    async fn change_result(&mut self, trail: &AuditTrail, output: [u8; 32]) -> Result<(), Error> {
        let Some(fingerprint) = trail.fingerprint() else {
            return Ok(());
        };

        // They stop being served with the commit, and there may be hundreds.
        let mut change = self.change;
        change.options.wait_for = Some(WaitFor::Committed);
        match self.client.change_result(fingerprint, output, change).await {
            Ok(changed) => self.related.push(changed),
            // It is superseded or erased, or has changed since.
            Err(Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn is_of_newest(bar: &Bar, trail: &AuditTrail) -> bool {
    let newest = trail.newest_write();
    newest.is_some_and(|(event, _)| event.entry.seq == bar.stored_in)
}

fn newest_output(trail: &AuditTrail) -> Option<[u8; 32]> {
    trail.newest_write().map(|(_, write)| write.output_hash)
}

fn revocation_of(event: &TrailEntry) -> Option<&Revocation> {
    match &event.entry.body {
        Body::Revoke(revocation) => Some(revocation),
        _ => None,
    }
}
