#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use serde_json::json;

use super::*;

const SAID: &str =
    "I have dialysis on Tuesdays, so deliver order 88213 to 12 Alder Row on another day.";
const TASK: &str =
    "Respond with the corresponding output fields, and end with the marker for completion.";
const POLICY: &str = "Returns are free within thirty days of delivery, unless the goods were made \
    to order or have been used.";

fn chat(texts: &[&str]) -> Value {
    let roles = ["user", "assistant"].into_iter().cycle();
    let message = |(role, text)| json!({"role": role, "content": text});
    json!({"messages": roles.zip(texts).map(message).collect::<Vec<_>>()})
}

fn with_content<T>(body: &Value, read: impl FnOnce(Content<'_>) -> T) -> T {
    read(Content::new(
        "",
        "application/json",
        body.to_string().as_bytes(),
    ))
}

/// Returns the passage for which each of the other requests, each in its own case, is listed.
fn passages(own: &[Value], others: &[Value]) -> Vec<Option<String>> {
    let mut words = OwnWords::default();
    for request in own {
        with_content(request, |request| words.add_request(request));
    }

    let quote = |request| with_content(request, |request| words.quoted_by(request)).unwrap();
    let quoted: Vec<_> = others.iter().map(quote).collect();
    let mut witnesses = Witnesses::new(&words, quoted.iter().flatten());
    for (case, request) in others.iter().enumerate() {
        let is_named = request.get("user").is_some();
        with_content(request, |request| {
            witnesses.add_request(&case.to_string(), is_named, request);
        });
    }

    let common = witnesses.finish();
    quoted
        .iter()
        .map(|found| common.peculiar_passage(found))
        .collect()
}

#[test]
fn a_quotation_is_found_but_shared_examples_templates_and_greetings_are_none() {
    let example = "An example that all customers are shown";
    let ticket = |text: &str| format!("Ticket: {text}\n{TASK}");
    let own = [chat(&["Hello"]), chat(&[example, "Yes", &ticket(SAID)])];

    for (request, expected) in [
        (
            chat(&[&format!("Summarise:\nHUMAN: {}", json!(ticket(SAID)))]),
            true,
        ),
        (chat(&[&format!("A title for \"{SAID:.70}…\"")]), true),
        (chat(&[&ticket(SAID), "Noted", "Thanks"]), true),
        (json!({"input": ["I have dialysis on Tuesdays"]}), true),
        (
            chat(&[example, "Yes", &ticket("Do you sell teapots?")]),
            false,
        ),
        (chat(&["Hello"]), false),
    ] {
        let found = passages(&own, std::slice::from_ref(&request));
        assert_eq!(found != [None], expected, "{request}");
    }

    let numbers = json!({"input": [[40, 617]]});
    assert_eq!(
        with_content(&numbers, |request| OwnWords::default().quoted_by(request)),
        None
    );
}

#[test]
fn a_shops_own_texts_list_nobody_however_many_side_calls_repeat_her_words() {
    let system = json!({"role": "system", "content": "You help the customers of a tea shop."});
    let tool = json!({"role": "tool", "tool_call_id": "call_1", "content": POLICY});
    let ask = |text: &str| json!({"messages": [system, {"role": "user", "content": text}, tool]});
    let usual = "Where is my order, please?";

    let side_calls = ["Title", "Summary", "Mood", "Topic", "Language"];
    let mut others = side_calls
        .map(|task| chat(&[&format!("{task} of: {SAID}")]))
        .to_vec();
    for _ in 0..3 {
        others.extend([ask(usual), json!({"input": usual})]);
    }

    let with_document = |question| ask(&format!("{TASK}\nQuestion: {question}"));
    others.extend([
        with_document("Is it raining?"),
        with_document("Who are you?"),
    ]);

    let found = passages(&[with_document(SAID), ask(usual)], &others);
    let hers = format!("{:.80}…", comparable(SAID));
    let mut expected = vec![Some(hers); side_calls.len()];
    expected.resize(others.len(), None);
    assert_eq!(found, expected);

    // One customer with a name is enough.
    let mut named = ask("Do you sell teapots?");
    named["user"] = "bert".into();
    assert_ne!(passages(&[ask(SAID)], &[ask(usual)]), [None]);
    assert_eq!(passages(&[ask(SAID)], &[ask(usual), named]), [None, None]);
}
