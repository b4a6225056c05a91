//! Finds the copies of a case's calls that were recorded outside it.
//!
//! A gateway puts a span or an MCP call into the case of its original if it can. One that came too
//! early, or that fits several calls, stays in the case of its trace.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::name_problem;
use candor_ledger::rules::id_name;
use candor_records::record::action::{ActionId, Link, Marks, Observer, record_id};
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::{NextPage, by_decision, by_trace};
use crate::request::record::Search;
use crate::scope::links::aliases::persons;
use crate::scope::policy;

/// The entries on either side of a call among which a span without a link is looked for.
const BLOCK_ENTRIES: u32 = 100;

/// The most by which the starts of a call and of its span may differ.
const SAME_START_MICROS: u64 = 5_000_000;

/// The entries outside a case that belong to its calls.
#[derive(Default)]
pub(crate) struct Copies {
    /// The answers that were cached before the case was known.
    pub(crate) cache_writes: Vec<Entry>,
    pub(crate) cases: BTreeMap<Subject, RelatedCase>,
}

/// Another case that has copies, or the rest of a trace.
#[derive(Default)]
pub(crate) struct RelatedCase {
    /// The IDs of its records that repeat a call.
    copies: BTreeSet<String>,
    /// Those of them that no ID ties to the call.
    likely: BTreeSet<String>,
    /// Whether it is the case of a trace that the calls are part of.
    is_trace: bool,
    /// Whether that trace also led to a case of somebody else.
    is_shared: bool,
}

/// The values that a model call shares with a span that has no ID of it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CallSignature {
    text_mark: Option<String>,
    tool_ids: Vec<String>,
    input_tokens: Option<i64>,
}

impl CallSignature {
    fn from_record(record: Record<'_>) -> Option<Self> {
        if !record.is_a(RecordKind::Inference)
            || (is_report(record) && shared_ids(record).next().is_some())
        {
            return None;
        }

        let marks = Marks::from_fields(&record.body.record)?;
        let tokens = record
            .get(field::TOKENS.raw())
            .or(record.get(field::TOKENS_SAVED.raw()));
        Some(Self {
            text_mark: marks.output,
            tool_ids: marks.requests.into_iter().map(|(id, _)| id).collect(),
            input_tokens: tokens.and_then(|tokens| tokens.as_object()?.get("input")?.as_int()),
        })
    }
}

