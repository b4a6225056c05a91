//! Reads a model call from the attributes of a span or an event.

use candor_records::record::schema::{RecordKind, Status};
use candor_records::record::usage::{TokenUsage, is_media};
use serde_json::{Map, Value};

use super::attributes::{Attributes, is_word, to_count};
use super::draft::{ANSWER, Draft, REQUEST, SYSTEM_PROMPT};
use crate::ingest::{answering_version, non_empty_text};
use crate::json::record_fields;
use crate::providers::{CONTENT_FILTER, record_name};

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
const TOOL_NAME_LEN_MAX: usize = 80;

pub(super) fn is_model_call(attributes: &Attributes) -> bool {
    attributes.text(&MODELS).is_some()
        || attributes.has_any_prefix(&["gen_ai.usage.", "llm.token_count."])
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

    let invoked = non_empty_text(invocation.get("model"));
    let mut observed = text(&["gen_ai.response.model"]);
    if observed.is_none() && invoked.is_some() {
        observed = text(&MODELS);
    }
    let requested = text(&["gen_ai.request.model"])
        .or(invoked)
        .or_else(|| text(&MODELS));
    let seconds =
        text(&["gen_ai.response.time_to_first_chunk"]).and_then(|text| text.parse::<f64>().ok());
    let tier = text(&[
        "openai.response.service_tier",
        "gen_ai.openai.response.service_tier",
    ]);
    let fields = record_fields! {
        FIRST_CHUNK_MS: seconds.map(|seconds| (seconds * 1_000.0).round()),
        MODEL: requested.as_deref().unwrap_or("none"),
        MODEL_VERSION: answering_version(requested.as_deref(), observed.as_deref()),
        OBSERVED_MODEL: observed,
        PARAMS: parameters(attributes, &invocation),
        PERSON: non_empty_text(invocation.get("user")),
        PROVIDER: text(&["gen_ai.provider.name", "gen_ai.system", "llm.provider", "llm.system"]),
        // vLLM has the completion's ID as that of its request.
        RESPONSE_ID: text(&["gen_ai.response.id", "gen_ai.request.id"]).or_else(|| record_name(output.get("id")?.as_str()?)),
        SERVICE_TIER: tier.or_else(|| record_name(output.get("service_tier")?.as_str()?)),
    };

    let content = |names: &[&str], prefixes: [&str; 2]| {
        text(names).or_else(|| {
            prefixes
                .iter()
                .find_map(|prefix| attributes.gather_as_json(prefix))
        })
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

    Draft::new(RecordKind::Inference, fields)
        .with_defaults(ending(
            attributes,
            &["gen_ai.response.finish_reasons", "llm.finish_reason"],
        ))
        .with_defaults(requested_tools(&tool_names(attributes)))
        .with_tokens(TokenUsage::from_figures(figures(attributes)))
        .with_media(figures(attributes).any(|(name, count)| count > 0 && is_media(name)))
        .with_content(REQUEST, request)
        .with_content(ANSWER, answer)
        .with_content(SYSTEM_PROMPT, text(&["gen_ai.system_instructions"]))
}

/// Returns the finish reasons in one of these attributes, and the status if they show a failure.
pub(super) fn ending(attributes: &Attributes, names: &[&str]) -> Value {
    let reasons = match attributes.json(names) {
        Value::Array(items) => items
            .iter()
            .map(|item| non_empty_text(Some(item)))
            .collect(),
        _ => vec![attributes.text(names)],
    };
    let reasons: Vec<_> = reasons
        .into_iter()
        .flatten()
        .filter(|reason| is_word(reason))
        .collect();

    let failure = Status::of_finish_reasons(reasons.iter().map(String::as_str));
    let error_type = failure.map(|(status, reason)| match status {
        Status::Refused => CONTENT_FILTER,
        _ => reason,
    });
    record_fields! {
        ERROR_TYPE: error_type,
        FINISH_REASONS: (!reasons.is_empty()).then_some(&reasons),
        STATUS: failure.map(|(status, _)| status.name()),
    }
}

/// Returns how a response stands that is polled, or fetched from the provider's store.
pub(super) fn polled(attributes: &Attributes) -> Value {
    let status = attributes
        .get("gen_ai.response.status")
        .and_then(Status::read);
    record_fields! { STATUS: status.map(Status::name) }
}

pub(super) fn requested_tools(names: &[String]) -> Value {
    let recorded_names: Vec<_> = names
        .iter()
        .take(TOOLS_MAX)
        .filter_map(|name| record_name(&format!("{name:.TOOL_NAME_LEN_MAX$}")))
        .collect();
    record_fields! {
        REQUESTED_TOOL_COUNT: (names.len() > TOOLS_MAX).then_some(names.len()),
        REQUESTED_TOOLS: (!recorded_names.is_empty()).then_some(recorded_names),
    }
}

fn tool_names(attributes: &Attributes) -> Vec<String> {
    let messages = attributes.json(&["gen_ai.output.messages"]);
    let names: Vec<_> = messages
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|message| message.get("parts")?.as_array())
        .flatten()
        .filter(|part| part.get("type").is_some_and(|kind| kind == "tool_call"))
        .filter_map(|call| non_empty_text(call.get("name")))
        .collect();
    if !names.is_empty() {
        return names;
    }

    // Other conventions flatten the messages into one attribute for each field.
    let mut flattened: Vec<_> = attributes
        .with_prefix("llm.output_messages.")
        .chain(attributes.with_prefix("gen_ai.completion."))
        .filter(|(name, _)| {
            name.contains(".tool_calls.") && name.rsplit('.').next() == Some("name")
        })
        .collect();

    // As text, the index 10 comes before 2.
    flattened.sort_by_key(|(name, _)| name.len());
    flattened
        .into_iter()
        .filter_map(|(_, name)| non_empty_text(Some(name)))
        .collect()
}

fn parameters(attributes: &Attributes, invocation: &Value) -> Option<Map<String, Value>> {
    let parameters: Map<_, _> = PARAMETERS
        .into_iter()
        .filter_map(|name| Some((name, invocation.get(name)?)))
        .chain(attributes.with_prefix("gen_ai.request."))
        .filter(|(name, value)| *name != "model" && !value.is_null())
        .map(|(name, value)| (name.replace('.', "_"), value.clone()))
        .collect();
    (!parameters.is_empty()).then_some(parameters)
}

/// Returns the usage figures, without their convention's prefix. The preferred convention comes last.
fn figures(attributes: &Attributes) -> impl Iterator<Item = (&str, u64)> {
    let prefixes = ["llm.token_count.", "llm.usage.", "gen_ai.usage."].into_iter();
    prefixes
        .flat_map(|prefix| attributes.with_prefix(prefix))
        .filter_map(|(name, value)| Some((name, to_count(value)?)))
}
