//! Separates a request's last user message from everything else.

use serde_json::Value;

/// Returns the text of the last message, and the body without that text. Returns `None` unless the
/// request ends with a user's message that consists of one text.
pub(super) fn split(body: &[u8]) -> Option<(String, Vec<u8>)> {
    let mut body: Value = serde_json::from_slice(body).ok()?;
    let members = body.as_object_mut()?;
    let names = ["messages", "contents", "input", "prompt"];
    let name = names.into_iter().find(|name| members.contains_key(*name))?;
    let text = match members.get_mut(name)? {
        Value::Array(turns) => turn_text(turns.last_mut()?)?,
        Value::String(text) => text,
        _ => return None,
    };

    let text = std::mem::take(text);
    Some((text, body.to_string().into_bytes()))
}

fn turn_text(turn: &mut Value) -> Option<&mut String> {
    // Gemini calls the content `parts`, and its role is optional.
    let name = if turn.get("parts").is_some() {
        "parts"
    } else {
        "content"
    };
    if turn.get("role").is_some_and(|role| role != "user") {
        return None;
    }

    let text = match turn.get_mut(name)? {
        Value::Array(parts) => match parts.as_mut_slice() {
            [part] => part.get_mut("text")?,
            _ => return None,
        },
        content => content,
    };
    match text {
        Value::String(text) => Some(text),
        _ => None,
    }
}
