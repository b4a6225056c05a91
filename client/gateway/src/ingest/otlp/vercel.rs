//! Translates the spans of Vercel's AI SDK 6 into the conventions for generative AI, which later
//! versions follow themselves.

use serde_json::{Value, json};

use super::attributes::Attributes;

/// A conventional attribute, and the SDK's names for it.
type Alias = (&'static str, &'static [&'static str]);

#[rustfmt::skip]
const COMMON: [Alias; 2] = [
    ("candor.decision", &["ai.telemetry.metadata.candor.decision"]),
    ("session.id", &["ai.telemetry.metadata.sessionId", "ai.telemetry.metadata.session_id"]),
];

#[rustfmt::skip]
const MODEL_CALL: [Alias; 8] = [
    ("gen_ai.input.messages", &["ai.prompt.messages", "ai.values"]),
    ("gen_ai.request.model", &["ai.model.id"]),
    ("gen_ai.system", &["ai.model.provider"]),
    ("gen_ai.usage.cache_creation.input_tokens", &["ai.usage.inputTokenDetails.cacheWriteTokens"]),
    ("gen_ai.usage.cache_read.input_tokens", &["ai.usage.inputTokenDetails.cacheReadTokens", "ai.usage.cachedInputTokens"]),
    ("gen_ai.usage.input_tokens", &["ai.usage.inputTokens", "ai.usage.promptTokens", "ai.usage.tokens"]),
    ("gen_ai.usage.output_tokens", &["ai.usage.outputTokens", "ai.usage.completionTokens"]),
    ("gen_ai.usage.reasoning.output_tokens", &["ai.usage.outputTokenDetails.reasoningTokens", "ai.usage.reasoningTokens"]),
];

const TOOL: [Alias; 4] = [
    ("gen_ai.tool.call.arguments", &["ai.toolCall.args"]),
    ("gen_ai.tool.call.id", &["ai.toolCall.id"]),
    ("gen_ai.tool.call.result", &["ai.toolCall.result"]),
    ("gen_ai.tool.name", &["ai.toolCall.name"]),
];

const RERANKER: [Alias; 2] = [
    ("input.value", &["ai.documents"]),
    ("output.value", &["ai.ranking"]),
];

const AGENT: [Alias; 1] = [("gen_ai.agent.name", &["ai.telemetry.functionId"])];

/// Adds the conventional attributes to a span of the SDK, and leaves any other as it is.
pub(super) fn translate(attributes: &mut Attributes) {
    let Some(function) = function_name(attributes) else {
        return;
    };

    // The outer span of a function repeats the tokens of the model calls within it.
    let (operation, aliases): (_, &[Alias]) = match function.as_str() {
        "doGenerate" | "doStream" => ("chat", &MODEL_CALL),
        "doEmbed" => ("embeddings", &MODEL_CALL),
        "doRerank" => ("reranker", &RERANKER),
        "toolCall" => ("execute_tool", &TOOL),
        "generateObject" | "generateText" | "streamObject" | "streamText" => {
            ("invoke_agent", &AGENT)
        }
        _ => ("task", &[]),
    };
    attributes.set_default("gen_ai.operation.name", operation);

    for (name, own_names) in aliases.iter().chain(&COMMON) {
        if let Some(text) = attributes.text(own_names) {
            attributes.set_default(name, text);
        }
    }
    if let Some(messages) = output_messages(attributes) {
        attributes.set_default("gen_ai.output.messages", messages);
    }

    // An error in the middle of a stream does not fail its span.
    if finish_reason(attributes).as_deref() == Some("error") {
        attributes.set_default("error.type", "provider_error");
    }
}

/// Checks for a model call whose stream was aborted, or ended for no known reason.
pub(super) fn is_unfinished(attributes: &Attributes) -> bool {
    function_name(attributes).as_deref() == Some("doStream")
        && matches!(
            finish_reason(attributes).as_deref(),
            None | Some("other" | "unknown")
        )
}

/// Returns the last part of an operation such as `ai.streamText.doStream`.
fn function_name(attributes: &Attributes) -> Option<String> {
    let operation = attributes.text(&["ai.operationId"])?;
    operation
        .strip_prefix("ai.")?
        .rsplit('.')
        .next()
        .map(str::to_owned)
}

fn finish_reason(attributes: &Attributes) -> Option<String> {
    attributes.text(&["ai.response.finishReason"])
}

fn output_messages(attributes: &Attributes) -> Option<Value> {
    let mut parts = Vec::new();
    if let Some(text) = attributes.text(&["ai.response.reasoning"]) {
        parts.push(json!({ "type": "reasoning", "content": text }));
    }
    if let Some(text) = attributes.text(&["ai.response.text", "ai.response.object"]) {
        parts.push(json!({ "type": "text", "content": text }));
    }

    let calls = attributes.json(&["ai.response.toolCalls"]);
    for call in calls.as_array().into_iter().flatten() {
        parts.push(json!({
            "type": "tool_call",
            "id": call.get("toolCallId"),
            "name": call.get("toolName"),
            "arguments": call.get("input"),
        }));
    }

    if parts.is_empty() {
        return None;
    }
    Some(json!([{ "role": "assistant", "parts": parts }]))
}
