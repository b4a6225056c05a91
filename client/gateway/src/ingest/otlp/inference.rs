//! Reads a model call from the attributes of a span or an event.

use serde_json::{Map, Value, json};

use super::attributes::{Attributes, is_word};
use super::draft::{ANSWER, Draft, REQUEST, SYSTEM_PROMPT};
use crate::ingest::text_of;
use crate::price::TokenUsage;
use crate::providers::{CONTENT_FILTER, is_refusal, record_name};

const MODELS: [&str; 4] = [
    "gen_ai.request.model",
    "llm.model_name",
    "embedding.model_name",
    "gen_ai.response.model",
];

/// The members of `OpenInference`'s invocation parameters that are recorded. Others may hold text.
const PARAMETERS: [&str; 6] = [
    "frequency_penalty",
    "max_tokens",
    "presence_penalty",
    "seed",
    "temperature",
    "top_p",
];

/// The most tool names in one record, so that it stays within the ledger's limit.
const TOOLS_MAX: usize = 32;

pub(super) fn is_model_call(attributes: &Attributes) -> bool {
    attributes.text(&MODELS).is_some()
        || attributes.has_any_under(&["gen_ai.usage.", "llm.token_count."])
}

pub(super) fn draft(attributes: &Attributes) -> Draft {
    let text = |names: &[&str]| attributes.text(names);
    // `OpenInference` has the requested model, the user and the response's ID only in its copies
    // of the request and the response.
    let invocation = attributes.json(&[
        "llm.invocation_parameters",
        "embedding.invocation_parameters",
    ]);
    let output = attributes.json(&["output.value"]);
    let invoked = text_of(invocation.get("model"));
    let observed = text(&["gen_ai.response.model"]);
    let observed = observed.or_else(|| invoked.as_ref().and(text(&MODELS)));
    let requested = text(&["gen_ai.request.model"]).or(invoked);
    let seconds = text(&["gen_ai.response.time_to_first_chunk"]);
    let seconds = seconds.and_then(|text| text.parse::<f64>().ok());
    let tier = text(&[
        "openai.response.service_tier",
        "gen_ai.openai.response.service_tier",
    ]);
    let fields = json!({
        "first_chunk_ms": seconds.map(|seconds| (seconds * 1_000.0).round()),
        "model": requested.or_else(|| text(&MODELS)).unwrap_or_else(|| "none".to_owned()),
        "observed_model": observed,
        "params": parameters(attributes, &invocation),
        "person": text_of(invocation.get("user")),
        "provider": text(&["gen_ai.provider.name", "gen_ai.system", "llm.provider", "llm.system"]),
        "response_id": text(&["gen_ai.response.id"]).or_else(|| record_name(output.get("id")?.as_str()?)),
        "service_tier": tier.or_else(|| record_name(output.get("service_tier")?.as_str()?)),
    });
    let content = |names: &[&str], prefixes: [&str; 2]| {
        text(names).or_else(|| prefixes.iter().find_map(|it| attributes.gathered(it)))
    };
    let request = content(
        &["gen_ai.input.messages", "gen_ai.prompt", "input.value"],
        ["gen_ai.prompt.", "llm.input_messages."],
    );
    let answer = content(
        &[
            "gen_ai.output.messages",
            "gen_ai.completion",
            "output.value",
        ],
        ["gen_ai.completion.", "llm.output_messages."],
    );
    Draft::new("inference", fields)
        .or(ending(
            attributes,
            &["gen_ai.response.finish_reasons", "llm.finish_reason"],
        ))
        .or(requested_tools(&tool_names(attributes)))
        .with_tokens(tokens(attributes))
        .with(REQUEST, request)
        .with(ANSWER, answer)
        .with(SYSTEM_PROMPT, text(&["gen_ai.system_instructions"]))
}

