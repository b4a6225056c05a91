//! Finds decisions that were made inside a person's, by their trace and their times.
//!
//! Python links such a decision to the person by a record. Earlier releases did not, but they gave
//! it the trace of the enclosing decision, and measured both on one clock. A trace alone is no link,
//! because a batch can have one for many persons.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use candor_ledger::entry::{Entry, Subject, tenant};
use candor_ledger::internal::name_problem;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::NextPage;
use crate::request::record::Search;
use crate::response::recorded::Recorded;

/// How sure it is that a decision was made inside one about the person.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Nesting {
    /// Another decision of the trace was in progress too, and may have been the caller.
    Possible,
    Certain,
}

/// Whom a decision names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Named {
    Person,
    Another,
    Nobody,
}

/// A decision, and the microseconds in which it was in progress.
struct Span {
    subject: Subject,
    named: Named,
    start: u128,
    end: u128,
}

/// The starts of some spans in ascending order, each with the latest end so far.
struct SpanIndex(Vec<(u128, u128)>);

/// Returns the cases inside the decisions among a person's entries.
pub(crate) async fn find(
    client: &Client,
    entries: &[Recorded],
    pseudonyms: &[String],
) -> Result<Vec<(Subject, Nesting)>, Error> {
    let traces: BTreeSet<_> = entries
        .iter()
        .filter_map(|item| Record::of(&item.entry))
        .filter(|record| measured_duration(*record).is_some())
        .filter_map(|record| record.get(field::TRACE_ID))
        .filter(|trace| name_problem(trace).is_none())
        .collect();

    let mut cases = BTreeMap::new();
    for trace in traces {
        let spans = read_trace(client, trace, pseudonyms).await?;
        for (span, nesting) in classify(&spans) {
            let known = cases.entry(span.subject.clone()).or_insert(nesting);
            *known = nesting.max(*known);
        }
    }
    Ok(cases.into_iter().collect())
}

async fn read_trace(
    client: &Client,
    trace: &str,
    pseudonyms: &[String],
) -> Result<Vec<Span>, Error> {
    let search = Search {
        trace_id: Some(trace.to_owned()),
        ..Search::default()
    };

    let mut spans = Vec::new();
    let mut next = Some(NextPage::new([search]));
    while let Some(cursor) = next {
        let page = client.find_more(&cursor).await?;
        for item in &page.entries {
            spans.extend(Span::from_entry(&item.entry, pseudonyms));
        }
        next = page.next;
    }
    Ok(spans)
}

/// Returns the spans of one trace that lie inside a span of the person.
fn classify(spans: &[Span]) -> Vec<(&Span, Nesting)> {
    let naming = |named| spans.iter().filter(move |span| span.named == named);
    let own = SpanIndex::new(naming(Named::Person));
    let others = SpanIndex::new(naming(Named::Another));
    let unnamed_outside = SpanIndex::new(naming(Named::Nobody).filter(|span| !own.encloses(span)));

    let inside = spans
        .iter()
        .filter(|span| span.named != Named::Person && own.encloses(span));
    let classified = inside.map(|span| {
        if others.encloses(span) || unnamed_outside.encloses(span) {
            (span, Nesting::Possible)
        } else {
            (span, Nesting::Certain)
        }
    });
    classified.collect()
}

/// Returns how long a decision took, if its writer watched it run. Only then does it have a status,
/// and only then is `occurred` its start.
fn measured_duration(record: Record<'_>) -> Option<Duration> {
    if !record.is_a(RecordKind::Decision) || !record.has(field::STATUS) {
        return None;
    }
    Duration::try_from_secs_f64(record.get(field::LATENCY_MS)? / 1e3).ok()
}

impl Span {
    fn from_entry(entry: &Entry, pseudonyms: &[String]) -> Option<Self> {
        let record = Record::of(entry).filter(|record| record.is_a(RecordKind::Decision))?;
        let persons: Vec<_> = tenant::persons_of(&record.body.record).collect();
        let named = if persons.is_empty() {
            Named::Nobody
        } else if pseudonyms
            .iter()
            .any(|name| persons.contains(&name.as_str()))
        {
            Named::Person
        } else {
            Named::Another
        };

        let start = u128::from(record.get(field::OCCURRED)?.0);
        Some(Self {
            subject: entry.subject.clone(),
            named,
            start,
            end: start + measured_duration(record).unwrap_or_default().as_micros(),
        })
    }
}

impl SpanIndex {
    fn new<'s>(spans: impl Iterator<Item = &'s Span>) -> Self {
        let mut bounds: Vec<_> = spans.map(|span| (span.start, span.end)).collect();
        bounds.sort_unstable();

        let mut latest = 0;
        for (_, end) in &mut bounds {
            latest = latest.max(*end);
            *end = latest;
        }
        Self(bounds)
    }

    /// An equal start does not count, because times in whole seconds are equal by chance.
    fn encloses(&self, span: &Span) -> bool {
        let count = self.0.partition_point(|(start, _)| *start < span.start);
        let (earlier, _) = self.0.split_at(count);
        earlier.last().is_some_and(|(_, end)| *end >= span.end)
    }
}
