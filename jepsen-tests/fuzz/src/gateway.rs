//! The bytes that a gateway reads from callers, from providers and from its own disk.

use std::fs::{self, File};

use candor_gateway::fuzzing::{Relayed, form_fields, ingested_records, relay};
use candor_journal::{Journal, reencode_line};
use serde_json::{Value, json};

/// Checks the server-sent events of each provider's API.
pub fn server_sent_events(bytes: &[u8]) -> bool {
    let paths = [
        "/v1/chat/completions",
        "/v1/responses",
        "/v1/messages",
        GEMINI,
    ];
    let relayed = paths.map(|path| check_stream(path, "text/event-stream", bytes));
    relayed.iter().any(|stream| stream.is_complete)
}

/// Checks the JSON array in which Gemini streams. A valid one has a frame for each element.
pub fn json_array(bytes: &[u8]) -> bool {
    let stream = check_stream(GEMINI, "application/json", bytes);
    let parsed = serde_json::from_slice::<Vec<serde_json::Map<String, Value>>>(bytes);
    if let Ok(elements) = parsed {
        assert_eq!(stream.frames.len(), elements.len() + 1);
        for ((frame, _), element) in stream.frames.iter().zip(elements) {
            let start = frame.iter().position(|byte| *byte == b'{').unwrap();
            let framed: Value = serde_json::from_slice(frame.split_at(start).1).unwrap();
            assert_eq!(framed, Value::Object(element));
        }
    }

    assert!(!stream.is_complete || bytes.trim_ascii_end().ends_with(b"]"));
    stream.is_complete
}

/// Checks JSON lines as Ollama's stream, and as a log that is ingested. Each line of a log becomes
/// one record, which does not depend on the other lines.
pub fn ndjson(bytes: &[u8]) -> bool {
    let stream = check_stream("/api/chat", "application/x-ndjson", bytes);
    let lines: Vec<_> = bytes.split_inclusive(|byte| *byte == b'\n').collect();
    assert!(stream.frames.iter().map(|(frame, _)| frame).eq(&lines));

    let records = ingested_records(bytes);
    let is_object =
        |line: &&[u8]| serde_json::from_slice(line).is_ok_and(|value: Value| value.is_object());
    if !lines.is_empty() && lines.iter().all(is_object) {
        let single: Vec<_> = lines
            .iter()
            .flat_map(|line| ingested_records(line).unwrap())
            .collect();
        assert_eq!(single.len(), lines.len());
        assert_eq!(records, Ok(single));
    }
    records.is_ok_and(|records| !records.is_empty())
}

const GEMINI: &str = "/v1beta/models/m:streamGenerateContent";

/// Checks that relaying loses no bytes, and that the chunk boundaries change nothing.
fn check_stream(path: &str, media_type: &str, bytes: &[u8]) -> Relayed {
    let chunked = |len: usize| relay(path, media_type, bytes.chunks(len)).unwrap();
    let stream = chunked(bytes.len().max(1));
    assert!(stream.frames.iter().flat_map(|(frame, _)| frame).eq(bytes));
    assert!(
        stream
            .frames
            .is_sorted_by_key(|(_, is_held_back)| is_held_back)
    );

    for len in [1, 2, 3, 7] {
        assert_eq!(chunked(len), stream);
    }
    stream
}

/// Checks a form with the boundary `b`. The same bytes in a file, or around a form, add no field.
pub fn multipart(bytes: &[u8]) -> bool {
    let fields = |body: &[u8]| form_fields("multipart/form-data; boundary=b", body).unwrap();
    let model = b"--b\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\nm\r\n".as_slice();
    let file = b"--b\r\nContent-Disposition: form-data; name=\"user\"; filename=\"f\"\r\n\r\n";
    let end = b"--b--\r\n".as_slice();
    let expected = json!({ "model": "m" });
    assert_eq!(fields(&[model, end, bytes].concat()), expected);

    // The delimiters of the input become those of another boundary, which starts in the same way.
    let text = String::from_utf8_lossy(bytes).replace("--b", "--bx") + "\r\n";
    assert_eq!(fields(&[text.as_bytes(), model, end].concat()), expected);
    assert_eq!(
        fields(&[model, file, text.as_bytes(), end].concat()),
        expected
    );

    let found = fields(bytes);
    let values = found.as_object().unwrap().values();
    for value in values.map(|value| value.as_str().unwrap()) {
        assert!(value.len() <= 4096 && text.contains(&value.replace("--b", "--bx")));
    }
    found != json!({})
}

/// Checks that a journal's lines round-trip, and that a file of them opens.
pub fn journal_lines(bytes: &[u8]) -> bool {
    let lines = || bytes.split(|byte| *byte == b'\n');
    // A fuzzer cannot guess checksums, so the input is also tried with correct ones.
    let repaired: Vec<_> = lines().map(with_checksum).collect();
    for line in repaired.iter().filter_map(|line| reencode_line(line)) {
        let mut changed = line.trim_ascii_end().to_vec();
        assert_eq!(reencode_line(&changed).as_ref(), Some(&line));
        let at = bytes.len() % changed.len();
        *changed.get_mut(at).unwrap() ^= 1;
        assert_eq!(reencode_line(&changed), None);
    }

    check_journal(&repaired.join(&b'\n'));
    check_journal(bytes)
}

fn with_checksum(line: &[u8]) -> Vec<u8> {
    const PREFIX_LEN: usize = r#"["01234567","#.len();

    match line.split_at_checked(PREFIX_LEN) {
        Some(([b'[', ..], rest)) => {
            let prefix = format!("[\"{:08x}\",", crc32c::crc32c(rest));
            [prefix.as_bytes(), rest].concat()
        }
        _ => line.to_vec(),
    }
}

/// Checks that neither a torn write nor a restart changes a backlog, and that its size is bounded.
fn check_journal(bytes: &[u8]) -> bool {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let read = |bytes: &[u8]| {
        fs::write(folder.join("calls-000000000001.jsonl"), bytes).unwrap();
        Journal::read_backlog(folder).ok()
    };

    let torn = read(&[bytes, br#"{"began":[1,"{}"]}"#].concat());
    let stored = read(bytes);
    assert_eq!(torn, stored);

    // Opening flushes to the disk, which is too slow for every input.
    if !bytes.len().is_multiple_of(16) {
        return stored.is_some();
    }

    // A sparse reserve spares each run the time to write it.
    File::create(folder.join("reserve"))
        .unwrap()
        .set_len(1 << 30)
        .unwrap();
    let backlog = Journal::open(folder).unwrap().backlog();
    assert!(backlog.open.len() + backlog.waiting <= bytes.len());
    assert!(stored.as_ref().is_none_or(|stored| *stored == backlog));
    assert_eq!(Journal::open(folder).unwrap().backlog(), backlog);
    stored.is_some()
}
