//! Parses a response, either at once or while it is streamed.

use axum::http::HeaderMap;
use bytes::Bytes;
use candor_ledger::internal::without_bom;
use candor_records::transcript::wire::text_run::TextRun;
use serde_json::Value;

use super::api::Api;
use super::bedrock::open_message;
use super::endpoint::Operation;
use super::fields::Fields as _;
use super::response::{ParsedResponse, Progress};
use crate::events::{self, EventSplitter, Framing, base_media_type};
use crate::json::parse_lenient;

/// One event of a stream, exactly as the provider sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) bytes: Bytes,
    /// True from the event onwards that tells the caller the outcome, whether success or error.
    pub(crate) is_terminal: bool,
}

/// Splits a stream into frames and parses each of them once.
pub(crate) struct StreamParser {
    api: Api,
    framing: Framing,
    events: EventSplitter,
    response: ParsedResponse,
    /// True if the gateway, not the caller, asked for the usage event.
    hides_usage: bool,
    has_event_id: bool,
    /// The latest events, whose text `response` does not have yet.
    run: Option<TextRun>,
}

impl ParsedResponse {
    /// Parses a buffered response, which may be a stream.
    pub(crate) fn parse(api: Api, media_type: &str, body: &[u8]) -> Self {
        if let Some(mut parser) = StreamParser::new(api, media_type, false) {
            parser.push(body);
            let (_, response) = parser.finish();
            return response;
        }

        let mut response = Self::default();
        let operation = api.operation();
        let is_json = base_media_type(media_type).ends_with("json");
        let may_be_opaque = match operation {
            Operation::Auxiliary => true,
            Operation::Unknown => !is_json || body.is_empty(),
            Operation::Speech | Operation::Transcriptions => !is_json,
            _ => false,
        };
        if may_be_opaque && !is_json {
            response.is_complete = true;
            return response;
        }

        match parse_lenient(without_bom(body)) {
            Ok(body) => {
                response.read_error(operation, &body);
                api.provider().read_body(operation, &body, &mut response);
            }
            Err(_) if may_be_opaque => response.is_complete = true,
            Err(error) => response.add_syntax_error(&error),
        }
        response.finalize()
    }

    /// Adds what the response's headers say.
    pub(crate) fn read_headers(&mut self, api: Api, headers: &HeaderMap) {
        api.provider().read_headers(headers, self);
    }

    /// Notes the error that a body or event reports, in the shape of any provider.
    fn read_error(&mut self, operation: Operation, value: &Value) {
        // A stored job or response has the error that it once ended with, but reading it succeeded.
        let is_stored = operation == Operation::Auxiliary
            && (value.has("id") || value.has("name") || value.has("custom_id"));
        if is_stored {
            return;
        }

        let error = if value.has("error") {
            value.at("error")
        } else if value.kind() == "error" || value.text("object") == Some("error") {
            // The Responses API and vLLM put the error's members at the top.
            value
        } else {
            return;
        };
        self.fail_with(error);
        self.end();
    }

    fn add_syntax_error(&mut self, error: &serde_json::Error) {
        if error.is_eof() {
            self.add_gap();
        } else {
            self.fail("invalid_json");
        }
    }
}

impl StreamParser {
    /// Returns `None` if the response is not a stream that can be split into frames.
    pub(crate) fn new(api: Api, media_type: &str, added_usage_option: bool) -> Option<Self> {
        let operation = api.operation();
        let framing = match base_media_type(media_type).as_str() {
            "application/json" if operation == Operation::StreamGenerateContent => Framing::Array,
            _ => Framing::from_media_type(media_type)?,
        };

        let mut response = ParsedResponse::default();
        response.progress = Progress::Streaming;

        // In an unknown format, only an error event or a broken connection can show a failure.
        response.is_complete = matches!(operation, Operation::Auxiliary | Operation::Unknown);
        Some(Self {
            api,
            framing,
            events: EventSplitter::new(framing),
            response,
            hides_usage: added_usage_option,
            has_event_id: false,
            run: None,
        })
    }

