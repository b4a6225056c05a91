//! The pieces from which a mandate is put into words.

use super::Decimal;

/// Puts a range into words. Returns `None` if it has neither end.
pub(super) fn range(min: Option<Decimal>, max: Option<Decimal>) -> Option<String> {
    match (min, max) {
        (Some(min), Some(max)) => Some(format!("from {} to {}", min.0, max.0)),
        (Some(min), None) => Some(format!("at least {}", min.0)),
        (None, max) => max.map(|max| format!("at most {}", max.0)),
    }
}

/// Puts a field's path into words: `tokens.output` becomes `tokens output`.
pub(super) fn plain(field: &str) -> String {
    field.replace(['_', '.'], " ")
}

/// Joins items as in "a, b and c".
pub(super) fn join_list(items: impl Iterator<Item = String>, conjunction: &str) -> String {
    let mut items: Vec<_> = items.collect();
    let last = items.pop().unwrap_or_default();
    if items.is_empty() {
        return last;
    }
    format!("{} {conjunction} {last}", items.join(", "))
}
