//! The query that finds the rule for each record, and the end of its retention period.

use std::fmt::Write as _;

use super::Rule;

/// Selects each record with contents, its `rule`, and `until` when it is kept. Of the rules that
/// match its case, the longest minimum and the shortest maximum count, and the later of the two
/// applies. Without a match, both columns are null.
pub(super) fn sql(rules: &[Rule]) -> anyhow::Result<String> {
    let periods = rules.iter().map(|rule| Ok((rule.days()?, rule)));
    let mut periods = periods.collect::<anyhow::Result<Vec<_>>>()?;
    // In this order, a higher position means a later end.
    periods.sort_by_key(|((_, days), _)| *days);
    let (mut joins, mut names, mut ends) = (String::new(), String::new(), String::new());
    let (mut minimums, mut maximums) = (Vec::new(), Vec::new());
    for (position, ((name, days), rule)) in periods.into_iter().enumerate() {
        let mut matches = "TRUE".to_owned();
        if let Some(condition) = &rule.condition {
            let cases = format!("cases_{position}");
            matches = format!("{cases}.subject IS NOT NULL");
            write!(
                joins,
                " LEFT JOIN (SELECT DISTINCT subject FROM entries WHERE {condition}\n) AS {cases}
                  ON {cases}.subject = r.subject"
            )?;
        }
        let choice = format!("WHEN {matches} THEN {position}");
        if rule.at_most {
            maximums.push(choice);
        } else {
            minimums.insert(0, choice);
        }
        write!(names, " WHEN {position} THEN '{name}'")?;
        write!(
            ends,
            " WHEN {position} THEN LEAST(occurred, time) + INTERVAL '{days} days'"
        )?;
    }
    let first_matches: Vec<_> = [minimums, maximums]
        .iter()
        .filter(|choices| !choices.is_empty())
        .map(|choices| format!("CASE {} END", choices.join(" ")))
        .collect();
    Ok(format!(
        "SELECT *, CASE chosen{names} END AS rule, CASE chosen{ends} END AS until FROM (
           SELECT r.seq, r.subject, r.content, r.decision, r.kind, r.occurred, r.time,
             GREATEST({}) AS chosen
           FROM entries AS r{joins}
           WHERE r.op = 'record.add' AND r.content IS NOT NULL
         ) AS matched",
        first_matches.join(", ")
    ))
}
