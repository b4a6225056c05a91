//! Keeps the comments of a trust policy when it is updated.

/// Copies the comments of the old text into the new one, each above the line that it was above. Those
/// of lines that are gone come last.
pub fn with_comments(new: &str, old: &str) -> String {
    let mut blocks = Vec::new();
    let mut block = Vec::new();
    // The first line names the format.
    for line in old.lines().skip(1).filter(|line| !line.trim().is_empty()) {
        if line.trim_start().starts_with('#') {
            block.push(line);
        } else {
            blocks.push((line_key(line), std::mem::take(&mut block)));
        }
    }

    let mut lines = Vec::new();
    for line in new.lines() {
        if let Some((_, comments)) = blocks.iter_mut().find(|(key, _)| *key == line_key(line)) {
            lines.append(comments);
        }
        lines.push(line);
    }

    lines.extend(blocks.into_iter().flat_map(|(_, rest)| rest).chain(block));
    lines.join("\n") + "\n"
}

/// Returns the items of a line that stay the same when a policy is updated.
fn line_key(line: &str) -> Vec<&str> {
    let count = match line.split_whitespace().next() {
        // The keyword, the origin, the suite and the three keys.
        Some("keyset") => 6,
        Some("pin") => 3,
        // The keyword and the name.
        _ => 2,
    };
    line.split_whitespace().take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::with_comments;

    #[test]
    fn every_comment_of_the_auditor_stays_with_its_line() {
        let old = "candor-policy v1\n# confirmed by phone\nkeyset o 1 a b c\n\n# gone\nnode n1 k\n\
                   # two of three\ngroup  nodes 2 n1 n2 n3\n# the end\n";
        let new = "candor-policy v2\nkeyset o 1 a b c until 6\nkeyset o 1 d e f\n\
                   group nodes 2 n2 n3\n";
        assert_eq!(
            with_comments(new, old),
            "candor-policy v2\n# confirmed by phone\nkeyset o 1 a b c until 6\nkeyset o 1 d e f\n\
             # two of three\ngroup nodes 2 n2 n3\n# gone\n# the end\n"
        );
    }
}
