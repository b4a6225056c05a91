//! Counts each segment's entries by what the lists filter on, so that a page reads only the segments
//! that have its rows.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_records::record::schema::{ServedFrom, Status};
use serde::{Deserialize, Serialize};

use crate::replica::Snapshot;
use crate::replica::outline::Span;
use crate::replica::segment::Segment;

const COLUMNS: [&str; 8] = [
    "decision",
    "environment",
    "kind",
    "model",
    "occurred",
    "served_from",
    "status",
    "time",
];

/// What the entries of a group have in common.
#[derive(Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct Traits<T = String> {
    pub(crate) kind: Option<T>,
    pub(crate) model: Option<T>,
    pub(crate) environment: Option<T>,
    /// Whether they belong to a case, and are not retracted.
    pub(crate) is_in_case: bool,
    pub(crate) has_failed: bool,
    pub(crate) is_cached: bool,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Group {
    pub(crate) traits: Traits,
    count: usize,
    occurred: Span,
}

/// Where a page of a list is, which has the newest entries first.
pub(crate) struct PageLocation {
    pub(crate) seqs: Vec<Range<u64>>,
    /// The number of rows in newer segments, and in all.
    pub(crate) skipped: usize,
    pub(crate) total: usize,
}

/// Returns the stored groups of the tenant's entries in a segment.
pub(crate) fn groups(part: &Segment) -> anyhow::Result<Vec<Group>> {
    part.derive("inventory", &(), || compute(part, None))
}

fn compute(part: &Segment, period: Option<Span>) -> anyhow::Result<Vec<Group>> {
    let rows = part.read_with_retracted(&COLUMNS)?;
    let ids = rows.texts("decision");
    let kinds = rows.texts("kind");
    let models = rows.texts("model");
    let environments = rows.texts("environment");
    let statuses = rows.texts("status");
    let origins = rows.texts("served_from");
    let occurred = rows.occurred();

    let mut groups = BTreeMap::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        let time = occurred(row).map(|time| Span::at(time.0));
        let Some(time) = time.filter(|time| period.is_none_or(|period| period.contains(*time)))
        else {
            continue;
        };

        let origin = origins.get(row).and_then(ServedFrom::parse);
        let traits = Traits {
            kind: kinds.get(row),
            model: models.get(row),
            environment: environments.get(row),
            is_in_case: ids.get(row).is_some() && !part.is_retracted(*seq),
            has_failed: statuses.get(row).is_some_and(|status| status != Status::Ok),
            is_cached: matches!(origin, Some(ServedFrom::Exact | ServedFrom::Semantic)),
        };
        let (count, span) = groups.entry(traits).or_insert((0, time));
        *count += 1;
        *span = span.union(time);
    }

    let groups = groups.into_iter().map(|(traits, (count, occurred))| Group {
        traits: traits.into_owned(),
        count,
        occurred,
    });
    Ok(groups.collect())
}

impl Traits<&str> {
    fn into_owned(self) -> Traits {
        Traits {
            kind: self.kind.map(str::to_owned),
            model: self.model.map(str::to_owned),
            environment: self.environment.map(str::to_owned),
            is_in_case: self.is_in_case,
            has_failed: self.has_failed,
            is_cached: self.is_cached,
        }
    }
}

/// Returns the groups that pass a test and may have an entry in a period.
fn matching(
    part: &Segment,
    period: Span,
    test: &dyn Fn(&Traits) -> bool,
) -> anyhow::Result<Vec<Group>> {
    if !part
        .outline
        .occurred
        .is_some_and(|span| span.overlaps(period))
    {
        return Ok(Vec::new());
    }

    let mut groups = groups(part)?;
    groups.retain(|group| group.occurred.overlaps(period) && test(&group.traits));
    Ok(groups)
}

/// Returns the segments that may have an entry which passes a test and occurred in a period.
pub(crate) fn locate_all(
    snapshot: &Snapshot,
    period: Span,
    test: &dyn Fn(&Traits) -> bool,
) -> anyhow::Result<Vec<Range<u64>>> {
    let mut seqs = Vec::new();
    for part in snapshot.parts() {
        if !matching(part, period, test)?.is_empty() {
            seqs.push(part.seqs.clone());
        }
    }
    Ok(seqs)
}

/// Locates some rows of the list of the entries that pass a test and occurred in a period. Only a
/// segment through which the period cuts is read.
pub(crate) fn locate_page(
    snapshot: &Snapshot,
    rows: Range<usize>,
    period: Span,
    test: &dyn Fn(&Traits) -> bool,
) -> anyhow::Result<PageLocation> {
    let mut page = PageLocation {
        seqs: Vec::new(),
        skipped: 0,
        total: 0,
    };
    for part in snapshot.parts().rev() {
        let mut groups = matching(part, period, test)?;
        if !groups.iter().all(|group| period.contains(group.occurred)) {
            groups = compute(part, Some(period))?;
            groups.retain(|group| test(&group.traits));
        }

        let first_row = page.total;
        page.total += groups.iter().map(|group| group.count).sum::<usize>();
        if page.total <= rows.start {
            page.skipped = page.total;
        } else if first_row < rows.end && !groups.is_empty() {
            page.seqs.push(part.seqs.clone());
        }
    }

    page.seqs.reverse();
    Ok(page)
}

/// Returns segments that have, of the entries that pass a test and occurred in a period, at least
/// the `wanted` that occurred last.
pub(crate) fn locate_newest(
    snapshot: &Snapshot,
    wanted: usize,
    period: Span,
    test: &dyn Fn(&Traits) -> bool,
) -> anyhow::Result<Vec<Range<u64>>> {
    // It starts at the latest time from which enough entries are known to have occurred.
    let mut recent = period;
    let mut counts = BTreeMap::<u64, usize>::new();
    let mut total = 0;

    let mut candidates = Vec::new();
    for part in snapshot.parts().rev() {
        let groups = matching(part, recent, test)?;
        for group in groups
            .iter()
            .filter(|group| recent.contains(group.occurred))
        {
            *counts.entry(group.occurred.first).or_default() += group.count;
            total += group.count;
        }
        if let Some(last) = groups.iter().map(|group| group.occurred.last).max() {
            candidates.push((last, part.seqs.clone()));
        }

        while let Some(earliest) = counts.first_entry()
            && total >= wanted
        {
            recent.first = *earliest.key();
            if total - earliest.get() < wanted {
                break;
            }
            total -= earliest.remove();
        }
    }

    candidates.retain(|(last, _)| *last >= recent.first);
    Ok(candidates.into_iter().rev().map(|(_, seqs)| seqs).collect())
}
