//! The `tool` records of the results that pass through a model call.

use candor_records::schema::{CaptureMethod, RecordKind, field};
use serde_json::Value;

use crate::gateway::Gateway;
use crate::journal::PendingRecord;
use crate::json::{non_null_fields, record_fields};
use crate::providers::{ParsedResponse, ToolResult};
use crate::proxy::call::Call;
use crate::proxy::contents::{RawContent, fit};
use crate::tool_requests::Requester;

/// A tool call with its result.
struct ToolUse<'a> {
    id: &'a str,
    arguments: &'a str,
    result: &'a ToolResult,
    /// Whether a failure would have been marked as one.
    marks_errors: bool,
}

impl Call {
    /// Notes the tools that the model has requested, so that their MCP calls can join its run.
    pub(super) fn expect_tool_calls(&self, gateway: &Gateway, response: &ParsedResponse) {
        if gateway.config.mcp.is_empty() || response.tool_calls.is_empty() {
            return;
        }

        let requester = Requester {
            actor: self.actor.clone(),
            caller: self.caller,
            decision: self.trace.decision.clone(),
            persons: self.persons.clone(),
        };
        gateway.tool_requests.add(&requester, &response.tool_calls);
    }

    /// Builds the records of the results that the request carries.
    pub(super) fn returned_tool_records(&self, gateway: &Gateway) -> Vec<PendingRecord> {
        let uses = self.parsed.references.iter().filter_map(|reference| {
            let arguments = self.parsed.tool_arguments.get(&reference.id);
            Some(ToolUse {
                id: &reference.id,
                arguments: arguments.map_or("", String::as_str),
                result: reference.result.as_ref()?,
                marks_errors: self.parsed.api.marks_tool_errors(),
            })
        });
        uses.filter_map(|tool_use| self.tool_record(gateway, &tool_use))
            .collect()
    }

    /// Builds the records of the tools that the provider ran, which come with their results.
    pub(super) fn hosted_tool_records(
        &self,
        gateway: &Gateway,
        response: &ParsedResponse,
    ) -> Vec<PendingRecord> {
        let uses = response.tool_calls.iter().filter_map(|call| {
            Some(ToolUse {
                id: &call.id,
                arguments: &call.arguments,
                result: call.result.as_ref()?,
                marks_errors: true,
            })
        });
        uses.filter_map(|tool_use| self.tool_record(gateway, &tool_use))
            .collect()
    }

    /// Builds the record of a result, unless it has appeared before.
    fn tool_record(&self, gateway: &Gateway, tool_use: &ToolUse<'_>) -> Option<PendingRecord> {
        let (trace, tool) = gateway.traces.take_tool(&self.caller, tool_use.id)?;
        let status = match (tool_use.result.is_error, tool_use.marks_errors) {
            (true, _) => "error",
            (false, true) => "ok",
            (false, false) => "unknown",
        };

        let texts = [
            ("arguments", tool_use.arguments),
            ("result", &tool_use.result.content),
        ];
        let mut contents = Vec::new();
        if self.route.settings.store_content {
            for (role, text) in texts {
                contents.push(RawContent {
                    role,
                    media_type: "text/plain; charset=utf-8",
                    bytes: text.as_bytes(),
                });
            }
        }
        let (contents, is_complete) = fit(contents);

        let record = non_null_fields(record_fields! {
            ARGS_HASH: tool.arguments.to_string(),
            CALL_ID: tool_use.id,
            CAPTURE: CaptureMethod::Gateway.name(),
            CONTENTS: (!is_complete).then_some("partial"),
            GATEWAY_CALLER: self.actor,
            // The time at which the result reached the gateway.
            OCCURRED: self.initial_fields.get(field::OCCURRED.name()),
            PARENT_SPAN_ID: trace.parent_span_id,
            PERSON: self.initial_fields.get(field::PERSON.name()),
            RESULT_HASH: tool_use.result.digest.to_string(),
            SOURCE: gateway.journal.name(),
            SOURCE_SEQ: self.number,
            SPAN_ID: trace.span_id,
            STATUS: status,
            TOOL: tool.name,
            TRACE_ID: trace.trace_id,
            WORKFLOW: self.route.settings.name,
        });
        Some(PendingRecord {
            subject: trace.decision,
            kind: RecordKind::Tool.to_string(),
            record: Value::Object(record).to_string(),
            contents,
        })
    }
}
