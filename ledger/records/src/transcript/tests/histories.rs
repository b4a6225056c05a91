use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// Plays calls such as `!rules a A`: a system prompt, a user's `a`, and the answer `A`.
fn play(calls: &[impl AsRef<str>]) -> TestCase {
    let message = |word: &str| match word.strip_prefix('!') {
        Some(prompt) => json!({"role": "system", "content": prompt}),
        None if word.starts_with(char::is_uppercase) => {
            json!({"role": "assistant", "content": word})
        }
        None => json!({"role": "user", "content": word}),
    };
    let mut case = TestCase::default();
    for call in calls {
        let mut messages: Vec<_> = call.as_ref().split(' ').map(message).collect();
        let answer = messages.pop().unwrap();
        case.call(stored(messages.into()), stored(answer));
    }
    case
}

#[test]
fn a_history_that_was_not_simply_continued_says_so() {
    let changed = "N:The history was changed after entry 1: this request leaves out";
    for (third, expected) in [
        ("a A b B b B", "U:b A:B".to_owned()),
        (
            "a A b C",
            "N:The messages of entry 1 were sent again. A:C".to_owned(),
        ),
        ("a A c C", format!("{changed} “b” and 1 more. U:c A:C")),
        ("b B a C", format!("{changed} “a” and 1 more. U:a A:C")),
        ("a X b B c C", format!("{changed} “A”. A~:X U:c A:C")),
        (
            "b C",
            "N:This request has none of the earlier messages. U:b A:C".to_owned(),
        ),
        (
            "!new a A b B c C",
            "N:The system prompt changed. S:new U:c A:C".to_owned(),
        ),
    ] {
        assert_eq!(
            play(&["a A", "a A b B", third]).outline(),
            format!("U:a A:A U:b A:B {expected}")
        );
    }

    let resumed = play(&["!main a A", "!helper x X", "!main a A b B"]).outline();
    let expected =
        "A:X N:The system prompt is again that of entry 0. N:This continues from entry 0. U:b A:B";
    assert!(resumed.ends_with(expected), "{resumed}");
}

#[test]
fn each_message_is_shown_once_across_pages_whatever_a_client_trims() {
    let mut random = StdRng::seed_from_u64(69);
    let mut history = Vec::new();
    let mut calls = Vec::new();
    let mut expected = Vec::new();
    for turn in 0..250 {
        if history.len() > 8 {
            let start = random.random_range(0..3);
            history.drain(start..start + random.random_range(0..6));
        }
        let question = ["yes", "no"][random.random_range(0..2)];
        history.extend([question.to_owned(), format!("A{turn}")]);
        calls.push(history.join(" "));
        expected.push(format!("U:{question} A:A{turn}"));
    }

    let case = play(&calls);
    let mut pages = Vec::new();
    for page in case.builder().pages() {
        let mut builder = case.builder();
        let context = builder.context_of(&page);
        case.feed(&mut builder, context);
        builder.start_page();
        case.feed(&mut builder, page);

        let mut transcript = builder.finish();
        for turn in &mut transcript.turns {
            turn.blocks
                .retain(|block| block.speaker != Speaker::Transcript);
        }
        pages.push(outline(&transcript));
    }
    assert_eq!(pages.len(), 3);
    assert_eq!(pages.join(" "), expected.join(" "));
}

#[test]
fn skipping_the_repeated_start_of_a_request_changes_nothing() {
    let kinds = |text: String| {
        let call = json!({"id": text, "function": {"name": "pay", "arguments": "{}"}});
        [
            json!({"role": "user", "content": text}),
            json!({"role": "user", "content": "yes"}),
            json!({"role": "user", "content": ""}),
            json!({"role": "system", "content": text}),
            json!({"role": "assistant", "content": text, "reasoning": text}),
            json!({"role": "assistant", "tool_calls": [call]}),
            json!({"role": "tool", "content": text}),
            json!({"role": "model", "parts": [{"text": text}]}),
            json!({"type": "reasoning", "summary": text}),
        ]
    };

    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut history = Vec::new();
        let mut skipping = TestCase::default();
        let mut parsing = TestCase::default();
        for turn in 0..12 {
            if random.random_range(0..4) == 0 {
                history.truncate(history.len().saturating_sub(3));
            }
            for index in 0..3 {
                history.push(kinds(format!("m{turn}.{index}"))[random.random_range(0..9)].clone());
            }

            let request = json!({"max_tokens": 9, "messages": history, "seed": turn / 5});
            let response = json!({"role": "assistant", "content": format!("A{turn}")});
            // With another indentation, no request starts like an earlier one.
            let indented = format!("{:turn$}{request:#}", "");
            skipping.call(
                (JSON, format!("{request:#}").into()),
                stored(response.clone()),
            );
            parsing.call((JSON, indented.into()), stored(response.clone()));
            history.push(response);
        }
        assert_eq!(skipping.outline(), parsing.outline(), "seed {seed}");
    }
}

