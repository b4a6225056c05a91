#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
use serde_json::{Value, json};

use super::*;
use crate::request::fields::Fields;

fn fields(body: &str) -> FieldsWithParameters {
    FieldsWithParameters::of_request(body, "1", HARDWARE_UNDISCLOSED).unwrap()
}

fn key(body: &str) -> String {
    let fields = fields(body).to_fingerprint_fields();
    fields.unwrap().fingerprint().to_string()
}

fn error_message(body: &str) -> String {
    let fields = FieldsWithParameters::of_request(body, "1", HARDWARE_UNDISCLOSED);
    fields.unwrap_err().to_string()
}

/// One sample request per API.
fn requests() -> [Value; 4] {
    let weather = json!({"name": "weather", "input_schema": {"properties": {"cache_control": {}}}});
    [
        json!({
            "model": "gpt-4-0613", "temperature": 0.7, "max_tokens": 200, "seed": 7, "stop": ["\n"],
            "messages": [{"role": "system", "content": "brief"}, {"role": "user", "content": "2 + 2?"}],
            "response_format": {"type": "json_object"}, "min_p": 0.05, "logprobs": true
        }),
        json!({"model": "m", "prompt": "2 + 2", "suffix": "= 5", "echo": false}),
        json!({
            "model": "m", "input": "2 + 2?", "instructions": "brief", "max_output_tokens": 200,
            "reasoning": {"effort": "low"}, "previous_response_id": "resp_1"
        }),
        json!({
            "model": "claude", "system": [{"type": "text", "text": "brief"}], "max_tokens": 200,
            "messages": [{"role": "user", "content": [{"type": "text", "text": "2 + 2?"}]}],
            "tools": [weather], "top_k": 5
        }),
    ]
}

#[test]
fn requests_that_differ_only_in_max_tokens_have_different_fingerprints() {
    let body = |max_tokens: u64| {
        let mut body = requests()[0].clone();
        body["max_tokens"] = max_tokens.into();
        key(&body.to_string())
    };
    assert_ne!(body(20), body(2_000));
    assert_eq!(body(20), body(20));
}

#[test]
fn every_field_counts_whether_known_or_not() {
    for request in requests() {
        let original = key(&request.to_string());
        for name in request.as_object().unwrap().keys() {
            for other in [json!(null), json!("other"), json!(0.125), json!([1])] {
                let mut changed = request.clone();
                changed[name] = other;
                let body = changed.to_string();
                let changed = FieldsWithParameters::of_request(&body, "1", HARDWARE_UNDISCLOSED);
                if let Ok(fields) = changed {
                    let changed = fields.to_fingerprint_fields().unwrap().fingerprint();
                    assert_ne!(changed.to_string(), original, "{name}: {body}");
                }
            }
        }

        let mut more = request.clone();
        more["next_years_setting"] = json!(1);
        assert_ne!(key(&more.to_string()), original);
    }

    // The same text in a different field is a different request.
    let key_with = |rest: &str| key(&format!(r#"{{"model":"m",{rest}}}"#));
    let keys = [
        r#""prompt":"[1]""#,
        r#""prompt":[1]"#,
        r#""input":"[1]""#,
        r#""prompt":"[1]","n":2"#,
        r#""prompt":"[1]","n":"2""#,
        r#""prompt":"[1]","n":0.5"#,
        r#""prompt":"[1]","n":"0.5""#,
        r#""prompt":"[1]","n":18446744073709551615"#,
        r#""prompt":"[1]","n":18446744073709551614"#,
        r#""prompt":"[1]","n":"18446744073709551614""#,
        r#""prompt":"[1]","temperature":1"#,
        r#""prompt":"[1]","top_p":1"#,
        r#""prompt":"[1]","system":"1""#,
        r#""prompt":"[1]","instructions":"1""#,
    ]
    .map(key_with);
    let different: std::collections::BTreeSet<_> = keys.iter().collect();
    assert_eq!(different.len(), keys.len());
}

#[test]
fn formatting_and_ignored_fields_do_not_change_the_fingerprint() {
    let plain = r#"{"model":"m","max_tokens":2048,"temperature":0,"messages":[{"role":"user","content":"é"}]}"#;
    let other = r#" { "messages": [{"content": "\u00e9", "role": "user"}], "temperature": 0.0,
        "max_tokens": 2048.0, "model": "m" }"#;
    assert_eq!(key(plain), key(other));
    for request in requests() {
        let original = key(&request.to_string());
        let mut same = request.clone();
        for name in IGNORED_FIELDS {
            same[name] = json!({"any": 1});
        }

        same["cache_control"] = json!({"type": "ephemeral"});
        for path in [
            "/messages/0",
            "/messages/0/content/0",
            "/system/0",
            "/tools/0",
        ] {
            if let Some(Value::Object(marked)) = same.pointer_mut(path) {
                marked.insert("cache_control".to_owned(), json!({"type": "ephemeral"}));
            }
        }
        assert_eq!(key(&same.to_string()), original);
    }

    // A tool argument with that name is not a cache marker.
    let mut tool = requests()[3].clone();
    tool["tools"][0]["input_schema"]["properties"] = json!({});
    assert_ne!(key(&tool.to_string()), key(&requests()[3].to_string()));
}

#[test]
fn the_fields_are_those_that_a_caller_would_fill_in() {
    let derived = fields(&requests()[0].to_string());
    assert_eq!(derived.fields.model_name, "gpt-4-0613");
    assert_eq!(derived.fields.temperature, "0.7");
    assert_eq!(derived.fields.top_p, "");
    assert_eq!(derived.fields.hardware_class, "undisclosed");

    let parameters = derived.parameters.to_text();
    for part in [
        r#""max_tokens":200"#,
        r#""min_p":"0.05""#,
        r#""stop":"sha3-256:"#,
    ] {
        assert!(parameters.contains(part), "{parameters}");
    }

    assert_eq!(
        fields(&requests()[1].to_string()).fields.system_prompt_hash,
        ""
    );
}

#[test]
fn an_invalid_or_ambiguous_body_is_rejected_with_the_reason() {
    for (body, expected) in [
        ("", "not valid JSON"),
        ("[]", "not a JSON object"),
        (r#"{"prompt":"x"}"#, "`model`"),
        (r#"{"model":"m"}"#, "no prompt"),
        (
            r#"{"model":"m","prompt":"x","n":1,"n":2}"#,
            "duplicate key `n`",
        ),
        (
            r#"{"model":"m","prompt":"x","seed":18446744073709551616}"#,
            "64 bits",
        ),
    ] {
        let message = error_message(body);
        assert!(message.contains(expected), "{message}");
    }
}
