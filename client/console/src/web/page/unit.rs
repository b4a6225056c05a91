//! Formats figures for people. CSV and JSON keep the exact values.

use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use candor_records::record::names;

use super::frame::Frame;
pub(in crate::web) use crate::counts::{format_thousands, pluralize};

/// The unit of a figure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::web) enum Unit {
    Count,
    /// A percentage with one decimal.
    Percent,
    /// A percentage with two decimals, as error rates are published.
    Rate,
    Millis,
    /// An amount in the currency of the recorded prices.
    Money,
    Ratio,
    Index,
}

impl Unit {
    pub(in crate::web) fn format(self, value: f64) -> String {
        match self {
            Self::Count => format_thousands(&format!("{value:.0}")),
            // A rare failure must not read as none.
            Self::Percent if value > 0.0 && value < 0.1 => "<0.1%".to_owned(),
            Self::Percent => format!("{value:.1}%"),
            Self::Rate => format!("{value:.2}%"),
            Self::Millis if value < 10.0 => format!("{value:.1} ms"),
            Self::Millis => format!("{} ms", Self::Count.format(value)),
            Self::Money if value != 0.0 && value.abs() < 0.01 => format!("{value:.6}"),
            Self::Money => format_thousands(&format!("{value:.2}")),
            // Round down, so that a ratio that fails never shows as 0.800.
            Self::Ratio => format!("{:.3}", (value * 1e3 + 1e-9).floor() / 1e3),
            Self::Index => format!("{value:.4}"),
        }
    }

    /// Formats a value that may be unknown.
    pub(in crate::web) fn format_known(self, value: Option<f64>) -> String {
        value.map_or_else(|| "–".to_owned(), |value| self.format(value))
    }

    /// Formats a round value briefly, for an axis that ends at `top`.
    pub(in crate::web) fn tick(self, value: f64, top: f64) -> String {
        let (divisor, suffix) = match self {
            Self::Percent | Self::Rate => (1.0, "%"),
            Self::Millis if top >= 1e3 => (1e3, " s"),
            Self::Millis => (1.0, " ms"),
            _ if value >= 1e6 => (1e6, "M"),
            _ if value >= 1e3 => (1e3, "k"),
            _ => (1.0, ""),
        };

        let digits = format!("{:.6}", value / divisor);
        format!(
            "{}{suffix}",
            digits.trim_end_matches('0').trim_end_matches('.')
        )
    }
}

/// Converts a position or a length in a chart.
pub(in crate::web) fn float(number: usize) -> f64 {
    u32::try_from(number).map_or(f64::MAX, f64::from)
}

/// Formats an amount with its currency, if that is known.
pub(in crate::web) fn money(amount: f64, currency: &str) -> String {
    format!("{} {currency}", Unit::Money.format(amount))
        .trim_end()
        .to_owned()
}

/// Turns the reason of a verdict, which is written for a terminal, into a sentence.
pub(in crate::web) fn sentence(reason: &str) -> String {
    let mut text = plain(&escaped(reason).to_string());
    if let Some(initial) = text.get_mut(..1) {
        initial.make_ascii_uppercase();
    }
    text + "."
}

/// Rewrites a text that was made for a terminal: its times, its quotations and its names of cases.
pub(crate) fn plain(terminal: &str) -> String {
    let mut text = String::new();
    for (index, part) in terminal.split('`').enumerate() {
        // Every second part was between backticks.
        if index % 2 == 1 {
            text.extend(["“", part.strip_prefix("decision:").unwrap_or(part), "”"]);
        } else {
            text.push_str(&with_plain_times(part));
        }
    }
    text
}

/// Formats a time in the user's zone. Outside a request, that is UTC.
pub(in crate::web) fn format_time(time: Micros) -> String {
    Frame::current().zone.format(time)
}

/// Moves the times in one of Candor's own sentences to the user's zone: `2026-05-14T10:00:00Z`, and
/// `2026-05-14 10:00:00 UTC` from a task that all users share. Names in backticks stay as they are.
pub(crate) fn with_plain_times(mut text: &str) -> String {
    let mut plain = String::new();
    let mut is_quoted = false;
    while !text.is_empty() {
        if !is_quoted && let Some((time, rest)) = split_time(text) {
            plain.push_str(&format_time(time));
            text = rest;
        }

        let end = text.find([' ', '(']).map_or(text.len(), |index| index + 1);
        let (word, rest) = text.split_at(end);
        is_quoted ^= word.matches('`').count() % 2 == 1;
        plain.push_str(word);
        text = rest;
    }
    plain
}

/// Reads the time in UTC with which a text starts.
fn split_time(text: &str) -> Option<(Micros, &str)> {
    let (time, rest) = text.split_at_checked("YYYY-MM-DDThh:mm:ss".len())?;
    let rest = rest.trim_start_matches(|char: char| char == '.' || char.is_ascii_digit());
    let rest = rest
        .strip_prefix('Z')
        .or_else(|| rest.strip_prefix(" UTC"))?;
    Some((Micros::parse_typed(&format!("{time}Z")).ok()?, rest))
}

/// Returns a stored name as it was typed, with invisible characters escaped.
pub(in crate::web) fn display_name(stored: &str) -> String {
    escaped(&names::display(stored)).to_string()
}
