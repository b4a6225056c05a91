//! Keeps out three idioms that make a function body hard to read.

/// Returns what to write instead, if the line has one of the idioms.
fn advice(line: &str) -> Option<&'static str> {
    let line = line.trim();
    let has_vague_parameter = ["|it|", "|&it|", "|it:", "|one|", "|&one|", "|one:"]
        .iter()
        .any(|parameter| line.contains(parameter));

    // `let (Some(a), Some(b)) = (x, y) else` tests two values at once, which is fine.
    let pattern = line.split(" = ").next().unwrap_or_default();
    let is_irrefutable = !pattern.contains(|letter: char| letter.is_uppercase() || letter == '[');

    if has_vague_parameter {
        Some("name the parameter for what it holds")
    } else if line.contains(".filter(|_|") {
        Some("write the condition as an `if`")
    } else if line.starts_with("let (") && line.contains(") = (") && is_irrefutable {
        Some("bind one name a line")
    } else {
        None
    }
}

#[test]
fn function_bodies_are_written_for_the_reader() {
    let mut violations = Vec::new();
    for (path, text) in super::sources("rs") {
        if path == file!() {
            continue;
        }

        for (number, line) in (1..).zip(text.lines()) {
            if let Some(advice) = advice(line) {
                violations.push(format!("{path}:{number}: {advice}"));
            }
        }
    }

    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

/// The code that can read stored records through their types.
const READERS: [&str; 3] = ["client/", "ledger/records/", "ledger/report/"];

/// The code that reads other systems' JSON, through methods with the names of `Record`'s.
const FOREIGN_PARSERS: [&str; 5] = [
    "client/gateway/",
    "ledger/records/src/transcript/body.rs",
    "ledger/records/src/transcript/message.rs",
    "ledger/records/src/transcript/stream.rs",
    "ledger/records/src/transcript/wire/",
];

/// Returns whether a line calls one of `Record`'s untyped accessors with a literal name.
fn looks_up_by_literal(line: &str) -> bool {
    [".field(\"", ".is(\"", ".text(\""]
        .iter()
        .flat_map(|call| line.split(call).skip(1))
        .filter_map(|arguments| arguments.split_once('"'))
        .any(|(_, rest)| rest.starts_with(')'))
}

#[test]
fn stored_records_are_read_through_their_types() {
    assert!(looks_up_by_literal(r#"review.text("action")"#));
    assert!(!looks_up_by_literal(r#"page.text("p", text)"#));

    let mut violations = Vec::new();
    for (path, text) in super::sources("rs") {
        let is_parser = FOREIGN_PARSERS.iter().any(|start| path.starts_with(start));
        let is_reader = READERS.iter().any(|start| path.starts_with(start));
        if !is_reader || is_parser || !super::product(&path) {
            continue;
        }

        for (number, line) in super::code_lines(&text) {
            if looks_up_by_literal(line) {
                violations.push(format!(
                    "{path}:{number}: use `candor_records::record::schema`"
                ));
            }
        }
    }

    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}
