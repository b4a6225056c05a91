use axum::http::{HeaderName, StatusCode, header};

use super::*;
use crate::providers::Ending;

fn hello() -> Value {
    json!({"model": "m", "temperature": 0, "messages": [{"role": "user", "content": "hello"}]})
}

fn gemini_hello() -> Value {
    json!({"contents": [{"parts": [{"text": "hello"}]}], "generationConfig": {"temperature": 0}})
}

#[test]
fn each_endpoint_has_its_operation_and_its_providers_key_header() {
    let vertex = "/v1/projects/p/locations/eu/publishers/google/models/g:generateContent";
    for (path, name, key_header) in [
        (CHAT, "chat", "authorization"),
        ("/chat/completions/", "chat", "authorization"),
        ("/api/v1/chat/completions", "chat", "authorization"),
        ("/v1beta/openai/embeddings", "embeddings", "authorization"),
        ("/openai/v1/responses", "responses", "authorization"),
        ("/v1/completions", "completions", "authorization"),
        ("/v1/images/edits", "images", "authorization"),
        ("/v1/audio/speech", "speech", "authorization"),
        ("/model/m/converse-stream", "converse", "authorization"),
        ("/model/m/invoke", "invoke", "authorization"),
        (VERTEX_CLAUDE, "messages", "x-api-key"),
        (AZURE, "chat", "api-key"),
        (
            "/deployments/v2/audio/translations",
            "transcriptions",
            "api-key",
        ),
        ("/openai/responses", "responses", "api-key"),
        (MESSAGES, "messages", "x-api-key"),
        ("/anthropic/v1/messages", "messages", "x-api-key"),
        (GEMINI_STREAM, "generate_content", "x-goog-api-key"),
        (vertex, "generate_content", "x-goog-api-key"),
        (
            "/models/e:batchEmbedContents",
            "embeddings",
            "x-goog-api-key",
        ),
        (OLLAMA, "chat", "authorization"),
        ("/api/generate", "completions", "authorization"),
        ("/api/embed", "embeddings", "authorization"),
    ] {
        let api = api(path);
        let (header, _) = api.key_header("k", &HeaderMap::new());
        assert_eq!((api.name(), header.as_str()), (name, key_header), "{path}");
        assert!(api.is_inference(), "{path}");
    }
}

#[test]
fn listings_uploads_token_counts_and_unknown_requests_are_not_inferences() {
    for path in ["/v1/rerank", "/v1/threads/t/runs", "/v1/analytics/costs"] {
        let read = Api::detect(&Method::GET, path, &HeaderMap::new());
        assert!(!api(path).is_known() && !api(path).is_inference() && !read.is_known());
    }

    for path in [
        "/v1/files",
        "/v1/messages/count_tokens",
        "/v1/responses/input_tokens",
        "/v1/responses/resp_1/cancel",
        "/v1/threads/t/messages",
        "/v1beta/models/g:countTokens",
        "/upload/v1beta/files",
        "/api/show",
        "/tokenize",
    ] {
        assert!(!api(path).is_inference(), "{path}");
    }

    for (path, sent, expected) in [
        ("/v1/models/llama3:latest", "accept", "authorization"),
        (CHAT, "accept", "authorization"),
        ("/v1/models", "anthropic-version", "x-api-key"),
        ("/v1beta/models", "accept", "x-goog-api-key"),
        ("/openai/v1/models", "api-key", "api-key"),
    ] {
        let headers = HeaderMap::from_iter([(HeaderName::from_static(sent), 1.into())]);
        let api = Api::detect(&Method::GET, path, &headers);
        assert!(!api.is_inference(), "{path}");
        assert_eq!(api.key_header("k", &headers).0, expected, "{path}");
    }
}

