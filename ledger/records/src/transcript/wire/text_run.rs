//! Reads most events of a stream without parsing them.
//!
//! The events of an answer differ only in their piece of text, and in some padding. So once one is
//! parsed, the next ones are compared with its bytes, and are read as one event with all their text.

use std::ops::Range;

use bytes::Bytes;
use memchr::{memchr2, memmem};
use serde_json::Value;

/// The members of a delta whose pieces are joined.
const TEXT_MEMBERS: [&str; 6] = [
    "content",
    "partial_json",
    "reasoning",
    "reasoning_content",
    "text",
    "thinking",
];

/// The members of an event that change without meaning anything to us.
const IGNORED_MEMBERS: [&str; 3] = ["created", "obfuscation", "sequence_number"];

/// A run ends with this much text, so that the limits of its reader apply.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// The events that follow a parsed one, and are like it.
pub struct TextRun {
    first: Bytes,
    event: Value,
    /// The place of the text in `event`.
    pointer: String,
    /// The values in `first` that may differ, in order.
    holes: Vec<Range<usize>>,
    text_start: usize,
    text: String,
}

impl TextRun {
    /// Returns `None` unless the event adds a piece of text and nothing else.
    pub fn after(first: Bytes, event: Value) -> Option<Self> {
        let pointer = text_pointer(&event)?;
        let text = find_value(&first, pointer.rsplit('/').next()?)?;
        let text_start = text.start;

        let mut holes = vec![text];
        for name in IGNORED_MEMBERS
            .into_iter()
            .filter(|name| event.get(name).is_some())
        {
            holes.extend(find_value(&first, name));
        }
        holes.sort_by_key(|hole| hole.start);
        Some(Self {
            first,
            event,
            pointer,
            holes,
            text_start,
            text: String::new(),
        })
    }

    /// Takes the next event's text. Returns `false` if that event has to be parsed.
    pub fn absorb(&mut self, event: &[u8]) -> bool {
        let literal = match self.text_literal(event) {
            Some(literal) if self.text.len() < TEXT_BYTES_MAX => literal,
            _ => return false,
        };
        serde_json::from_slice::<String>(literal)
            .map(|piece| self.text.push_str(&piece))
            .is_ok()
    }

    /// Returns one event that stands for all that were absorbed.
    pub fn finish(mut self) -> Option<Value> {
        if self.text.is_empty() {
            return None;
        }
        *self.event.pointer_mut(&self.pointer)? = self.text.into();
        Some(self.event)
    }

    fn text_literal<'e>(&self, mut rest: &'e [u8]) -> Option<&'e [u8]> {
        let mut literal = None;
        let mut compared = 0;
        for hole in &self.holes {
            rest = rest.strip_prefix(self.first.get(compared..hole.start)?)?;
            let value = rest.split_off(..value_len(rest)?)?;
            if hole.start == self.text_start {
                literal = Some(value);
            } else {
                serde_json::from_slice::<serde::de::IgnoredAny>(value).ok()?;
            }
            compared = hole.end;
        }
        if rest == self.first.get(compared..)? {
            literal
        } else {
            None
        }
    }
}

fn text_pointer(event: &Value) -> Option<String> {
    let pointer = match event
        .get("choices")
        .and_then(Value::as_array)
        .map(Vec::as_slice)
    {
        Some([choice]) if choice.get("text").is_none() => "/choices/0/delta",
        Some(_) => return None,
        None => "/delta",
    };
    let delta = event.pointer(pointer)?;
    if delta.is_string() {
        return Some(pointer.to_owned());
    }

    let is_stated = |(name, value): &(&String, &Value)| {
        !["role", "type"].contains(&name.as_str()) && !value.is_null() && *value != ""
    };
    let mut members = delta.as_object()?.iter().filter(is_stated);
    let (name, value) = members.next()?;
    let is_only_text =
        members.next().is_none() && value.is_string() && TEXT_MEMBERS.contains(&name.as_str());
    is_only_text.then(|| format!("{pointer}/{name}"))
}

/// Locates the value of a member whose name occurs only once.
fn find_value(event: &[u8], name: &str) -> Option<Range<usize>> {
    let key = format!("\"{name}\":");
    let [position] = *memmem::find_iter(event, &key).collect::<Vec<_>>() else {
        return None;
    };
    let value = event.get(position + key.len()..)?.trim_ascii_start();
    let start = event.len() - value.len();
    Some(start..start + value_len(value)?)
}

/// Returns the length of the string or the integer with which some JSON starts.
fn value_len(json: &[u8]) -> Option<usize> {
    if json.first() != Some(&b'"') {
        return json
            .iter()
            .position(|byte| !byte.is_ascii_digit())
            .filter(|len| *len > 0);
    }

    let mut len = 1;
    loop {
        len += memchr2(b'"', b'\\', json.get(len..)?)?;
        if json.get(len) == Some(&b'"') {
            return Some(len + 1);
        }
        len += 2;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn a_run_joins_events_that_differ_only_in_text_and_padding() {
        let event = |text: &str, reason: &str, padding: &str| {
            format!(
                r#"{{"choices":[{{"delta":{{"content": {text}}},"finish_reason":{reason}}}],"obfuscation":"{padding}"}}"#
            )
        };
        let first = event(r#""a""#, "null", "x");
        let mut run =
            TextRun::after(first.clone().into(), serde_json::from_str(&first).unwrap()).unwrap();

        for text in [r#""\"content\":""#, r#""""#, r#""\u00e9\\""#] {
            assert!(run.absorb(event(text, "null", "yz").as_bytes()), "{text}");
        }
        for other in [
            event(r#""b""#, r#""stop""#, "x"),
            event(r#""b","refusal":"no""#, "null", "x"),
            event(r#""b""#, "null", r#"x","error":"y"#),
            event(r#""\ud83d""#, "null", "x"),
            event("7", "null", "x"),
        ] {
            assert!(!run.absorb(other.as_bytes()), "{other}");
        }
        assert_eq!(
            run.finish().unwrap()["choices"][0]["delta"]["content"],
            "\"content\":é\\"
        );
    }
}