/// Returns the finish reasons in one of these attributes, and the status if they are a refusal.
pub(super) fn ending(attributes: &Attributes, names: &[&str]) -> Value {
    let reasons = match attributes.json(names) {
        Value::Array(items) => items.iter().map(|it| text_of(Some(it))).collect(),
        _ => vec![attributes.text(names)],
    };
    let reasons = reasons.into_iter().flatten();
    let reasons: Vec<_> = reasons.filter(|it| is_word(it)).collect();
    let is_refused = reasons.iter().any(|reason| is_refusal(reason));
    json!({
        "error_type": is_refused.then_some(CONTENT_FILTER),
        "finish_reasons": (!reasons.is_empty()).then_some(reasons),
        "status": is_refused.then_some("refused"),
    })
}

pub(super) fn requested_tools(names: &[String]) -> Value {
    let first = names.iter().take(TOOLS_MAX);
    let first: Vec<_> = first
        .filter_map(|name| record_name(&format!("{name:.80}")))
        .collect();
    json!({
        "requested_tool_count": (names.len() > TOOLS_MAX).then_some(names.len()),
        "requested_tools": (!first.is_empty()).then_some(first),
    })
}

fn tool_names(attributes: &Attributes) -> Vec<String> {
    let messages = attributes.json(&["gen_ai.output.messages"]);
    let messages = messages.as_array().into_iter().flatten();
    let parts = messages.filter_map(|message| message.get("parts")?.as_array());
    let calls = parts.flatten();
    let calls = calls.filter(|part| part.get("type").is_some_and(|it| it == "tool_call"));
    let names: Vec<_> = calls.filter_map(|it| text_of(it.get("name"))).collect();
    if !names.is_empty() {
        return names;
    }

    let spread = attributes.under("llm.output_messages.");
    let mut spread: Vec<_> = spread
        .chain(attributes.under("gen_ai.completion."))
        .filter(|(name, _)| {
            name.contains(".tool_calls.") && name.rsplit('.').next() == Some("name")
        })
        .collect();

    // As text, the index 10 comes before 2.
    spread.sort_by_key(|(name, _)| name.len());
    let names = spread.into_iter();
    names.filter_map(|(_, name)| text_of(Some(name))).collect()
}

fn parameters(attributes: &Attributes, invocation: &Value) -> Option<Map<String, Value>> {
    let invoked = PARAMETERS.into_iter();
    let invoked = invoked.filter_map(|name| Some((name, invocation.get(name)?)));
    let all = invoked.chain(attributes.under("gen_ai.request."));
    let all: Map<_, _> = all
        .filter(|(name, value)| *name != "model" && !value.is_null())
        .map(|(name, value)| (name.replace('.', "_"), value.clone()))
        .collect();
    (!all.is_empty()).then_some(all)
}

fn tokens(attributes: &Attributes) -> TokenUsage {
    let tokens = TokenUsage {
        input: attributes.count(&[
            "gen_ai.usage.input_tokens",
            "gen_ai.usage.prompt_tokens",
            "llm.token_count.prompt",
        ]),
        output: attributes.count(&[
            "gen_ai.usage.output_tokens",
            "gen_ai.usage.completion_tokens",
            "llm.token_count.completion",
        ]),
        provider_cached: attributes.count(&[
            "gen_ai.usage.cache_read.input_tokens",
            "gen_ai.usage.cache_read_input_tokens",
            "llm.token_count.prompt_details.cache_read",
        ]),
        cache_written: attributes.count(&[
            "gen_ai.usage.cache_creation.input_tokens",
            "gen_ai.usage.cache_write.input_tokens",
            "gen_ai.usage.cache_creation_input_tokens",
            "llm.token_count.prompt_details.cache_write",
        ]),
        cache_written_1h: None,
        reasoning: attributes.count(&[
            "gen_ai.usage.reasoning.output_tokens",
            "gen_ai.usage.reasoning_tokens",
            "llm.token_count.completion_details.reasoning",
        ]),
    };
    tokens.reconciled(attributes.count(&[
        "gen_ai.usage.total_tokens",
        "llm.usage.total_tokens",
        "llm.token_count.total",
    ]))
}
