//! The state of a call in flight, its outcome, and the record fields derived from both.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::http::{HeaderMap, HeaderValue};
use bytes::Bytes;
use candor_client::Provenance;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Metadata;
use candor_ledger::time::Micros;
use serde_json::{Map, Value, json};
use tokio::sync::OwnedSemaphorePermit;

use crate::api_error::ApiError;
use crate::cache::{CacheSlot, age};
use crate::config::Route;
use crate::json::non_null_fields;
use crate::price::{ModelPrice, TokenUsage};
use crate::providers::request::{Api, ParsedRequest};
use crate::providers::response::ParsedResponse;
use crate::proxy::body::CapturedBody;
use crate::trace::TraceContext;

/// A call in flight.
pub(crate) struct Call {
    pub(crate) number: u64,
    pub(crate) route: Route,
    pub(crate) parsed: ParsedRequest,
    pub(crate) trace: TraceContext,
    pub(crate) started: Instant,
    /// The record fields that are known before the provider responds.
    pub(crate) initial_fields: Map<String, Value>,
    pub(crate) request: Bytes,
    /// The cache slot for the response, if it may be stored.
    pub(crate) cache_slot: Option<CacheSlot>,
    pub(crate) cache: CacheStatus,
    /// The longest time that the provider may send nothing.
    pub(crate) read_timeout: Duration,
    /// True if the gateway added `include_usage` to the request.
    pub(crate) added_usage_option: bool,
    /// Counts this call against `max_in_flight` until it is dropped.
    pub(crate) _permit: OwnedSemaphorePermit,
}

/// The cache's part in a call, as reported in `x-candor-cache`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CacheStatus {
    Bypass,
    Hit,
    Miss,
    Off,
}

/// The result of a call.
pub(crate) struct Outcome {
    pub(crate) status: &'static str,
    pub(crate) error_type: Option<&'static str>,
    pub(crate) http_status: Option<u16>,
    pub(crate) first_byte: Option<Duration>,
    pub(crate) media_type: String,
    pub(crate) body: CapturedBody,
    pub(crate) parsed: ParsedResponse,
    /// The provenance of the response, if it came from the cache.
    pub(crate) cached: Option<Provenance>,
}

impl CacheStatus {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Bypass => "bypass",
            Self::Hit => "hit",
            Self::Miss => "miss",
            Self::Off => "off",
        }
    }
}

/// Builds the record fields that are known before the provider responds.
pub(crate) fn initial_fields(
    source: &str,
    headers: &HeaderMap,
    route: &Route,
    parsed: &ParsedRequest,
    trace: &TraceContext,
    path: &str,
) -> Map<String, Value> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let host = reqwest::Url::parse(&route.upstream).ok();
    let host = host.as_ref().and_then(|url| url.host_str());
    let operation = match parsed.api {
        Api::Other => path,
        api => api.name(),
    };
    non_null_fields(json!({
        "capture": "gateway",
        "class": header("x-candor-class"),
        "model": parsed.model.as_deref().unwrap_or("none"),
        "model_version": route.model_version,
        "occurred": now().to_string(),
        "operation": operation,
        "parent_span_id": trace.parent_span_id,
        "person": header("x-candor-person"),
        "provider": host,
        "purpose": header("x-candor-purpose"),
        "source": source,
        "span_id": trace.span_id,
        "trace_id": trace.trace_id,
        "workflow": route.name,
    }))
}

