//! Fits any number of sentences into a few lines.

/// A line takes further items up to this many characters.
const LINE_CHARS: usize = 190;

/// One item is cut beyond this many characters.
pub(super) const ITEM_CHARS_MAX: usize = 300;

/// The characters that an answer spends on the result.
pub(super) const RESULT_CHARS_MAX: usize = 140;

/// The lengths of a SHA-256 hash in base64 without its padding, and in hex.
const HASH_LENS: [usize; 2] = [43, 64];

/// The characters that are kept of a hash.
const HASH_CHARS: usize = 12;

/// Joins the first items into at most `lines_max` lines. Also returns how many are left over.
pub(super) fn pack(items: &[String], lines_max: usize) -> (Vec<String>, usize) {
    let mut lines: Vec<String> = Vec::new();
    for (position, item) in items.iter().enumerate() {
        let item = brief(item);
        let is_last_line = lines.len() >= lines_max;
        match lines.last_mut() {
            Some(line) if line.chars().count() + item.chars().count() < LINE_CHARS => {
                line.push_str("; ");
                line.push_str(&item);
            }
            _ if is_last_line => return (lines, items.len() - position),
            _ => lines.push(item),
        }
    }
    (lines, 0)
}

/// Abbreviates the hashes in a text, and cuts it to a readable length.
pub(super) fn brief(text: &str) -> String {
    let is_base64_digit = |char: char| char.is_ascii_alphanumeric() || char == '+' || char == '/';
    let mut brief = String::new();
    for word in text.split_inclusive(|char| !is_base64_digit(char)) {
        let (digits, end) =
            word.split_at(word.trim_end_matches(|char| !is_base64_digit(char)).len());
        let is_hash = end == "=" || digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_hash && HASH_LENS.contains(&digits.len()) {
            brief.extend(digits.chars().take(HASH_CHARS));
            brief.push_str("..");
            brief.push_str(end.trim_start_matches('='));
        } else {
            brief.push_str(word);
        }
    }
    cut(&brief, ITEM_CHARS_MAX)
}

/// Cuts a text after `chars_max` characters, and marks the cut. Runs of spaces become one, so that
/// recorded text cannot pad itself into the columns of a verdict.
pub(super) fn cut(text: &str, chars_max: usize) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let prefix: String = text.chars().take(chars_max).collect();
    let mark = if prefix.len() < text.len() { ".." } else { "" };
    prefix + mark
}

/// Lists the first three different names, and counts the others.
pub(super) fn join_first(names: impl IntoIterator<Item = String>) -> String {
    const NAMES_MAX: usize = 3;
    const NAME_CHARS_MAX: usize = 40;

    let mut seen = std::collections::BTreeSet::new();
    let names: Vec<_> = names
        .into_iter()
        .filter(|name| seen.insert(name.clone()))
        .map(|name| cut(&name, NAME_CHARS_MAX))
        .collect();
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
