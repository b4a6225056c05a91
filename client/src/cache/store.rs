//! Stores outputs, one at a time or in batches.

use std::slice;
use std::time::Duration;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Body;
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::Seq;
use candor_ledger::internal::REFRESH_REASON;
use candor_ledger::internal::expiry::RETENTION_REASON;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_proto::audit_v1::ResultState;
use candor_proto::cache_v1::AliasMatch;
use futures::future::{join_all, try_join_all};

use super::prepared::{Alias, PreparedSet, barred};
use super::revocation::latest_change;
use super::send::{ALIAS_BYTES, Wait};
use crate::client::Client;
use crate::error::Error;
use crate::request::item::SetItem;
use crate::request::options::{ChangeOptions, WaitFor};
use crate::response::recorded::Attested;
use crate::response::trail::{AuditTrail, TrailEntry};
use crate::transport::pending::Stored;
use crate::transport::queue::ITEMS_MAX;
use crate::transport::register::WriteRequirements;

/// Output bytes at which a batch is split. A single value of 8 MiB still fits.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// Ends the reason for erasing an output along with a case or a person that received it.
pub(crate) const OF_RECIPIENT: &str = ":of-recipient";

/// A refresh that loses a race is sent again until this round.
const REFRESH_ROUNDS_MAX: usize = 6;

impl Client {
    /// Caches several outputs. Returns the outcomes in the order of `items`. An entry that is not
    /// sealed within `timeout` is returned without its proof.
    ///
    /// # Errors
    /// Fails before sending anything if a field is invalid, or the client has an auditor's key. All
    /// other errors are reported per item.
    #[compiled_once]
    pub async fn set_batch(
        &self,
        items: Vec<SetItem>,
        wait_for: Option<WaitFor>,
        timeout: Option<Duration>,
    ) -> Result<Vec<Result<Attested, Error>>, Error> {
        let inner = &*self.inner;
        inner.ensure_writer()?;
        let mut items = items;
        if let Err(error) = self.note_words(&mut items).await {
            return Ok(vec![Err(error); items.len()]);
        }

        let needs: Vec<_> = items.iter().map(WriteRequirements::for_result).collect();
        let known = inner.register.known();
        let sets: Vec<_> = items
            .into_iter()
            .map(|item| PreparedSet::new(inner, &known, item))
            .collect::<Result<_, FieldError>>()?;

        let state = match self.admit_all(&needs, inner.deadline(timeout)).await {
            Ok(state) => state,
            Err(error) => return Ok(vec![Err(error); sets.len()]),
        };
        let mut sets: Vec<_> = sets
            .into_iter()
            .map(|set| set.update(inner, &state))
            .collect::<Result<_, FieldError>>()?;

        let mut outcomes = Vec::new();
        let mut rest = sets.as_mut_slice();
        while !rest.is_empty() {
            let chunk;
            (chunk, rest) = rest.split_at_mut(chunk_len(rest));
            let wait = Wait {
                stage: wait_for,
                deadline: inner.deadline(timeout),
                is_single: false,
            };
            outcomes.extend(self.store_chunk(chunk, wait).await);
        }

        // The next batch then fails with the cause, before it is sent.
        let errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        self.changed_since(&state, errors).await;
        Ok(outcomes)
    }

    /// Caches one output, under the item's own options and conditions.
    ///
    /// # Errors
    /// See [`Client::set`].
    #[compiled_once]
    pub(crate) async fn store(&self, item: SetItem) -> Result<Attested, Error> {
        let inner = &*self.inner;
        inner.ensure_writer()?;
        let wait = Wait {
            stage: item.options.wait_for,
            deadline: inner.deadline(item.options.timeout),
            is_single: true,
        };
        let mut item = item;
        self.note_words(slice::from_mut(&mut item)).await?;
        let needs = WriteRequirements::for_result(&item);
        let set = PreparedSet::new(inner, &inner.register.known(), item)?;

        let state = self
            .admit_all(slice::from_ref(&needs), wait.deadline)
            .await?;
        let mut set = set.update(inner, &state)?;
        let outcome = if set.is_conditional() {
            let mut outcomes = self.store_chunk(slice::from_mut(&mut set), wait).await;
            let outcome = outcomes.pop().expect("invariant: each item has an outcome");
            outcome.map_err(as_single)
        } else {
            self.store_without_result_service(&set, wait).await
        };

        // If the tenant's keys changed meanwhile, report that as the cause of a rejection.
        if let Some(state) = self.changed_since(&state, outcome.as_ref().err()).await {
            inner.check_writing(&state, &needs)?;
        }
        outcome
    }

