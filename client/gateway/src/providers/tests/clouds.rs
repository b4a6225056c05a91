use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_records::transcript::wire::frames::encode;

use super::*;
use crate::providers::{CONTENT_FILTER, Ending};

const EVENT_STREAM: &str = "application/vnd.amazon.eventstream";

fn event(name: &str, payload: Value) -> Vec<u8> {
    let headers = [(":event-type", name), (":message-type", "event")];
    encode(&headers, payload.to_string().as_bytes())
}

#[test]
fn a_bedrock_stream_is_complete_only_with_its_end_and_intact_checksums() {
    let parse =
        |bytes: &[u8]| ParsedResponse::parse(api("/model/m/converse-stream"), EVENT_STREAM, bytes);
    let usage = json!({"inputTokens": 5, "cacheReadInputTokens": 20, "outputTokens": 3});
    let text = event("contentBlockDelta", json!({"delta": {"text": "Hi"}}));
    let stop = event("messageStop", json!({"stopReason": "end_turn"}));
    let whole = [
        &text[..],
        &stop,
        &event("metadata", json!({"usage": usage})),
    ]
    .concat();
    let parsed = parse(&whole);
    assert_eq!(
        (parsed.ending(), parsed.text()),
        (Ending::Complete, Some("Hi"))
    );
    assert_eq!(
        (parsed.tokens.input, parsed.tokens.output),
        (Some(25), Some(3))
    );
    for at in 0..whole.len() {
        let is_ended = at == text.len() + stop.len();
        assert_eq!(
            parse(&whole[..at]).ending() == Ending::Complete,
            is_ended,
            "{at}"
        );
        let mut changed = whole.clone();
        changed[at] ^= 1;
        assert_ne!(parse(&changed).ending(), Ending::Complete, "{at}");
    }
}

#[test]
fn each_model_family_of_bedrock_is_judged_by_its_own_format() {
    let refused = || Ending::Failed(CONTENT_FILTER.to_owned());
    let claude = json!({"type": "message", "stop_reason": "end_turn"});
    let guarded = with(
        &claude,
        json!({"amazon-bedrock-guardrailAction": "INTERVENED"}),
    );
    for (body, expected) in [
        (claude, Ending::Complete),
        (guarded, refused()),
        (json!({"stopReason": "guardrail_intervened"}), refused()),
        (
            json!({"generation": "a", "stop_reason": "stop"}),
            Ending::Complete,
        ),
        (
            json!({"results": [{"completionReason": "CONTENT_FILTERED"}]}),
            refused(),
        ),
        (json!({"embedding": [0.5]}), Ending::Complete),
        (json!({"invented": "next year"}), Ending::Incomplete),
    ] {
        assert_eq!(
            buffered("/model/m/invoke", body.clone()).ending(),
            expected,
            "{body}"
        );
    }

    let metrics = json!({"inputTokenCount": 7, "outputTokenCount": 2});
    let last = json!({"invented": 1, "amazon-bedrock-invocationMetrics": metrics});
    let chunk = event("chunk", json!({"bytes": STANDARD.encode(last.to_string())}));
    let path = "/model/m/invoke-with-response-stream";
    let parsed = ParsedResponse::parse(api(path), EVENT_STREAM, &chunk);
    assert_eq!(
        (parsed.ending(), parsed.tokens.input),
        (Ending::Complete, Some(7))
    );
}

#[test]
fn a_refusal_is_one_for_every_provider() {
    let part = json!({"type": "refusal", "refusal": "No."});
    let output = json!([{"type": "message", "content": [part]}]);
    for parsed in [
        buffered(CHAT, completion(json!({"refusal": "No."}), "stop")),
        streamed(CHAT, &[chunk(json!({"refusal": "No."}), Some("stop"))]),
        buffered(RESPONSES, json!({"status": "completed", "output": output})),
        buffered(CHAT, json!({"error": {"code": "content_policy_violation"}})),
        buffered(VERTEX_CLAUDE, json!({"stop_reason": "refusal"})),
        buffered(GEMINI, candidate(json!([]), Some("SAFETY"))),
    ] {
        assert_eq!(parsed.ending(), Ending::Failed(CONTENT_FILTER.to_owned()));
    }
}

#[test]
fn usage_figures_that_tokens_lacks_are_kept_under_their_own_names() {
    let details = json!({"audio_tokens": 4, "cached_tokens": 1, "image_tokens": 0, "Jo Doe": 1});
    let usage = json!({"prompt_tokens": 5, "prompt_tokens_details": details});
    let billing = buffered(CHAT, json!({"usage": usage, "service_tier": "flex"})).billing;
    assert_eq!(
        json!(billing.figures),
        json!({"prompt_tokens_details.audio_tokens": 4})
    );
    assert!(billing.has_media() && billing.service_tier.as_deref() == Some("flex"));
}
