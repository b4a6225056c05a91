//! Finds the results of batches and of background responses in what a caller downloads.

use axum::http::{Method, StatusCode};
use candor_ledger::time::Micros;
use candor_records::record::usage::TokenUsage;
use serde_json::Value;

use super::anthropic::Anthropic;
use super::billing::Billing;
use super::endpoint::{Endpoint, Operation};
use super::fields::Fields as _;
use super::gemini::Gemini;
use super::openai::OpenAi;
use super::provider::Provider;
use super::response::{Ending, ParsedResponse};
use crate::events::{EventSplitter, Framing};

/// The most requests that a provider takes in one batch.
const RESULTS_MAX: usize = 100_000;

/// The bound on a plausible Unix time in seconds. It is in the year 2514.
const UNIX_SECONDS_LIMIT: u64 = 1 << 34;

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
    lines: Option<EventSplitter>,
    body: Vec<u8>,
    results: Vec<JobResult>,
}

impl JobResults {
    /// Returns a collector if this request can get results.
    pub(crate) fn for_request(method: &Method, path: &str, status: StatusCode) -> Option<Self> {
        if status != StatusCode::OK {
            return None;
        }

        let lines = match (method.as_str(), Endpoint::new(path, None).resource()) {
            ("GET", ["files", _, "content"] | ["messages", "batches", _, "results"]) => {
                Some(EventSplitter::new(Framing::Lines))
            }
            // A background response, which is not split into lines.
            ("GET", ["interactions" | "responses", _])
            | ("POST", ["interactions" | "responses", _, "cancel"]) => None,
            _ => return None,
        };
        Some(Self {
            lines,
            body: Vec::new(),
            results: Vec::new(),
        })
    }

    pub(crate) fn push(&mut self, chunk: &[u8]) {
        let Some(lines) = &mut self.lines else {
            return self.buffer_tail(chunk);
        };
        for line in lines.take(chunk) {
            if self.results.len() < RESULTS_MAX {
                self.results.extend(parse_batch_line(&line));
                if self.results.len() == RESULTS_MAX {
                    tracing::warn!(
                        "only the first {RESULTS_MAX} results of a batch are recorded: split larger batches"
                    );
                }
            }
        }
    }

    /// Keeps the end of the body: all of one response, or the last event of a resumed stream.
    fn buffer_tail(&mut self, chunk: &[u8]) {
        const TAIL_BYTES_MAX: usize = 32 << 20;
        if self.body.len() > TAIL_BYTES_MAX {
            self.body.drain(..TAIL_BYTES_MAX / 2);
        }
        self.body.extend_from_slice(chunk);
    }

    pub(crate) fn finish(mut self) -> Vec<JobResult> {
        match self.lines {
            Some(lines) => self.results.extend(parse_batch_line(&lines.rest())),
            None => self.results.extend(parse_background_response(&self.body)),
        }
        self.results
    }
}

/// Reads a line of a batch's results. A request that failed before a model ran has no model.
fn parse_batch_line(line: &[u8]) -> Option<JobResult> {
    // Any downloaded file passes here, so skip the lines of other files without parsing them.
    memchr::memmem::find(line, b"\"custom_id\"")?;

    let Ok(line) = serde_json::from_slice::<Value>(line) else {
        tracing::warn!("a line of a batch's results is not JSON, and is not recorded");
        return None;
    };
    let message = line.at("result").at("message");
    let body = line.at("response").at("body");
    let mut result = match body.text("object") {
        _ if message.is_object() => parse_result(&Anthropic, Operation::Messages, message, None),
        Some("chat.completion") => parse_result(&OpenAi, Operation::Chat, body, None),
        Some("text_completion") => parse_result(&OpenAi, Operation::Completions, body, None),
        Some("response") => parse_result(&OpenAi, Operation::Responses, body, None),
        Some("list") => parse_result(&OpenAi, Operation::Embeddings, body, line.text("id")),
        _ => None,
    }?;

    result.billing.set_tier(Some("batch"));
    result.is_batch = true;
    Some(result)
}

fn parse_background_response(body: &[u8]) -> Option<JobResult> {
    let from_last_event = || {
        let data = crate::events::field(body, "data");
        let last = data.filter(|data| data.starts_with(b"{")).last()?;
        let mut event: Value = serde_json::from_slice(last).ok()?;
        let members = event.as_object_mut()?;
        members
            .remove("response")
            .or_else(|| members.remove("interaction"))
    };
    let body = serde_json::from_slice(body).ok().or_else(from_last_event)?;

    let is_running = matches!(body.text("status"), None | Some("queued" | "in_progress"));
    if is_running {
        return None;
    }

    // An interaction does not say whether it ran in the background. Its case counts each ID once.
    if body.at("usage").has("total_input_tokens") {
        return parse_result(&Gemini, Operation::Interactions, &body, None);
    }
    if !body.enables("background") {
        return None;
    }
    parse_result(&OpenAi, Operation::Responses, &body, None)
}

/// Reads one result, unless it lacks an ID or a model. `request_id` stands in for a missing ID.
fn parse_result(
    provider: &dyn Provider,
    operation: Operation,
    body: &Value,
    request_id: Option<&str>,
) -> Option<JobResult> {
    let mut response = ParsedResponse::default();
    provider.read_body(operation, body, &mut response);
    response.identify(request_id, None);
    let response = response.finalize();

    let seconds = ["completed_at", "created_at", "created"]
        .into_iter()
        .filter_map(|name| body.count(name))
        .find(|seconds| *seconds < UNIX_SECONDS_LIMIT);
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
