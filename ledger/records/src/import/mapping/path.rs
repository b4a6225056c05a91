//! Resolves paths such as `response.body.choices.0.finish_reason` in a row.
//!
//! A key may itself contain dots. `*` stands for the first list item in which the rest of the path
//! has a value. A text that holds JSON, as in a CSV cell, is searched too. `a+b` joins two values.

use std::borrow::Cow;

use serde_json::Value;

use super::Columns;
use crate::value::json::{self, Exact};

/// Returns the value at a path, unless it is null or empty.
pub(crate) fn resolve<'r>(columns: &'r Columns, path: &str) -> Option<Cow<'r, Value>> {
    let members = || columns.iter().map(|(name, value)| (name, value));
    if let Some(value) = resolve_in_members(members(), path) {
        return Some(value);
    }
    if !path.contains('+') {
        return None;
    }

    let parts: Vec<String> = path
        .split('+')
        .map(|part| Some(as_text(&*resolve_in_members(members(), part)?)?.into_owned()))
        .collect::<Option<_>>()?;
    let is_timestamp = parts
        .last()
        .is_some_and(|last| crate::value::time::is_time_of_day(last));
    let separator = if is_timestamp { " " } else { "-" };
    Some(Cow::Owned(parts.join(separator).into()))
}

/// Like [`resolve`], in the row as it was given. A joined value is text, so `+` needs no support.
pub(crate) fn resolve_exact(value: &Exact, path: &str) -> Option<Exact> {
    match value {
        Exact::Null => None,
        Exact::Text(text) if text.is_empty() => None,
        _ if path.is_empty() => Some(value.clone()),
        Exact::Object(members) => {
            let splits = path
                .match_indices('.')
                .filter_map(|(dot, _)| path.split_at_checked(dot));
            splits
                .chain([(path, ".")])
                .find_map(|(name, rest)| resolve_exact(members.get(name)?, rest.strip_prefix('.')?))
        }
        Exact::Array(items) => match path.split_once('.').unwrap_or((path, "")) {
            ("*", rest) => items.iter().find_map(|item| resolve_exact(item, rest)),
            (index, rest) => resolve_exact(items.get(index.parse::<usize>().ok()?)?, rest),
        },
        Exact::Text(text) => resolve_exact(&Exact::parse(text)?, path),
        Exact::Bool(_) | Exact::Number(_) => None,
    }
}

/// Returns a text, number or boolean as text.
pub(crate) fn as_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.trim().into()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string().into()),
        _ => None,
    }
}

/// Parses a text that holds a JSON object, list or string.
pub(crate) fn embedded_json(value: &Value) -> Option<Value> {
    let text = value
        .as_str()
        .filter(|text| text.trim_start().starts_with(['{', '[', '"']))?;
    json::parse(text).ok()
}

/// Removes the value at a path, where it is a column or a member of nested objects.
pub(crate) fn remove(columns: &mut Columns, path: &str) {
    for (name, value) in columns {
        if name == path {
            *value = Value::Null;
            return;
        }

        let rest = path
            .strip_prefix(name.as_str())
            .and_then(|rest| rest.strip_prefix('.'));
        let nested = rest.and_then(|rest| {
            rest.split('.')
                .try_fold(value, |value, key| value.get_mut(key))
        });
        if let Some(nested) = nested {
            *nested = Value::Null;
            return;
        }
    }
}

fn resolve_in_members<'r>(
    mut members: impl Iterator<Item = (&'r String, &'r Value)>,
    path: &str,
) -> Option<Cow<'r, Value>> {
    members.find_map(|(name, value)| match path.strip_prefix(name.as_str())? {
        "" => non_empty(value),
        rest => resolve_in_value(value, rest.strip_prefix('.')?),
    })
}

fn resolve_in_value<'r>(value: &'r Value, path: &str) -> Option<Cow<'r, Value>> {
    match value {
        Value::Object(members) => resolve_in_members(members.iter(), path),
        Value::Array(items) => {
            let (index, rest) = path.split_once('.').unwrap_or((path, ""));
            let descend = |item| {
                if rest.is_empty() {
                    non_empty(item)
                } else {
                    resolve_in_value(item, rest)
                }
            };
            match index {
                "*" => items.iter().find_map(descend),
                _ => descend(items.get(index.parse::<usize>().ok()?)?),
            }
        }
        _ => Some(Cow::Owned(
            resolve_in_value(&embedded_json(value)?, path)?.into_owned(),
        )),
    }
}

fn non_empty(value: &Value) -> Option<Cow<'_, Value>> {
    let is_empty = value.is_null() || value.as_str() == Some("");
    (!is_empty).then_some(Cow::Borrowed(value))
}
