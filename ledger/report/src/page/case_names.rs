//! Names cases on a first page, which from layout 6 on has no ID in hexadecimal.

use candor_records::record::layout::Layout;

use super::words::{NAME_CHARS_MAX, day, number, readable, truncate};
use crate::cases::Case;
use crate::figures::NamedCases;

/// More than a group of a UUID has, by which an application knows its own case.
const HEX_DIGITS_MIN: usize = 16;

/// Returns a case's ID, or its day and its first entry if nobody could read the ID.
pub(super) fn case_name(case: &Case<'_>) -> String {
    match case.entries.first() {
        Some(first) if case.layout >= Layout::V6 && is_hexadecimal(case.id) => {
            format!("{} (entry {})", day(case.local(first.time)), first.seq)
        }
        _ => truncate(case.id, NAME_CHARS_MAX),
    }
}

pub(super) fn list(cases: &NamedCases) -> String {
    let names = cases.names.join(", ");
    match cases.total.saturating_sub(cases.names.len()) {
        0 => names,
        more => format!("{names} and {} more", number(more)),
    }
}

/// Returns a sentence without code marks, and with each hexadecimal ID left to the details.
pub(super) fn without_ids(text: &str) -> String {
    let replace = |word: &str| {
        let end = word.trim_start_matches(|char: char| !" ,.;".contains(char));
        if is_hexadecimal(word) {
            format!("(named in the details){end}")
        } else {
            word.to_owned()
        }
    };
    readable(text).split_inclusive(' ').map(replace).collect()
}

pub(super) fn is_hexadecimal(text: &str) -> bool {
    let mut runs = text.split(|char: char| !char.is_ascii_hexdigit());
    runs.any(|run| run.len() >= HEX_DIGITS_MIN && run.contains(char::is_alphabetic))
}
