//! Records the model calls of batches and background responses, when a caller fetches the results.
//!
//! A result can be fetched many times, through any gateway. Its record therefore always gets the
//! same subject and `source_id`, by which the journal recognises that the ledger has it.

use std::io;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::record::schema::{CaptureMethod, RecordKind};
use serde_json::{Value, json};

use crate::conversation::{Clues, PENDING_FIELD};
use crate::gateway::Gateway;
use crate::journal::PendingRecord;
use crate::json::{non_null_fields, record_fields};
use crate::providers::{JobResult, record_name};
use crate::proxy::call::{Call, Outcome, Status};

/// The number of records in one batch of the journal.
const BATCH_LEN: usize = 1_000;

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
            let records = results
                .iter()
                .map(|result| self.job_record(gateway, result));
            gateway.journal.ingest(records.collect()).await?;
        }
        Ok(())
    }

    fn job_record(&self, gateway: &Gateway, result: &JobResult) -> PendingRecord {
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

        // The result of a background response joins the call that started it.
        if !result.is_batch {
            let clues = Clues {
                own_case: hex::encode(digest),
                fetches: Some(result.id.clone()),
                ..Clues::default()
            };
            fields.insert(PENDING_FIELD.to_owned(), json!(clues));
        }

        PendingRecord {
            subject: hex::encode(digest),
            kind: RecordKind::Inference.to_string(),
            record: Value::Object(fields).to_string(),
            contents: Vec::new(),
        }
    }
}
