use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::record::schema::Status;

use super::*;
use crate::providers::ToolResult;

fn calls(response: &ParsedResponse) -> Vec<[&str; 3]> {
    assert!(response.check_cacheable(Expected::default()).is_err());
    let calls = response.tool_calls.iter();
    calls
        .map(|call| [&call.id, &call.name, &call.arguments].map(String::as_str))
        .collect()
}

fn result(content: &str, status: Status) -> ToolResult {
    let digest = TaggedDigest::sha3(sha3_256(content.as_bytes()));
    let content = content.to_owned();
    ToolResult {
        digest: Some(digest),
        content,
        status,
    }
}

fn results(path: &str, body: Value) -> Vec<(String, ToolResult)> {
    let steps = request(path, &body).history.steps.into_iter();
    steps
        .flat_map(|step| step.tools)
        .map(|tool| (tool.id, tool.result))
        .collect()
}

#[test]
fn a_result_that_is_marked_as_failed_is_an_error_on_any_route() {
    let call = json!({"id": "call_1", "function": {"name": "f", "arguments": "{}"}});
    for path in [CHAT, OLLAMA, "/model/openai.gpt-oss-20b-1:0/invoke"] {
        for (mark, value, status) in [
            ("is_error", json!(true), Status::Error),
            ("status", json!("error"), Status::Error),
            // This format has no mark of success, so none is believed.
            ("status", json!("success"), Status::Unknown),
        ] {
            let messages = json!([
                {"role": "assistant", "tool_calls": [call]},
                {"role": "tool", "tool_call_id": "call_1", "content": "text", mark: value},
            ]);
            let expected = ("call_1".to_owned(), result("text", status));
            assert_eq!(results(path, json!({"messages": messages})), [expected]);
        }
    }
}

#[test]
fn every_call_of_the_responses_api_is_recorded_and_finds_its_result() {
    for (kind, more, name, arguments) in [
        (
            "function_call",
            json!({"name": "f", "arguments": "{}"}),
            "f",
            "{}",
        ),
        (
            "custom_tool_call",
            json!({"name": "sql", "input": "DROP"}),
            "sql",
            "DROP",
        ),
        (
            "shell_call",
            json!({"action": {"commands": ["rm"]}}),
            "shell",
            r#"{"commands":["rm"]}"#,
        ),
        (
            "local_shell_call",
            json!({"action": {}}),
            "local_shell",
            "{}",
        ),
        (
            "apply_patch_call",
            json!({"operation": {"path": "a"}}),
            "apply_patch",
            r#"{"path":"a"}"#,
        ),
        ("computer_call", json!({"actions": []}), "computer", "[]"),
        ("invented", json!({}), "invented", ""),
    ] {
        let item = with(
            &json!({"type": kind, "id": "item_1", "call_id": "c1"}),
            more,
        );
        let body = json!({"status": "completed", "output": [item]});
        let added = json!({"type": "response.output_item.done", "output_index": 0, "item": item});
        let completed = json!({"type": "response.completed", "response": body});
        for response in [
            buffered(RESPONSES, body),
            streamed(RESPONSES, std::slice::from_ref(&added)),
            streamed(RESPONSES, &[added, completed]),
        ] {
            assert_eq!(calls(&response), [["c1", name, arguments]]);
        }

        let output = json!({"type": format!("{kind}_output"), "call_id": "c1", "output": "42"});
        let found = results(RESPONSES, json!({"input": [item, output]}));
        assert_eq!(
            found,
            [("c1".to_owned(), result("42", Status::Unknown))],
            "{kind}"
        );
    }

    let exit = json!([{"outcome": {"type": "exit", "exit_code": 1}}]);
    let failures = json!({"input": [
        {"type": "shell_call_output", "call_id": "a", "output": exit},
        {"type": "apply_patch_call_output", "call_id": "b", "status": "failed"},
        {"type": "mcp_approval_response", "approval_request_id": "c", "approve": false},
    ]});
    let found = results(RESPONSES, failures);
    let found: Vec<_> = found
        .iter()
        .map(|(id, result)| (id.as_str(), result.status))
        .collect();
    assert_eq!(
        found,
        [
            ("a", Status::Error),
            ("b", Status::Error),
            ("c", Status::Refused)
        ]
    );
}

