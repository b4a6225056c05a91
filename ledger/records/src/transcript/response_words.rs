//! Reads what a model has said in a provider's response, without its IDs, times and reasoning.
//! Unstable.

use serde_json::Value;

use super::{Content, Part, role};

/// The members that lead to the words, or have them.
const WORDS: [&str; 15] = [
    "candidates",
    "choices",
    "output",
    "message",
    "content",
    "parts",
    "text",
    "refusal",
    "response",
    "tool_calls",
    "function",
    "function_call",
    "functionCall",
    "toolUse",
    "name",
];

/// The members with a tool's arguments, of which everything counts.
const ARGUMENTS: [&str; 3] = ["args", "arguments", "input"];

const REASONING: [&str; 3] = ["reasoning", "redacted_thinking", "thinking"];

/// Returns the words, or `None` if the bytes are no response of a known provider, or have none.
pub fn of(bytes: &[u8]) -> Option<String> {
    if !bytes.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    let body: Value = serde_json::from_slice(bytes).ok()?;
    if !is_response(&body) {
        return None;
    }

    let mut words = Vec::new();
    collect(&body, &mut words);
    (!words.is_empty()).then(|| words.join("\n"))
}

/// Like [`of`], for a provider's stream.
pub fn of_stream(media_type: &str, bytes: &[u8]) -> Option<String> {
    let is_stream = match media_type.split(';').next()?.trim() {
        "application/vnd.amazon.eventstream" | "application/x-ndjson" | "text/event-stream" => true,
        // Gemini sends an array of responses.
        "application/json" if bytes.trim_ascii_start().starts_with(b"[") => {
            let chunks: Vec<Value> = serde_json::from_slice(bytes).ok()?;
            chunks
                .iter()
                .any(|chunk| chunk.pointer("/candidates/0/content").is_some())
        }
        _ => false,
    };
    if !is_stream {
        return None;
    }

    let mut words = Vec::new();
    for block in Content::new(role::ANSWER, media_type, bytes).read_response() {
        match block.part {
            Part::Text(text) | Part::Data { text, .. } => words.push(text),
            Part::Tool(tool) => {
                words.push(tool.name);
                words.extend(tool.arguments.map(|text| compact(&text.into())));
            }
            Part::File { .. } => return None,
            Part::Reasoning(_) | Part::Reference(_) => {}
        }
    }
    (!words.is_empty()).then(|| words.join("\n"))
}

fn is_response(body: &Value) -> bool {
    let has = |path| body.pointer(path).is_some();
    let kind = |name| body.get(name).and_then(Value::as_str);
    let is_openai =
        has("/choices/0/message") || has("/choices/0/text") || kind("object") == Some("response");
    let is_anthropic_or_langchain =
        matches!(kind("type"), Some("message" | "ai")) && has("/content");
    let is_gemini = has("/candidates/0/content");
    let is_bedrock = has("/stopReason") && has("/output/message");
    let is_ollama = has("/done") && has("/created_at");
    is_openai || is_anthropic_or_langchain || is_gemini || is_bedrock || is_ollama
}

fn collect(value: &Value, words: &mut Vec<String>) {
    match value {
        Value::String(text) if !text.trim().is_empty() => words.push(text.trim().to_owned()),
        Value::Array(items) => items.iter().for_each(|item| collect(item, words)),
        Value::Object(members) if !is_reasoning(value) => {
            for member in WORDS.iter().filter_map(|name| members.get(*name)) {
                collect(member, words);
            }
            let arguments = ARGUMENTS.iter().filter_map(|name| members.get(*name));
            words.extend(arguments.filter(|value| !value.is_null()).map(compact));
        }
        _ => {}
    }
}

fn is_reasoning(part: &Value) -> bool {
    let kind = part.get("type").and_then(Value::as_str);
    kind.is_some_and(|kind| REASONING.contains(&kind)) || part.get("thought") == Some(&true.into())
}

/// Some providers give the arguments as text, with any white space and in any order.
fn compact(arguments: &Value) -> String {
    let parsed = arguments
        .as_str()
        .and_then(|text| serde_json::from_str(text).ok());
    let mut value = parsed.unwrap_or_else(|| arguments.clone());
    value.sort_all_objects();
    value.to_string()
}

#[cfg(test)]
mod tests {
    use super::{of, of_stream};

    #[test]
    fn a_stream_has_the_words_of_the_whole_response() {
        let call =
            r#"{"index":0,"id":"ID","function":{"name":"f","arguments":"{\"b\": 1, \"a\": 2}"}}"#;
        for message in [
            r#"{"content":"No."}"#.to_owned(),
            format!(r#"{{"tool_calls":[{call}]}}"#),
        ] {
            let whole = format!(r#"{{"choices":[{{"message":{message}}}]}}"#);
            let chunk = format!(
                r#"{{"choices":[{{"index":0,"delta":{message},"finish_reason":"stop"}}]}}"#
            );
            let stream = format!("data: {chunk}\n\ndata: [DONE]\n\n").replace("ID", "other");

            let words = of_stream("text/event-stream", stream.as_bytes());
            assert_eq!(words, of(whole.as_bytes()));
            assert!(words.is_some());
        }
    }

    #[test]
    fn only_what_the_model_said_tells_two_responses_apart() {
        for response in [
            r#"{"id":"ID","choices":[{"message":{"content":"WORD","reasoning_content":"ID"}}]}"#,
            r#"{"choices":[{"message":{"tool_calls":[{"id":"ID","function":{"name":"f","arguments":"{\"a\": \"WORD\"}"}}]}}]}"#,
            r#"{"object":"response","output":[{"type":"reasoning","content":"ID"},{"id":"ID","content":[{"text":"WORD"}]}]}"#,
            r#"{"type":"message","content":[{"type":"thinking","text":"ID"},{"id":"ID","name":"f","input":{"id":"WORD"}}]}"#,
            r#"{"responseId":"ID","candidates":[{"content":{"parts":[{"thought":true,"text":"ID"},{"text":"WORD"}]}}]}"#,
            r#"{"stopReason":"end_turn","output":{"message":{"content":[{"text":"WORD"}]}},"metrics":"ID"}"#,
            r#"{"done":true,"created_at":"ID","response":"WORD"}"#,
        ] {
            let words = |id, word| of(response.replace("ID", id).replace("WORD", word).as_bytes());
            assert_eq!(words("1", "no"), words("2", "no"), "{response}");
            assert_ne!(words("1", "no"), words("1", "yes"), "{response}");
        }
        assert_eq!(of(br#"{"label": "no", "text": "a claim"}"#), None);
    }
}
