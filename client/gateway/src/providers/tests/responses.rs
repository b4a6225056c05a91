use super::*;
use crate::providers::{CONTENT_FILTER, Ending, Frame, StreamParser};

fn raw(path: &str, media_type: &str, body: &str) -> ParsedResponse {
    ParsedResponse::parse(api(path), media_type, body.as_bytes())
}

#[track_caller]
fn assert_failures(cases: &[(ParsedResponse, &str)]) {
    for (index, (response, error_type)) in cases.iter().enumerate() {
        let expected = Ending::Failed((*error_type).to_owned());
        assert_eq!(response.ending(), expected, "case {index}");
        assert!(
            response.check_cacheable(Expected::default()).is_err(),
            "case {index}"
        );
    }
}

/// Returns the input, output, cached, written and reasoning tokens.
fn tokens(response: &ParsedResponse) -> [u64; 5] {
    let tokens = response.tokens;
    let counts = [
        tokens.input,
        tokens.output,
        tokens.provider_cached,
        tokens.cache_written,
        tokens.reasoning,
    ];
    counts.map(Option::unwrap_or_default)
}

/// Relays a stream three bytes at a time.
fn relay(
    path: &str,
    media_type: &str,
    stream: &str,
    hides_usage: bool,
) -> (Vec<Frame>, ParsedResponse) {
    let mut parser = StreamParser::new(api(path), media_type, hides_usage).unwrap();
    let chunks = stream.as_bytes().chunks(3);
    let mut frames: Vec<Frame> = chunks.flat_map(|chunk| parser.push(chunk)).collect();
    let (rest, response) = parser.finish();
    frames.extend(rest);
    (frames, response)
}

#[test]
fn a_fallback_in_a_stream_ends_the_call_and_each_model_has_its_own_tokens() {
    let step = |kind, model, output| json!({"type": kind, "model": model, "input_tokens": 30, "output_tokens": output});
    let steps = [
        step("message", "small", 2),
        step("fallback_message", "large", 9),
    ];
    let fallback =
        json!({"type": "fallback", "from": {"model": "small"}, "to": {"model": "large"}});
    let stream = sse(&[
        json!({"type": "message_start", "message": {"id": "msg_1", "model": "small"}}),
        json!({"type": "content_block_start", "index": 0, "content_block": fallback}),
        json!({"type": "content_block_stop", "index": 0}),
        json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"iterations": steps}}),
        json!({"type": "message_stop"}),
    ]);

    let (_, response) = relay(MESSAGES, SSE, &stream, false);
    assert_eq!(response.model.as_deref(), Some("large"));
    assert_eq!(tokens(&response), [60, 11, 0, 0, 0]);
    let shares = response.shares.iter();
    let shares: Vec<_> = shares
        .map(|share| (share.model.as_deref(), share.tokens.output))
        .collect();
    assert_eq!(shares, [(None, Some(9)), (Some("small"), Some(2))]);
}

#[test]
fn an_error_after_status_200_is_a_failure() {
    let half = chunk(json!({"content": "Your claim is"}), None);
    let error = json!({"error": {"message": "out of memory", "type": "server_error", "code": 500}});
    let cases = [
        (
            streamed(CHAT, &[half, error.clone(), done()]),
            "server_error",
        ),
        (
            streamed(
                CHAT,
                &[chunk(json!({}), Some("stop")), error.clone(), done()],
            ),
            "server_error",
        ),
        (
            streamed(CHAT, &[chunk(json!({}), Some("error")), done()]),
            "error",
        ),
        (
            streamed(
                CHAT,
                &[json!("<html>"), chunk(json!({}), Some("stop")), done()],
            ),
            "invalid_json",
        ),
        (
            raw(CHAT, SSE, "error: {\"code\": 500}\n\ndata: [DONE]\n\n"),
            "500",
        ),
        (
            raw(MESSAGES, SSE, "event: error\ndata: gone\n\n"),
            "provider_error",
        ),
        (buffered(CHAT, error.clone()), "server_error"),
        (
            buffered(CHAT, json!({"object": "error", "type": "BadRequestError"})),
            "BadRequestError",
        ),
        (
            buffered(CHAT, json!({"error": {"code": "Mrs Q is unknown"}})),
            "provider_error",
        ),
        (buffered("/v1/embeddings", error.clone()), "server_error"),
        (buffered("/v1/rerank", error), "server_error"),
        (raw(CHAT, "text/html", "<html>"), "invalid_json"),
    ];
    assert_failures(&cases);
}

