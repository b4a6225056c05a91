//! What has expired of a report's scope.
//!
//! A declaration counts its cases by one model and one month, that of the case's last event. A period
//! selects a case by any of its events. So some counts are surely in the scope, some are near it, and
//! a case of any later month may have begun in it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::internal::expiry::{
    self, CACHED, Count, ExpiryRecord, REQUESTS, Totals, VIOLATION,
};
use candor_ledger::time::Micros;
use candor_records::judge::expiry::Verdicts;
use candor_records::judge::mandate::Rating;
use candor_records::judge::settings::{Section, Settings};
use candor_records::record::layout::Layout;
use serde_json::{Value, json};

use crate::scope::Scope;
use crate::strays::model_key;

/// The expiries that bear on a report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expired {
    /// Everything that has expired of the tenant.
    pub totals: Totals,
    /// For a period, the cases of its months, and of its model if it has one.
    pub cases: u64,
    /// The number of those that were violations.
    pub violations: u64,
    /// The violations outside those that may have belonged to the scope. For a person, all.
    pub possible_violations: u64,
    /// For a period, the cases outside those that lacked evidence, and may have belonged to it.
    pub possible_gaps: u64,
    /// The number of `cases` that only the judge of an earlier release has counted.
    outdated: u64,
    /// Whether one of `violations` was surely in the scope.
    is_violated: bool,
    is_period: bool,
}

/// Returns whether an entry is under the subject of a tenant's declarations and removals, or shows how
/// those count.
pub(crate) fn is_about_expiry(entry: &Entry) -> bool {
    matches!(&entry.subject, Subject::Decision(id) if id == expiry::DECISION)
        || Verdicts::of(entry).is_some()
        || Expired::separates_models(entry)
}

impl Expired {
    /// Returns whether an entry is a setting after which a case with several models is counted under
    /// none. Before it, the count of any model may hide a case of another.
    pub fn separates_models(entry: &Entry) -> bool {
        Settings::of([entry]).version(Section::Safeguards).is_some()
    }

    /// Returns the time from which declarations can bear on a scope: the start of a period's first
    /// month. No event is later than its record, so an earlier one counts only earlier months.
    pub fn declared_since(scope: &Scope) -> Micros {
        if !scope.is_period() {
            return Micros::MAX;
        }
        let start = scope.period().map(|period| *period.start());
        let first_month = month(start.unwrap_or_default());
        Micros::parse(&format!("{first_month}-01T00:00:00.000000Z")).unwrap_or_default()
    }

