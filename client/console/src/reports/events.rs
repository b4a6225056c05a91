//! Counts the events of a period that are outside a report's cases.

use std::collections::BTreeSet;

use anyhow::Context as _;
use candor_client::{Client, RangeItem};
use candor_ledger::entry::Entry;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::judge::findings::violations;
use candor_records::judge::mandate::{Judgement, Question};
use candor_report::strays::{EventCounter, EventCounts, StrayGroup};
use candor_report::{CacheUses, Scope};
use tokio::task::block_in_place;

use crate::counts::pluralize;
use crate::findings::strays;
use crate::governance::Judge;
use crate::replica::Snapshot;

/// The causes that a message names.
const CAUSES_MAX: usize = 3;

/// The inputs of the counts.
pub(super) struct PeriodEvents<'a> {
    pub(super) client: &'a Client,
    pub(super) snapshot: &'a Snapshot,
    pub(super) judge: &'a Judge,
    pub(super) scope: &'a Scope,
    /// Whether a case file has every event of the scope, also those of cases that are not named.
    pub(super) has_case_file: bool,
    /// The calls in scope that are no events, because they have no record.
    pub(super) cache_uses: Vec<CacheUses>,
}

impl PeriodEvents<'_> {
    /// Counts the events up to the entry `last` that are in none of these cases.
    pub(super) async fn count(&self, cases: &[String], last: Seq) -> anyhow::Result<EventCounts> {
        let snapshot = self.snapshot;
        let period = self.scope.period().context("the period is invalid")?;
        let counter = EventCounter::new(self.scope, cases);
        let mut counter = counter.context("the period is invalid")?;

        let mut add = |entry: &Entry| {
            let is_in_file = self.has_case_file && self.scope.selects(entry, &period);
            if entry.seq <= last && !is_in_file {
                counter.add(entry);
            }
        };
        let mut steps = block_in_place(|| {
            for part in snapshot.parts() {
                strays::each_possible_event(part, &period, &mut add)?;
            }
            strays::steps(snapshot)
        })?;
        newer_entries(self.client, snapshot, last)
            .await?
            .iter()
            .for_each(add);

        steps.retain(|step| step.seq <= last);
        if !steps.is_empty() || self.scope.category.is_some() {
            for labels in block_in_place(|| strays::sum_labels(snapshot))?.keys() {
                counter.add_known(labels);
            }
        }

        let (mut counts, suspects) = counter.finish(&steps, &self.judge.models.approvals);
        counts.breaches = self.count_breaches(suspects).await?;

        // Nothing occurs after it was recorded, so pruned entries matter only to an earlier period.
        let oldest = snapshot.parts().find_map(|part| part.outline.recorded);
        counts.is_partial =
            snapshot.first != Seq(0) && oldest.is_none_or(|span| period.start().0 <= span.first);
        Ok(counts)
    }

    /// Counts the cases that broke a mandate. A misspelt model always lacks its approval, so that
    /// alone says nothing more.
    async fn count_breaches(&self, cases: BTreeSet<String>) -> anyhow::Result<usize> {
        let mut breaches = 0;
        let count = |_: &str, _: &[&Entry], judgement: Judgement| {
            if violations(&judgement).any(|finding| finding.question != Question::Approved) {
                breaches += 1;
            }
        };
        let ids = cases.into_iter().collect();
        self.judge.judge_in_order(self.snapshot, ids, count).await?;
        Ok(breaches)
    }
}

/// Describes the strays whose finding is open, if there are any.
pub(super) fn describe_open(counts: &EventCounts) -> Option<String> {
    let open = counts
        .strays
        .iter()
        .filter(|group| group.resolution.is_none());
    let total: usize = open.clone().map(|group| group.count.total()).sum();
    let describe = |group: &StrayGroup| {
        let count = group.count.total();
        let names = escaped(&group.names);
        format!("{count} {} ({names})", group.reason.in_words())
    };

    let causes: Vec<_> = open.take(CAUSES_MAX).map(describe).collect();
    (total > 0).then(|| {
        let events = pluralize(total, "event");
        format!(
            "{events} may belong to this scope, such as {}",
            causes.join("; ")
        )
    })
}

/// Returns the tenant's entries by which the index is ahead of the replica.
pub(super) async fn newer_entries(
    client: &Client,
    snapshot: &Snapshot,
    last: Seq,
) -> anyhow::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let first = Seq(snapshot.tail.seqs.end);
    if first > last {
        return Ok(entries);
    }

    let mut reader = client.range(first, last, client.checkpoint(None).await?)?;
    while let Some(page) = reader.page().await? {
        for item in page {
            if let RangeItem::Entry(line) = item {
                entries.push(Entry::parse(&line)?);
            }
        }
    }
    entries.retain(|entry| entry.tenant == client.tenant());
    Ok(entries)
}
