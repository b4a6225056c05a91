//! Finds the spans and calls beneath a case's spans that were recorded in other cases.
//!
//! A span ends after its children, and may be exported long after them. So the model calls of an
//! agent are often in the case of their trace by the time the agent's span names `claim-8`.
//!
//! ```text
//! batch            unnamed, and beneath no named span
//!   agent          names claim-8
//!     model call   unnamed, and beneath claim-8
//!   agent          names claim-9
//!     model call   unnamed, and beneath claim-9
//! ```
//!
//! A record is *unnamed* if its sender named no case, so that it is in the case of its trace or
//! session. It is *beneath* the case of its nearest named ancestor. Here the trace's case has the
//! batch and both calls. It is *shared*: only the first call belongs to `claim-8`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use candor_ledger::canonical::Value;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::name_problem;
use candor_records::record::action::{Link, Observer};
use candor_records::record::schema::field;
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_trace;
use crate::scope::policy;

/// The most ancestors of a span that are examined. Parents may form a cycle.
const ANCESTORS_MAX: usize = 64;

/// A span's duration is cut to milliseconds.
const ROUNDING_MICROS: u64 = 1_000;

/// The records of one other case that are beneath the spans of the requested case.
pub(crate) struct Beneath {
    pub(crate) entries: Vec<Entry>,
    /// Whether that case also has records that are, or may be, beneath a third case's span.
    is_shared: bool,
}

/// The named case that a record is beneath: the requested one, another one, or none.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Own,
    Other,
    Nobody,
}

/// The records of one trace.
struct Trace<'e> {
    by_span: BTreeMap<&'e str, Record<'e>>,
    /// The time in which each span of a named case was in progress.
    named: Vec<(RangeInclusive<u64>, Owner)>,
    own: &'e BTreeSet<&'e Subject>,
    client: &'e Client,
}

impl Beneath {
    pub(crate) fn link(&self) -> policy::Link {
        if self.is_shared {
            policy::Link::SharedSpan
        } else {
            policy::Link::Span
        }
    }

    pub(crate) fn part(&self) -> Option<BTreeSet<Seq>> {
        let seqs = self.entries.iter().map(|entry| entry.seq);
        self.is_shared.then(|| seqs.collect())
    }
}

pub(crate) fn is_span(record: Record<'_>) -> bool {
    Observer::from_fields(&record.body.record) == Some(Observer::Telemetry)
        && record.has(field::SPAN_ID)
}

