use candor_records::record::schema::Status;

use super::*;
use crate::providers::{CONTENT_FILTER, Ending};

const INTERACTIONS: &str = "/v1beta/interactions";
const MISTRAL: &str = "/v1/projects/p/locations/eu/publishers/mistralai/models/m:streamRawPredict";

#[test]
fn every_endpoint_that_runs_a_model_has_its_model_and_tokens() {
    let usage = json!({"input_tokens": 5, "output_tokens": 3});
    let google =
        json!({"total_input_tokens": 5, "total_output_tokens": 1, "total_thought_tokens": 2});
    let chat = with(
        &completion(json!({"content": "Hi"}), "stop"),
        json!({"usage": usage}),
    );
    let earlier_call = json!({"type": "function_call", "call_id": "a", "name": "refund"});
    for (path, operation, body) in [
        ("/v1/chat/completions/batch", "chat", chat.clone()),
        (MISTRAL, "chat", chat),
        (
            "/v1/responses/compact",
            "compact",
            json!({"output": [earlier_call], "usage": usage}),
        ),
        (
            "/v1/decisions",
            "decisions",
            json!({"answers": [{"type": "score"}], "usage": usage}),
        ),
        (
            "/v1beta/decisions",
            "decisions",
            json!({"answers": {"a": {"type": "score"}}, "usage": google}),
        ),
        (
            "/v1beta1/projects/p/locations/eu/interactions",
            "interactions",
            json!({"status": "completed", "usage": google}),
        ),
    ] {
        let sent = request(
            path,
            &json!({"model": "m", "temperature": 0, "messages": [[]]}),
        );
        assert_eq!(
            (sent.api.name(), sent.model.as_deref()),
            (operation, Some("m"))
        );
        assert!(sent.bypass_reason.is_some(), "{path}");

        let parsed = buffered(path, body);
        assert_eq!(parsed.ending(), Ending::Complete, "{path}");
        assert_eq!(
            parsed.tokens.input.zip(parsed.tokens.output),
            Some((5, 3)),
            "{path}"
        );
        assert_eq!(parsed.tool_calls, []);
        assert_eq!(
            buffered(path, json!({})).ending(),
            Ending::Incomplete,
            "{path}"
        );
    }
}

#[test]
fn a_streamed_interaction_has_each_tool_call_with_its_own_result() {
    let start =
        |index: u64, step: Value| json!({"event_type": "step.start", "index": index, "step": step});
    let delta = |index: u64, delta: Value| json!({"event_type": "step.delta", "index": index, "delta": delta});
    let refund = json!({"type": "function_call", "id": "b", "name": "refund", "arguments": {}});
    let end = json!({"id": "i-1", "status": "requires_action", "steps": [refund]});
    let events = [
        start(0, json!({"type": "google_search_call", "id": "a"})),
        start(1, refund),
        delta(
            1,
            json!({"type": "arguments_delta", "arguments": "{\"order\":7}"}),
        ),
        start(2, json!({"type": "google_search_result", "call_id": "a"})),
        delta(2, json!({"type": "google_search_result", "is_error": true})),
        json!({"event_type": "interaction.completed", "interaction": end}),
    ];
    assert_eq!(
        streamed(INTERACTIONS, &events[..5]).ending(),
        Ending::Incomplete
    );

    let parsed = streamed(INTERACTIONS, &events);
    assert_eq!(parsed.ending(), Ending::Complete);
    let [search, refund] = parsed.tool_calls.try_into().unwrap();
    assert_eq!(
        (&*search.name, search.result.unwrap().status),
        ("google_search", Status::Error)
    );
    assert_eq!((&*refund.arguments, refund.result), ("{\"order\":7}", None));
}

#[test]
fn the_output_tokens_of_a_cut_stream_are_unknown() {
    let anthropic = [
        json!({"type": "message_start", "message": {"usage": {"input_tokens": 5, "output_tokens": 1}}}),
        json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 9}}),
    ];
    let steps = [(None, 1), (Some("stop"), 9)];
    let gemini = steps.map(|(reason, count)| {
        let usage = json!({"promptTokenCount": 5, "candidatesTokenCount": count});
        with(
            &candidate(json!([]), reason),
            json!({"usageMetadata": usage}),
        )
    });
    let vllm = steps.map(|(reason, count)| {
        let usage = json!({"prompt_tokens": 5, "completion_tokens": count});
        with(&chunk(json!({}), reason), json!({"usage": usage}))
    });

    for (path, events) in [(MESSAGES, anthropic), (GEMINI_STREAM, gemini), (CHAT, vllm)] {
        for (len, output) in [(1, None), (2, Some(9))] {
            let parsed = streamed(path, &events[..len]);
            assert_eq!(
                (parsed.tokens.input, parsed.tokens.output),
                (Some(5), output),
                "{path}"
            );
            assert_eq!(
                parsed.billing.has_uncounted_output,
                output.is_none(),
                "{path}"
            );
        }
    }
}

#[test]
fn a_documented_finish_reason_is_not_taken_for_a_cut_response() {
    for (reason, expected) in [
        ("repetition", Ending::Complete),
        ("server_timeout", Ending::Complete),
        ("OTHER", Ending::Failed("OTHER".to_owned())),
        ("ESCALATION", Ending::Failed(CONTENT_FILTER.to_owned())),
    ] {
        let parsed = buffered(CHAT, completion(json!({"content": "Hi"}), reason));
        assert_eq!(parsed.ending(), expected);
        assert!(
            parsed.check_cacheable(Expected::default()).is_err(),
            "{reason}"
        );
    }
}

#[test]
fn a_cloud_role_prepares_model_calls_but_manages_nothing() {
    for (method, path, is_allowed) in [
        (Method::POST, "/guardrail/g/version/1/apply", true),
        (Method::POST, "/anthropic/v1/messages/count_tokens", true),
        (Method::GET, "/inference-profiles/p", true),
        (Method::DELETE, "/inference-profiles/p", false),
        (Method::GET, "/inference-profiles", false),
        (Method::POST, "/guardrails", false),
    ] {
        let api = Api::detect(&method, path, &HeaderMap::new());
        assert_eq!(
            api.may_use_identity(&method, path),
            is_allowed,
            "{method} {path}"
        );
    }
}
