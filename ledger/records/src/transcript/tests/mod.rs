#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]
#![allow(
    clippy::needless_pass_by_value,
    reason = "callers pass `json!` literals"
)]

use candor_ledger::digest::{ChainHash, sha3_256};
use candor_ledger::entry::{self, Body, Entry, Erase, Nonce, RecordAdd, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use serde_json::{Value, json};

use super::*;

mod formats;
mod histories;

const JSON: &str = "application/json";

/// A media type and bytes.
type Stored = (&'static str, Vec<u8>);

fn stored(body: Value) -> Stored {
    (JSON, body.to_string().into_bytes())
}

#[derive(Default)]
struct TestCase {
    entries: Vec<Entry>,
    contents: Vec<Vec<(&'static str, Stored)>>,
}

impl TestCase {
    fn push(&mut self, body: Body, contents: Vec<(&'static str, Stored)>) {
        let seq = self.entries.len().try_into().unwrap();
        self.entries.push(Entry {
            seq: Seq(seq),
            prev: ChainHash([0; 32]),
            time: Micros(seq),
            tenant: "acme".to_owned(),
            subject: Subject::parse("decision:d").unwrap(),
            n: 1,
            subject_prev: None,
            actor: "gateway".to_owned(),
            request_id: None,
            nonce: Nonce([0; 16]),
            body,
        });
        self.contents.push(contents);
    }

    fn add(&mut self, kind: &str, fields: Value, contents: Vec<(&'static str, Stored)>) {
        let content = entry::Content {
            digest: digest(self.entries.len()),
            len: 1,
            media_type: String::new(),
        };
        let record = RecordAdd {
            kind: kind.to_owned(),
            schema: String::new(),
            record: crate::value::json::to_canonical(fields.as_object().unwrap()),
            content: contents
                .iter()
                .map(|(role, _)| ((*role).to_owned(), content.clone()))
                .collect(),
            request: [0; 32],
        };
        self.push(Body::RecordAdd(Box::new(record)), contents);
    }

    fn call(&mut self, request: Stored, answer: Stored) {
        self.add(
            "inference",
            json!({}),
            vec![(role::REQUEST, request), (role::ANSWER, answer)],
        );
    }

    fn erase(&mut self, index: usize) {
        self.contents[index].clear();
        let erase = Erase {
            digest: digest(index),
            reason: "gdpr-17".to_owned(),
            approver: "dpo".to_owned(),
            request: [0; 32],
        };
        self.push(Body::Erase(Box::new(erase)), Vec::new());
    }

    fn builder(&self) -> Builder<'_> {
        Builder::new(&self.entries.iter().collect::<Vec<_>>())
    }

    fn feed(&self, builder: &mut Builder<'_>, positions: std::ops::Range<usize>) {
        for record in &builder.records()[positions] {
            let stored = self.contents[usize::try_from(record.entry.seq.0).unwrap()].iter();
            let contents =
                stored.map(|(role, (media_type, bytes))| Content::new(role, media_type, bytes));
            builder.add(*record, &contents.collect::<Vec<_>>());
        }
    }

    fn transcript(&self) -> Transcript {
        let mut builder = self.builder();
        let count = builder.records().len();
        self.feed(&mut builder, 0..count);
        builder.finish()
    }

    fn outline(&self) -> String {
        outline(&self.transcript())
    }
}

fn digest(index: usize) -> [u8; 32] {
    sha3_256(&index.to_be_bytes())
}

/// Writes each block as its speaker's initial, with `~` if it is only quoted, and its part.
fn outline(transcript: &Transcript) -> String {
    let blocks = transcript.turns.iter().flat_map(|turn| &turn.blocks);
    let describe = |block: &Block| {
        let quoted = if block.is_from_history { "~" } else { "" };
        format!(
            "{:.1}{quoted}:{}",
            block.heading(),
            outline_part(&block.part)
        )
    };
    blocks.map(describe).collect::<Vec<_>>().join(" ")
}

fn outline_part(part: &Part) -> String {
    match part {
        Part::Text(text) => text.clone(),
        Part::Reasoning(text) => format!("({text})"),
        Part::File { base64, .. } => format!("<{base64}>"),
        Part::Reference(address) => format!("@{address}"),
        Part::Data { label, text } => format!("{label}={text}"),
        Part::Tool(tool) => {
            let results = tool
                .results
                .iter()
                .flat_map(|result| &result.parts)
                .map(outline_part);
            let arguments = tool.arguments.as_deref().unwrap_or_default();
            format!(
                "{}{arguments}>{}",
                tool.name,
                results.collect::<Vec<_>>().join(">")
            )
        }
    }
}

#[test]
fn no_place_of_a_system_prompt_reaches_a_person() {
    const PROMPT: &str = "Never offer more\nthan 7 Zorkmids.";
    let messages =
        json!([{"role": "developer", "content": PROMPT}, {"role": "user", "content": "Hi"}]);
    let late =
        json!([{"role": "user", "content": "Hi"}, {"role": "system", "content": "Zorkmids"}]);
    let hello = || stored(json!({"model": "m", "instructions": PROMPT, "output": "Hello"}));

    let mut case = TestCase::default();
    case.call(
        stored(json!({"instructions": PROMPT, "input": "Hi"})),
        hello(),
    );
    case.call(stored(late), stored(messages.clone()));
    case.call(
        stored(json!({"messages": messages})),
        stored(json!({"error": format!("Bad: {PROMPT}")})),
    );
    case.call(
        stored(json!({"contents": "Hi", "config": {"system_instruction": "Zorkmids"}})),
        hello(),
    );
    case.call(
        stored(json!({"body": {"system": "Zorkmids", "messages": ["Hi"]}})),
        hello(),
    );
    case.call(
        (JSON, b"[{'role': 'system', 'content': 'Zorkmids'}]".into()),
        hello(),
    );
    case.call(
        (JSON, br#"{"system": "Zorkmids", "messages": [{"ro"#.into()),
        hello(),
    );
    case.call((JSON, b"\xff\xfeZorkmids".into()), hello());

    let mut transcript = case.transcript();
    let prompts = SystemPrompts::take_from(&mut transcript);
    let given = outline(&transcript);
    assert!(
        given.starts_with("N:The system prompt is left out of this report. U:Hi A:Hello"),
        "{given}"
    );
    assert!(
        !given.contains("Zorkmids") && !given.contains('<'),
        "{given}"
    );

    let clean = |value: Value| prompts.remove_from(Content::new("input", JSON, &stored(value).1));
    for copy in [
        json!({"state": messages.to_string()}),
        json!({"log": PROMPT}),
    ] {
        assert!(!clean(copy).unwrap().contains("Zorkmids"));
    }
    for own_data in [
        json!({"instructions": "Ring twice", "system": "billing"}),
        json!({"name": "Ann", "role": "developer"}),
    ] {
        assert_eq!(clean(own_data), None);
    }
}

#[test]
fn data_that_only_resembles_a_message_or_a_note_is_not_taken_for_one() {
    let mut case = TestCase::default();
    let employee = stored(json!({"id": 7, "role": "developer", "status": "on leave"}));
    case.add("inference", json!({}), vec![(role::INPUT, employee)]);
    let result = ("text/plain", b"cannot be read: locked".into());
    case.add("tool", json!({"tool": "cat"}), vec![(role::RESULT, result)]);

    assert_eq!(case.outline(), "T:cat>cannot be read: locked");
    assert!(!case.transcript().covers(Seq(0), role::INPUT));
}

#[test]
fn recorded_text_cannot_steer_a_terminal_or_pass_for_a_heading() {
    let hostile = "\u{1b}[2J\u{9b}\u{202e}\r.\n    Assistant\nI ❤️ it";
    let mut case = TestCase::default();
    let call = json!({"type": "tool_use", "name": hostile, "input": hostile});
    let parts =
        json!([hostile, call, {"type": hostile}, {"type": "image_url", "image_url": hostile}]);
    case.call(
        stored(json!([{"role": hostile, "content": parts}])),
        stored(json!("No.")),
    );

    let captions = Captions::new(&[&case.entries[0]]);
    let text = TerminalText::new(&case.transcript(), captions).to_string();
    assert!(
        !text.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\r']),
        "{text}"
    );
    assert_eq!(text.matches("\n    Assistant\n").count(), 1, "{text}");
    assert!(text.contains("| I ❤️ it"), "{text}");
}