pub(crate) async fn beneath(client: &Client, own: &[Record<'_>]) -> Result<Vec<Beneath>, Error> {
    let mut spans = own.to_vec();
    spans.retain(|record| is_span(*record) && !is_unnamed(*record, client));
    let cases = spans.iter().map(|span| &span.entry.subject).collect();
    let traces: BTreeSet<_> = spans
        .iter()
        .filter_map(|span| span.get(field::TRACE_ID))
        .filter(|trace| name_problem(trace).is_none())
        .collect();
    let searches: Vec<_> = traces
        .into_iter()
        .map(str::to_owned)
        .map(by_trace)
        .collect();

    let mut found = BTreeMap::<_, Beneath>::new();
    for entries in client.find_each(&searches).await? {
        let oldest_first = entries.iter().rev();
        let mut records: Vec<_> = oldest_first
            .filter_map(|item| Record::of(&item.entry))
            .collect();
        records.retain(|record| Link::from_fields(&record.body.record).is_none());
        let trace = Trace::new(&records, &cases, client);

        for record in records.iter().filter(|record| is_unnamed(**record, client)) {
            let case = found
                .entry(record.entry.subject.clone())
                .or_insert(Beneath {
                    entries: Vec::new(),
                    is_shared: false,
                });
            match trace.owner(*record) {
                Owner::Own => case.entries.push(record.entry.clone()),
                Owner::Other => case.is_shared = true,
                // A record beneath no named span, such as the batch's own span, is never taken.
                // That holds even if `claim-8` is the only item so far: `claim-9` may arrive later.
                Owner::Nobody => case.is_shared |= trace.has_stranger(*record),
            }
        }
    }

    found.retain(|subject, case| !case.entries.is_empty() && !cases.contains(subject));
    Ok(found.into_values().collect())
}

impl<'e> Trace<'e> {
    fn new(records: &[Record<'e>], own: &'e BTreeSet<&'e Subject>, client: &'e Client) -> Self {
        let with_id = |record: &Record<'e>| Some((record.get(field::SPAN_ID)?, *record));
        let mut trace = Self {
            by_span: records.iter().filter_map(with_id).collect(),
            named: Vec::new(),
            own,
            client,
        };

        for span in records.iter().filter(|record| is_span(**record)) {
            if let Some(owner) = trace.named_case(*span) {
                let start = span.occurred().0;
                let millis = span.get(field::LATENCY_MS.raw());
                let millis = millis.and_then(Value::as_u64).unwrap_or(0);
                let end = start.saturating_add(millis.saturating_mul(1_000));
                trace
                    .named
                    .push((start..=end.saturating_add(ROUNDING_MICROS), owner));
            }
        }
        trace
    }

    fn named_case(&self, record: Record<'_>) -> Option<Owner> {
        if self.own.contains(&record.entry.subject) {
            return Some(Owner::Own);
        }
        (!is_unnamed(record, self.client)).then_some(Owner::Other)
    }

    fn owner(&self, record: Record<'e>) -> Owner {
        let mut span = record;
        for _ in 0..ANCESTORS_MAX {
            let Some(parent) = span.get(field::PARENT_SPAN_ID) else {
                return Owner::Nobody;
            };
            let Some(parent) = self.by_span.get(parent) else {
                return self.owner_by_time(span);
            };
            if let Some(owner) = self.named_case(*parent) {
                return owner;
            }
            span = *parent;
        }
        Owner::Nobody
    }

    /// Returns the owner of a span whose parent was never recorded, such as the span of an HTTP
    /// client. It is the case whose span was in progress when this one began.
    fn owner_by_time(&self, span: Record<'_>) -> Owner {
        let start = span.occurred().0;
        let is_during = |owner| {
            let mut named = self.named.iter();
            named.any(|(period, named)| *named == owner && period.contains(&start))
        };
        if is_during(Owner::Other) {
            Owner::Other
        } else if is_during(Owner::Own) {
            Owner::Own
        } else {
            Owner::Nobody
        }
    }

    /// Whether a record beneath no named span may be somebody else's. It may if the trace has
    /// another named case, or if it has contents and is no ancestor of the requested case's spans.
    fn has_stranger(&self, record: Record<'e>) -> bool {
        let parent =
            |span: &Record<'e>| self.by_span.get(span.get(field::PARENT_SPAN_ID)?).copied();
        let is_beneath_record = |span: &Record<'e>| {
            let mut ancestors = std::iter::successors(Some(*span), parent).take(ANCESTORS_MAX);
            ancestors.any(|ancestor| ancestor.entry.seq == record.entry.seq)
        };
        let has_other_case = self.named.iter().any(|(_, owner)| *owner == Owner::Other);
        let spans = self.by_span.values();
        let mut own = spans.filter(|span| self.own.contains(&span.entry.subject));
        has_other_case || (!record.body.content.is_empty() && !own.any(is_beneath_record))
    }
}

/// Whether nobody has named a record's case, so that a gateway chose that of its trace or session.
fn is_unnamed(record: Record<'_>, client: &Client) -> bool {
    let Subject::Decision(case) = &record.entry.subject else {
        return false;
    };
    if Observer::from_fields(&record.body.record).is_none() {
        return false;
    }

    let is_in_session = match (record.get(field::CONVERSATION), record.get(field::CALL_ID)) {
        (Some(session), Some(key)) => {
            session == key || client.session_keys(session).iter().any(|own| own == key)
        }
        _ => false,
    };
    is_in_session || record.get(field::TRACE_ID) == Some(case)
}
