//! Converts log records: the events of coding agents, and model calls that have no span.

use candor_ledger::time::Micros;
use candor_records::record::schema::Status;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use serde_json::Value;

use super::agent_log::Event;
use super::attributes::{Attributes, is_word, to_json};
use super::draft::Draft;
use super::spans::{SPAN_ID_BYTES, TRACE_ID_BYTES, is_id};
use super::{claude_code, codex, gemini, inference};
use crate::ingest::{derived_subject, digest};
use crate::json::record_fields;
use crate::metrics::IgnoredTelemetry;

const MODEL_CALL: &str = "gen_ai.client.inference.operation.details";

/// Returns the records of an export, and the reason for each log record that is rejected.
pub(super) fn convert(
    request: ExportLogsServiceRequest,
    ignored: &IgnoredTelemetry,
) -> (Vec<Draft>, Vec<String>) {
    let mut drafts = Vec::new();
    let mut rejected = Vec::new();
    for group in request.resource_logs {
        let resource = Attributes::from_resource(group.resource);
        for scope in group.scope_logs {
            for log in scope.log_records {
                match convert_log_record(&resource, log) {
                    Ok(records) if records.is_empty() => {
                        ignored.count("logs", resource.word(&["service.name"]));
                    }
                    Ok(records) => drafts.extend(records),
                    Err(error) => rejected.push(error),
                }
            }
        }
    }

    claude_code::mark_refused(&mut drafts);
    codex::mark_refused(&mut drafts);
    (drafts, rejected)
}

fn convert_log_record(resource: &Attributes, log: LogRecord) -> Result<Vec<Draft>, String> {
    let attributes = Attributes::new(log.attributes);
    let source = resource.word(&["service.name"]);
    let name = event_name(
        &attributes,
        &log.event_name,
        &to_json(log.body),
        source.as_deref(),
    );

    // Codex sets only the observed time.
    let nanos = match log.time_unix_nano {
        0 => log.observed_time_unix_nano,
        nanos => nanos,
    };
    let (prefix, rest) = name.split_once('.').unwrap_or_default();
    let event = Event {
        name: rest,
        time: Micros(nanos / 1_000),
        attributes: &attributes,
    };

    // A span reports its own call, and Gemini CLI has an event of its own for each.
    let is_only_report =
        !is_id(&log.span_id, SPAN_ID_BYTES) && source.as_deref() != Some("gemini-cli");
    let (agent, drafts) = match prefix {
        "claude_code" => (
            Some(claude_code::AGENT),
            vec![claude_code::convert_event(&event)],
        ),
        "codex" => (Some("codex"), Vec::from_iter(codex::convert(&event))),
        "gemini_cli" => (Some("gemini-cli"), gemini::convert(&event)),
        _ if name == MODEL_CALL && is_only_report => (None, vec![model_call(&attributes)]),
        _ => (None, Vec::new()),
    };
    if drafts.is_empty() {
        return Ok(drafts);
    }

    let run = attributes.word(&["conversation.id", "session.id", "gen_ai.conversation.id"]);
    if agent.is_some() && run.is_none() {
        return Err(format!(
            "event `{name}` has no valid `conversation.id` or `session.id`"
        ));
    }

    let decision = attributes
        .text(&["candor.decision"])
        .or_else(|| resource.text(&["candor.decision"]))
        .or(run.clone());
    let all_attributes = attributes.gather_as_json("").unwrap_or_default();

    // Claude Code's spans repeat its events, and only two reports of one trace can be the same call.
    let is_traced = agent == Some(claude_code::AGENT) && is_id(&log.trace_id, TRACE_ID_BYTES);
    let trace_id = is_traced.then(|| hex::encode(&log.trace_id));

    let add_common_fields = |draft: Draft| {
        // A log record has no ID. This one is the same when it is sent again, in either encoding.
        let id = digest(&format!("{}\n{nanos}\n{all_attributes}", draft.kind));
        let mut draft = draft.with_defaults(record_fields! {
            AGENT: agent,
            CONVERSATION: run,
            ENVIRONMENT: resource.word(&["deployment.environment.name"]),
            OCCURRED: (nanos != 0).then(|| event.time.to_string()),
            SOURCE: source,
            SOURCE_ID: id,
            TRACE_ID: trace_id,
        });
        draft.subject = decision.clone().unwrap_or_else(|| derived_subject(&id));
        draft.add_persons([attributes.persons(), resource.persons()].concat());
        draft
    };
    Ok(drafts.into_iter().map(add_common_fields).collect())
}

/// Returns the name of an event, with its agent's prefix.
fn event_name(
    attributes: &Attributes,
    own_name: &str,
    body: &Value,
    source: Option<&str>,
) -> String {
    // Claude Code has the whole name in the body, and only its end in the attribute.
    let mut candidates = body.as_str().into_iter().chain([own_name]);
    if let Some(name) =
        candidates.find(|text| text.starts_with(claude_code::PREFIX) && is_word(text))
    {
        return name.to_owned();
    }

    // Codex has a source location in the record's own field.
    match attributes.text(&["event.name"]) {
        Some(name) if source == Some(claude_code::AGENT) && !name.contains('.') => {
            format!("{}{name}", claude_code::PREFIX)
        }
        name => name.unwrap_or_else(|| own_name.to_owned()),
    }
}

fn model_call(attributes: &Attributes) -> Draft {
    let error_type = attributes.text(&["error.type"]);
    inference::draft(attributes).with_defaults(record_fields! {
        ERROR_TYPE: error_type,
        OPERATION: attributes.word(&["gen_ai.operation.name"]),
        STATUS: if error_type.is_some() { Status::Error.name() } else { Status::Ok.name() },
    })
}