#[test]
fn only_messages_that_were_shown_are_skipped() {
    let list = |words: &str| -> Value {
        let message = |word| json!({"role": "user", "content": word});
        words.split(' ').map(message).collect()
    };
    let request = |words| json!({"messages": list(words)}).to_string();
    let mut history = history::History::default();
    let mut recent = recent::RecentRequests::default();
    let read = |recent: &recent::RecentRequests, words| {
        recent.read(Content::new(role::REQUEST, JSON, request(words).as_bytes()))
    };

    recent.add(request("a b c").as_bytes(), &history);
    let first = read(&recent, "a b c");
    assert_eq!((first.repeated.len(), first.messages.len()), (0, 3));

    history.add_request(0, first.repeated, first.messages, first.has_history);
    recent.add(request("a b c").as_bytes(), &history);
    let second = read(&recent, "a b c d");
    assert_eq!((second.repeated.len(), second.messages.len()), (2, 2));
}

#[test]
fn an_erased_or_cut_turn_keeps_its_place() {
    let mut case = play(&["a A", "a A b B", "a A b B c C"]);
    case.erase(1);
    let erased = "N:The request can no longer be read: erased in entry 3. N:The response can no longer be read: erased in entry 3.";
    assert_eq!(
        case.outline(),
        format!("U:a A:A {erased} U~:b A~:B U:c A:C")
    );

    let request = br#"{"messages": [{"role": "user", "content": "Hi"}, {"role": "user", "content": "\"\u00e9\\"}], "n": 1.5}"#;
    for len in 46..request.len() {
        let mut case = TestCase::default();
        case.call((JSON, request[..len].into()), stored(json!("A")));
        let shown = case.outline();
        assert!(
            shown.contains("U:Hi ") && shown.ends_with("cut off here. A:A"),
            "{len}: {shown}"
        );
    }
}

#[test]
fn what_several_observers_report_is_shown_once_and_their_differences_stay() {
    let question = json!({"role": "user", "content": "a"});
    let call = json!({"role": "assistant", "content": [{"type": "tool_use", "id": "t", "name": "mcp__shop__pay", "input": {"n": 1}}]});
    let result = json!({"role": "user", "content": [{"type": "tool_result", "tool_use_id": "t", "content": "paid"}]});
    let first = vec![
        (role::REQUEST, stored(json!([question]))),
        (role::ANSWER, stored(call.clone())),
    ];

    let mut case = TestCase::default();
    case.add("agent_step", json!({"same_call_as": "s"}), first.clone());
    case.add("inference", json!({"span_id": "s"}), first);
    for text in ["declined", "again"] {
        let result = json!({"content": [{"type": "text", "text": text}]});
        let contents = vec![
            (role::ARGUMENTS, stored(json!({"n": 1}))),
            (role::RESULT, stored(result)),
        ];
        case.add(
            "tool",
            json!({"tool": "pay", "mcp_transport": "http"}),
            contents,
        );
    }
    case.call(stored(json!([question, call, result])), stored(json!("A")));
    assert_eq!(
        case.outline(),
        r#"U:a A:mcp__shop__pay{"n":1}>paid>declined T:pay{"n":1}>again A:A"#
    );
}

#[test]
fn a_background_answer_is_shown_once_however_often_it_is_polled() {
    let response = |output: Value| stored(json!({"object": "response", "output": output}));
    let mut case = TestCase::default();
    case.call(stored(json!({"input": "a"})), response(json!([])));
    let done = json!([{"role": "assistant", "content": "A"}]);
    for output in [json!([]), done.clone(), done] {
        case.add(
            "api_call",
            json!({}),
            vec![(role::ANSWER, response(output))],
        );
    }
    assert_eq!(case.outline(), "U:a N:The response is empty. A:A");
}
