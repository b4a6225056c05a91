//! Converts spans, following the conventions for generative AI and for MCP, `OpenInference` and
//! `OpenLLMetry`.

use std::collections::HashMap;

use candor_ledger::time::Micros;
use candor_records::record::persons;
use candor_records::record::schema::{RecordKind, Status, field};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::{Span, status::StatusCode};

use super::attributes::{Attributes, is_word};
use super::draft::{ARGUMENTS, Draft, INPUT, OUTPUT, RESULT};
use super::{claude_code, inference, vercel};
use crate::ancestry::{ANCESTORS_MAX, Ancestry, ReceivedSpan, SpanKey};
use crate::json::record_fields;
use crate::metrics::IgnoredTelemetry;

/// Attribute prefixes that mark a span as AI activity.
const AI_PREFIXES: [&str; 5] = [
    "gen_ai.",
    "llm.",
    "mcp.method.",
    "openinference.",
    "traceloop.",
];

/// The attributes that name a span's operation, by preference.
const OPERATIONS: [&str; 6] = [
    "gen_ai.operation.name",
    "openinference.span.kind",
    "traceloop.span.kind",
    "mcp.method.name",
    "llm.request.type",
    "db.operation.name",
];

const VECTOR_STORES: [&str; 8] = [
    "chroma", "lancedb", "marqo", "milvus", "pgvector", "pinecone", "qdrant", "weaviate",
];

pub(super) const TRACE_ID_BYTES: usize = 16;
pub(super) const SPAN_ID_BYTES: usize = 8;

/// A span with its attributes parsed.
struct ParsedSpan {
    span: Span,
    attributes: Attributes,
}

/// Returns the records of an export, and the reason for each span that is rejected.
pub(super) fn convert(
    request: ExportTraceServiceRequest,
    ignored: &IgnoredTelemetry,
    ancestry: &mut Ancestry,
) -> (Vec<Draft>, Vec<String>) {
    ancestry.trim();

    // The spans of one trace may be in several groups, one for each service.
    let mut keys = Vec::new();
    let mut skipped = Vec::new();
    let mut drafts = Vec::new();
    let mut rejected = Vec::new();
    for group in request.resource_spans {
        let resource = Attributes::from_resource(group.resource);
        let spans = group.scope_spans.into_iter().flat_map(|scope| scope.spans);
        let (valid, invalid): (Vec<_>, Vec<_>) =
            spans.map(ParsedSpan::new).partition(ParsedSpan::has_ids);
        rejected.extend(invalid.iter().map(|ParsedSpan { span, .. }| {
            format!("span `{}` has an invalid trace ID or span ID", span.name)
        }));

        let by_id: HashMap<_, _> = valid
            .iter()
            .map(|parsed| ((&parsed.span.trace_id, &parsed.span.span_id), parsed))
            .collect();
        for parsed in &valid {
            let draft = parsed.draft(&resource);
            let person_link = draft.is_none().then(|| parsed.person_link()).flatten();
            ancestry.add(
                parsed.key(),
                parsed.to_received(draft.is_none() && person_link.is_none()),
            );

            let Some(mut draft) = draft else {
                ignored.count("traces", resource.word(&["service.name"]));
                match person_link {
                    Some(link) => {
                        keys.push(parsed.key());
                        drafts.push(link);
                    }
                    None if ancestry.has_child(&parsed.key()) => {
                        skipped.push((parsed.key(), parsed.link_step()));
                    }
                    None => {}
                }
                continue;
            };

            // Programs often name the person only on the span of the whole request.
            let lineage = std::iter::successors(Some(parsed), |child| {
                let parent = (&child.span.trace_id, &child.span.parent_span_id);
                by_id.get(&parent).copied()
            });
            let persons = lineage
                .take(ANCESTORS_MAX)
                .map(|ancestor| &ancestor.attributes)
                .chain([&resource])
                .map(Attributes::persons)
                .find(|persons| !persons.is_empty());
            draft.add_persons(persons.unwrap_or_default());
            keys.push(parsed.key());
            drafts.push(draft);
        }
    }

    for (key, step) in skipped {
        if ancestry.promote(&key) {
            keys.push(key);
            drafts.push(step);
        }
    }
    for (key, draft) in keys.into_iter().zip(&mut drafts) {
        place(draft, key, ancestry);
    }

    claude_code::add_tool_outcomes(&mut drafts);
    (drafts, rejected)
}

/// Gives a span the case that its nearest ancestor names, and its nearest recorded ancestor.
fn place(draft: &mut Draft, key: SpanKey, ancestry: &mut Ancestry) {
    if let Some(decision) = ancestry.decision(&key) {
        decision.clone_into(&mut draft.subject);
    }

    // A span without any recorded ancestor is still no root, and keeps its parent.
    if let Some(parent) = ancestry.parent(&key) {
        field::PARENT_SPAN_ID.write(&mut draft.fields, hex::encode(&parent));
        ancestry.note_child_of((key.0, parent));
    }
}

