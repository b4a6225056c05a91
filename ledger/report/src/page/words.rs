//! Numbers, dates and answers for a reader who does not know Candor.

use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Finding, Question};

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// The number of model versions, results, violations or terms that the first pages list one by one.
pub(super) const ITEMS_MAX: usize = 3;

/// The characters of a name that the first pages show.
pub(super) const NAME_CHARS_MAX: usize = 60;

/// The hex digits of the shortest digest that a record may state.
const DIGEST_DIGITS_MIN: usize = 32;

/// Formats a number as in "12,345".
pub(super) fn number(number: usize) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", self::number(number / 1_000), number % 1_000),
    }
}

/// Formats a count as in "1 case" or "1,200 cases".
pub(super) fn counted(count: usize, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", number(count))
}

/// Formats a date as in "3 March 2026".
pub(super) fn day(time: Micros) -> String {
    // The text begins with `YYYY-MM-DD`.
    let text = time.to_string();
    let part = |range| {
        text.get(range)
            .and_then(|digits: &str| digits.parse().ok())
            .unwrap_or(1_usize)
    };

    let year = part(0..4);
    let month = part(5..7);
    let day = part(8..10);
    format!("{day} {} {year}", MONTHS.get(month - 1).unwrap_or(&""))
}

/// Formats the days from the earliest of some times to the latest.
pub(super) fn days(times: impl Iterator<Item = Micros> + Clone) -> String {
    match (times.clone().min().map(day), times.max().map(day)) {
        (Some(first), Some(last)) if first != last => format!("{first} to {last}"),
        (first, _) => first.unwrap_or_default(),
    }
}

/// Cuts a recorded text, so that it cannot push the rest off the first two pages.
pub(super) fn truncate(text: &str, chars_max: usize) -> String {
    let prefix: String = text.chars().take(chars_max).collect();
    let mark = if prefix.len() < text.len() { "…" } else { "" };
    prefix + mark
}

/// Joins the first items, and counts the others.
pub(super) fn join_first(items: &[String], items_max: usize) -> String {
    match items.split_at_checked(items_max) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => items.join(", "),
    }
}

/// Returns a finding's reason, with quotation marks in place of code marks.
pub(super) fn reason(finding: &Finding) -> String {
    finding.reason.replace('`', "\"")
}

/// Spells out the times in a sentence, and puts quotation marks in place of code marks.
pub(super) fn readable(text: &str) -> String {
    let replace = |word: &str| {
        let (bare, end) = word.split_at(word.trim_end_matches([' ', ';', ',', '.']).len());
        // In RFC 3339, these bytes are the hour and the minute.
        match (Micros::parse_typed(bare), bare.get(11..16)) {
            (Ok(time), Some(clock)) if bare.ends_with('Z') => {
                format!("{}, {clock} UTC{end}", day(time))
            }
            _ => word.replace('`', "\""),
        }
    };
    text.split_inclusive(' ').map(replace).collect()
}

/// States what a "no" means.
pub(super) fn breach(question: Question) -> &'static str {
    match question {
        Question::Approved => "The model was used without a valid approval",
        Question::Authorised => "Someone acted who was not authorised to",
        Question::Reconstructable => "Something that had to be recorded is missing",
        _ => "A result broke a limit of the approval",
    }
}

/// States what a "yes" would mean.
pub(super) fn claim(question: Question) -> &'static str {
    match question {
        Question::Approved => "the model was approved",
        Question::Authorised => "only authorised people and systems acted",
        Question::Reconstructable => "everything required was recorded",
        _ => "the result kept to the approved limits",
    }
}

/// Replaces each word that ends in a digest.
pub(super) fn without_digests(text: &str) -> String {
    let replace = |word: &str| {
        let bare = word.trim_end_matches(|char: char| !char.is_alphanumeric());
        let digits = bare.bytes().rev().take_while(u8::is_ascii_hexdigit);
        match word.strip_prefix(bare) {
            Some(end) if digits.count() >= DIGEST_DIGITS_MIN => format!("(omitted){end}"),
            _ => word.to_owned(),
        }
    };
    text.split_inclusive([' ', '\n']).map(replace).collect()
}
