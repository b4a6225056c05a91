//! The console's own sentences for a report's first two pages.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::findings::Step;
use candor_records::judge::timeline::seconds;
use candor_records::record::names;
use candor_records::record::view::Record;
use candor_report::{Remark, Scope, Topic};
use tokio::task::block_in_place;

use super::Sources;
use crate::chat_strays::{Strays, orphans};
use crate::findings::{
    Facts, early_erasures, failed_gaps, failures_within, orphan_facts, stray_findings,
    stray_incidents, with_closing_steps,
};
use crate::governance::Judge;
use crate::retention::early;
use crate::retention::minimums::Minimums;
use crate::sql::Tables;

/// Names a period's findings that its cases do not show themselves, closed ones too.
pub(super) async fn findings(
    sources: &Sources<'_>,
    scope: &Scope,
    tables: &Tables,
    judge: &Judge,
) -> anyhow::Result<Vec<Remark>> {
    let mut findings = gaps(tables).await?;
    findings.extend(erasures(sources, tables).await?);
    if let Some(period) = scope.period() {
        findings.extend(failures_within(&period, sources.snapshot, sources.folder)?);
        findings.extend(orphans_within(sources, &period).await?);
    }

    let findings = with_closing_steps(findings, sources.snapshot, &judge.models.approvals)?;
    let remarks = findings
        .iter()
        .map(|(facts, closing)| on_finding(facts, closing.as_ref()));
    Ok(remarks.collect())
}

/// Returns the findings on a period's reviews that belong to no case. Nothing says whose they are,
/// so they concern the report on any model.
async fn orphans_within(
    sources: &Sources<'_>,
    period: &RangeInclusive<Micros>,
) -> anyhow::Result<Vec<Facts>> {
    let strays = Strays::load(sources.snapshot, sources.client).await?;
    let mut orphans = block_in_place(|| orphans::read(sources.snapshot, strays.orphan_ids()))?;
    orphans.retain(|orphan| {
        let mut reviews = orphan.reviews.iter().filter_map(Record::of);
        reviews.any(|review| period.contains(&review.occurred()))
    });
    Ok(orphans.iter().filter_map(orphan_facts).collect())
}

/// Names the strays that would change the verdict of one of the report's cases, and warns of those
/// that nobody has dismissed.
pub(super) async fn strays(
    sources: &Sources<'_>,
    tables: &Tables,
    judge: &Judge,
    warnings: &mut Vec<String>,
) -> anyhow::Result<Vec<Remark>> {
    let snapshot = sources.snapshot;
    let strays = Strays::load(snapshot, sources.client).await?;
    let with_strays = strays.by_chat();
    if with_strays.is_empty() {
        return Ok(Vec::new());
    }

    let mut chats = BTreeSet::new();
    let add = |[id]: [Option<&str>; 1]| {
        chats.extend(
            id.filter(|id| with_strays.contains_key(id))
                .map(str::to_owned),
        );
        Ok(())
    };
    tables
        .each_row("SELECT DISTINCT decision FROM entries", Vec::new(), add)
        .await?;
    let found = block_in_place(|| stray_findings(&strays, snapshot, judge, &chats))?;

    let mut remarks = Vec::new();
    for (chat, incident) in block_in_place(|| stray_incidents(&strays, snapshot, judge, &chats))? {
        let text = format!("{incident} The chat is case {}.", names::display(&chat));
        remarks.push(Remark::new(Topic::Omission, String::new(), text, None));
    }
    for (mut facts, closing) in with_closing_steps(found, snapshot, &judge.models.approvals)? {
        let case = names::display(facts.case.as_deref().unwrap_or_default()).into_owned();
        facts.summary = format!("{} The chat is case {case}.", facts.summary);
        if closing.is_none() {
            warnings.push(format!(
                "{} File or dismiss it on that case's page in the console",
                facts.summary
            ));
        }
        remarks.push(on_finding(&facts, closing.as_ref()));
    }
    Ok(remarks)
}

/// Says that the report lacks the answers of these calls.
pub(super) fn lacking_answers(calls: &[Seq]) -> Option<Remark> {
    let first = calls.first()?;
    let which = match calls.len() {
        1 => format!("the answer of the call in entry {first}"),
        count => format!("the answers of {count} calls, the first of them in entry {first}"),
    };
    let text = format!(
        "The report lacks {which}. Such a call kept no copy of its answer, which only the cache may have."
    );
    Some(Remark::new(Topic::Omission, String::new(), text, None))
}

/// Returns the findings on missing records, of the sources that recorded a period's cases.
async fn gaps(tables: &Tables) -> anyhow::Result<Vec<Facts>> {
    let mut failed = failed_gaps(&tables.snapshot)?;
    let mut findings = Vec::new();
    if failed.is_empty() {
        return Ok(findings);
    }

    let add = |[source]: [Option<&str>; 1]| {
        findings.extend(source.and_then(|source| failed.remove(source)));
        Ok(())
    };
    let sql = "SELECT DISTINCT source FROM entries ORDER BY 1";
    tables.each_row(sql, Vec::new(), add).await?;
    Ok(findings)
}

/// Returns the findings on erasures within a minimum period that concern a period's cases.
async fn erasures(sources: &Sources<'_>, tables: &Tables) -> anyhow::Result<Vec<Facts>> {
    let snapshot = sources.snapshot;
    let minimums = Minimums::at(sources.client, snapshot, sources.folder).await?;

    let mut findings = Vec::new();
    for (rule, erasures) in &early::find(&minimums, snapshot, sources.engine).await? {
        if early::count_in(tables, &minimums, rule).await? > 0 {
            findings.push(early_erasures(rule, erasures));
        }
    }
    Ok(findings)
}

fn on_finding(facts: &Facts, closing: Option<&Step>) -> Remark {
    let (topic, state) = match closing {
        Some(step) => (
            Topic::ClosedFinding,
            format!("On {}, {step}.", seconds(step.time)),
        ),
        None => (
            Topic::Omission,
            format!("The finding {} is still open.", facts.id),
        ),
    };
    Remark::new(
        topic,
        String::new(),
        format!("{} {state}", facts.summary),
        None,
    )
}

/// Names each time that the ledger was restored or recovered, and what that may have lost.
/// A period that began afterwards has lost nothing, unless this ledger is a copy for practice.
pub(super) fn recoveries(sources: &Sources<'_>, scope: &Scope) -> Vec<Remark> {
    let start = scope
        .period()
        .map(|period| *period.start())
        .unwrap_or_default();
    let recoveries = sources.snapshot.recoveries.iter();
    recoveries
        .filter(|recovery| recovery.is_drill || start <= recovery.time)
        .map(|recovery| format!("Note that {recovery}."))
        .map(|text| Remark::new(Topic::Omission, String::new(), text, None))
        .collect()
}