impl Call {
    /// Adds the gateway's own response headers.
    pub(crate) fn add_headers(&self, headers: &mut HeaderMap, cached: Option<&Provenance>) {
        let mut set = |name: &'static str, value: &str| {
            if let Ok(value) = HeaderValue::try_from(value) {
                headers.insert(name, value);
            }
        };
        set("x-candor-call", &self.number.to_string());
        set("x-candor-cache", self.cache.as_str());
        if let Some(reason) = self.parsed.bypass_reason.filter(|reason| *reason != "off") {
            set("x-candor-cache-reason", reason);
        }
        set("x-candor-decision", &self.trace.decision);
        set("x-request-id", &self.trace.span_id);
        set("request-id", &self.trace.span_id);
        if let Some(provenance) = cached {
            set("x-candor-fingerprint", &provenance.fingerprint.to_string());
            set("x-candor-entry", &provenance.read_seq.to_string());
            set("age", &age(provenance).to_string());
        }
    }

    /// Builds the metadata to store with the cached response.
    pub(crate) fn cache_metadata(&self, outcome: &Outcome) -> Metadata {
        let tokens = outcome.parsed.tokens;
        Metadata {
            decision: Some(self.trace.decision.clone()),
            input_tokens: tokens.input,
            latency_ms: Some(millis(self.started.elapsed())),
            output_tokens: tokens.output,
            trace_id: Some(self.trace.trace_id.clone()),
            ..Metadata::default()
        }
    }
}

impl Outcome {
    pub(crate) fn failed(api_error: &ApiError) -> Self {
        Self {
            status: "error",
            error_type: Some(api_error.code.as_str()),
            http_status: Some(api_error.code.status().as_u16()),
            first_byte: None,
            media_type: String::new(),
            body: CapturedBody::default(),
            parsed: ParsedResponse::default(),
            cached: None,
        }
    }

    /// Returns the tokens that the call used or, on a cache hit, saved.
    pub(crate) fn tokens(&self) -> TokenUsage {
        let reported = self.parsed.tokens;
        let Some(provenance) = &self.cached else {
            return reported;
        };
        // A cached stream may have no usage event, so fall back on the stored metadata.
        TokenUsage {
            input: reported.input.or(provenance.input_tokens),
            output: reported.output.or(provenance.output_tokens),
            ..reported
        }
    }

    pub(crate) fn fields(&self, call: &Call, prices: &[ModelPrice]) -> Map<String, Value> {
        let parsed = &self.parsed;
        let tokens = self.tokens();
        let names = [call.parsed.model.as_deref(), parsed.model.as_deref()];
        let has_tokens = tokens.input.or(tokens.output).is_some();
        let price = ModelPrice::find(prices, names).filter(|_| has_tokens);
        let cost = price.map(|price| price.cost(&tokens).to_string());
        let tokens = has_tokens.then(|| tokens.to_json());
        let ((used, cost), (saved, cost_saved)) = match &self.cached {
            None => ((tokens, cost), (None, None)),
            Some(_) => ((None, None), (tokens, cost)),
        };
        let fingerprint = self.cached.as_ref().map(|provenance| {
            let text = provenance.fingerprint.to_string();
            text.trim_start_matches("fingerprint:").to_owned()
        });
        let input_hash = (!call.request.is_empty())
            .then(|| TaggedDigest::sha3(sha3_256(&call.request)).to_string());
        non_null_fields(json!({
            "amended": call.added_usage_option.then_some(true),
            "cost": cost,
            "cost_saved": cost_saved,
            "error_type": self.error_type,
            "fingerprint": fingerprint,
            "finish_reasons": (!parsed.finish_reasons.is_empty()).then_some(&parsed.finish_reasons),
            "first_chunk_ms": self.first_byte.map(millis),
            "http_status": self.http_status,
            "input_hash": input_hash,
            "latency_ms": millis(call.started.elapsed()),
            "observed_model": parsed.model,
            "output_hash": self.body.digest().map(|digest| digest.to_string()),
            "read_seq": self.cached.as_ref().map(|provenance| provenance.read_seq.0),
            "response_id": parsed.id,
            "served_from": self.cached.as_ref().map(|_| "exact"),
            "status": self.status,
            "tokens": used,
            "tokens_saved": saved,
        }))
    }
}

impl TokenUsage {
    fn to_json(self) -> Value {
        Value::Object(non_null_fields(json!({
            "cache_written": self.cache_written,
            "input": self.input,
            "output": self.output,
            "provider_cached": self.provider_cached,
            "reasoning": self.reasoning,
        })))
    }
}

/// Returns the time of the local clock.
fn now() -> Micros {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default();
    Micros(u64::try_from(now.as_micros()).unwrap_or(0))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
