//! Finds the results of batches and of background responses in what a caller downloads.

use axum::http::{Method, StatusCode};
use candor_ledger::time::Micros;
use serde_json::Value;

use super::anthropic::Anthropic;
use super::billing::Billing;
use super::endpoint::{Endpoint, Operation};
use super::fields::Fields as _;
use super::openai::OpenAi;
use super::provider::Provider;
use super::response::{Ending, ParsedResponse};
use crate::events::{Events, Framing};
use crate::price::TokenUsage;

/// The most requests that a provider takes in one batch.
const RESULTS_MAX: usize = 100_000;

/// A model call that ended while nobody waited for it.
pub(crate) struct JobResult {
    /// The provider's ID for the response or, if that has none, for the request.
    pub(crate) id: String,
    pub(crate) is_batch: bool,
    pub(crate) operation: &'static str,
    pub(crate) model: String,
    pub(crate) occurred: Option<Micros>,
    pub(crate) ending: Ending,
    pub(crate) finish_reasons: Vec<String>,
    pub(crate) tokens: TokenUsage,
    pub(crate) billing: Billing,
}

/// Collects the results in a response body as it passes.
pub(crate) struct JobResults {
    /// The splitter for a batch's lines, or `None` for one response.
    lines: Option<Events>,
    body: Vec<u8>,
    found: Vec<JobResult>,
}

impl JobResults {
    /// Returns a collector if this request can get results.
    pub(crate) fn of(method: &Method, path: &str, status: StatusCode) -> Option<Self> {
        let lines = match (method.as_str(), Endpoint::new(path, None).resource()) {
            _ if status != StatusCode::OK => return None,
            ("GET", ["files", _, "content"] | ["messages", "batches", _, "results"]) => {
                Some(Events::new(Framing::Lines))
            }
            ("GET", ["responses", _]) | ("POST", ["responses", _, "cancel"]) => None,
            _ => return None,
        };
        Some(Self {
            lines,
            body: Vec::new(),
            found: Vec::new(),
        })
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) {
        let Some(lines) = &mut self.lines else {
            return self.keep(chunk);
        };
        for line in lines.take(chunk) {
            if self.found.len() < RESULTS_MAX {
                self.found.extend(of_batch(&line));
            }
        }
    }

    /// Keeps the end of the body: all of one response, or the last event of a resumed stream.
    fn keep(&mut self, chunk: &[u8]) {
        const KEPT_MAX: usize = 32 << 20;
        if self.body.len() > KEPT_MAX {
            self.body.drain(..KEPT_MAX / 2);
        }
        self.body.extend_from_slice(chunk);
    }

    pub(crate) fn finish(mut self) -> Vec<JobResult> {
        match self.lines {
            Some(lines) => self.found.extend(of_batch(&lines.rest())),
            None => self.found.extend(of_background(&self.body)),
        }
        self.found
    }
}

/// Reads a line of a batch's results. A request that failed before a model ran has no model.
fn of_batch(line: &[u8]) -> Option<JobResult> {
    memchr::memmem::find(line, b"\"custom_id\"")?;
    let line: Value = serde_json::from_slice(line).ok()?;
    let message = line.at("result").at("message");
    let body = line.at("response").at("body");
    let mut result = match body.text("object") {
        _ if message.is_object() => read(&Anthropic, Operation::Messages, message, None),
        Some("chat.completion") => read(&OpenAi, Operation::Chat, body, None),
        Some("text_completion") => read(&OpenAi, Operation::Completions, body, None),
        Some("response") => read(&OpenAi, Operation::Responses, body, None),
        Some("list") => read(&OpenAi, Operation::Embeddings, body, line.text("id")),
        _ => None,
    }?;
    result.billing.set_tier(Some("batch"));
    result.is_batch = true;
    Some(result)
}

fn of_background(body: &[u8]) -> Option<JobResult> {
    let event = || {
        let data = crate::events::field(body, "data");
        let last = data.filter(|data| data.starts_with(b"{")).last()?;
        let mut event: Value = serde_json::from_slice(last).ok()?;
        Some(event.get_mut("response")?.take())
    };
    let body = serde_json::from_slice(body).ok().or_else(event)?;
    let is_running = matches!(body.text("status"), None | Some("queued" | "in_progress"));
    let is_result = body.enables("background") && !is_running;
    is_result.then(|| read(&OpenAi, Operation::Responses, &body, None))?
}

fn read(
    provider: &dyn Provider,
    operation: Operation,
    body: &Value,
    request_id: Option<&str>,
) -> Option<JobResult> {
    let mut response = ParsedResponse::default();
    provider.read_body(operation, body, &mut response);
    response.identify(request_id, None);
    let response = response.finalize();
    let times = ["completed_at", "created_at", "created"].into_iter();

    // Seconds, before the year 2500.
    let seconds = times
        .filter_map(|name| body.count(name))
        .find(|it| *it < 1 << 34);
    Some(JobResult {
        ending: response.ending(),
        id: response.id?,
        is_batch: false,
        operation: operation.name(),
        model: response.model?,
        occurred: seconds.map(|seconds| Micros(seconds * 1_000_000)),
        finish_reasons: response.finish_reasons,
        tokens: response.tokens,
        billing: response.billing,
    })
}
