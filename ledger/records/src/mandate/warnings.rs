//! Finds the terms of a mandate that no record can meet.

use std::collections::BTreeSet;

use candor_ledger::escape::escaped;
use serde_json::json;

use super::{Mandate, is_field_of_uses};
use crate::privacy::{PrivacyPolicy, Storage};
use crate::schema::RecordKind;

impl Mandate {
    /// Returns a sentence for each term that no record can meet under the default privacy
    /// settings. They are safe to print.
    pub fn warnings(&self) -> Vec<String> {
        let bounded = self.bounds.iter().filter_map(|bound| bound.field.as_ref());
        let paths: BTreeSet<_> = bounded.chain(&self.requires.fields).collect();

        let mut warnings = Vec::new();
        for path in paths.into_iter().filter(|path| is_erasable(path)) {
            warnings.push(format!(
                "`{}` is stored as erasable, and verdicts read only permanent fields, so no case \
                 can show that it meets this term. Record the value in a permanent field, and name that",
                escaped(path)
            ));
        }
        for (number, bound) in (1..).zip(&self.bounds) {
            let is_empty = bound.one_of.as_ref().is_some_and(Vec::is_empty);
            if is_empty && bound.review_within_hours.is_none() {
                warnings.push(format!(
                    "bound {number} allows no value, so each case breaks it"
                ));
            }
        }
        warnings
    }
}

/// Returns whether a custom field is erasable by its name alone, whatever its value.
fn is_erasable(path: &str) -> bool {
    let mut names = path.split('.');
    let name = names.next().unwrap_or_default();
    let value = names.rfold(json!(1), |value, member| json!({ member: value }));
    let storage = PrivacyPolicy::default().storage(RecordKind::Decision.name(), name, &value);
    !is_field_of_uses(name) && storage == Storage::Erasable
}