#[test]
fn the_model_and_user_are_found_in_paths_bodies_and_forms() {
    let model = |path, body: Value| request(path, &body).model.unwrap();
    assert_eq!(model(AZURE, hello()), "clerk");
    assert_eq!(model(GEMINI, gemini_hello()), "gemini-2.5-flash");
    assert_eq!(
        model("/v1/images/generations", json!({"model": "gpt-image-1"})),
        "gpt-image-1"
    );
    assert_eq!(
        model("/v1/rerank", json!({"model": "my model"})),
        "my%20model"
    );

    let user = request(MESSAGES, &json!({"metadata": {"user_id": "Jörg"}})).user;
    assert_eq!(user.as_deref(), Some("Jörg"));

    let part = |headers: &str, value: &str| {
        format!("--b\r\nContent-Disposition: form-data; {headers}\r\n\r\n{value}\r\n")
    };
    let form = [
        part("name=\"model\"", "whisper-1"),
        part(
            "name=\"file\"; filename=\"a.wav\"",
            "name=\"model\"\r\n\r\nwrong",
        ),
        part("name=user", "u-7"),
        "--b--\r\n".to_owned(),
    ];
    let content_type = "multipart/form-data; boundary=\"b\"".parse().unwrap();
    let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, content_type)]);
    let path = "/v1/audio/transcriptions";
    let body = form.concat();
    let parsed = ParsedRequest::parse(
        api(path),
        path,
        None,
        body.as_bytes(),
        &headers,
        CacheMode::All,
    );
    assert_eq!(parsed.model.as_deref(), Some("whisper-1"));
    assert_eq!(parsed.user.as_deref(), Some("u-7"));
    assert_eq!(parsed.bypass_reason, Some("not understood"));
}

#[test]
fn only_settings_that_the_provider_honors_make_a_call_deterministic() {
    let base = with(
        &hello(),
        json!({"temperature": 1, "input": "hello", "store": false}),
    );
    for (path, settings, is_deterministic) in [
        (CHAT, json!({}), false),
        (CHAT, json!({"temperature": 0.0}), true),
        (
            CHAT,
            json!({"temperature": 0, "dynatemp_range": 0.5}),
            false,
        ),
        (CHAT, json!({"seed": 7}), true),
        (CHAT, json!({"seed": -1}), false),
        (CHAT, json!({"seed": 4_294_967_295_u32}), false),
        (CHAT, json!({"seed": u64::MAX}), false),
        (CHAT, json!({"seed": 0.5}), false),
        (MESSAGES, json!({"seed": 7}), false),
        (RESPONSES, json!({"seed": 7}), false),
        ("/v1/embeddings", json!({}), true),
        (OLLAMA, json!({"temperature": 0}), false),
        (OLLAMA, json!({"options": {"temperature": 0}}), true),
        (OLLAMA, json!({"options": {"seed": -1}}), false),
        (GEMINI, json!({"generation_config": {"seed": 7}}), true),
        (GEMINI, json!({"temperature": 0}), false),
    ] {
        let expected = (!is_deterministic).then_some("may differ each time");
        let parsed = request(path, &with(&base, settings.clone()));
        assert_eq!(parsed.bypass_reason, expected, "{path} {settings}");
    }
}

#[test]
fn only_known_tools_and_embedded_content_are_cacheable() {
    let hosted = "uses tools that run elsewhere";
    let stored = "depends on what is stored elsewhere";
    let external = "refers to files or sounds";
    let unknown = "has unknown content";
    let tool = |kind: &str| json!({"tools": [{"type": kind}]});
    let part = |part: Value| json!({"messages": [{"role": "user", "content": [part]}]});
    let image = |url: &str| part(json!({"type": "image_url", "image_url": {"url": url}}));
    let gemini_part = |part: Value| json!({"contents": {"parts": part}});
    for (path, more, reason) in [
        (CHAT, tool("function"), ""),
        (CHAT, image("data:image/png;base64,"), ""),
        (CHAT, image("https://a.example/b.png"), external),
        (
            CHAT,
            part(json!({"type": "file", "file": {"file_id": "f"}})),
            external,
        ),
        (CHAT, part(json!({"type": "hologram"})), unknown),
        (CHAT, json!({"web_search_options": {}}), hosted),
        (CHAT, json!({"model": "a/b:online"}), hosted),
        (CHAT, json!({"stream": 1}), "not understood"),
        (
            AZURE,
            json!({"data_sources": [{"type": "azure_search"}]}),
            stored,
        ),
        (CHAT, json!({"store": true}), "is stored by the provider"),
        (RESPONSES, json!({}), "is stored by the provider"),
        (RESPONSES, json!({"store": false}), ""),
        (RESPONSES, tool("shell"), hosted),
        (RESPONSES, tool("apply_patch"), hosted),
        (RESPONSES, tool("invented_next_year"), hosted),
        (RESPONSES, json!({"previous_response_id": "r"}), stored),
        (RESPONSES, json!({"prompt": {"id": "pmpt_1"}}), stored),
        (RESPONSES, json!({"input": [{"id": "msg_1"}]}), stored),
        (
            MESSAGES,
            json!({"tools": [{"name": "f", "input_schema": {}}]}),
            "",
        ),
        (MESSAGES, tool("bash_20250124"), hosted),
        (
            GEMINI,
            json!({"tools": [{"function_declarations": [{"name": "f"}]}]}),
            "",
        ),
        (GEMINI, json!({"tools": [{"googleSearch": {}}]}), hosted),
        (GEMINI, json!({"cachedContent": "cachedContents/1"}), stored),
        (
            GEMINI,
            gemini_part(json!({"file_data": {"file_uri": "gs://a"}})),
            external,
        ),
        (GEMINI, gemini_part(json!({"hologram": {}})), unknown),
        (
            OLLAMA,
            json!({"messages": [], "keep_alive": 0}),
            "not understood",
        ),
    ] {
        let base = if path == GEMINI {
            gemini_hello()
        } else {
            hello()
        };
        let parsed = request(path, &with(&base, more.clone()));
        assert_eq!(
            parsed.bypass_reason.unwrap_or_default(),
            reason,
            "{path} {more}"
        );
    }

    assert_eq!(
        request(CHAT, &json!([])).bypass_reason,
        Some("not understood")
    );
}

