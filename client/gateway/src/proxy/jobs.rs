//! Records the model calls of batches and background responses, when a caller fetches the results.
//!
//! A result can be fetched many times, through any gateway. Its record therefore always gets the
//! same subject and `source_id`, by which the journal recognises that the ledger has it.

use std::io;
use std::time::Duration;

use axum::http::HeaderMap;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Subject};
use candor_records::schema::{CaptureMethod, RecordKind, field};
use serde_json::Value;

use crate::gateway::Gateway;
use crate::journal::PendingRecord;
use crate::json::{non_null_fields, record_fields};
use crate::providers::{JobResult, Reference, record_name};
use crate::proxy::call::{Call, Outcome, Status};

/// The number of records in one batch of the journal.
const BATCH_LEN: usize = 1_000;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the call that started a background response.
enum JobStart {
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
        let Some(job_results) = outcome.job_results.take() else {
            return Ok(());
        };

        for results in job_results.finish().chunks(BATCH_LEN) {
            let mut records = Vec::new();
            for result in results {
                let decision = match self.find_job_start(gateway, result).await {
                    JobStart::Unknown => None,
                    JobStart::Waiting { decision } => Some(decision),
                    JobStart::Ended => continue,
                };
                records.push(self.job_record(gateway, result, decision));
            }

            if !records.is_empty() {
                gateway.journal.ingest(records).await?;
            }
        }
        Ok(())
    }

    /// Looks for the call that started a background response, in the ledger and among recent calls.
    async fn find_job_start(&self, gateway: &Gateway, result: &JobResult) -> JobStart {
        if result.is_batch {
            return JobStart::Unknown;
        }

        let search = Box::pin(gateway.client.find_by_id(&result.id));
        let records = match tokio::time::timeout(SEARCH_TIMEOUT, search).await {
            Ok(Ok(page)) => page.entries,
            _ => Vec::new(),
        };

        let mut start = JobStart::Unknown;
        for record in records {
            match (&record.entry.body, &record.entry.subject) {
                (Body::RecordAdd(add), _) if field::TOKENS.read(&add.record).is_some() => {
                    return JobStart::Ended;
                }
                (_, Subject::Decision(id)) => {
                    start = JobStart::Waiting {
                        decision: id.clone(),
                    };
                }
                _ => {}
            }
        }

        if !matches!(start, JobStart::Unknown) {
            return start;
        }

        // The first call's record may still be in the journal.
        let reference = Reference {
            id: result.id.clone(),
            result: None,
        };
        let trace = gateway
            .traces
            .context_for(&self.caller, &HeaderMap::new(), &[reference]);
        // The context has a parent only if the reference is known.
        if trace.parent_span_id.is_some() {
            JobStart::Waiting {
                decision: trace.decision,
            }
        } else {
            JobStart::Unknown
        }
    }

    fn job_record(
        &self,
        gateway: &Gateway,
        result: &JobResult,
        decision: Option<String>,
    ) -> PendingRecord {
        let digest = sha3_256(result.id.as_bytes());
        // Results are collected only from responses with status 200.
        let (status, error_type) = Status::from_ending(result.ending.clone(), true);
        let reasons = &result.finish_reasons;
        let mut fields = non_null_fields(record_fields! {
            // The gateway saw the provider's stored account of the call, and not the call.
            CAPTURE: CaptureMethod::Shipped.name(),
            CATEGORY: self.route.settings.category,
            ERROR_TYPE: error_type,
            FINISH_REASONS: (!reasons.is_empty()).then_some(reasons),
            GATEWAY_CALLER: self.actor,
            MODEL: result.model,
            OCCURRED: result.occurred.map(|time| time.to_string()),
            OPERATION: result.operation,
            PROVIDER: self.route.host().and_then(record_name),
            RESPONSE_ID: result.id,
            SOURCE_ID: TaggedDigest::sha3(digest).to_string(),
            STATUS: status.as_str(),
            WORKFLOW: self.route.settings.name,
        });

        let mut usage = self.usage(Some(&result.model), result.tokens, &result.billing);
        usage.occurred = result.occurred.unwrap_or(self.occurred);
        fields.extend(self.usage_fields(&usage, &result.billing, &gateway.config.prices, false));

        PendingRecord {
            subject: decision.unwrap_or_else(|| hex::encode(digest)),
            kind: RecordKind::Inference.to_string(),
            record: Value::Object(fields).to_string(),
            contents: Vec::new(),
        }
    }
}
