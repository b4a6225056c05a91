//! Reads how a call went, and its token counts, from the columns of a log that no field has taken.
//!
//! This comes after the mapping, because a row's `source_id` must stay what every release computed.

use serde_json::{Map, Value};

use super::convert::{convert_single, is_missing};
use super::path::embedded_json;
use crate::record::ending::http_status;
use crate::record::fields::{self, FieldType, column_field, fold_name, snake_case};
use crate::record::schema::{RecordKind, Status, field};
use crate::record::usage::TokenUsage;

// The names of columns, without case and punctuation.
const STATUSES: [&str; 5] = [
    "status",
    "httpstatus",
    "statuscode",
    "httpstatuscode",
    "httpcode",
];
const SUCCESS_FLAGS: [&str; 5] = ["success", "succeeded", "successful", "issuccess", "ok"];
const FINISH_REASONS: [&str; 3] = ["finishreason", "finishreasons", "stopreason"];
const USAGE_OBJECTS: [&str; 6] = [
    "tokencount",
    "tokencounts",
    "tokens",
    "tokenusage",
    "usage",
    "usagemetadata",
];

/// A value for a field of the schema, with the column that has given it.
pub(super) struct Reading {
    pub(super) field: &'static str,
    pub(super) column: String,
    pub(super) value: Value,
}

/// Returns whether a column of this name has a call's status or its token counts.
pub fn is_about_a_call(name: &str) -> bool {
    let folded = fold_name(name);
    column_field(name).starts_with("tokens")
        || [&STATUSES[..], &SUCCESS_FLAGS, &USAGE_OBJECTS]
            .concat()
            .contains(&folded.as_str())
        || TokenUsage::from_figures([(name, 1)]).input.is_some() && folded.contains("token")
}

/// Returns whether records of this kind are calls, whose `status` is that of a request.
pub(super) fn is_call(kind: &str) -> bool {
    [RecordKind::ApiCall, RecordKind::Inference, RecordKind::Tool]
        .iter()
        .any(|call| call.name() == kind)
}

/// Returns the status that a column's value stands for, given the column's name.
pub(super) fn status_in(column: &str, value: &Value) -> Option<Status> {
    if !SUCCESS_FLAGS.contains(&fold_name(column).as_str()) {
        return Status::read(value);
    }

    let flag = convert_single(&FieldType::Flag, value, None).ok()?.value;
    Some(if flag == true {
        Status::Ok
    } else {
        Status::Error
    })
}

/// Returns the fields that the other `columns` add to those that a call's record has.
pub(super) fn read<'c>(
    kind: &str,
    fields: &Map<String, Value>,
    columns: impl Iterator<Item = (&'c String, &'c Value)>,
) -> Vec<Reading> {
    if !is_call(kind) {
        return Vec::new();
    }

    // A column that has filled `http_status` or `finish_reasons` says nothing of `status` yet.
    let mut columns: Vec<_> = columns
        .map(|(name, value)| (name.as_str(), value))
        .collect();
    let own = [field::HTTP_STATUS.name(), field::FINISH_REASONS.name()].into_iter();
    columns.extend(own.filter_map(|name| Some((name, fields.get(name)?))));
    columns.retain(|(_, value)| !is_missing(None, value));

    let readings = [
        read_status(kind, fields, &columns),
        read_http_status(fields, &columns),
        read_tokens(fields, &columns),
    ];
    let has_field = |reading: &Reading| fields::type_of(kind, reading.field).is_some();
    readings.into_iter().flatten().filter(has_field).collect()
}

type Cells<'c> = [(&'c str, &'c Value)];

fn named<'c>(
    columns: &'c Cells<'c>,
    names: &'c [&str],
) -> impl Iterator<Item = (&'c str, &'c Value)> {
    let is_named = |(name, _): &(&str, _)| names.contains(&fold_name(name).as_str());
    columns.iter().copied().filter(is_named)
}

/// A sign of failure outweighs one of success: a provider can fail after it has sent status 200.
fn read_status(kind: &str, fields: &Map<String, Value>, columns: &Cells<'_>) -> Option<Reading> {
    let name = field::STATUS.name();
    let has_status = match fields.get(name) {
        Some(stated) if stated != Status::Ok.name() => return None,
        stated => stated.is_some(),
    };

    let stated = named(columns, &STATUSES).chain(named(columns, &SUCCESS_FLAGS));
    let mut signs: Vec<_> = stated
        .filter_map(|(column, value)| Some((column, status_in(column, value)?)))
        .collect();
    for (column, value) in named(columns, &FINISH_REASONS) {
        let reasons = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        let failure = Status::of_finish_reasons(reasons.iter().filter_map(Value::as_str));
        signs.extend(failure.map(|(status, _)| (column, status)));
    }

    let Some(FieldType::Choice(words)) = fields::type_of(kind, name) else {
        return None;
    };
    signs.retain(|(_, status)| words.iter().any(|word| word == status.name()));
    let failure = signs.iter().find(|(_, status)| *status != Status::Ok);
    let (column, status) = if has_status {
        failure?
    } else {
        failure.or(signs.first())?
    };
    Some(Reading {
        field: name,
        column: (*column).to_owned(),
        value: status.name().into(),
    })
}