    /// Returns the frames that `chunk` completes, without the usage event that the gateway added.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Vec<Frame> {
        self.events
            .take(chunk)
            .into_iter()
            .filter_map(|event| self.read_frame(event))
            .collect()
    }

    /// Ends the stream, and returns any bytes after its last separator as a frame. Some servers
    /// close the connection without one.
    pub(crate) fn finish(mut self) -> (Option<Frame>, ParsedResponse) {
        let rest = std::mem::take(&mut self.events).rest();
        if self.framing == Framing::Array && rest.trim_ascii() != b"]" {
            self.response.add_gap();
        }

        let frame = if rest.is_empty() {
            None
        } else {
            self.read_frame(rest)
        };

        self.end_run();

        // The provider may have generated, and billed, any amount since its last report.
        if !self.response.is_complete && !self.response.has_finish_reasons() {
            self.response.forget_output_tokens();
        }
        (frame, self.response.finalize())
    }

    /// Checks whether the caller's SDK would skip a comment at this point.
    pub(crate) fn may_keep_alive(&self) -> bool {
        self.framing == Framing::Sse
            && self.api.provider().skips_comments()
            && !self.has_event_id
            && self.response.progress == Progress::Streaming
    }

    /// Parses one event. Returns `None` for the usage event that only the gateway asked for.
    fn read_frame(&mut self, bytes: Bytes) -> Option<Frame> {
        if self.run.as_mut().is_some_and(|run| run.absorb(&bytes)) {
            return Some(Frame {
                bytes,
                is_terminal: false,
            });
        }
        self.end_run();

        let event = match self.framing {
            Framing::Sse => self.read_sse(&bytes),
            Framing::Lines => self.read_json(without_bom(&bytes).trim_ascii()),
            Framing::Messages => open_message(&bytes, &mut self.response).inspect(|event| {
                let provider = self.api.provider();
                let operation = self.api.operation();
                self.response.read_error(operation, event);
                provider.read_event(operation, event, &mut self.response);
            }),
            Framing::Array => {
                let start = bytes.iter().position(|byte| *byte == b'{');
                start.and_then(|start| self.read_json(bytes.get(start..)?))
            }
        };

        let is_terminal = self.response.progress == Progress::Ended;
        let is_hidden =
            self.hides_usage && !is_terminal && event.as_ref().is_some_and(is_usage_only);
        if is_hidden {
            return None;
        }
        if !is_terminal && let Some(event) = event {
            self.run = TextRun::after(bytes.clone(), event);
        }
        Some(Frame { bytes, is_terminal })
    }

    fn end_run(&mut self) {
        if let Some(event) = self.run.take().and_then(TextRun::finish) {
            self.api
                .provider()
                .read_event(self.api.operation(), &event, &mut self.response);
        }
    }

    /// Adds a server-sent event to the response, and returns its JSON data, if that was read.
    fn read_sse(&mut self, bytes: &[u8]) -> Option<Value> {
        self.has_event_id |= events::has_id(bytes);
        let data = events::data(bytes);
        let error = match data.as_deref() {
            Some(data) if events::field(bytes, "event").any(|name| name == b"error") => Some(data),
            Some(_) => None,
            // Older versions of llama.cpp put an error into a field of its own.
            None => events::field(bytes, "error").next(),
        };

        match (error, data.as_deref()) {
            (Some(error), _) => {
                let error: Value = serde_json::from_slice(error).unwrap_or_default();
                self.response
                    .fail_with(error.get("error").unwrap_or(&error));
                self.response.end();
                None
            }
            (None, Some(b"[DONE]")) => {
                self.response.end();
                None
            }
            (None, Some(data)) => self.read_json(data),
            // Gemini interrupts a stream with an error that is bare JSON.
            (None, None) if bytes.trim_ascii_start().starts_with(b"{") => self.read_json(bytes),
            (None, None) => None,
        }
    }

    fn read_json(&mut self, json: &[u8]) -> Option<Value> {
        let operation = self.api.operation();
        let may_be_opaque = matches!(operation, Operation::Auxiliary | Operation::Unknown);
        match parse_lenient(json) {
            Ok(event) => {
                self.response.read_error(operation, &event);
                self.api
                    .provider()
                    .read_event(operation, &event, &mut self.response);
                return Some(event);
            }
            Err(_) if may_be_opaque || json.is_empty() => {}
            Err(error) => self.response.add_syntax_error(&error),
        }
        None
    }
}

/// Checks whether `event` is the extra event that `include_usage` adds.
fn is_usage_only(event: &Value) -> bool {
    event.at("choices").as_array().is_some_and(Vec::is_empty) && event.at("usage").is_object()
}