    /// Sends a plain set. Before version 6 of the rules, a refresh makes room by a revocation.
    async fn store_without_result_service(
        &self,
        set: &PreparedSet,
        wait: Wait,
    ) -> Result<Attested, Error> {
        let known = self.check_bars(set).await?;

        let mut outcome = self.send_plain(set, wait).await;
        if let Err(Error::Conflict { held, .. }) = &outcome
            && set.item.is_refresh
            && let Ok(held) = TaggedDigest::parse(held)
        {
            let fingerprint = set.item.fields.fingerprint();
            let options = ChangeOptions::default();
            self.revoke_alone(fingerprint, held.bytes, REFRESH_REASON, options)
                .await?;
            outcome = self.send_plain(set, wait).await;
        }

        if outcome.as_ref().is_ok_and(|written| !written.renewed) {
            self.link_earlier(set, &known).await;
        }
        outcome
    }

    /// Before version 6 of the rules, the client itself reads whether a guard or an alias bars a set.
    /// Returns the positions of those that have results.
    async fn check_bars(&self, set: &PreparedSet) -> Result<Vec<u32>, Error> {
        if set.has_result_service {
            return Ok(Vec::new());
        }

        let reads = set
            .aliases
            .iter()
            .map(|alias| self.result_trail(alias.fingerprint));
        let trails = match try_join_all(reads).await {
            // A token that may only write could always store.
            Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => Vec::new(),
            trails => trails?,
        };

        let mut known = Vec::new();
        for ((position, alias), trail) in (0..).zip(&set.aliases).zip(&trails) {
            let Some(trail) = trail else { continue };
            if let Some(bar) = find_bar(trail, alias) {
                self.link_earlier(set, &[position]).await;
                return Err(bar);
            }

            let newest = trail.newest_write().map(|(_, write)| write.output_hash);
            if alias.output.is_none() || alias.output == newest {
                known.push(position);
            }
        }
        Ok(known)
    }

    async fn link_earlier(&self, set: &PreparedSet, positions: &[u32]) {
        let earlier = set.earlier_among(positions);
        if !earlier.is_empty() {
            Box::pin(self.link(set.item.fields.fingerprint(), &earlier)).await;
        }
    }