#[test]
fn each_apis_own_error_shape_is_a_failure() {
    let response = json!({"status": "failed", "output": [], "error": {"code": "server_error"}});
    let overloaded = json!({"type": "error", "error": {"type": "overloaded_error"}});
    let cases = [
        (buffered(RESPONSES, response.clone()), "server_error"),
        (
            streamed(
                RESPONSES,
                &[json!({"type": "response.failed", "response": response})],
            ),
            "server_error",
        ),
        (
            streamed(RESPONSES, &[json!({"type": "error", "code": "rate_limit"})]),
            "rate_limit",
        ),
        (streamed(MESSAGES, &[overloaded]), "overloaded_error"),
        (
            raw(
                GEMINI_STREAM,
                JSON,
                r#"[{"error": {"code": 503, "status": "UNAVAILABLE"}}]"#,
            ),
            "UNAVAILABLE",
        ),
        (
            buffered(
                GEMINI,
                candidate(json!([]), Some("MALFORMED_FUNCTION_CALL")),
            ),
            "MALFORMED_FUNCTION_CALL",
        ),
        (
            raw(
                OLLAMA,
                NDJSON,
                "{\"done\": false}\n{\"error\": \"crashed\"}\n",
            ),
            "provider_error",
        ),
    ];
    assert_failures(&cases);
}

#[test]
fn a_blocked_prompt_or_output_is_a_refusal() {
    let half = chunk(json!({"content": "Your claim is"}), None);
    let cases = [
        (
            streamed(
                AZURE,
                &[half, chunk(json!({}), Some("content_filter")), done()],
            ),
            CONTENT_FILTER,
        ),
        (
            buffered(MESSAGES, json!({"stop_reason": "refusal"})),
            CONTENT_FILTER,
        ),
        (
            buffered(GEMINI, json!({"promptFeedback": {"blockReason": "OTHER"}})),
            CONTENT_FILTER,
        ),
        (
            buffered(GEMINI, candidate(json!([]), Some("SAFETY"))),
            CONTENT_FILTER,
        ),
    ];
    assert_failures(&cases);
}

#[test]
fn half_a_response_is_incomplete() {
    let half = chunk(json!({"content": "Your claim is"}), None);
    let second = json!({"choices": [{"index": 1, "delta": {}, "finish_reason": "stop"}]});
    let finished = candidate(json!([{"text": "a"}]), Some("STOP"));
    let cases = [
        ParsedResponse::default(),
        streamed(CHAT, &[half.clone(), done()]),
        streamed(CHAT, &[half.clone(), second.clone(), second, done()]),
        streamed(CHAT, &[half, chunk(json!({}), Some("abort")), done()]),
        streamed(CHAT, &[done()]),
        raw(CHAT, JSON, r#"{"choices": [{"message": {"content": "Your"#),
        raw(CHAT, JSON, ""),
        buffered(CHAT, json!({})),
        buffered("/v1/embeddings", json!({"data": []})),
        buffered("/v1/images/generations", json!({"created": 1})),
        buffered(RESPONSES, json!({"status": "queued"})),
        streamed(
            RESPONSES,
            &[json!({"type": "response.incomplete", "response": {"status": "incomplete"}})],
        ),
        streamed(
            MESSAGES,
            &[json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}})],
        ),
        streamed(GEMINI_STREAM, &[candidate(json!([{"text": "a"}]), None)]),
        raw(GEMINI_STREAM, JSON, &format!("[{finished}")),
        raw(
            OLLAMA,
            NDJSON,
            "{\"message\": {\"content\": \"a\"}, \"done\": false}\n",
        ),
    ];
    for (index, response) in cases.iter().enumerate() {
        assert_eq!(response.ending(), Ending::Incomplete, "case {index}");
        assert_eq!(
            response.check_cacheable(Expected::default()),
            Err("incomplete"),
            "case {index}"
        );
    }
}

