//! Finds the calls that name nobody, were made near a person's, and quote them.
//!
//! No index has these calls, so the search has bounds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_records::schema::RecordKind;
use candor_records::transcript::{Content, OwnWords, role};
use candor_records::view::Record;
use futures::future::try_join_all;

use super::aliases::persons;
use super::candidate::CandidateReason;
use super::copies::is_observed;
use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::record::packed::reader::ContentReader;
use crate::request::record::Search;

/// The kinds in which a gateway stores what a model or a tool was sent.
const KINDS: [RecordKind; 8] = [
    RecordKind::AgentStep,
    RecordKind::ApiCall,
    RecordKind::Guardrail,
    RecordKind::Inference,
    RecordKind::PromptTemplate,
    RecordKind::Retrieval,
    RecordKind::Tool,
    RecordKind::UserPrompt,
];

const REQUEST_ROLES: [&str; 4] = [role::REQUEST, role::PROMPT, role::INPUT, role::ARGUMENTS];
const RESPONSE_ROLES: [&str; 3] = [role::ANSWER_TEXT, role::ANSWER, role::OUTPUT];

/// A call is near if it is within both of these of one of the person's.
const NEAR_ENTRIES: u64 = 5_000;
const NEAR_MICROS: u64 = 3_600_000_000;

/// A call that cannot be compared is a candidate only within this time.
const TOGETHER_MICROS: u64 = 10_000_000;

/// The nearest calls that are read: so many in any case, and more for a person with many calls.
const READS_BASE: usize = 1_000;
const READS_PER_CALL: usize = 8;

const PAGE_LEN: u32 = 200;
const OWN_CALLS_AT_ONCE: usize = 200;

#[derive(Default)]
pub(super) struct Nearby {
    /// By case, the calls that may be the person's.
    pub(super) found: BTreeMap<Subject, BTreeMap<Seq, CandidateReason>>,
    /// The number of near calls that were too many to read.
    pub(super) unread: usize,
}

/// A call that names nobody.
struct Unnamed {
    subject: Subject,
    seq: Seq,
    role: &'static str,
    /// The microseconds between it and the nearest of the person's calls.
    distance: u64,
}

/// Searches around a person's readable calls, which are given case by case, outside the `known` cases.
pub(super) async fn search(
    client: &Client,
    own: &[Entry],
    known: &BTreeSet<Subject>,
) -> Result<Nearby, Error> {
    let mut nearby = Nearby::default();
    let reads_max = READS_BASE + READS_PER_CALL * own.len();
    let times = own
        .iter()
        .filter_map(Record::of)
        .map(|call| call.occurred().0)
        .collect();

    let mut calls = Vec::new();
    for seqs in nearby_ranges(own) {
        let searches = KINDS.map(|kind| find_unnamed(client, kind, seqs.clone(), &times));
        calls.extend(try_join_all(searches).await?.into_iter().flatten());
        calls.retain(|call| !known.contains(&call.subject));

        calls.sort_by_key(|call| call.distance);
        nearby.unread += calls.len().saturating_sub(reads_max);
        calls.truncate(reads_max);
    }
    if calls.is_empty() {
        return Ok(nearby);
    }

    let words = read_words(client, own).await?;
    if words.is_empty() {
        return Ok(Nearby::default());
    }

    calls.sort_by(|left, right| (&left.subject, left.seq).cmp(&(&right.subject, right.seq)));
    let wanted: Vec<_> = calls
        .iter()
        .map(|call| Wanted::at(call.seq, call.role))
        .collect();
    let mut done = 0;
    while let Some(unread @ [_, ..]) = wanted.get(done..) {
        let mut reader = client.content_reader();
        let count = reader.prefetch_some(Access::Search, unread).await?;
        let batch = calls.get(done..done + count).unwrap_or_default();
        done += count;

        for (call, reason) in compare(reader, batch, &words).await? {
            nearby
                .found
                .entry(call.subject.clone())
                .or_default()
                .insert(call.seq, reason);
        }
    }
    Ok(nearby)
}

/// Returns the positions near these entries, as ranges that do not overlap.
fn nearby_ranges(entries: &[Entry]) -> Vec<Range<u64>> {
    let seqs: BTreeSet<_> = entries.iter().map(|entry| entry.seq.0).collect();
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for seq in seqs {
        let range = seq.saturating_sub(NEAR_ENTRIES)..seq.saturating_add(NEAR_ENTRIES);
        match ranges.last_mut() {
            Some(last) if range.start <= last.end => last.end = range.end,
            _ => ranges.push(range),
        }
    }
    ranges
}

