//! A call under way, and how it went, as records say it.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::http::{HeaderMap, HeaderValue};
use bytes::Bytes;
use candor_client::About;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Told;
use candor_ledger::time::Micros;
use serde_json::{Map, Value, json};
use tokio::sync::OwnedSemaphorePermit;

use crate::api_error::Refusal;
use crate::cache::{Name, age};
use crate::config::Route;
use crate::json::members;
use crate::price::{ModelPrice, Tokens};
use crate::providers::request::{Api, Asked};
use crate::providers::response::Answered;
use crate::proxy::body::Kept;
use crate::trace::Place;

/// A call under way.
pub(crate) struct Call {
    pub(crate) number: u64,
    pub(crate) route: Route,
    pub(crate) asked: Asked,
    pub(crate) place: Place,
    pub(crate) began: Instant,
    /// What is known of it from the start.
    pub(crate) says: Map<String, Value>,
    pub(crate) request: Bytes,
    /// Under which name its answer can be stored.
    pub(crate) name: Option<Name>,
    pub(crate) cache: CacheWord,
    /// How long the model may be silent.
    pub(crate) patience: Duration,
    /// Token counts were asked for in its caller's place.
    pub(crate) is_counted: bool,
    /// Another call may begin when this one ends.
    pub(crate) _room: OwnedSemaphorePermit,
}

/// What the cache did for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CacheWord {
    Bypass,
    Hit,
    Miss,
    Off,
}

/// How a call went.
pub(crate) struct Outcome {
    pub(crate) status: &'static str,
    pub(crate) error_type: Option<&'static str>,
    pub(crate) http_status: Option<u16>,
    pub(crate) first_byte: Option<Duration>,
    pub(crate) media_type: String,
    pub(crate) answer: Kept,
    pub(crate) answered: Answered,
    /// Of a stored answer: where it comes from.
    pub(crate) stored: Option<About>,
}

impl CacheWord {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Bypass => "bypass",
            Self::Hit => "hit",
            Self::Miss => "miss",
            Self::Off => "off",
        }
    }
}

/// What is known of a call before the model answers.
pub(crate) fn says(
    source: &str,
    headers: &HeaderMap,
    route: &Route,
    asked: &Asked,
    place: &Place,
    path: &str,
) -> Map<String, Value> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let host = reqwest::Url::parse(&route.upstream).ok();
    let host = host.as_ref().and_then(|url| url.host_str());
    let operation = match asked.api {
        Api::Other => path,
        api => api.name(),
    };
    members(json!({
        "capture": "gateway",
        "class": header("x-candor-class"),
        "model": asked.model.as_deref().unwrap_or("none"),
        "model_version": route.model_version,
        "occurred": now().to_string(),
        "operation": operation,
        "parent_span_id": place.parent_span_id,
        "person": header("x-candor-person"),
        "provider": host,
        "purpose": header("x-candor-purpose"),
        "source": source,
        "span_id": place.span_id,
        "trace_id": place.trace_id,
        "workflow": route.name,
    }))
}

impl Call {
    /// Says in the headers what was done with it.
    pub(crate) fn mark(&self, headers: &mut HeaderMap, stored: Option<&About>) {
        let mut set = |name: &'static str, value: &str| {
            if let Ok(value) = HeaderValue::try_from(value) {
                headers.insert(name, value);
            }
        };
        set("x-candor-call", &self.number.to_string());
        set("x-candor-cache", self.cache.as_str());
        if let Some(reason) = self.asked.uncached.filter(|reason| *reason != "off") {
            set("x-candor-cache-reason", reason);
        }
        set("x-candor-decision", &self.place.decision);
        set("x-request-id", &self.place.span_id);
        set("request-id", &self.place.span_id);
        if let Some(about) = stored {
            set("x-candor-fingerprint", &about.fingerprint.to_string());
            set("x-candor-entry", &about.read_seq.to_string());
            set("age", &age(about).to_string());
        }
    }

    /// What the cache is told about an answer of this call.
    pub(crate) fn told(&self, outcome: &Outcome) -> Told {
        let tokens = outcome.answered.tokens;
        Told {
            decision: Some(self.place.decision.clone()),
            input_tokens: tokens.input,
            latency_ms: Some(millis(self.began.elapsed())),
            output_tokens: tokens.output,
            trace_id: Some(self.place.trace_id.clone()),
            ..Told::default()
        }
    }
}

impl Outcome {
    pub(crate) fn failed(refusal: &Refusal) -> Self {
        Self {
            status: "error",
            error_type: Some(refusal.code),
            http_status: Some(refusal.status.as_u16()),
            first_byte: None,
            media_type: String::new(),
            answer: Kept::default(),
            answered: Answered::default(),
            stored: None,
        }
    }

    /// Tokens that were bought or, from the cache, saved.
    pub(crate) fn tokens(&self) -> Tokens {
        let counted = self.answered.tokens;
        let Some(about) = &self.stored else {
            return counted;
        };
        // A stored stream has no counts in it; whoever stored it told them.
        Tokens {
            input: counted.input.or(about.input_tokens),
            output: counted.output.or(about.output_tokens),
            ..counted
        }
    }

    pub(crate) fn says(&self, call: &Call, prices: &[ModelPrice]) -> Map<String, Value> {
        let answered = &self.answered;
        let tokens = self.tokens();
        let names = [call.asked.model.as_deref(), answered.model.as_deref()];
        let has_tokens = tokens.input.or(tokens.output).is_some();
        let price = ModelPrice::find(prices, names).filter(|_| has_tokens);
        let cost = price.map(|price| price.of(&tokens).to_string());
        let tokens = has_tokens.then(|| tokens.to_json());
        let ((bought, cost), (saved, cost_saved)) = match &self.stored {
            None => ((tokens, cost), (None, None)),
            Some(_) => ((None, None), (tokens, cost)),
        };
        let fingerprint = self.stored.as_ref().map(|about| {
            let text = about.fingerprint.to_string();
            text.trim_start_matches("fingerprint:").to_owned()
        });
        let input_hash = (!call.request.is_empty())
            .then(|| TaggedDigest::sha3(sha3_256(&call.request)).to_string());
        members(json!({
            "amended": call.is_counted.then_some(true),
            "cost": cost,
            "cost_saved": cost_saved,
            "error_type": self.error_type,
            "fingerprint": fingerprint,
            "finish_reasons": (!answered.finish_reasons.is_empty()).then_some(&answered.finish_reasons),
            "first_chunk_ms": self.first_byte.map(millis),
            "http_status": self.http_status,
            "input_hash": input_hash,
            "latency_ms": millis(call.began.elapsed()),
            "observed_model": answered.model,
            "output_hash": self.answer.digest().map(|digest| digest.to_string()),
            "read_seq": self.stored.as_ref().map(|about| about.read_seq.0),
            "response_id": answered.id,
            "served_from": self.stored.as_ref().map(|_| "exact"),
            "status": self.status,
            "tokens": bought,
            "tokens_saved": saved,
        }))
    }
}

impl Tokens {
    fn to_json(self) -> Value {
        Value::Object(members(json!({
            "cache_written": self.cache_written,
            "input": self.input,
            "output": self.output,
            "provider_cached": self.provider_cached,
            "reasoning": self.reasoning,
        })))
    }
}

/// By the clock of this machine.
fn now() -> Micros {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default();
    Micros(u64::try_from(now.as_micros()).unwrap_or(0))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
