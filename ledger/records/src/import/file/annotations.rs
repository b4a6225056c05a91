//! Recognises the rows of a table that describe its data: totals and units.

use crate::record::subject::is_totals_label;

const UNITS: &str = "% $ € £ bool boolean chf cm count date datetime days dd.mm.yyyy dd/mm/yyyy einheit eur \
    float gbp hours id int integer kg km label milliseconds min minutes mm/dd/yyyy months ms name number \
    percent probability s sec seconds str string text timestamp tokens unit units usd utc years yyyy-mm-dd";

/// The label alone could be a value, as in a total loss. So only figures may stand beside it, and it
/// must stand below an ID or a date, or in a row with gaps.
pub(super) fn is_totals(cells: &[String], is_below_digits: bool) -> bool {
    let mut filled = cells.iter().filter(|cell| !cell.is_empty());
    (is_below_digits || cells.iter().any(String::is_empty))
        && filled.next().is_some_and(|cell| is_totals_label(cell))
        && filled.all(|cell| !cell.contains(char::is_alphabetic))
}

/// Returns whether most cells name a unit or a type, and none of the others has a digit.
pub(super) fn is_units(cells: &[String]) -> bool {
    let filled = cells
        .iter()
        .filter(|cell| !matches!(cell.as_str(), "" | "-" | "n/a"));
    let others: Vec<_> = filled.clone().filter(|cell| !is_unit(cell)).collect();
    2 * others.len() < filled.count() && !others.iter().any(|cell| cell.contains(char::is_numeric))
}

fn is_unit(cell: &str) -> bool {
    let unit = cell.trim_matches(['(', ')', '[', ']']).to_lowercase();
    let is_bracketed = cell.starts_with(['(', '['])
        && unit.contains(char::is_alphabetic)
        && !unit.contains(['"', '\'']);
    is_bracketed
        || matches!(
            unit.as_str(),
            "0-1" | "0..1" | "0/1" | "iso 8601" | "iso8601" | "iso-8601"
        )
        || UNITS.split(' ').any(|word| word == unit)
}
