//! The numeric parameters of a request, under one name for all providers.

use serde_json::{Map, Value};

/// The members of a request that hold its parameters, besides the request itself.
const HOLDERS: [&str; 4] = [
    "generationConfig",
    "generation_config",
    "inferenceConfig",
    "options",
];

/// Each recorded name, with the providers' names for it. They are those of OpenTelemetry's
/// conventions, so that one bound covers a call however it is observed.
const NAMES: [(&str, &[&str]); 9] = [
    ("choice_count", &["n", "candidateCount", "candidate_count"]),
    (
        "frequency_penalty",
        &["frequency_penalty", "frequencyPenalty"],
    ),
    (
        "max_tokens",
        &[
            "max_completion_tokens",
            "max_output_tokens",
            "max_tokens",
            "maxOutputTokens",
            "maxTokens",
            "num_predict",
        ],
    ),
    ("min_p", &["min_p"]),
    ("presence_penalty", &["presence_penalty", "presencePenalty"]),
    ("seed", &["seed"]),
    ("temperature", &["temperature"]),
    ("top_k", &["top_k", "topK"]),
    ("top_p", &["top_p", "topP"]),
];

/// Only numbers are taken, because the record is permanent.
pub(super) fn read(body: &Value) -> Map<String, Value> {
    let nested = HOLDERS.iter().filter_map(|name| body.get(name));
    let holders: Vec<_> = [body].into_iter().chain(nested).collect();

    let mut parameters = Map::new();
    for (name, spellings) in NAMES {
        let mut values = holders
            .iter()
            .flat_map(|holder| spellings.iter().filter_map(|name| holder.get(name)));
        if let Some(value) = values.find(|value| value.is_number()) {
            parameters.insert(name.to_owned(), value.clone());
        }
    }
    parameters
}