    /// Sums up a tenant's declarations and removals, which ascend. It needs the newest removal, and
    /// all from [`Expired::declared_since`] on. Returns `None` if nothing has expired.
    pub fn of<'e>(scope: &Scope, entries: impl IntoIterator<Item = &'e Entry>) -> Option<Self> {
        Self::under(Layout::default(), scope, entries)
    }

    pub(crate) fn under<'e>(
        layout: Layout,
        scope: &Scope,
        entries: impl IntoIterator<Item = &'e Entry>,
    ) -> Option<Self> {
        let period = scope.period()?;
        let mut expired = Self {
            is_period: scope.is_period(),
            ..Self::default()
        };

        let mut declared = BTreeMap::new();
        let mut separated_since = None;
        let mut verdicts = Vec::new();
        for entry in entries {
            match ExpiryRecord::of(entry) {
                Some(ExpiryRecord::Declaration(declaration)) if expired.is_period => {
                    let found = Verdicts::find(verdicts.iter().copied(), &declaration, entry.seq);
                    let is_outdated = found.is_none() && layout >= Layout::V7;
                    let mut counts = found.map_or(declaration.counts, |found| found.counts);
                    if separated_since.is_some() && separated_since < declaration.lists.first() {
                        counts.retain(|count| !is_of_other_model(count, scope));
                    }
                    declared.insert(entry.seq, (counts, is_outdated));
                }
                Some(ExpiryRecord::Removal(removal)) => {
                    expired.totals = removal.totals;
                    let (counts, is_outdated) =
                        declared.remove(&removal.declaration).unwrap_or_default();
                    let known = expired.cases;
                    for count in counts {
                        expired.add(&count, scope, &period);
                    }
                    if is_outdated {
                        expired.outdated += expired.cases - known;
                    }
                }
                None if layout >= Layout::V7 && Verdicts::of(entry).is_some() => {
                    verdicts.push(entry);
                }
                None if layout >= Layout::V4 && Self::separates_models(entry) => {
                    separated_since.get_or_insert(entry.seq);
                }
                _ => {}
            }
        }

        // A removal's totals are by the judge of its declarations, which may have missed some.
        let mut found = expired.violations + expired.possible_violations;
        if !expired.is_period {
            let verdicts = verdicts.into_iter().filter_map(Verdicts::of);
            found = verdicts.map(|verdicts| verdicts.violations()).sum();
        }
        if layout >= Layout::V7 {
            expired.totals.violations = found.max(expired.totals.violations);
        }

        // A case that is shown has not expired, but the person may have had others.
        if scope.case.is_none() && scope.person.is_some() {
            expired.possible_violations = expired.totals.violations;
        }
        (expired.totals.entries > 0).then_some(expired)
    }

    fn add(&mut self, count: &Count, scope: &Scope, period: &RangeInclusive<Micros>) {
        let start = *period.start();
        let end = *period.end();
        if count.verdict == CACHED || count.verdict == REQUESTS || count.month < month(start) {
            return;
        }

        let is_violation = count.verdict == VIOLATION;
        let violations = if is_violation { count.subjects } else { 0 };
        let has_model = scope.model.iter().all(|model| *model == count.model);
        if count.month > month(end) || !has_model {
            self.possible_violations += violations;
            let gaps = [Rating::AsStated, Rating::NotEvidenced];
            if gaps.iter().any(|rating| count.verdict == rating.name()) {
                self.possible_gaps += count.subjects;
            }
            return;
        }
        self.cases += count.subjects;
        self.violations += violations;

        let is_whole_month = (start.0 == 0 || month(Micros(start.0 - 1)) < count.month)
            && (end >= Micros::MAX || count.month < month(Micros(end.0 + 1)));
        let is_exact = is_whole_month && scope.version.is_none() && scope.category.is_none();
        self.is_violated |= is_violation && is_exact;
    }

    /// Returns the best answer that the report can have, if expiry limits it. The counts are the
    /// operator's word unless a checker saw the cases, so they never support a "yes".
    pub fn rating(&self) -> Option<Rating> {
        if self.is_violated {
            return Some(Rating::No);
        }
        let is_in_doubt = self.cases > 0 || self.possible_violations > 0 || self.possible_gaps > 0;
        is_in_doubt.then_some(Rating::NotEvidenced)
    }

    /// Says what has expired, without a full stop.
    pub fn describe(&self) -> String {
        let Totals { cases, entries, .. } = self.totals;
        if !self.is_period {
            return format!(
                "Cases of this account that have expired, and whose IDs and persons are no longer \
                 known: {cases}; entries that have expired: {entries}"
            );
        }

        let mut parts = vec![format!(
            "Cases of this scope's months that have expired: {}; violations among them: {}",
            self.cases, self.violations
        )];
        for (what, count) in [
            ("violations", self.possible_violations),
            ("cases without full evidence", self.possible_gaps),
        ] {
            if count > 0 {
                parts.push(format!(
                    "other expired {what} that may belong here: {count}"
                ));
            }
        }
        if self.outdated > 0 {
            parts.push(format!(
                "cases that an earlier release has counted, whose rules missed some violations: {}",
                self.outdated
            ));
        }
        parts.join("; ")
    }

    /// Returns the form that a verdict in JSON has.
    pub fn to_json(&self) -> Value {
        json!({
            "cases": self.is_period.then_some(self.cases),
            "violations": self.is_period.then_some(self.violations),
            "possible_violations": self.possible_violations,
            "possible_gaps": self.is_period.then_some(self.possible_gaps),
            "tenant": expired_json(self.totals),
        })
    }
}

/// A case may belong to the scope if it is counted under another spelling, or under no model, as
/// one with several models is.
fn is_of_other_model(count: &Count, scope: &Scope) -> bool {
    let is_other = |model: &String| model_key(model) != model_key(&count.model);
    !count.model.is_empty() && scope.model.as_ref().is_some_and(is_other)
}

/// Returns everything that has expired of a tenant, as the JSON output of commands has it.
pub fn expired_json(totals: Totals) -> Value {
    json!({
        "cases": totals.cases,
        "violations": totals.violations,
        "results": totals.results,
        "entries": totals.entries,
    })
}

/// Returns `YYYY-MM`, which sorts like the time.
fn month(time: Micros) -> String {
    time.to_string().chars().take("YYYY-MM".len()).collect()
}
