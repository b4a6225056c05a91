//! Recognises the log line that an inference server writes for each request.

use candor_records::column_field;
use candor_records::record::schema::{Status, field};
use candor_records::value::json::{Exact, ExactMembers};
use serde_json::{Map, Value};

/// The names under which a line has its token counts in one object.
const TOKEN_OBJECTS: [&str; 4] = ["token_count", "token_counts", "tokenCount", "usage"];

/// Those of an HTTP status.
const STATUS_NAMES: [&str; 4] = ["http_status", "status_code", "statusCode", "status"];

/// Returns whether a line names a model and says how its request went, but states neither a result
/// nor a kind of its own. A request that failed has a status and no tokens.
pub(super) fn is_call(line: &Map<String, Value>) -> bool {
    let present = line.iter().filter(|(_, value)| !value.is_null());
    let fields: Vec<_> = present.map(|(name, _)| column_field(name)).collect();
    let has = |names: &[&str]| fields.iter().any(|field| names.contains(field));

    let has_usage = has(&["tokens", "tokens.input", "tokens.output"]) || has(&TOKEN_OBJECTS);
    let is_decision = has(&["confidence", "prediction", "score"]) || line.contains_key("decision");
    has(&["model"]) && (has_usage || has(&STATUS_NAMES)) && !is_decision && !has(&["event", "kind"])
}

/// Gives a call's token counts and its HTTP status the names of the schema.
pub(super) fn translate(line: &mut ExactMembers) {
    for name in TOKEN_OBJECTS {
        if !line.contains_key(field::TOKENS.name())
            && let Some(tokens) = line.get(name).and_then(token_counts)
        {
            line.insert(field::TOKENS.name().to_owned(), tokens.into());
        }
    }

    let found = STATUS_NAMES
        .into_iter()
        .find_map(|name| Some((name, http_status(line.get(name)?)?)));
    let Some((name, code)) = found else {
        return;
    };
    let status = match code {
        200..300 => Status::Ok,
        408 | 504 => Status::Timeout,
        400.. => Status::Error,
        _ => Status::Unknown,
    };

    line.remove(name);
    line.insert(
        field::HTTP_STATUS.name().to_owned(),
        Value::from(code).into(),
    );
    line.entry(field::STATUS.name().to_owned())
        .or_insert_with(|| Exact::Text(status.name().to_owned()));
}

fn token_counts(usage: &Exact) -> Option<Value> {
    let usage = usage.to_value();
    let mut counts = Map::new();
    for (name, spellings) in [
        ("input", ["input", "input_tokens", "prompt_tokens"]),
        ("output", ["output", "output_tokens", "completion_tokens"]),
    ] {
        let count = spellings.iter().find_map(|key| usage.get(key)?.as_u64());
        counts.extend(count.map(|count| (name.to_owned(), count.into())));
    }
    (!counts.is_empty()).then(|| counts.into())
}

fn http_status(value: &Exact) -> Option<u64> {
    let value = value.to_value();
    let code = value.as_u64().or_else(|| value.as_str()?.parse().ok())?;
    (100..600).contains(&code).then_some(code)
}
