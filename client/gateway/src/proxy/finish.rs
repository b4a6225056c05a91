//! The end of a call: its records on disk, its answer into the cache, its numbers into the metrics.

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::api_error::Refusal;
use crate::cache::Answer;
use crate::config::Recording;
use crate::gateway::Gateway;
use crate::journal::Said;
use crate::json::members;
use crate::proxy::call::{Call, Outcome};

impl Gateway {
    /// Keeps on disk how the call ended.
    pub(crate) async fn end(&self, call: &Call, outcome: &Outcome) -> Result<(), Refusal> {
        self.count(call, outcome);
        self.links.remember(&outcome.answered, &call.place);
        let mut records = self.tools(call);
        let mut record = call.says.clone();
        record.insert("source_seq".to_owned(), call.number.into());
        record.extend(outcome.says(call, &self.config.prices));
        records.push(Said {
            subject: call.place.decision.clone(),
            kind: "inference".to_owned(),
            record: Value::Object(record).to_string(),
            contents: contents(call, outcome),
        });
        match self.journal.end(call.number, records).await {
            Ok(()) => Ok(()),
            Err(problem) if call.route.recording == Recording::BestEffort => {
                tracing::error!(call = call.number, %problem, "the outcome of a call is lost");
                Ok(())
            }
            Err(problem) => {
                tracing::error!(call = call.number, %problem, "an answer was held back");
                let message =
                    "the model has answered, and its answer cannot be recorded".to_owned();
                let (api, status) = (call.asked.api, StatusCode::BAD_GATEWAY);
                Err(Refusal::new(api, status, "audit_not_recorded", message))
            }
        }
    }

    /// Stores an answer that may be served again. Equal calls wait until this is done.
    pub(crate) async fn store(&self, mut call: Call, outcome: Outcome) {
        let Some(name) = call.name.take() else {
            return;
        };
        let is_good = outcome.http_status == Some(200) && outcome.answered.may_be_stored().is_ok();
        let Some(value) = outcome.answer.whole().filter(|_| is_good) else {
            return;
        };
        let answer = Answer {
            value,
            media_type: outcome.media_type.split(';').next().unwrap_or_default(),
            observed: outcome.answered.model.clone(),
            told: call.told(&outcome),
        };
        if let Err(problem) = self.cache.set(&call.route, name, answer).await {
            tracing::warn!(%problem, "an answer was not stored");
        }
    }

    /// The uses of tools that a request tells for the first time.
    fn tools(&self, call: &Call) -> Vec<Said> {
        let results = call.asked.follows.iter();
        let told = results.filter_map(|one| {
            let result = one.result.as_ref()?;
            let (place, tool) = self.links.take_tool(&one.id)?;
            let record = members(json!({
                "args_hash": tool.arguments.to_string(),
                "call_id": one.id,
                "capture": "gateway",
                // When its result was there.
                "occurred": call.says.get("occurred"),
                "parent_span_id": place.parent_span_id,
                "result_hash": result.digest.to_string(),
                "source": self.journal.name(),
                "source_seq": call.number,
                "span_id": place.span_id,
                "status": result.is_error.then_some("error"),
                "tool": tool.name,
                "trace_id": place.trace_id,
                "workflow": call.route.name,
            }));
            Some(Said {
                subject: place.decision,
                kind: "tool".to_owned(),
                record: Value::Object(record).to_string(),
                contents: Vec::new(),
            })
        });
        told.collect()
    }

    fn count(&self, call: &Call, outcome: &Outcome) {
        let (route, cache) = (&call.route.name, call.cache.as_str());
        let metrics = &self.metrics;
        let labels = [
            ("route", route.clone()),
            ("operation", call.asked.api.name().to_owned()),
            ("cache", cache.to_owned()),
            ("status", outcome.status.to_owned()),
        ];
        metrics.calls.get_or_create(&labels).inc();
        let labels = [("route", route.clone()), ("cache", cache.to_owned())];
        let seconds = call.began.elapsed().as_secs_f64();
        metrics.seconds.get_or_create(&labels).observe(seconds);
        let tokens = outcome.tokens();
        let kind = if outcome.stored.is_some() {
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

/// Request and answer, where the route keeps them.
fn contents(call: &Call, outcome: &Outcome) -> Vec<(String, String, String)> {
    if !call.route.keep_contents {
        return Vec::new();
    }
    let content = |role: &str, media_type: &str, bytes: &[u8]| {
        let value = STANDARD.encode(bytes);
        (!bytes.is_empty()).then(|| (role.to_owned(), media_type.to_owned(), value))
    };
    let request = content("request", "application/json", &call.request);
    let answer = content("answer", &outcome.media_type, outcome.answer.bytes());
    request.into_iter().chain(answer).collect()
}
