//! Reads JSON that was cut off, or spread over the attributes of a span.

use serde_json::{Map, Value};

pub(super) use crate::transcript::wire::fields::items;
use crate::transcript::wire::fields::{is_blank, parse_lenient, without_lone_surrogates};

/// The most levels in the name of an attribute.
const FLAT_DEPTH_MAX: usize = 16;

/// Parses an object or an array.
pub(super) fn parse(bytes: &[u8]) -> Option<Value> {
    if !starts_like_json(bytes) {
        return None;
    }
    parse_lenient(bytes).ok()
}

pub(super) fn starts_like_json(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'['))
}

/// Parses JSON whose end is missing, up to the last text or complete value.
pub(super) fn parse_start(bytes: &[u8]) -> Option<Value> {
    let text = without_lone_surrogates(bytes);
    if !serde_json::from_str::<Value>(&text).is_err_and(|error| error.is_eof()) {
        return None;
    }

    // The brackets that are open, and the last place at which they could be closed.
    let mut closers = String::new();
    let mut boundary = 0;
    let mut string_end = None;
    let mut chars = text.char_indices();
    while let Some((position, char)) = chars.next() {
        match (char, string_end) {
            ('"', Some(_)) => string_end = None,
            ('\\', Some(_)) => {
                if let Some((_, 'u')) = chars.next() {
                    chars.nth(3);
                }
                // The escape may be cut, so the text ends before it for now.
                string_end = Some(position);
            }
            ('"', None) | (_, Some(_)) => string_end = Some(position + char.len_utf8()),
            ('{' | '[', None) => {
                closers.insert(0, if char == '{' { '}' } else { ']' });
                boundary = position + 1;
            }
            ('}' | ']', None) => {
                closers = closers.get(1..)?.to_owned();
                boundary = position + 1;
            }
            (',', None) => boundary = position,
            _ => {}
        }
    }

    let close = |end, quote| parse(format!("{}{quote}{closers}", text.get(..end)?).as_bytes());
    match string_end {
        Some(end) => close(end, "\""),
        None => close(text.len(), ""),
    }
    .or_else(|| close(boundary, ""))
}

/// Turns members such as `0.message.role` into the list that they describe.
pub(super) fn unflatten(value: &Value) -> Option<Value> {
    let members = value.as_object().filter(|members| !members.is_empty())?;
    let mut root = Value::Object(Map::new());
    for (name, member) in members {
        name.split_once('.')?.0.parse::<usize>().ok()?;
        let mut place = &mut root;
        for level in name.splitn(FLAT_DEPTH_MAX, '.') {
            place = place
                .as_object_mut()?
                .entry(level)
                .or_insert(Map::new().into());
        }
        *place = member.clone();
    }
    Some(with_arrays(root))
}

fn with_arrays(value: Value) -> Value {
    let Value::Object(members) = value else {
        return value;
    };
    let mut members: Vec<_> = members
        .into_iter()
        .map(|(name, member)| (name, with_arrays(member)))
        .collect();
    if members
        .iter()
        .any(|(name, _)| name.parse::<usize>().is_err())
    {
        return Value::Object(members.into_iter().collect());
    }

    members.sort_by_key(|(name, _)| name.parse::<usize>().ok());
    members.into_iter().map(|(_, item)| item).collect()
}

/// Returns the members that hold something, except those in one of the `known` lists.
pub(super) fn other_members<'v>(
    object: &'v Value,
    known: &[&[&str]],
) -> impl Iterator<Item = (&'v String, &'v Value)> {
    let members = object.as_object().into_iter().flatten();
    members.filter(|(name, value)| {
        !known.iter().any(|names| names.contains(&name.as_str())) && !is_blank(value)
    })
}