#[test]
fn the_cache_key_covers_the_path_the_format_and_the_body() {
    let key = |target: &str, body: &Value| {
        let parsed = request(target, body);
        let fields = parsed
            .cache_fields(target, body.to_string().as_bytes(), "v", "h")
            .unwrap();
        assert_eq!(Some(&fields.fields.model_name), parsed.model.as_ref());
        fields
    };
    let stream = with(&hello(), json!({"stream": true}));
    let keys = [
        key(CHAT, &hello()),
        key(CHAT, &stream),
        key(
            CHAT,
            &with(&stream, json!({"stream_options": {"include_usage": true}})),
        ),
        key(AZURE, &hello()),
        key(AZURE, &with(&hello(), json!({"model": "other"}))),
        key(AZURE, &json!({"messages": hello()["messages"]})),
        key(&AZURE.replace("clerk", "judge"), &hello()),
        key(OLLAMA, &hello()),
        key(OLLAMA, &with(&hello(), json!({"stream": false}))),
        key(OLLAMA, &with(&hello(), json!({"options": {"top_k": 1}}))),
        key(GEMINI, &gemini_hello()),
        key(
            GEMINI,
            &with(&gemini_hello(), json!({"systemInstruction": {}})),
        ),
        key(&GEMINI.replace("flash", "pro"), &gemini_hello()),
        key(GEMINI_STREAM, &gemini_hello()),
        key(&format!("{GEMINI_STREAM}?alt=sse"), &gemini_hello()),
    ];
    for (index, key) in keys.iter().enumerate() {
        assert!(!keys[..index].contains(key), "key {index} is not unique");
    }
    assert_eq!(key(CHAT, &with(&hello(), json!({"user": "u"}))), keys[0]);
}