#[test]
fn responses_without_a_finish_reason_can_be_complete() {
    let job = json!({"id": "ftjob-1", "status": "failed", "error": {"code": "invalid_file"}});
    let transcript = json!({"type": "transcript.text.done", "text": "a"});
    for response in [
        ParsedResponse::parse(api("/v1/audio/speech"), "audio/mpeg", b"ID3"),
        ParsedResponse::parse(api("/v1/audio/transcriptions"), "text/plain", b"{"),
        streamed("/v1/audio/transcriptions", &[transcript, done()]),
        buffered("/v1/images/edits", json!({"data": [{"b64_json": "AA=="}]})),
        buffered("/v1/fine_tuning/jobs", job),
        buffered("/v1/rerank", json!({"results": [], "error": null})),
    ] {
        assert_eq!(response.ending(), Ending::Complete, "{response:?}");
        assert!(
            response.check_cacheable(Expected::default()).is_err(),
            "{response:?}"
        );
    }
}

#[test]
fn only_finished_responses_of_known_types_are_cacheable() {
    let text = json!({"role": "assistant", "content": "hi", "refusal": null, "annotations": []});
    let chat = |more: Value| buffered(CHAT, completion(with(&text, more), "stop"));
    let message = json!({"type": "message", "content": [{"type": "output_text", "text": "hi"}]});
    let output = |item: Value| {
        buffered(
            RESPONSES,
            json!({"status": "completed", "output": [item, message]}),
        )
    };
    let block = |block: Value| {
        buffered(
            MESSAGES,
            json!({"stop_reason": "end_turn", "content": [block, {"type": "text", "text": "hi"}]}),
        )
    };
    let part = |part: Value| {
        buffered(
            GEMINI,
            candidate(json!([part, {"text": "hi"}]), Some("STOP")),
        )
    };
    let unknown = Err("has unknown output");
    let incomplete = Err("incomplete");
    let cases = [
        (
            chat(json!({"reasoning_content": "hm", "provider_specific_fields": {"a": null}})),
            Ok(()),
        ),
        (chat(json!({"audio": {"id": "a"}})), unknown),
        (chat(json!({"invented": "x"})), unknown),
        (chat(json!({"content": ""})), Err("empty")),
        (
            buffered(CHAT, completion(text.clone(), "length")),
            incomplete,
        ),
        (
            streamed(CHAT, &[chunk(text.clone(), Some("stop")), done()]),
            Ok(()),
        ),
        (
            streamed(CHAT, &[chunk(text.clone(), Some("stop"))]),
            incomplete,
        ),
        (output(json!({"type": "reasoning", "summary": []})), Ok(())),
        (output(json!({"type": "invented"})), unknown),
        (block(json!({"type": "thinking", "thinking": "hm"})), Ok(())),
        (block(json!({"type": "invented"})), unknown),
        (part(json!({"text": "hm", "thought": true})), Ok(())),
        (part(json!({"inlineData": {"data": "AA=="}})), unknown),
        (
            buffered("/api/embeddings", json!({"embedding": [0.5]})),
            Ok(()),
        ),
        (
            buffered(
                "/models/e:embedContent",
                json!({"embedding": {"values": [0.5]}}),
            ),
            Ok(()),
        ),
    ];
    for (index, (response, expected)) in cases.iter().enumerate() {
        assert_eq!(response.ending(), Ending::Complete, "case {index}");
        assert_eq!(
            response.check_cacheable(Expected::default()),
            *expected,
            "case {index}"
        );
    }
}

