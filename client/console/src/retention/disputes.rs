//! Finds the maximums that can never apply, because a shorter one matches all of their cases.
//!
//! Whoever wrote "30 days, and ten years for loans" may have meant either. An erasure cannot be undone,
//! so new rules may not say that, and under stored ones the loans wait for the longer period.

use candor_records::judge::settings::{Retention, RetentionRule};

use crate::counts::pluralize;

#[derive(PartialEq)]
pub(crate) struct Dispute<'r> {
    pub(crate) longer: &'r RetentionRule,
    shorter: &'r RetentionRule,
}

impl<'r> Dispute<'r> {
    pub(crate) fn all_in(retention: &'r Retention) -> Vec<Self> {
        let maximums = || retention.rules.iter().filter(|rule| rule.at_most);
        let pairs =
            maximums().flat_map(|longer| maximums().map(move |shorter| Self { longer, shorter }));
        pairs.filter(Self::is_real).collect()
    }

    fn is_real(&self) -> bool {
        let Self { longer, shorter } = self;
        let scopes = [
            (&shorter.kind, &longer.kind),
            (&shorter.model, &longer.model),
            (&shorter.category, &longer.category),
            (&shorter.legacy_sql, &longer.legacy_sql),
        ];
        shorter.days < longer.days
            && (shorter.reaches_models() || !longer.reaches_models())
            && scopes
                .iter()
                .all(|(wide, narrow)| wide.is_none() || wide == narrow)
    }

    pub(crate) fn describe(&self) -> String {
        let Self { longer, shorter } = self;
        format!(
            "the rule `{}` (at most {}) can never apply, because `{}` (at most {}) matches all of its \
             cases: narrow `{2}`, make `{0}` a minimum to keep its cases that long, or delete it",
            longer.name,
            pluralize(longer.days, "day"),
            shorter.name,
            pluralize(shorter.days, "day"),
        )
    }
}