fn read_http_status(fields: &Map<String, Value>, columns: &Cells<'_>) -> Option<Reading> {
    let name = field::HTTP_STATUS.name();
    if fields.contains_key(name) {
        return None;
    }

    named(columns, &STATUSES).find_map(|(column, value)| {
        Some(Reading {
            field: name,
            column: column.to_owned(),
            value: http_status(value)?.into(),
        })
    })
}

fn read_tokens(fields: &Map<String, Value>, columns: &Cells<'_>) -> Option<Reading> {
    let name = field::TOKENS.name();
    let mut mapped = match fields.get(name) {
        Some(tokens) => tokens.as_object()?.clone(),
        None => Map::new(),
    };
    let counts_cached = |(column, _): &(&str, _)| fold_name(column).contains("cache");
    let is_complete = mapped.contains_key("input") && mapped.contains_key("output");
    if is_complete && !columns.iter().any(counts_cached) {
        return None;
    }

    // A column `input` or `total` counts tokens only inside an object that says so.
    let mut figures = Vec::new();
    for (column, value) in columns {
        let folded = fold_name(column);
        if USAGE_OBJECTS.contains(&folded.as_str()) {
            let usage = embedded_json(value).unwrap_or_else(|| (*value).clone());
            add_figures(column, "", &usage, &mut figures);
        } else if folded.contains("token") {
            // Spans and flattened objects have a path, such as `gen_ai.usage.input_tokens`.
            let path = snake_case(column);
            let prefixes = ["usage_metadata_", "usage_", "token_count_"].into_iter();
            let mut names = prefixes.filter_map(|prefix| Some(path.split_once(prefix)?.1));
            add_figures(column, names.next().unwrap_or(&path), value, &mut figures);
        }
    }

    let counts = figures
        .iter()
        .map(|(_, name, count)| (name.as_str(), *count));
    let known = mapped
        .iter()
        .filter_map(|(name, count)| Some((name.as_str(), count.as_u64()?)));
    let mut tokens = TokenUsage::from_figures(counts.chain(known));
    if tokens.input.is_none() && tokens.output.is_none() {
        return None;
    }

    // Anthropic's own input leaves out what its cache has read or written, and it states no total.
    let has = |wanted: &str| figures.iter().any(|(_, name, _)| name == wanted);
    let is_span = figures
        .iter()
        .any(|(column, ..)| column.starts_with("gen_ai"));
    let cached = [tokens.provider_cached, tokens.cache_written];
    let cached: u64 = cached.into_iter().flatten().sum();
    let is_anthropics = has("input_tokens") && !has("total_tokens") && !is_span;
    // A column that a field has taken no longer shows its name, but cannot include more than it counts.
    let leaves_out_cached = is_anthropics || tokens.input.is_some_and(|input| input < cached);
    if has("cache_read_input_tokens") && leaves_out_cached {
        tokens.input = tokens.input.map(|input| input + cached);
        if !is_anthropics {
            mapped.remove("input");
        }
    }

    let counts_input = |(_, name, _): &&(String, String, u64)| {
        TokenUsage::from_figures([(name.as_str(), 1)])
            .input
            .is_some()
    };
    let (column, ..) = figures.iter().find(counts_input).or(figures.first())?;
    let mut all = tokens.to_json();
    all.extend(mapped.clone());
    (all != mapped).then(|| Reading {
        field: name,
        column: column.clone(),
        value: all.into(),
    })
}

/// Adds the counts in a value, each with its column and its path.
fn add_figures(column: &str, path: &str, value: &Value, figures: &mut Vec<(String, String, u64)>) {
    /// No call has more, and a sum of such counts fits into an entry.
    const COUNT_MAX: u64 = 1 << 48;

    if let Value::Object(members) = value {
        for (name, member) in members {
            add_figures(column, &format!("{path}{name}"), member, figures);
        }
    } else if let Ok(converted) = convert_single(&FieldType::Count, value, None)
        && let Some(count) = converted.value.as_u64().filter(|count| *count <= COUNT_MAX)
    {
        figures.push((column.to_owned(), path.to_owned(), count));
    }
}
