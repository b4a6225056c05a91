use super::*;
use crate::transcript::wire::frames;

fn stream(media_type: &str, events: &Value) -> Stored {
    let join = |encode: fn(&Value) -> Vec<u8>| {
        events.as_array().unwrap().iter().flat_map(encode).collect()
    };
    let frame = |event: &Value| {
        let (name, payload) = event.as_object().unwrap().iter().next().unwrap();
        frames::encode(&[(":event-type", name)], payload.to_string().as_bytes())
    };
    match media_type {
        JSON => stored(events.clone()),
        "text/event-stream" => (
            "text/event-stream",
            join(|event| format!("data: {event}\n\n").into()),
        ),
        "application/x-ndjson" => (
            "application/x-ndjson",
            join(|event| format!("{event}\n").into()),
        ),
        _ => ("application/vnd.amazon.eventstream", join(frame)),
    }
}

#[test]
fn one_conversation_reads_the_same_in_every_format_streamed_or_not() {
    const EXPECTED: &str =
        r#"S:Rules U:Hi U:<iVBORw==> A:(Hm) A:On it. A:pay{"n":1}>{"ok":1} A:Done."#;
    let formats: Value = serde_json::from_str(include_str!("formats.json")).unwrap();

    for (name, format) in formats.as_object().unwrap() {
        let mut second = format["request"].clone();
        let history = second
            .pointer_mut(format["history"].as_str().unwrap())
            .unwrap();
        history
            .as_array_mut()
            .unwrap()
            .extend_from_slice(format["next"].as_array().unwrap());

        let streamed = format["stream"]
            .as_str()
            .map(|media_type| stream(media_type, &format["events"]));
        for answer in streamed
            .into_iter()
            .chain([stored(format["answer"].clone())])
        {
            assert!(
                readable_text(answer.0, &answer.1).contains("On it."),
                "{name}"
            );
            let mut case = TestCase::default();
            case.call(stored(format["request"].clone()), answer);
            case.call(stored(second.clone()), stored(json!("Done.")));
            assert_eq!(case.outline(), EXPECTED, "{name}");
        }
    }
}

#[test]
fn other_operations_are_read_and_unknown_parts_are_kept() {
    let form = b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.wav\"\r\n\r\nabc\r\n--b--";
    let unknown = json!([{"type": "hologram"}, {"type": "image_url", "image_url": {"url": "https://a.example"}}]);
    let flat_call = "0.message.tool_calls.0.tool_call.function.name";
    for (request, answer, expected) in [
        (
            stored(json!({"prompt": "a"})),
            json!({"choices": [{"text": "A"}, {"text": "B"}]}),
            "U:a N:Alternative 1 of 2: A:A N:Alternative 2 of 2: A:B",
        ),
        (
            stored(json!({"inputText": "a"})),
            json!({"results": [{"outputText": "A"}]}),
            "U:a A:A",
        ),
        (
            stored(json!({"prompt": "a", "n": 1})),
            json!({"data": [{"b64_json": "YWJj"}]}),
            "S:n=1 U:a A:<YWJj>",
        ),
        (
            ("multipart/form-data; boundary=b", form.into()),
            json!({"text": "A"}),
            "U:<YWJj> A:A",
        ),
        (
            stored(json!({"0.message.role": "user", "0.message.content": "a"})),
            json!({"0.message.role": "assistant", flat_call: "pay"}),
            "U:a A:pay{}>",
        ),
        (
            stored(json!({"messages": [[{"lc": 1, "kwargs": {"type": "human", "content": "a"}}]]})),
            json!({"generations": [[{"text": "A"}]]}),
            "U:a A:A",
        ),
        (
            stored(json!([{"role": "user", "content": unknown}])),
            json!({"role": "assistant", "mood": "sly"}),
            r#"U:hologram={"type":"hologram"} U:@https://a.example A:mood=sly"#,
        ),
        (
            stored(json!({"age": 3})),
            json!({"score": 1, "text": "A"}),
            r#"R:JSON={"age":3} A:response={"score":1,"text":"A"}"#,
        ),
    ] {
        let mut case = TestCase::default();
        case.call(request, stored(answer));
        assert_eq!(case.outline(), expected);
    }
}
