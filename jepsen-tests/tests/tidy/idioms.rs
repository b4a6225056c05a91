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