#[test]
fn the_cache_key_keeps_what_a_model_reads_in_order_and_what_a_provider_echoes() {
    let key = |path: &str, members: &str| {
        let body = format!(r#"{{"model": "m", "store": false, {members}}}"#);
        let body = body.as_bytes();
        let headers = HeaderMap::new();
        let parsed = ParsedRequest::parse(api(path), path, None, body, &headers, CacheMode::All);
        assert_eq!(parsed.bypass_reason, None, "{members}");
        parsed.cache_fields(path, body, "v", "h").unwrap()
    };
    let schema = r#""messages": [], "response_format": {"properties": @}"#;
    let tool = r#""messages": [{"role": "a", "content": [{"type": "tool_use", "input": @}]}]"#;
    let user = r#""input": "", "user": @"#;
    let metadata = r#""input": "", "metadata": @"#;
    let ordered = r#"{"a": 1, "b": 2}"#;
    let reversed = r#"{"b": 2, "a": 1}"#;
    for (path, members, first, second, is_shared) in [
        (CHAT, schema, ordered, reversed, false),
        (CHAT, schema, ordered, r#"{"a":1,"b":2}"#, true),
        (CHAT, schema, r#"{"a\" b": 1}"#, r#"{"a\"b": 1}"#, false),
        (
            CHAT,
            r#""messages": [], "tools": [{"f": {"properties": @}}]"#,
            ordered,
            reversed,
            false,
        ),
        (MESSAGES, tool, ordered, reversed, false),
        (MESSAGES, tool, r#"{"a": 1}"#, r#"{"a": 1.0}"#, false),
        (RESPONSES, user, "1", "2", false),
        (CHAT, user, "1", "2", true),
        (CHAT, metadata, r#"{"tags": ["eu"]}"#, "{}", false),
        (MESSAGES, metadata, r#"{"user_id": "u"}"#, "{}", true),
    ] {
        let first = members.replace('@', first);
        let second = members.replace('@', second);
        assert_eq!(
            key(path, &first) == key(path, &second),
            is_shared,
            "{first}"
        );
    }
}

#[test]
fn cache_control_limits_the_age_or_bypasses_the_cache() {
    let parse = |control: &str, mode| {
        let headers = HeaderMap::from_iter([(header::CACHE_CONTROL, control.parse().unwrap())]);
        let body = hello().to_string();
        let parsed = ParsedRequest::parse(api(CHAT), CHAT, None, body.as_bytes(), &headers, mode);
        (parsed.bypass_reason, parsed.max_age)
    };
    assert_eq!(parse("Max-Age=60", CacheMode::All), (None, Some(60)));
    assert_eq!(
        parse("no-cache, max-age=60", CacheMode::All),
        (None, Some(0))
    );
    assert_eq!(parse("no-store", CacheMode::All), (Some("no-store"), None));
    assert_eq!(parse("no-store", CacheMode::Off), (Some("off"), None));
}

#[test]
fn usage_is_requested_only_where_the_provider_accepts_the_option() {
    let amend = |target: &str, body: &str| {
        request(target, &serde_json::from_str(body).unwrap()).with_usage_option(body.as_bytes())
    };
    let stream = "{\"stream\":true,\"n\": 1.0}\n";
    let expected = r#"{"stream":true,"n": 1.0,"stream_options":{"include_usage":true}}"#;
    assert_eq!(amend(CHAT, stream).unwrap(), expected);
    assert_eq!(
        amend(&format!("{AZURE}?api-version=2024-10-21"), stream).unwrap(),
        expected
    );
    assert_eq!(
        amend(&format!("{AZURE}?api-version=2024-06-01"), stream),
        None
    );
    for path in [OLLAMA, MESSAGES, RESPONSES] {
        assert_eq!(amend(path, stream), None, "{path}");
    }

    let with_options = |options: &str| format!(r#"{{"stream_options": {options} ,"stream":true}}"#);
    for (options, amended) in [
        ("null", r#"{"include_usage":true}"#),
        ("{ }", r#"{"include_usage":true}"#),
        (r#"{"a": 1.0}"#, r#"{"include_usage":true,"a": 1.0}"#),
    ] {
        assert_eq!(
            amend(CHAT, &with_options(options)).unwrap(),
            with_options(amended)
        );
    }

    let declined = with_options(r#"{"include_usage":false}"#);
    for body in [
        r#"{"stream": false}"#,
        expected,
        &declined,
        &with_options("7"),
    ] {
        assert_eq!(amend(CHAT, body), None, "{body}");
    }
}

#[test]
fn the_gateways_own_error_event_is_an_error_in_each_providers_stream() {
    for (path, media_type, error_type) in [
        (CHAT, SSE, "upstream_broke_off"),
        (MESSAGES, SSE, "api_error"),
        (GEMINI_STREAM, SSE, "UNAVAILABLE"),
        (OLLAMA, NDJSON, "provider_error"),
    ] {
        let api = api(path);
        let body = api.error_body(StatusCode::BAD_GATEWAY, "upstream_broke_off", "cut");
        assert!(body.to_string().contains("upstream_broke_off"), "{path}");
        let parsed = ParsedResponse::parse(api, media_type, &api.error_event(&body));
        assert_eq!(parsed.ending(), Ending::Failed(error_type.to_owned()));
    }
}