#[test]
fn a_system_message_after_a_result_is_no_reply_of_the_user() {
    let mut messages = vec![
        json!({"role": "user", "content": "Read it."}),
        json!({"role": "assistant", "content": [{"type": "tool_use", "id": "t", "name": "Read"}]}),
        json!({"role": "user", "content": [{"type": "tool_result", "tool_use_id": "t"}]}),
    ];
    let without = request(MESSAGES, &json!({"messages": messages})).history;
    messages.push(json!({"role": "system", "content": "The date has changed."}));
    let history = request(MESSAGES, &json!({"messages": messages})).history;

    assert!(history.ends_in_result);
    assert_eq!(history.end, without.end);
}

#[test]
fn tools_that_the_provider_runs_come_with_their_result() {
    let mcp =
        json!({"type": "mcp_call", "id": "m", "name": "f", "arguments": "{}", "output": "42"});
    let blocks = json!([
        {"type": "server_tool_use", "id": "s", "name": "f", "input": {"query": "q"}},
        {"type": "web_search_tool_result", "tool_use_id": "s", "content": "42"},
    ]);
    let parts = json!([
        {"executableCode": {"language": "PYTHON", "code": "6 * 7"}},
        {"codeExecutionResult": {"outcome": "OUTCOME_OK", "output": "42"}},
    ]);
    for (response, name) in [
        (
            buffered(RESPONSES, json!({"status": "completed", "output": [mcp]})),
            "f",
        ),
        (
            buffered(
                MESSAGES,
                json!({"stop_reason": "end_turn", "content": blocks}),
            ),
            "f",
        ),
        (
            buffered(GEMINI, candidate(parts, Some("STOP"))),
            "code_execution",
        ),
    ] {
        assert_eq!(
            response.check_cacheable(Expected::default()),
            Err("has tool calls")
        );
        let found: Vec<_> = response
            .tool_calls
            .iter()
            .map(|call| (call.name.as_str(), call.result.clone()))
            .collect();
        assert_eq!(found, [(name, Some(result("42", Status::Ok)))]);
    }

    let grounded = json!({"candidates": [{"groundingMetadata": {"webSearchQueries": ["q"]}}]});
    assert_eq!(
        calls(&buffered(GEMINI, grounded))[0][1..],
        ["google_search", r#"["q"]"#]
    );
}

#[test]
fn streamed_arguments_are_joined() {
    let piece = |tool: Value| chunk(json!({"tool_calls": [tool]}), None);
    let chat = streamed(
        CHAT,
        &[
            piece(json!({"index": 0, "id": "c1", "function": {"name": "f", "arguments": ""}})),
            piece(
                json!({"index": 1, "id": "c2", "type": "custom", "custom": {"name": "g", "input": "a"}}),
            ),
            piece(json!({"index": 0, "id": "", "function": {"arguments": "{\"a\""}})),
            piece(json!({"index": 0, "id": "c1", "function": {"arguments": ": 1}"}})),
            piece(json!({"index": 1, "custom": {"input": "b"}})),
            piece(json!({"index": 0, "id": "c3", "function": {"name": "f", "arguments": "{}"}})),
        ],
    );
    assert_eq!(
        calls(&chat),
        [
            ["c1", "f", "{\"a\": 1}"],
            ["c2", "g", "ab"],
            ["c3", "f", "{}"]
        ]
    );

    let block = json!({"type": "tool_use", "id": "c1", "name": "f", "input": {}});
    let piece = |text: &str| json!({"type": "content_block_delta", "index": 2, "delta": {"partial_json": text}});
    let start = json!({"type": "content_block_start", "index": 2, "content_block": block});
    let message = streamed(MESSAGES, &[start, piece("{\"a\""), piece(": 1}")]);
    assert_eq!(calls(&message), [["c1", "f", "{\"a\": 1}"]]);
}

#[test]
fn results_are_found_by_their_ids() {
    let chat = json!({"messages": [{"role": "tool", "tool_call_id": "c1", "content": "42"}]});
    assert_eq!(
        results(CHAT, chat),
        [("c1".to_owned(), result("42", Status::Unknown))]
    );

    let block =
        json!({"type": "tool_result", "tool_use_id": "t", "content": "no", "is_error": true});
    let message = json!({"messages": [{"role": "user", "content": [block]}]});
    assert_eq!(
        results(MESSAGES, message),
        [("t".to_owned(), result("no", Status::Error))]
    );
}

/// Returns the IDs of the calls in `response` to the request `body`.
fn linked_ids(path: &str, body: &Value, mut response: ParsedResponse) -> Vec<String> {
    response.link_to(&request(path, body));
    calls(&response)
        .iter()
        .map(|[id, ..]| (*id).to_owned())
        .collect()
}

#[test]
fn ollamas_results_are_paired_by_name_and_order_within_their_conversation() {
    let call = |name: &str| json!({"function": {"name": name, "arguments": {"city": "Bonn"}}});
    let turn = json!({"role": "assistant", "tool_calls": [call("f"), call("g"), call("f")]});
    let mut sent = turn.clone();
    sent["tool_calls"][0]["id"] = json!("dropped by the SDK");
    let ids_for = |prompt: &Value| {
        let response = buffered(OLLAMA, json!({"message": sent, "done": true}));
        linked_ids(OLLAMA, &json!({"messages": [prompt]}), response)
    };
    let prompt = json!({"role": "user", "content": "Weather?"});
    let ids = ids_for(&prompt);
    let next = json!({"messages": [prompt, turn,
        {"role": "tool", "tool_name": "g", "content": "1"},
        {"role": "tool", "content": "2"},
        {"role": "tool", "tool_name": "f", "content": "3"},
    ]});
    let expected = [(1, "1"), (0, "2"), (2, "3")]
        .map(|(at, text)| (ids[at].clone(), result(text, Status::Unknown)));
    assert_eq!(results(OLLAMA, next), expected);
    assert_ne!(ids[0], ids[2]);
    let others = ids_for(&json!({"role": "user", "content": "Another user's prompt"}));
    assert!(others.iter().all(|id| !ids.contains(id)));
}

#[test]
fn geminis_calls_and_legacy_function_calls_find_their_results_without_ids() {
    let prompt = json!({"role": "user", "parts": [{"text": "Weather?"}]});
    let part = json!({"functionCall": {"name": "f", "args": {"city": "Bonn"}}});
    let response = streamed(GEMINI_STREAM, &[candidate(json!([part]), Some("STOP"))]);
    let ids = linked_ids(GEMINI, &json!({"contents": [prompt]}), response);
    let next = json!({"contents": [prompt,
        {"role": "model", "parts": [{"text": "One moment."}]},
        {"role": "model", "parts": [part]},
        {"role": "user", "parts": [{"function_response": {"name": "f", "response": {"error": "no"}}}]},
    ]});
    assert_eq!(
        results(GEMINI, next),
        [(ids[0].clone(), result(r#"{"error":"no"}"#, Status::Error))]
    );

    let prompt = json!({"role": "user", "content": "Weather?"});
    let response = streamed(
        CHAT,
        &[
            chunk(
                json!({"function_call": {"name": "f", "arguments": "{\"a\":"}}),
                None,
            ),
            chunk(
                json!({"function_call": {"arguments": " 1}"}}),
                Some("function_call"),
            ),
        ],
    );
    let ids = linked_ids(CHAT, &json!({"messages": [prompt]}), response);
    let next = json!({"messages": [prompt,
        {"role": "assistant", "function_call": {"name": "f", "arguments": "{\"a\":1}"}},
        {"role": "function", "name": "f", "content": "42"},
    ]});
    assert_eq!(
        results(CHAT, next),
        [(ids[0].clone(), result("42", Status::Unknown))]
    );
}

#[test]
fn a_tool_is_ok_only_if_its_client_or_provider_says_so() {
    for (content, status) in [
        ("done", Status::Unknown),
        ("Tool execution was not approved.", Status::Refused),
        ("It said: Tool execution was not approved.", Status::Unknown),
        (
            "An error occurred while running the tool. Retry.",
            Status::Error,
        ),
    ] {
        let message = json!({"role": "tool", "tool_call_id": "c", "content": content});
        assert_eq!(
            results(CHAT, json!({"messages": [message]}))[0].1.status,
            status
        );
    }

    for (stated, status) in [(None, Status::Unknown), (Some("success"), Status::Ok)] {
        let block = json!({"toolResult": {"toolUseId": "c", "status": stated}});
        let body = json!({"messages": [{"role": "user", "content": [block]}]});
        assert_eq!(results("/model/m/converse", body)[0].1.status, status);
    }

    let search = json!({"type": "web_search_call", "id": "ws", "status": "failed"});
    let response = buffered(RESPONSES, json!({"output": [search]}));
    assert_eq!(
        response.tool_calls[0].result,
        Some(ToolResult::withheld(Status::Error))
    );
}

#[test]
fn claude_codes_user_is_the_same_person_in_each_session() {
    for (stated, user) in [
        ("user_d1_account__session_s1", "d1"),
        (
            r#"{"device_id":"d1","account_uuid":"a1","session_id":"s1"}"#,
            "a1",
        ),
    ] {
        let parsed = request(MESSAGES, &json!({"metadata": {"user_id": stated}}));
        assert_eq!(parsed.user.unwrap(), user);
        assert_eq!(parsed.session.unwrap(), "s1");
    }
}
