//! Completes a call: journals its records, caches its response and updates the metrics.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::api_error::{ApiError, ErrorCode};
use crate::cache::NewResponse;
use crate::config::Recording;
use crate::gateway::Gateway;
use crate::journal::PendingRecord;
use crate::json::non_null_fields;
use crate::proxy::call::{Call, Outcome};

impl Gateway {
    /// Writes the outcome of a call to the journal.
    pub(crate) async fn end(&self, call: &Call, outcome: &Outcome) -> Result<(), ApiError> {
        self.update_metrics(call, outcome);
        self.traces.remember(&outcome.parsed, &call.trace);
        let mut records = self.tool_records(call);
        let mut record = call.initial_fields.clone();
        record.insert("source_seq".to_owned(), call.number.into());
        record.extend(outcome.fields(call, &self.config.prices));
        records.push(PendingRecord {
            subject: call.trace.decision.clone(),
            kind: "inference".to_owned(),
            record: Value::Object(record).to_string(),
            contents: contents(call, outcome),
        });
        match self.journal.end(call.number, records).await {
            Ok(()) => Ok(()),
            Err(error) if call.route.recording == Recording::BestEffort => {
                tracing::error!(call = call.number, problem = %error, "failed to journal the outcome of a call; the outcome is lost");
                Ok(())
            }
            Err(error) => {
                tracing::error!(call = call.number, problem = %error, "failed to journal the outcome of a call; withholding the response");
                let message =
                    "the provider responded, but the gateway cannot write to its journal, \
                         so the response is withheld"
                        .to_owned();
                Err(ApiError::new(
                    call.parsed.api,
                    ErrorCode::NotRecorded,
                    message,
                ))
            }
        }
    }

    /// Caches the response if it qualifies. Identical calls wait until this returns.
    pub(crate) async fn store(&self, mut call: Call, outcome: Outcome) {
        let Some(slot) = call.cache_slot.take() else {
            return;
        };
        let is_cacheable =
            outcome.http_status == Some(200) && outcome.parsed.check_cacheable().is_ok();
        let Some(value) = outcome.body.complete().filter(|_| is_cacheable) else {
            return;
        };
        let response = NewResponse {
            value,
            media_type: outcome.media_type.split(';').next().unwrap_or_default(),
            observed: outcome.parsed.model.clone(),
            metadata: call.cache_metadata(&outcome),
        };
        if let Err(error) = self.cache.set(&call.route, slot, response).await {
            tracing::warn!(problem = %error, "failed to cache a response");
        }
    }

    /// Builds a `tool` record for each tool result that appears for the first time.
    fn tool_records(&self, call: &Call) -> Vec<PendingRecord> {
        let results = call.parsed.references.iter();
        let records = results.filter_map(|reference| {
            let result = reference.result.as_ref()?;
            let (trace, tool) = self.traces.take_tool(&reference.id)?;
            let record = non_null_fields(json!({
                "args_hash": tool.arguments.to_string(),
                "call_id": reference.id,
                "capture": "gateway",
                // The time at which the result reached the gateway.
                "occurred": call.initial_fields.get("occurred"),
                "parent_span_id": trace.parent_span_id,
                "result_hash": result.digest.to_string(),
                "source": self.journal.name(),
                "source_seq": call.number,
                "span_id": trace.span_id,
                "status": result.is_error.then_some("error"),
                "tool": tool.name,
                "trace_id": trace.trace_id,
                "workflow": call.route.name,
            }));
            Some(PendingRecord {
                subject: trace.decision,
                kind: "tool".to_owned(),
                record: Value::Object(record).to_string(),
                contents: Vec::new(),
            })
        });
        records.collect()
    }

    fn update_metrics(&self, call: &Call, outcome: &Outcome) {
        let (route, cache) = (&call.route.name, call.cache.as_str());
        let metrics = &self.metrics;
        let labels = [
            ("route", route.clone()),
            ("operation", call.parsed.api.name().to_owned()),
            ("cache", cache.to_owned()),
            ("status", outcome.status.to_owned()),
        ];
        metrics.calls.get_or_create(&labels).inc();
        let labels = [("route", route.clone()), ("cache", cache.to_owned())];
        let seconds = call.started.elapsed().as_secs_f64();
        metrics.duration.get_or_create(&labels).observe(seconds);
        let tokens = outcome.tokens();
        let kind = if outcome.cached.is_some() {
            "saved"
        } else {
            "bought"
        };
        for (direction, tokens) in [("input", tokens.input), ("output", tokens.output)] {
            let labels = [
                ("route", route.clone()),
                ("direction", direction.to_owned()),
                ("kind", kind.to_owned()),
            ];
            let counter = metrics.tokens.get_or_create(&labels);
            counter.inc_by(tokens.unwrap_or(0));
        }
    }
}

/// Returns the request and response as record contents, if the route stores them.
fn contents(call: &Call, outcome: &Outcome) -> Vec<(String, String, String)> {
    if !call.route.keep_contents {
        return Vec::new();
    }
    let content = |role: &str, media_type: &str, bytes: &[u8]| {
        let value = STANDARD.encode(bytes);
        (!bytes.is_empty()).then(|| (role.to_owned(), media_type.to_owned(), value))
    };
    let request = content("request", "application/json", &call.request);
    let response = content("answer", &outcome.media_type, outcome.body.bytes());
    request.into_iter().chain(response).collect()
}