/// Checks that a trace ID or span ID has this length, and is not all zeros.
pub(super) fn is_id(id: &[u8], len: usize) -> bool {
    id.len() == len && id.iter().any(|byte| *byte != 0)
}

impl ParsedSpan {
    fn new(mut span: Span) -> Self {
        let mut attributes = Attributes::new(std::mem::take(&mut span.attributes));
        vercel::translate(&mut attributes);
        Self { span, attributes }
    }

    fn has_ids(&self) -> bool {
        is_id(&self.span.trace_id, TRACE_ID_BYTES) && is_id(&self.span.span_id, SPAN_ID_BYTES)
    }

    /// Converts the span, or returns `None` if it is no step of an AI program.
    fn draft(&self, resource: &Attributes) -> Option<Draft> {
        let Self { span, attributes } = self;
        let source = resource.text(&["service.name"]);
        // The spans of these coding agents repeat their logs, with fewer details.
        let is_coding_agent =
            attributes.has_any_prefix(&["codex."]) || source.as_deref() == Some("gemini-cli");
        let is_claude_code = span.name.starts_with(claude_code::PREFIX);
        if is_coding_agent || !(is_claude_code || attributes.has_any_prefix(&AI_PREFIXES)) {
            return None;
        }

        let operation = attributes.text(&OPERATIONS).map(|name| name.to_lowercase());
        let draft = if is_claude_code {
            claude_code::convert_span(span, attributes)
        } else {
            self.operation_draft(operation.as_deref())?
        };

        let failure = span
            .status
            .as_ref()
            .filter(|status| StatusCode::try_from(status.code) == Ok(StatusCode::Error));
        let mut error_type = attributes.text(&["error.type"]);
        if failure.is_some() && error_type.is_none() {
            error_type = Some("other".to_owned());
        }
        let message = failure.map(|status| status.message.clone());

        let status = if error_type.is_some() {
            Status::Error
        } else if vercel::is_unfinished(attributes) {
            Status::Incomplete
        } else {
            Status::Ok
        };

        let start = span.start_time_unix_nano;
        let end = span.end_time_unix_nano;
        let trace_id = hex::encode(&span.trace_id);
        let has_parent = is_id(&span.parent_span_id, SPAN_ID_BYTES);
        let mut draft = draft
            .with_error(message.filter(|text| !text.is_empty()))
            .with_defaults(record_fields! {
                CONVERSATION: attributes.text(&["gen_ai.conversation.id", "session.id"]),
                ENVIRONMENT: resource.text(&["deployment.environment.name"]),
                ERROR_TYPE: error_type,
                LATENCY_MS: end.saturating_sub(start) / 1_000_000,
                OCCURRED: Micros(start / 1_000).to_string(),
                OPERATION: operation,
                PARENT_SPAN_ID: has_parent.then(|| hex::encode(&span.parent_span_id)),
                SOURCE: source,
                SPAN_ID: hex::encode(&span.span_id),
                STATUS: status.name(),
                TRACE_ID: trace_id,
            });

        let mut decision = None;
        if is_claude_code {
            // Its log records are in this case too.
            decision = resource
                .text(&["candor.decision"])
                .or_else(|| attributes.word(&["session.id"]));
        }
        draft.subject = decision.unwrap_or(trace_id);
        Some(draft)
    }

    fn key(&self) -> SpanKey {
        (self.span.trace_id.clone(), self.span.span_id.clone())
    }

    fn to_received(&self, is_skipped: bool) -> ReceivedSpan {
        let parent = &self.span.parent_span_id;
        ReceivedSpan {
            parent: is_id(parent, SPAN_ID_BYTES).then(|| parent.clone()),
            decision: self.attributes.text(&["candor.decision"]),
            is_skipped,
        }
    }

    /// Converts a span that only names a person, for the spans of its trace in other exports.
    fn person_link(&self) -> Option<Draft> {
        let person = persons::to_value(self.attributes.persons())?;
        let link = self.bare_draft(RecordKind::PersonLink);
        Some(link.with_defaults(record_fields! { PERSON: person }))
    }

    /// Converts a span that only joins the records of earlier exports to their ancestors.
    fn link_step(&self) -> Draft {
        self.bare_draft(RecordKind::AgentStep)
    }

    fn bare_draft(&self, kind: RecordKind) -> Draft {
        let span = &self.span;
        let trace_id = hex::encode(&span.trace_id);
        let has_parent = is_id(&span.parent_span_id, SPAN_ID_BYTES);
        let fields = record_fields! {
            LATENCY_MS: span.end_time_unix_nano.saturating_sub(span.start_time_unix_nano) / 1_000_000,
            OCCURRED: Micros(span.start_time_unix_nano / 1_000).to_string(),
            PARENT_SPAN_ID: has_parent.then(|| hex::encode(&span.parent_span_id)),
            SPAN_ID: hex::encode(&span.span_id),
            TRACE_ID: trace_id,
        };

        let mut draft = Draft::new(kind, fields);
        draft.subject = trace_id;
        draft
    }

