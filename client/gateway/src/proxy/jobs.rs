//! Records the model calls of batches and background responses, when a caller fetches the results.
//!
//! A result can be fetched many times, through any gateway. Its record therefore always gets the
//! same subject and `source_id`, by which the journal recognises that the ledger has it.

use std::io;
use std::time::Duration;

use axum::http::HeaderMap;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Subject};
use serde_json::{Value, json};

use crate::gateway::Gateway;
use crate::journal::PendingRecord;
use crate::json::non_null_fields;
use crate::providers::{JobResult, JobResults, Reference, record_name};
use crate::proxy::call::{Call, Outcome, Status};

/// The number of records in one batch of the journal.
const BATCH_LEN: usize = 1_000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// What is known of the call that started a background response.
enum Start {
    Unknown,
    Waiting {
        decision: String,
    },
    /// Its caller waited for the end, so its own record has the result.
    Ended,
}

impl Call {
    pub(super) async fn record_job_results(
        &self,
        gateway: &Gateway,
        outcome: &mut Outcome,
    ) -> io::Result<()> {
        let results = outcome.job_results.take().map(JobResults::finish);
        for results in results.unwrap_or_default().chunks(BATCH_LEN) {
            let mut records = Vec::new();
            for result in results {
                let decision = match self.start_of(gateway, result).await {
                    Start::Unknown => None,
                    Start::Waiting { decision } => Some(decision),
                    Start::Ended => continue,
                };
                records.push(self.job_record(gateway, result, decision));
            }

            if !records.is_empty() {
                gateway.journal.ingest(records).await?;
            }
        }
        Ok(())
    }

    async fn start_of(&self, gateway: &Gateway, result: &JobResult) -> Start {
        if result.is_batch {
            return Start::Unknown;
        }

        let search = Box::pin(gateway.client.find_by_id(&result.id));
        let page = tokio::time::timeout(SEARCH_TIMEOUT, search).await;
        let found = page.ok().and_then(Result::ok).map(|page| page.entries);
        let mut start = Start::Unknown;
        for found in found.unwrap_or_default() {
            match (&found.entry.body, &found.entry.subject) {
                (Body::RecordAdd(add), _) if add.record.get("tokens").is_some() => {
                    return Start::Ended;
                }
                (_, Subject::Decision(id)) => {
                    start = Start::Waiting {
                        decision: id.clone(),
                    };
                }
                _ => {}
            }
        }

        if !matches!(start, Start::Unknown) {
            return start;
        }

        // The first call's record may still be in the journal.
        let reference = Reference {
            id: result.id.clone(),
            result: None,
        };
        let trace = (gateway.traces).context_for(&self.caller, &HeaderMap::new(), &[reference]);
        let decision = trace.parent_span_id.map(|_| trace.decision);
        decision.map_or(Start::Unknown, |decision| Start::Waiting { decision })
    }

    fn job_record(
        &self,
        gateway: &Gateway,
        result: &JobResult,
        decision: Option<String>,
    ) -> PendingRecord {
        let digest = sha3_256(result.id.as_bytes());
        let (status, error_type) = Status::of(result.ending.clone(), true);
        let reasons = &result.finish_reasons;
        let mut fields = non_null_fields(json!({
            // The gateway saw the provider's stored account of the call, and not the call.
            "capture": "shipped",
            "category": self.route.settings.category,
            "error_type": error_type,
            "finish_reasons": (!reasons.is_empty()).then_some(reasons),
            "gateway_caller": self.actor,
            "model": result.model,
            "occurred": result.occurred.map(|time| time.to_string()),
            "operation": result.operation,
            "provider": self.route.host().and_then(record_name),
            "response_id": result.id,
            "source_id": TaggedDigest::sha3(digest).to_string(),
            "status": status.as_str(),
            "workflow": self.route.settings.name,
        }));
        let mut usage = self.usage(Some(&result.model), result.tokens, &result.billing);
        usage.occurred = result.occurred.unwrap_or(self.occurred);
        fields.extend(self.usage_fields(&usage, &result.billing, &gateway.config.prices, false));
        PendingRecord {
            subject: decision.unwrap_or_else(|| hex::encode(digest)),
            kind: "inference".to_owned(),
            record: Value::Object(fields).to_string(),
            contents: Vec::new(),
        }
    }
}