impl Copies {
    /// Follows the traces and IDs of a case's records. `names` are the persons being erased.
    pub(crate) async fn find(
        client: &Client,
        subject: &Subject,
        records: &[Record<'_>],
        names: &BTreeSet<&str>,
    ) -> Result<Self, Error> {
        let mut calls = records.to_vec();
        calls.retain(|record| is_observed(*record));
        let traces: BTreeSet<_> = calls
            .iter()
            .filter_map(|call| call.get(field::TRACE_ID))
            .filter(|trace| name_problem(trace).is_none())
            .map(str::to_owned)
            .collect();

        let mut copies = Self::default();
        copies.add_named_after(client, subject, &traces).await?;
        copies.add_by_id(client, subject, &calls).await?;
        let of_traces = search(client, traces).await?;
        copies.add_from_traces(of_traces, subject, &calls, names);
        copies.add_crossed(client, subject, records).await?;
        Ok(copies)
    }

    /// Adds the cases that have the ID of a call's trace. A program may have taken that ID from the
    /// response, and added records under it, while the call went on to join a conversation.
    async fn add_named_after(
        &mut self,
        client: &Client,
        subject: &Subject,
        traces: &BTreeSet<String>,
    ) -> Result<(), Error> {
        let searches: Vec<_> = traces
            .iter()
            .filter(|trace| !matches!(subject, Subject::Decision(id) if id == *trace))
            .cloned()
            .map(by_decision)
            .collect();

        for item in client.find_each(&searches).await?.into_iter().flatten() {
            if Record::of(&item.entry).is_some_and(is_stated) {
                self.cases.entry(item.entry.subject).or_default().is_trace = true;
            }
        }
        Ok(())
    }

    /// Adds the reports that have a call's ID. Earlier releases wrote no links.
    async fn add_by_id(
        &mut self,
        client: &Client,
        subject: &Subject,
        calls: &[Record<'_>],
    ) -> Result<(), Error> {
        let ids = calls.iter().copied().flat_map(shared_ids).map(id_name);
        for entry in search(client, ids.collect()).await? {
            if let Some(record) = Record::of(&entry)
                && entry.subject != *subject
                && is_report(record)
                && persons(record).is_empty()
            {
                self.add(record, record_id(&record.body.record), true);
            }
        }
        Ok(())
    }

    /// Adds the links, the spans and the cached answers among the entries of the calls' traces.
    fn add_from_traces(
        &mut self,
        entries: Vec<Entry>,
        subject: &Subject,
        calls: &[Record<'_>],
        names: &BTreeSet<&str>,
    ) {
        let spans: BTreeSet<_> = calls
            .iter()
            .filter_map(|call| call.get(field::SPAN_ID))
            .collect();

        let mut shared = BTreeSet::new();
        let mut others = BTreeSet::new();
        for entry in entries {
            if Record::of(&entry).is_some_and(|record| !is_in_case_of_its_trace(record)) {
                others.insert(entry.subject.clone());
            }

            match Record::of(&entry) {
                Some(_) if entry.subject == *subject => {}
                Some(link) if Link::from_fields(&link.body.record).is_some() => {
                    if link
                        .get(field::SAME_CALL_AS)
                        .is_some_and(|span| spans.contains(span))
                    {
                        let is_certain =
                            Link::from_fields(&link.body.record) == Some(Link::SameCall);
                        self.add(link, link.get(field::PARENT_SPAN_ID), is_certain);
                    }
                }
                Some(record) if is_in_case_of_its_trace(record) => {
                    self.cases.entry(entry.subject).or_default().is_trace = true;
                }
                Some(record) if persons(record).is_disjoint(names) => {
                    shared.extend(
                        record
                            .get(field::TRACE_ID)
                            .map(|trace| Subject::Decision(trace.to_owned())),
                    );
                }
                Some(_) => {}
                None => self.cache_writes.push(entry),
            }
        }

        // The other cases of a trace keep their answers.
        self.cache_writes.retain(|entry| match &entry.body {
            Body::Write(write) => write
                .told
                .decision
                .as_ref()
                .is_some_and(|id| !others.contains(&Subject::Decision(id.clone()))),
            _ => false,
        });
        for (subject, case) in &mut self.cases {
            case.is_shared = shared.contains(subject);
        }
    }

    /// Adds the spans that reached the ledger together with their calls, and so may have no link.
    async fn add_crossed(
        &mut self,
        client: &Client,
        subject: &Subject,
        records: &[Record<'_>],
    ) -> Result<(), Error> {
        let mut times = BTreeMap::<_, Vec<_>>::new();
        let mut blocks = BTreeSet::new();
        for call in records.iter().copied() {
            if let Some(signature) = CallSignature::from_record(call)
                && !is_report(call)
            {
                times.entry(signature).or_default().push(call.occurred().0);
                blocks.insert(call.entry.seq.0 / u64::from(BLOCK_ENTRIES));
            }
        }

        let search = Search {
            kind: Some(RecordKind::Inference.to_string()),
            ..Search::default()
        };
        for block in blocks {
            // The call's block, and one on either side.
            let end = Seq((block + 2) * u64::from(BLOCK_ENTRIES));
            let page = client
                .find_before(&search, Some(end), 3 * BLOCK_ENTRIES)
                .await?;
            for span in page
                .entries
                .iter()
                .filter_map(|item| Record::of(&item.entry))
            {
                let is_stray =
                    is_report(span) && span.entry.subject != *subject && persons(span).is_empty();
                let is_near = |time: &u64| time.abs_diff(span.occurred().0) <= SAME_START_MICROS;
                let calls =
                    CallSignature::from_record(span).and_then(|signature| times.get(&signature));
                if is_stray && calls.is_some_and(|times| times.iter().any(is_near)) {
                    // Two persons can get equal answers, so this alone covers no other span.
                    let uncertain = RelatedCase {
                        is_shared: true,
                        ..RelatedCase::default()
                    };
                    self.cases
                        .entry(span.entry.subject.clone())
                        .or_insert(uncertain);
                    self.add(span, record_id(&span.body.record), false);
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, record: Record<'_>, id: Option<&str>, is_certain: bool) {
        let case = self.cases.entry(record.entry.subject.clone()).or_default();
        let Some(id) = id else {
            return;
        };

        let is_new = case.copies.insert(id.to_owned());
        if is_certain {
            case.likely.remove(id);
        } else if is_new {
            case.likely.insert(id.to_owned());
        }
    }
}

impl RelatedCase {
    /// Returns the link to a record that repeats a call.
    pub(crate) fn link_of(&self, record: Record<'_>) -> Option<policy::Link> {
        let id = record_id(&record.body.record).filter(|id| self.copies.contains(*id))?;
        match (is_report(record), self.likely.contains(id)) {
            (false, _) => None,
            (true, false) => Some(policy::Link::Copy),
            (true, true) => Some(policy::Link::LikelyCopy),
        }
    }

    /// Whether all of the case belongs to the calls: it is their trace, and nobody else's.
    pub(crate) fn is_covered(&self, records: &[Record<'_>], names: &BTreeSet<&str>) -> bool {
        let mut is_trace = self.is_trace;
        let mut is_uncertain = false;
        for record in records.iter().copied() {
            match Link::from_fields(&record.body.record) {
                Some(link) => {
                    if record
                        .get(field::PARENT_SPAN_ID)
                        .is_none_or(|id| !self.copies.contains(id))
                    {
                        return false;
                    }
                    is_uncertain |= link == Link::PossiblySameCall;
                }
                // One MCP session can serve many persons.
                None if self.link_of(record).is_some() => {
                    is_trace |= is_in_case_of_its_trace(record) && !record.is_a(RecordKind::Tool);
                }
                // A proxied call that names nobody may be another user's.
                None if is_proxied(record) && persons(record).is_disjoint(names) => return false,
                None if !persons(record).is_empty() && persons(record).is_disjoint(names) => {
                    return false;
                }
                None => {}
            }
        }
        !self.is_shared && (self.is_trace || (is_trace && !is_uncertain))
    }
}

/// Whether a gateway made the record of something that it saw or received.
pub(crate) fn is_observed(record: Record<'_>) -> bool {
    let fields = &record.body.record;
    Observer::from_fields(fields).is_some() && Link::from_fields(fields).is_none()
}

fn is_report(record: Record<'_>) -> bool {
    Observer::from_fields(&record.body.record).is_some_and(|observer| observer != Observer::Proxy)
}

fn is_proxied(record: Record<'_>) -> bool {
    Observer::from_fields(&record.body.record) == Some(Observer::Proxy)
}

/// Whether a program or an import made the record.
fn is_stated(record: Record<'_>) -> bool {
    Observer::from_fields(&record.body.record).is_none()
}

fn is_in_case_of_its_trace(record: Record<'_>) -> bool {
    let trace = record.get(field::TRACE_ID);
    matches!(&record.entry.subject, Subject::Decision(id) if Some(id.as_str()) == trace)
        && record.get(field::MCP_SESSION) != trace
}

fn shared_ids(record: Record<'_>) -> impl Iterator<Item = &str> {
    let ids = ActionId::from_record(&record.body.kind, &record.body.record);
    ids.into_iter().filter_map(|id| match id {
        ActionId::Response(id) | ActionId::ToolCall(id) if name_problem(id).is_none() => Some(id),
        _ => None,
    })
}

/// Returns the entries that have any of these names in the index of traces.
async fn search(client: &Client, names: BTreeSet<String>) -> Result<Vec<Entry>, Error> {
    let searches = names.into_iter().map(by_trace);
    let found = client.find_rest(NextPage::new(searches)).await?;
    Ok(found.into_iter().map(|item| item.entry).collect())
}
