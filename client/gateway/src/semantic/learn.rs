//! The background work after a call: checking its match, and adding its prompt to the index.

use std::sync::Arc;

use candor_client::internal::ClientExt as _;
use candor_client::{Attested, ChangeOptions, Client};
use candor_ledger::entry::Body;
use candor_ledger::fingerprint::Fingerprint;
use serde_json::json;

use super::gate::Block;
use super::index::{IndexRow, Neighbour};
use super::judge::{Chat, JudgedResponse, Verdict, compare};
use super::matcher::{MatchAttempt, Matcher, decimal};
use super::records::{BLOCK, CHECK, CallOrigin, digest};
use super::words::words_id;
use crate::journal::{Journal, PendingRecord};

/// The lowest similarity at which a group's response is compared with a new one.
const GROUP_SIMILARITY_MIN: f32 = 0.6;

/// One call's attempt, with the model's own response to its prompt.
pub(crate) struct Learner<'a, C> {
    pub(crate) matcher: &'a Arc<Matcher>,
    pub(crate) client: &'a Client,
    pub(crate) journal: &'a Journal,
    pub(crate) judge: &'a C,
    pub(crate) origin: &'a CallOrigin,
    pub(crate) attempt: &'a MatchAttempt,
}

impl<C: Chat> Learner<'_, C> {
    /// Judges the attempt's match by the model's response. If that was cached as `written`, under
    /// the given model version, also indexes the prompt.
    pub(crate) async fn learn(&self, response: &str, written: Option<(Attested, String)>) {
        let answer = JudgedResponse::new(response, self.matcher.settings.judge_model.is_some());
        let mut records = Vec::new();

        let mut known_verdict = None;
        if let Ok(neighbour) = &self.attempt.result {
            let verdict = self.compare(&answer, &neighbour.row).await;
            records.extend(self.apply_verdict(neighbour, verdict).await);
            known_verdict = Some((neighbour.row.group, verdict));
        }

        if let Some((written, model_version)) = written
            && let Some(mut row) = self.build_row(&written, model_version, answer)
        {
            if let Some(group) = self.find_group(&row, known_verdict).await {
                row.group = group;
            }
            records.push(row.to_record(
                self.origin,
                &self.matcher.route,
                &self.matcher.settings.encoder(),
                &words_id(self.client, self.attempt, response),
            ));
            self.matcher.index_mut().insert(Arc::new(row));
        }

        if !records.is_empty()
            && let Err(error) = self.journal.ingest(records).await
        {
            tracing::error!(problem = %error, "failed to journal the records of the semantic cache");
        }
    }

    /// Returns the nearest group whose response agrees with the row's. `known_verdict` saves asking
    /// the judge twice about the group of the attempt's match.
    async fn find_group(
        &self,
        row: &IndexRow,
        known_verdict: Option<(Fingerprint, Verdict)>,
    ) -> Option<Fingerprint> {
        let version = Some(row.model_version.clone());
        let nearest = self
            .matcher
            .neighbours(row.scope, version, row.vector.clone())
            .await;
        let candidates = nearest
            .groups
            .iter()
            .filter(|neighbour| neighbour.similarity >= GROUP_SIMILARITY_MIN);

        for candidate in candidates {
            let verdict = match known_verdict {
                Some((group, verdict)) if group == candidate.row.group => verdict,
                _ => self.compare(&row.answer, &candidate.row).await,
            };
            if verdict == Verdict::Agrees {
                return Some(candidate.row.group);
            }
        }
        None
    }

    async fn compare(&self, fresh: &JudgedResponse, stored: &IndexRow) -> Verdict {
        let model = self.matcher.settings.judge_model.as_deref();
        compare(
            self.judge,
            model,
            &self.attempt.prompt.text,
            fresh,
            &stored.answer,
        )
        .await
    }

    /// Builds the prompt's row, as the first of a new group.
    fn build_row(
        &self,
        written: &Attested,
        model_version: String,
        answer: JudgedResponse,
    ) -> Option<IndexRow> {
        let Body::Write(write) = &written.recorded.entry.body else {
            return None;
        };

        // With a stale index, finding the group could show the judge a response that was erased.
        if !self.matcher.has_room() || !self.matcher.freshness.is_current() {
            return None;
        }

        let prompt = &self.attempt.prompt;
        Some(IndexRow {
            scope: prompt.scope,
            fingerprint: written.fingerprint,
            group: written.fingerprint,
            output: write.output_hash,
            prompt_hash: prompt.fields.fields.prompt_hash.clone(),
            model_version,
            text: prompt.text.clone(),
            vector: self.attempt.vector.clone()?,
            answer,
            occurred: self.origin.occurred,
            expires: written.expires,
            owner: self.origin.owner(),
        })
    }

    /// Acts on the verdict about a match, and returns the records of it.
    async fn apply_verdict(&self, neighbour: &Neighbour, verdict: Verdict) -> Vec<PendingRecord> {
        let matcher = self.matcher;
        let row = &neighbour.row;
        // A match that nobody could judge is no evidence for the cache.
        let block = matcher.gate().count(verdict != Verdict::Agrees);

        if self.attempt.is_served && verdict == Verdict::Differs {
            matcher
                .index_mut()
                .remove(row.scope, row.fingerprint, row.occurred);
            let reason = "a check found that it was a wrong semantic hit";
            // The response is right for its own prompt, so the related results stay.
            let revocation = self.client.revoke_alone(
                row.fingerprint,
                row.output,
                reason,
                ChangeOptions::default(),
            );
            if let Err(error) = revocation.await {
                tracing::warn!(problem = %error, "failed to revoke a wrong semantic hit");
            }
        }

        let check = json!({
            "fingerprint": digest(row.fingerprint),
            "judge": matcher.settings.judge_model.as_deref().unwrap_or("equality"),
            "semantic_result": self.attempt.outcome(),
            "semantic_rule": matcher.settings_digest(),
            "semantic_scope": digest(row.scope),
            "similarity": decimal(neighbour.similarity),
            "verdict": verdict.as_str(),
        });
        let mut records = vec![self.origin.record(CHECK, &matcher.route, check)];
        if let Some(block) = block {
            records.push(self.block_record(block));
        }
        records
    }

    fn block_record(&self, block: Block) -> PendingRecord {
        let matcher = self.matcher;
        let mode = if matcher.may_serve() {
            "serving"
        } else {
            "shadow"
        };
        let route = &matcher.route;
        let Block {
            checks, failures, ..
        } = block;
        tracing::info!(
            route,
            checks,
            failures,
            mode,
            "a block of semantic checks has ended"
        );

        let origin = CallOrigin {
            decision: matcher.decision(),
            persons: Vec::new(),
            ..self.origin.clone()
        };
        origin.record(
            BLOCK,
            route,
            json!({
                "checks": checks,
                "failed_checks": failures,
                "false_hit_bound": decimal(block.upper_bound()),
                "false_hit_budget": matcher.settings.false_hit_budget.to_string(),
                "semantic_mode": mode,
                "semantic_rule": matcher.settings_digest(),
                "verdict": if block.has_passed { "within_budget" } else { "over_budget" },
            }),
        )
    }
}
