//! Prints the texts of a file, so that none can pass for a line of the verdict.

use candor_records::transcript::visible;
use candor_report::contents::ShownContents;

use crate::report::TextReport;

/// What 80 columns leave after the label and the bar. A longer line would continue without the bar.
const WIDTH: usize = 63;

pub(crate) fn write(page: &mut TextReport, contents: &ShownContents) {
    let mut subject = "";
    for text in &contents.texts {
        if text.subject != subject {
            subject = &text.subject;
            page.gap();
            page.line("contents of", visible(subject));
        }

        let state = match (text.is_proved, contents.is_issued) {
            (true, _) => "proved",
            (false, true) => "stated",
            (false, false) => "NOT PROVED",
        };
        // A label can have a caller's words too, such as the name of a tool.
        let heading = format!("entry {}, {}", text.entry, visible(&text.label));
        let mut heading = wrap(&heading, WIDTH, usize::MAX).into_iter();
        page.gap();
        page.line(state, heading.next().unwrap_or_default());
        for part in heading {
            page.line("", format_args!("+ {part}"));
        }

        for line in text.visible_lines() {
            for part in wrap(&line, WIDTH, usize::MAX) {
                page.line("", format_args!("| {part}"));
            }
        }
    }
}

/// Breaks a line so that no part takes more than `width` columns, after a space if it has one.
/// Only a long word of ASCII, such as a digest, may go on for up to `overhang` columns: without
/// spaces it imitates no verdict.
pub(crate) fn wrap(line: &str, width: usize, overhang: usize) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut rest = line;
    loop {
        let mut columns = 0;
        let overflow = rest.char_indices().find(|(at, char)| {
            // Every wide character is at or above the Hangul Jamo. Counting too many does no harm.
            columns += match char {
                '\t' => 8,
                '\u{1100}'.. => 2,
                _ => 1,
            };
            columns > width && *at > 0
        });
        let Some((end, _)) = overflow else {
            parts.push(rest);
            return parts;
        };

        let (fitting, beyond) = rest.split_at(end);
        let word = beyond
            .bytes()
            .take_while(u8::is_ascii_graphic)
            .take(overhang)
            .count();
        let (part, later) = rest.split_at(fitting.rfind(' ').map_or(end + word, |space| space + 1));
        parts.push(part);
        if later.is_empty() {
            return parts;
        }
        rest = later;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_padding_pushes_a_text_past_the_end_of_its_line() {
        for (padding, columns) in [(" ", 1), ("é", 1), ("語", 2), ("\t", 8)] {
            let line = format!("Hi{}proved        entry 14, Assistant", padding.repeat(200));
            let parts = wrap(&line, WIDTH, usize::MAX);
            assert_eq!(parts.concat(), line);
            for part in parts {
                assert!(
                    part.replace(padding, &"x".repeat(columns)).len() <= WIDTH,
                    "{part:?}"
                );
            }
        }
    }
}
