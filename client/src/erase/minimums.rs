//! Finds the minimum periods that an erasure would break, so that its preview can name them.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use candor_records::judge::settings::{Retention, RetentionRule};
use candor_records::record::names;
use candor_records::record::schema::field;
use candor_records::record::view::{Record, seconds};

use crate::client::Client;
use crate::error::Error;
use crate::scope::records_of;

const DAY_MILLIS: u64 = 86_400_000;

impl Client {
    /// Returns a sentence for each minimum period of `retention` that still covers contents of these
    /// subjects. A minimum counts from the recording.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn unexpired_minimums(
        &self,
        retention: &Retention,
        erasable: &[(Subject, String)],
    ) -> Result<Vec<String>, Error> {
        let minimums: Vec<_> = retention
            .rules
            .iter()
            .filter(|rule| !rule.at_most)
            .collect();
        if minimums.is_empty() {
            return Ok(Vec::new());
        }

        let subjects = erasable.iter().map(|(subject, _)| subject);
        let subjects = subjects.filter(|subject| !matches!(subject, Subject::Fingerprint(_)));
        let mut ends = BTreeMap::<usize, Micros>::new();
        for subject in subjects.collect::<BTreeSet<_>>() {
            let trail = self.trail_or_empty(subject).await?;
            let records = records_of(&trail);
            let with_contents = records
                .iter()
                .filter(|record| !record.body.content.is_empty());
            let Some(newest) = with_contents.map(|record| record.entry.time).max() else {
                continue;
            };

            let now = trail
                .checkpoint
                .as_ref()
                .map(|checkpoint| checkpoint.sealed());
            for (position, rule) in minimums.iter().enumerate() {
                let end = newest.plus_millis(u64::from(rule.days) * DAY_MILLIS);
                if Some(end) > now && records.iter().any(|record| matches(rule, *record)) {
                    let latest = ends.entry(position).or_insert(end);
                    *latest = end.max(*latest);
                }
            }
        }

        let rules = minimums.iter().enumerate();
        let broken =
            rules.filter_map(|(position, rule)| Some(describe(rule, *ends.get(&position)?)));
        Ok(broken.collect())
    }
}

/// A rule in SQL matches everything here, because only a console can evaluate it.
fn matches(rule: &RetentionRule, record: Record<'_>) -> bool {
    let model = match &record.entry.subject {
        Subject::Model(_) if !rule.reaches_models() => return false,
        Subject::Model(model) => Some(model.name.as_str()),
        _ => record.get(field::MODEL),
    };
    let is = |wanted: Option<&str>, stated| wanted.is_none() || wanted == stated;
    is(rule.kind.as_deref(), Some(record.body.kind.as_str()))
        && is(rule.model.as_deref().map(names::name).as_deref(), model)
        && is(rule.category.as_deref(), record.get(field::CATEGORY))
}

fn describe(rule: &RetentionRule, end: Micros) -> String {
    let condition = match rule.legacy_sql {
        Some(_) => ", if its condition matches",
        None => "",
    };
    format!(
        "It would break the minimum period of the rule `{}`, which runs until {}{condition}, and so \
         open a finding.",
        escaped(&rule.name),
        seconds(end)
    )
}