    /// Repeats a bar of an earlier tenant key under the present one, by which new calls name their
    /// answer. Their cases would otherwise not show the revocation.
    async fn restate_bar(&self, set: &PreparedSet, position: u32) {
        let barred = set.alias(position).map(|alias| alias.fingerprint);
        let (Some((present, earlier)), Some(barred)) = (set.answers.split_first(), barred) else {
            return;
        };
        if !earlier.contains(&barred) {
            return;
        }

        let restating = async {
            for mut bar in self.standing_bars(barred).await? {
                bar.answer = *present;
                self.add_bar(&bar, ChangeOptions::default()).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = Box::pin(restating).await {
            tracing::warn!(problem = %error, "failed to repeat a revocation under the new tenant key");
        }
    }

    async fn send_plain(&self, set: &PreparedSet, wait: Wait) -> Result<Attested, Error> {
        let Stored::Written(written, _) = self.send_single(&set.to_pending(), wait).await? else {
            unreachable!("invariant: only a conditional set is answered with an alias");
        };
        self.with_seal(*written, wait).await
    }

    /// Sends outputs until each is written or has failed.
    async fn store_chunk(
        &self,
        sets: &mut [PreparedSet],
        wait: Wait,
    ) -> Vec<Result<Attested, Error>> {
        let unsettled = Error::Unavailable {
            last: "other writers keep changing the result".to_owned(),
        };
        let mut outcomes = vec![Err(unsettled); sets.len()];

        let bars = join_all(sets.iter().map(|set| self.check_bars(set))).await;
        let mut pending = Vec::new();
        for ((set, outcome), bar) in sets.iter_mut().zip(&mut outcomes).zip(bars) {
            match bar {
                Ok(known) => pending.push((set, outcome, known)),
                Err(error) => *outcome = Err(error),
            }
        }

        // Following an alias removes it, or passes an erasure that the ledger has proved.
        let mut round = 0;
        while !pending.is_empty() {
            round += 1;
            let sent: Vec<_> = pending.iter().map(|(set, ..)| set.to_pending()).collect();
            let results = self.send_sets(&sent, wait).await;

            let mut again = Vec::new();
            for ((set, outcome, mut known), result) in pending.into_iter().zip(results) {
                match result {
                    Ok(Stored::Written(written, reported)) => {
                        known.extend(reported);
                        if !written.renewed {
                            self.link_earlier(set, &known).await;
                        }
                        *outcome = self.with_seal(*written, wait).await;
                    }
                    Ok(Stored::Alias(found)) => match self.follow_alias(set, &found).await {
                        Ok(()) => again.push((set, outcome, known)),
                        Err(error) => {
                            // The caller still gets the output, and so belongs to its recipients.
                            self.link_earlier(set, &[found.index]).await;
                            self.restate_bar(set, found.index).await;
                            *outcome = Err(error);
                        }
                    },
                    Err(Error::Refused { reason, .. })
                        if reason == "output_erased"
                            && matches!(set.ask_for_erasure(&self.inner), Ok(true)) =>
                    {
                        again.push((set, outcome, known));
                    }
                    Err(error @ Error::Conflict { .. })
                        if set.item.is_refresh && round < REFRESH_ROUNDS_MAX =>
                    {
                        *outcome = Err(error);
                        again.push((set, outcome, known));
                    }
                    Err(error) => *outcome = Err(error),
                }
            }
            pending = again;
        }
        outcomes
    }

    async fn follow_alias(&self, set: &mut PreparedSet, found: &AliasMatch) -> Result<(), Error> {
        let alias = set.alias(found.index);
        if found.state() == ResultState::Revoked
            && let Some(form) = alias.filter(Alias::is_form)
            && self.has_bar(form.fingerprint, Seq(found.seq)).await?
        {
            self.link_earlier(set, &[found.index]).await;
            set.pass_form(form.fingerprint);
            return Ok(());
        }

        let mut is_harmless = false;
        if found.state() == ResultState::Erased
            && let Some(alias) = alias.filter(Alias::is_output)
        {
            is_harmless = match self.entry(Seq(found.seq)).await {
                Ok(erasure) => matches!(&erasure.entry.body, Body::Erase(erase)
                    if Some(erase.digest) == alias.output && !is_aimed_at_output(&erase.reason)),
                Err(error) if error.is_transient() => return Err(error),
                // An erasure that cannot be read may have been aimed at it.
                Err(_) => false,
            };
        }
        set.follow(&self.inner, found, is_harmless)
    }

    /// Returns whether a record bars the words of a revoked output, so that others can be cached.
    async fn has_bar(&self, result: Fingerprint, write: Seq) -> Result<bool, Error> {
        if !self.may_search().await? {
            return Ok(false);
        }
        let bars = self.bars_naming(result).await?;
        Ok(bars.iter().any(|bar| bar.stored_in == write))
    }

    /// Adds the entry's proof, if the caller asked for it and the seal arrives before the deadline.
    async fn with_seal(&self, attested: Attested, wait: Wait) -> Result<Attested, Error> {
        let recorded = self
            .inner
            .wait_for_seal(attested.recorded, wait.stage, wait.deadline);
        Ok(Attested {
            recorded: recorded.await?,
            ..attested
        })
    }
}

/// Returns whether an erasure bars the output that it took.
fn is_aimed_at_output(reason: &str) -> bool {
    !reason.starts_with(RETENTION_REASON) && !reason.ends_with(OF_RECIPIENT)
}

/// Returns the refusal for an output that a lifecycle bars, or without one for any output.
fn find_bar(trail: &AuditTrail, alias: &Alias) -> Option<Error> {
    let event = match alias.output {
        None => trail.standing_revocation()?,
        Some(output) => {
            let is_erasure = |event: &&TrailEntry| matches!(&event.entry.body, Body::Erase(erase) if erase.digest == output);
            if alias.is_output()
                && let Some(erasure) = trail.entries.iter().find(is_erasure)
            {
                return Some(barred(erasure.entry.seq, "output_erased"));
            }
            latest_change(trail, output)?
        }
    };

    let is_bar = matches!(&event.entry.body, Body::Revoke(body) if body.reason != REFRESH_REASON);
    is_bar.then(|| barred(event.entry.seq, "output_revoked"))
}

/// Returns how many of the first outputs fit into one call, which is at least one.
fn chunk_len(sets: &[PreparedSet]) -> usize {
    let mut bytes = 0;
    let fits = |set: &&PreparedSet| {
        bytes += set.item.output.len() + set.aliases.len() * ALIAS_BYTES;
        bytes <= BYTES_MAX
    };
    sets.iter().take(ITEMS_MAX).take_while(fits).count().max(1)
}

/// Names a rejected field as the response to a single set does.
fn as_single(mut error: Error) -> Error {
    if let Error::Rejected { message, field, .. } = &mut error {
        for text in field.iter_mut().chain([message]) {
            *text = text.replace("items[0].", "item.");
        }
    }
    error
}
