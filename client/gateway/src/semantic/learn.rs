//! The background work after a call: checking its match, and adding its prompt to the index.

use std::sync::Arc;

use candor_client::{Attested, ChangeOptions, Client};
use candor_ledger::entry::Body;
use serde_json::json;

use super::gate::Block;
use super::index::{Neighbour, Row};
use super::judge::{Chat, JudgedResponse, Verdict, compare};
use super::matcher::{Attempt, Matcher, decimal};
use super::records::{BLOCK, CHECK, Origin, digest};
use crate::journal::{Journal, PendingRecord};

/// The lowest similarity at which a group's response is compared with a new one.
const GROUP_SIMILARITY_MIN: f32 = 0.6;

/// One call's attempt, with the model's own response to its prompt.
pub(crate) struct Lesson<'a, C> {
    pub(crate) matcher: &'a Arc<Matcher>,
    pub(crate) client: &'a Client,
    pub(crate) journal: &'a Journal,
    pub(crate) judge: &'a C,
    pub(crate) origin: &'a Origin,
    pub(crate) attempt: &'a Attempt,
}

impl<C: Chat> Lesson<'_, C> {
    /// Judges the attempt's match by the model's response. If that was cached as `written`, under
    /// the given model version, also indexes the prompt.
    pub(crate) async fn learn(&self, response: &str, written: Option<(Attested, String)>) {
        let answer = JudgedResponse::new(response, self.matcher.settings.judge_model.is_some());
        let mut records = Vec::new();
        let mut judged = None;
        if let Ok(found) = &self.attempt.result {
            let verdict = self.compare(&answer, &found.row).await;
            records.extend(self.check(found, verdict).await);
            judged = Some((found.row.group, verdict));
        }
        if let Some(mut row) = written.and_then(|written| self.row(written, answer)) {
            let found = self
                .matcher
                .neighbours(
                    row.scope,
                    Some(row.model_version.clone()),
                    row.vector.clone(),
                )
                .await;
            for near in found
                .groups
                .iter()
                .filter(|near| near.similarity >= GROUP_SIMILARITY_MIN)
            {
                let verdict = match judged {
                    Some((group, verdict)) if group == near.row.group => verdict,
                    _ => self.compare(&row.answer, &near.row).await,
                };
                if verdict == Verdict::Agrees {
                    row.group = near.row.group;
                    break;
                }
            }

            records.push(row.to_record(
                self.origin,
                &self.matcher.route,
                &self.matcher.settings.encoder(),
            ));
            self.matcher.index_mut().insert(Arc::new(row));
        }

        if !records.is_empty()
            && let Err(error) = self.journal.ingest(records).await
        {
            tracing::error!(problem = %error, "failed to journal the records of the semantic cache");
        }
    }

    async fn compare(&self, fresh: &JudgedResponse, stored: &Row) -> Verdict {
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
    fn row(
        &self,
        (written, model_version): (Attested, String),
        answer: JudgedResponse,
    ) -> Option<Row> {
        let Body::Write(write) = &written.recorded.entry.body else {
            return None;
        };

        let prompt = &self.attempt.prompt;
        // Finding its group could show the judge a response that was erased in the meantime.
        let may_add = self.matcher.has_room() && self.matcher.freshness.is_current();
        Some(Row {
            scope: prompt.scope,
            fingerprint: written.fingerprint,
            group: written.fingerprint,
            output: write.output_hash,
            prompt_hash: prompt.fields.fields.prompt_hash.clone(),
            model_version,
            text: prompt.text.clone(),
            vector: self.attempt.vector.clone().filter(|_| may_add)?,
            answer,
            occurred: self.origin.occurred,
            expires: written.expires,
            owner: self.origin.owner()?,
        })
    }

    /// Acts on the verdict about a match, and returns the records of it.
    async fn check(&self, found: &Neighbour, verdict: Verdict) -> Vec<PendingRecord> {
        let matcher = self.matcher;
        let row = &found.row;
        // A match that nobody could judge is no evidence for the cache.
        let block = matcher.gate().count(verdict != Verdict::Agrees);
        if self.attempt.is_served && verdict == Verdict::Differs {
            matcher
                .index_mut()
                .remove(row.scope, row.fingerprint, row.occurred);
            let reason = "a check found that it was a wrong semantic hit";
            let revoked = self.client.revoke(
                row.fingerprint,
                row.output,
                reason,
                ChangeOptions::default(),
            );
            if let Err(error) = revoked.await {
                tracing::warn!(problem = %error, "failed to revoke a wrong semantic hit");
            }
        }

        let check = json!({
            "fingerprint": digest(row.fingerprint),
            "judge": matcher.settings.judge_model.as_deref().unwrap_or("equality"),
            "semantic_result": self.attempt.outcome(),
            "semantic_rule": matcher.rule(),
            "semantic_scope": digest(row.scope),
            "similarity": decimal(found.similarity),
            "verdict": verdict.as_str(),
        });
        let check = self.origin.record(CHECK, &matcher.route, check);
        [check]
            .into_iter()
            .chain(block.map(|block| self.block_record(block)))
            .collect()
    }

    fn block_record(&self, block: Block) -> PendingRecord {
        let matcher = self.matcher;
        let mode = if matcher.may_serve() {
            "serving"
        } else {
            "shadow"
        };
        let (
            route,
            Block {
                checks, failures, ..
            },
        ) = (&matcher.route, block);
        tracing::info!(
            route,
            checks,
            failures,
            mode,
            "a block of semantic checks has ended"
        );

        let origin = Origin {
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
                "semantic_rule": matcher.rule(),
                "verdict": if block.has_passed { "within_budget" } else { "over_budget" },
            }),
        )
    }
}