#[test]
fn azures_empty_first_chunk_names_nothing() {
    let first = json!({"id": "", "model": "", "choices": [], "system_fingerprint": "", "prompt_filter_results": []});
    let text = with(
        &chunk(json!({"content": "hi"}), Some("stop")),
        json!({"system_fingerprint": "fp_1"}),
    );
    let annotation =
        json!({"id": "", "model": "", "choices": [{"index": 0, "content_filter_results": {}}]});
    let response = streamed(AZURE, &[first, text, annotation, done()]);
    assert_eq!(response.check_cacheable(Expected::default()), Ok(()));
    let names = [response.id, response.model, response.system_fingerprint];
    assert_eq!(names.map(Option::unwrap), ["c-1", "m-1", "fp_1"]);
}

#[test]
fn every_usage_shape_counts_each_token_once() {
    let usage = |path, usage: Value| tokens(&buffered(path, json!({"usage": usage})));
    let litellm = json!({
        "prompt_tokens": 111, "completion_tokens": 5, "prompt_tokens_details": {"cached_tokens": 100},
        "cache_read_input_tokens": 100, "cache_creation_input_tokens": 10,
    });
    assert_eq!(usage(CHAT, litellm), [111, 5, 100, 10, 0]);

    let responses = json!({
        "input_tokens": 111, "input_tokens_details": {"cached_tokens": 100, "cache_write_tokens": 10},
        "output_tokens": 5, "output_tokens_details": {"reasoning_tokens": 3},
    });
    assert_eq!(usage(RESPONSES, responses), [111, 5, 100, 10, 3]);

    let anthropic = json!({
        "input_tokens": 1, "cache_read_input_tokens": 100, "cache_creation_input_tokens": 10,
        "cache_creation": {"ephemeral_1h_input_tokens": 4}, "output_tokens": 1,
    });
    let start = json!({"type": "message_start", "message": {"usage": anthropic}});
    for last in [
        json!({"output_tokens": 5}),
        json!({"input_tokens": 1, "output_tokens": 5}),
    ] {
        let response = streamed(
            MESSAGES,
            &[
                start.clone(),
                json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": last}),
                json!({"type": "message_stop"}),
            ],
        );
        assert_eq!(tokens(&response), [111, 5, 100, 10, 0]);
        assert_eq!(response.tokens.cache_written_1h, Some(4));
    }

    let gemini = json!({"usageMetadata": {
        "promptTokenCount": 110, "toolUsePromptTokenCount": 1, "cachedContentTokenCount": 100,
        "candidatesTokenCount": 2, "thoughtsTokenCount": 3,
    }});
    assert_eq!(tokens(&buffered(GEMINI, gemini)), [111, 5, 100, 0, 3]);

    let ollama =
        json!({"prompt_eval_count": 111, "prompt_eval_cached_count": 100, "eval_count": 5});
    assert_eq!(tokens(&buffered(OLLAMA, ollama)), [111, 5, 100, 0, 0]);
}

#[test]
fn odd_values_still_fit_the_record_schema() {
    let long = |end: &str| format!("{}{end}", "ü\n".repeat(500));
    let tools = [
        json!({"id": long("a"), "function": {"name": "two words"}}),
        json!({"id": long("b")}),
    ];
    let body = with(
        &completion(json!({"tool_calls": tools}), "no\tidea"),
        json!({"id": long(""), "model": "my model", "usage": {"prompt_tokens": u64::MAX, "completion_tokens": -1}}),
    );
    let response = buffered(CHAT, body);
    let names = response.tool_calls.iter().map(|call| &call.name);
    for name in response
        .ids()
        .chain(names)
        .chain(&response.model)
        .chain(&response.finish_reasons)
    {
        assert!((1..=200).contains(&name.len()), "{name}");
        assert!(name.bytes().all(|byte| byte.is_ascii_graphic()), "{name}");
    }

    assert_ne!(response.tool_calls[0].id, response.tool_calls[1].id);
    assert_eq!(
        (response.tokens.input, response.tokens.output),
        (None, None)
    );

    let max = (1_u64 << 53) - 1;
    let huge = json!({"usage": {"input_tokens": max, "cache_read_input_tokens": max}});
    assert_eq!(buffered(MESSAGES, huge).tokens.input, Some(max));
    let many = buffered(
        CHAT,
        json!({"choices": vec![json!({"finish_reason": "stop"}); 200]}),
    );
    assert_eq!(
        (many.finish_reasons.len(), many.ending()),
        (128, Ending::Incomplete)
    );
}