    /// Builds the part of the record that depends on the operation.
    fn operation_draft(&self, operation: Option<&str>) -> Option<Draft> {
        let attributes = &self.attributes;
        let store = attributes.text(&["db.system.name", "db.system"]);
        let is_search = store.is_some_and(|name| VECTOR_STORES.contains(&&*name.to_lowercase()));

        Some(match operation.unwrap_or_default() {
            "execute_tool" | "tool" | "tools/call" => self.tool_draft(),
            "invoke_agent" | "create_agent" | "invoke_workflow" | "agent" | "chain"
            | "workflow" => self.agent_draft(),
            "retrieval" | "retriever" | "reranker" | "resources/read" => {
                self.step(RecordKind::Retrieval)
            }
            "prompt" | "prompts/get" => self.step(RecordKind::PromptTemplate),
            "guardrail" | "apply_guardrail" => self.step(RecordKind::Guardrail),
            "task" | "plan" | "evaluator" | "decision" => self.step(RecordKind::AgentStep),
            // It runs no model, although it names one.
            "fetch_response" => self
                .step(RecordKind::AgentStep)
                .with_defaults(inference::polled(attributes)),
            "chat" | "completion" | "text_completion" | "generate_content" | "embedding"
            | "embeddings" | "llm" => inference::draft(attributes),
            // The rest of MCP only keeps a session going.
            _ if attributes.get("mcp.method.name").is_some() => return None,
            _ if is_search => self.step(RecordKind::Retrieval),
            _ if inference::is_model_call(attributes) => inference::draft(attributes)
                .with_defaults(record_fields! { OPERATION: operation.unwrap_or("chat") }),
            _ => self.step(RecordKind::AgentStep),
        })
    }

    fn tool_draft(&self) -> Draft {
        let attributes = &self.attributes;
        let name = attributes.text(&["gen_ai.tool.name", "tool.name", "traceloop.entity.name"]);
        // An MCP client's span may have the tool only in its name.
        let in_span = self
            .span
            .name
            .split_once("tools/call ")
            .map_or(&*self.span.name, |(_, tool)| tool);
        let fields = record_fields! {
            CALL_ID: attributes.text(&["gen_ai.tool.call.id", "tool_call.id", "tool.id"]),
            OPERATION: attributes.text(&["mcp.method.name"]),
            TOOL: name.as_deref().unwrap_or(in_span),
        };

        let arguments = attributes.text(&["gen_ai.tool.call.arguments"]);
        let result = attributes.text(&["gen_ai.tool.call.result"]);
        Draft::new(RecordKind::Tool, fields)
            .with_content(ARGUMENTS, arguments.or_else(|| self.input()))
            .with_content(RESULT, result.or_else(|| self.output()))
    }

    fn agent_draft(&self) -> Draft {
        let attributes = &self.attributes;
        let name = attributes.text(&["gen_ai.agent.name", "gen_ai.workflow.name", "agent.name"]);
        let fields = record_fields! {
            AGENT: name.as_ref().unwrap_or(&self.span.name),
            AGENT_ID: attributes.text(&["gen_ai.agent.id"]),
            AGENT_VERSION: attributes.text(&["gen_ai.agent.version"]),
            MODEL: attributes.text(&["gen_ai.request.model"]),
        };
        Draft::new(RecordKind::Agent, fields)
    }

    /// Builds a step that runs no model. It names none either, so no search by model finds it.
    fn step(&self, kind: RecordKind) -> Draft {
        let attributes = &self.attributes;
        let stated_name = attributes.word(&["gen_ai.data_source.id", "gen_ai.prompt.name"]);
        // The name of a span may end in a path or a URL.
        let words = self.span.name.split(' ').take_while(|word| is_word(word));
        let name = stated_name.unwrap_or_else(|| words.collect::<Vec<_>>().join(" "));

        let input = attributes
            .text(&[
                "gen_ai.retrieval.query.text",
                "reranker.query",
                "mcp.resource.uri",
            ])
            .or_else(|| self.input())
            .or_else(|| attributes.gather_as_json("llm.prompt_template."));
        let output = attributes
            .text(&["gen_ai.retrieval.documents"])
            .or_else(|| attributes.gather_as_json("retrieval.documents."))
            .or_else(|| attributes.gather_as_json("reranker.output_documents."))
            .or_else(|| self.output());

        let fields = record_fields! { STEP_NAME: Some(name).filter(|name| !name.is_empty()) };
        Draft::new(kind, fields)
            .with_content(INPUT, input)
            .with_content(OUTPUT, output)
    }

    fn input(&self) -> Option<String> {
        self.attributes
            .text(&["input.value", "traceloop.entity.input"])
    }

    fn output(&self) -> Option<String> {
        self.attributes
            .text(&["output.value", "traceloop.entity.output"])
    }
}
