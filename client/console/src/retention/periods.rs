//! The query that finds the rule for each record, and the end of its retention period.
//!
//! A minimum counts from when the ledger recorded a record, and a maximum from when its event
//! occurred, at the latest then. So no stated time shortens the one or lengthens the other.

use std::fmt::Write as _;

use candor_records::judge::settings::Retention;

use super::disputes::Dispute;
use super::strays::StrayPairs;
use super::{DAY_MICROS, Rule};
use crate::replica::outline::Outline;

/// Selects each record, its `rule`, and `until` when it is kept. Of the rules that
/// match its case, the longest minimum and the shortest maximum count, and the one that ends later
/// applies. Without a match, both columns are null. The `earlier` minimums only postpone the end,
/// and for the records of a model, so does every minimum that is not meant for models. So does a
/// [disputed](Dispute) maximum.
///
/// Both conditions are on `entries`: `records` selects the records, and `cases` must hold for all
/// entries of their cases. A stray matches the rules that its chat does.
pub(super) fn sql(
    rules: &[Rule],
    earlier: &[Rule],
    records: &str,
    cases: &str,
    strays: &StrayPairs,
) -> anyhow::Result<String> {
    let mut periods = Vec::new();
    for (position, rule) in rules.iter().chain(earlier).enumerate() {
        periods.push((rule.days()?, rule, position >= rules.len()));
    }
    periods.sort_by_key(|((_, days), ..)| *days);

    let rules = rules.iter().map(Rule::to_setting);
    let retention = Retention {
        rules: rules.collect::<anyhow::Result<_>>()?,
        ..Retention::default()
    };
    let pairs = Dispute::all_in(&retention);

    let mut disputed = Vec::new();
    let mut joins = String::new();
    let mut minimums = Vec::new();
    let mut maximums = Vec::new();
    let mut dropped = Vec::new();
    for (position, ((name, days), rule, is_earlier)) in periods.into_iter().enumerate() {
        let mut matches = "TRUE".to_owned();
        if let Some(condition) = &rule.condition {
            let matching = format!("cases_{position}");
            matches = format!("{matching}.subject IS NOT NULL");
            let followed = strays.followed_sql(condition);
            let followed = followed
                .map(|sql| format!("UNION {sql}"))
                .unwrap_or_default();
            write!(
                joins,
                " LEFT JOIN (
                    SELECT DISTINCT subject FROM (SELECT * FROM entries WHERE {cases}) AS entries
                    WHERE {condition}\n {followed}
                  ) AS {matching} ON {matching}.subject = r.subject"
            )?;

            if !rule.at_most
                && let Some(sql) = strays.listed_sql(condition)
            {
                let listed = format!("strays_{position}");
                write!(
                    joins,
                    " LEFT JOIN ({sql}) AS {listed} ON {listed}.subject = r.subject"
                )?;
                dropped.insert(0, (format!("{listed}.subject IS NOT NULL"), name, days));
            }
        }

        if !is_earlier && !rule.to_setting()?.reaches_models() {
            if !rule.at_most {
                dropped.insert(0, (format!("{matches} AND r.kind = 'model'"), name, days));
            }
            matches.push_str(" AND r.kind <> 'model'");
        }

        let setting = rule.to_setting()?;
        if pairs.iter().any(|dispute| *dispute.longer == setting) {
            disputed.insert(0, (matches.clone(), name, days));
        }

        // The first match counts: the shortest maximum, and the longest minimum.
        if is_earlier {
            dropped.insert(0, (matches, name, days));
        } else if rule.at_most {
            maximums.push((matches, name, days));
        } else {
            minimums.insert(0, (matches, name, days));
        }
    }

    Ok(format!(
        "SELECT *,
             CASE WHEN COALESCE(minimum, maximum) IS NOT NULL THEN GREATEST(minimum_end, maximum_end, dropped_end, disputed_end) END AS until,
           CASE WHEN minimum IS NULL OR maximum_end > minimum_end THEN maximum ELSE minimum END AS rule
         FROM (
           SELECT r.seq, r.subject, r.content, r.decision, r.kind, r.occurred, r.time, {}, {}, {}, {}
           FROM (SELECT * FROM entries WHERE {records}) AS r{joins}
           WHERE r.op = 'record.add' AND r.kind <> 'candor.tenant'
         ) AS matched",
        first_match("minimum", "r.time", &minimums),
        first_match("maximum", "LEAST(r.occurred, r.time)", &maximums),
        first_match("dropped", "r.time", &dropped),
        first_match("disputed", "LEAST(r.occurred, r.time)", &disputed),
    ))
}

/// Narrows a condition on `entries` to the records that have, or had, contents.
pub(super) fn with_contents(records: &str) -> String {
    format!("({records}) AND content IS NOT NULL")
}

/// Returns whether the period of any rule can have ended by `time` for a record of a segment.
pub(super) fn may_be_due(rules: &[Rule], outline: &Outline, time: u64) -> anyhow::Result<bool> {
    for rule in rules {
        let (_, days) = rule.days()?;
        let starts = if rule.at_most {
            outline.occurred
        } else {
            outline.recorded
        };
        let period = u64::from(days).saturating_mul(DAY_MICROS);
        if starts.is_some_and(|span| span.first.saturating_add(period) <= time) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Selects the name of the first rule that matches as `column`, and the end of its period.
fn first_match(column: &str, start: &str, rules: &[(String, &str, u32)]) -> String {
    // The first branch gives the columns their types if there is no rule.
    let mut names = vec!["WHEN FALSE THEN ''".to_owned()];
    let mut ends = vec![format!("WHEN FALSE THEN {start}")];
    for (matches, name, days) in rules {
        names.push(format!("WHEN {matches} THEN '{name}'"));
        ends.push(format!(
            "WHEN {matches} THEN {start} + INTERVAL '{days} days'"
        ));
    }

    let names = names.join(" ");
    let ends = ends.join(" ");
    format!("CASE {names} END AS {column}, CASE {ends} END AS {column}_end")
}