async fn find_unnamed(
    client: &Client,
    kind: RecordKind,
    seqs: Range<u64>,
    times: &BTreeSet<u64>,
) -> Result<Vec<Unnamed>, Error> {
    let search = Search {
        kind: Some(kind.to_string()),
        ..Search::default()
    };
    let mut page = client
        .find_before(&search, Some(Seq(seqs.end)), PAGE_LEN)
        .await?;

    let mut calls = Vec::new();
    loop {
        for item in &page.entries {
            if item.seq().0 < seqs.start {
                return Ok(calls);
            }
            calls.extend(Unnamed::new(&item.entry, times));
        }
        match &page.next {
            Some(next) => page = client.find_more(next).await?,
            None => return Ok(calls),
        }
    }
}

impl Unnamed {
    /// Returns `None` unless the entry is such a call, and near one of these times.
    fn new(entry: &Entry, times: &BTreeSet<u64>) -> Option<Self> {
        let record = Record::of(entry)
            .filter(|record| is_observed(*record) && persons(*record).is_empty())?;
        let time = record.occurred().0;
        let around = [times.range(..time).next_back(), times.range(time..).next()];
        let distance = around
            .into_iter()
            .flatten()
            .map(|own| own.abs_diff(time))
            .min();
        Some(Self {
            subject: entry.subject.clone(),
            seq: entry.seq,
            role: first_role(record, &REQUEST_ROLES)?,
            distance: distance.filter(|distance| *distance <= NEAR_MICROS)?,
        })
    }
}

async fn read_words(client: &Client, calls: &[Entry]) -> Result<OwnWords, Error> {
    let mut words = OwnWords::default();
    for batch in calls.chunks(OWN_CALLS_AT_ONCE) {
        let mut wanted = Vec::new();
        for call in batch.iter().filter_map(Record::of) {
            let roles = [
                first_role(call, &REQUEST_ROLES),
                first_role(call, &RESPONSE_ROLES),
            ];
            wanted.extend(
                roles
                    .into_iter()
                    .flatten()
                    .map(|role| (call.entry.seq, role)),
            );
        }

        let mut reader = client.content_reader();
        let records: Vec<_> = wanted
            .iter()
            .map(|(seq, role)| Wanted::at(*seq, role))
            .collect();
        reader.prefetch(Access::Search, &records).await?;
        for (seq, role) in wanted {
            let whole = match reader
                .read(seq, role)
                .await
                .and_then(|stored| stored.whole())
            {
                // A missing tenant key is reported as such.
                Err(Error::NotOpened { .. }) => continue,
                Err(error) if error.is_erased() => continue,
                read => read?,
            };

            let content = Content::new(role, &whole.media_type, &whole.value);
            if REQUEST_ROLES.contains(&role) {
                words.add_request(content);
            } else {
                words.add_response(content);
            }
        }
    }
    Ok(words)
}

/// Returns those of the prefetched calls that may be the person's.
async fn compare<'c>(
    mut reader: ContentReader,
    calls: &'c [Unnamed],
    words: &OwnWords,
) -> Result<Vec<(&'c Unnamed, CandidateReason)>, Error> {
    let mut found = Vec::new();
    for call in calls {
        let quotes = match reader
            .read(call.seq, call.role)
            .await
            .and_then(|stored| stored.whole())
        {
            Ok(whole) => {
                words.are_quoted_by(Content::new(call.role, &whole.media_type, &whole.value))
            }
            Err(Error::NotOpened { .. }) => None,
            Err(error) if error.is_erased() => continue,
            Err(error) => return Err(error),
        };
        match quotes {
            Some(true) => found.push((call, CandidateReason::Quotation)),
            None if call.distance <= TOGETHER_MICROS => {
                found.push((call, CandidateReason::Unreadable));
            }
            _ => {}
        }
    }
    Ok(found)
}

fn first_role(record: Record<'_>, roles: &[&'static str]) -> Option<&'static str> {
    roles
        .iter()
        .copied()
        .find(|role| record.body.content.contains_key(*role))
}