#[test]
fn each_stream_format_is_relayed_unchanged_and_gives_its_text() {
    let gemini = [
        candidate(
            json!([{"text": "hm", "thought": true}, {"text": "he"}]),
            None,
        ),
        candidate(json!([{"text": "llo"}]), Some("STOP")),
    ];
    let chat = [
        chunk(json!({"content": "he"}), None),
        chunk(json!({"content": "llo"}), Some("stop")),
        done(),
    ];
    let anthropic = [
        json!({"type": "content_block_start", "content_block": {"type": "text", "text": "he"}}),
        json!({"type": "content_block_delta", "delta": {"type": "text_delta", "text": "llo"}}),
        json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}}),
        json!({"type": "message_stop"}),
    ];
    let message = json!({"type": "message", "content": [{"type": "output_text", "text": "hello"}]});
    let responses = [
        json!({"type": "response.output_text.delta", "delta": "hello"}),
        json!({"type": "response.completed", "response": {"status": "completed", "output": [message]}}),
    ];
    let ollama =
        "{\"response\": \"hello\", \"done\": false}\n{\"done\": true, \"done_reason\": \"stop\"}";
    for (path, media_type, stream, early_frames, takes_comments) in [
        (
            CHAT,
            "Text/Event-Stream; charset=utf-8",
            sse(&chat),
            2,
            true,
        ),
        (MESSAGES, SSE, sse(&anthropic), 3, true),
        (RESPONSES, SSE, sse(&responses), 1, true),
        (
            GEMINI_STREAM,
            SSE,
            sse(&gemini).replace('\n', "\r\n"),
            1,
            false,
        ),
        (
            GEMINI_STREAM,
            JSON,
            format!("[{:#}\n,\r\n{:#}\n]", gemini[0], gemini[1]),
            1,
            false,
        ),
        ("/api/generate", NDJSON, ollama.to_owned(), 1, false),
    ] {
        let (frames, response) = relay(path, media_type, &stream, false);
        let bytes: Vec<u8> = frames
            .iter()
            .flat_map(|frame| frame.bytes.clone())
            .collect();
        assert_eq!(bytes, stream.as_bytes(), "{path}");
        assert_eq!(
            frames.iter().position(|frame| frame.is_terminal),
            Some(early_frames),
            "{path}"
        );
        assert_eq!(
            (
                response.text(),
                response.check_cacheable(Expected::default())
            ),
            (Some("hello"), Ok(())),
            "{path}"
        );
        let parser = StreamParser::new(api(path), media_type, false).unwrap();
        assert_eq!(parser.may_keep_alive(), takes_comments, "{path}");
    }
}

#[test]
fn only_the_usage_event_that_the_gateway_requested_is_hidden() {
    let usage = json!({"usage": {"prompt_tokens": 3}});
    let stream = sse(&[
        json!({"choices": [], "usage": null}),
        with(
            &chunk(json!({"content": "hi"}), Some("stop")),
            usage.clone(),
        ),
        with(&json!({"choices": []}), usage),
        done(),
    ]);
    for (hides_usage, expected) in [(true, 3), (false, 4)] {
        let (frames, response) = relay(CHAT, SSE, &stream, hides_usage);
        assert_eq!((frames.len(), response.tokens.input), (expected, Some(3)));
    }
}
