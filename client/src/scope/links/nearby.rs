//! Finds the calls that name nobody, were made near a person's, and quote them.
//!
//! No index has these calls, so the search has bounds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::transcript::quotes::{OwnWords, Quotation, Witnesses};
use candor_records::transcript::{Content, role};
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::request::record::Search;
use crate::scope::candidate::CandidateReason;
use crate::scope::links::aliases::persons;
use crate::scope::links::copies::is_observed;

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

/// The nearest calls of other persons that are read to tell a common text from the person's own.
const NAMED_WITNESSES_MAX: usize = 500;

/// The `operation` of a call that turns speech into text.
const TRANSCRIPTIONS: &str = "transcriptions";

const PAGE_LEN: u32 = 200;
const OWN_CALLS_AT_ONCE: usize = 200;

/// Why a call may be the person's, with the passage that shows it.
pub(crate) type Sign = (CandidateReason, Option<String>);

#[derive(Default)]
pub(crate) struct Nearby {
    /// By case, the calls that may be the person's.
    pub(crate) found: BTreeMap<Subject, BTreeMap<Seq, Sign>>,
    /// The number of near calls that were too many to read.
    pub(crate) unread: usize,
}

/// A call in another case than the person's.
struct NearCall {
    subject: Subject,
    seq: Seq,
    is_named: bool,
    request: Option<&'static str>,
    response: Option<&'static str>,
    /// Set for an upload or a recording, of which only the response tells whose it is.
    file: Option<CandidateReason>,
    /// The microseconds between it and the nearest of the person's calls.
    distance: u64,
}

/// Searches around a person's readable calls, which are given case by case, outside the `known` cases.
pub(crate) async fn search(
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

    let mut unnamed = Vec::new();
    let mut named = Vec::new();
    for seqs in nearby_ranges(own) {
        let searches = KINDS.map(|kind| find_near(client, kind, seqs.clone(), &times));
        for call in try_join_all(searches).await?.into_iter().flatten() {
            match call.is_named {
                _ if known.contains(&call.subject) => {}
                true => named.push(call),
                false => unnamed.push(call),
            }
        }

        unnamed.sort_by_key(|call| call.distance);
        nearby.unread += unnamed.len().saturating_sub(reads_max);
        unnamed.truncate(reads_max);
        named.sort_by_key(|call| call.distance);
        named.truncate(NAMED_WITNESSES_MAX);
    }
    if unnamed.is_empty() {
        return Ok(nearby);
    }

    let words = read_words(client, own).await?;
    if words.is_empty() {
        return Ok(Nearby::default());
    }

    let quoting = compare(client, &unnamed, &words, &mut nearby).await?;
    if quoting.is_empty() {
        return Ok(nearby);
    }

    let quoted = quoting.iter().flat_map(|(_, quotations)| quotations);
    let mut witnesses = Witnesses::new(&words, quoted);
    let mut wanted = Vec::new();
    for call in named.iter().chain(&unnamed) {
        wanted.extend(call.request.map(|role| (call, role)));
        if witnesses.needs_responses() {
            wanted.extend(call.response.map(|role| (call, role)));
        }
    }
    read_each(client, wanted, |call, role, content| {
        let case = call.subject.to_string();
        match content {
            Some(content) if Some(role) == call.request => {
                witnesses.add_request(&case, call.is_named, content);
            }
            Some(content) => witnesses.add_response(&case, call.is_named, content),
            None => {}
        }
    })
    .await?;

    let common = witnesses.finish();
    for (call, quotations) in quoting {
        if let Some(passage) = common.peculiar_passage(&quotations) {
            nearby.add(
                call,
                call.file.unwrap_or(CandidateReason::Quotation),
                Some(passage),
            );
        }
    }
    Ok(nearby)
}

impl Nearby {
    fn add(&mut self, call: &NearCall, reason: CandidateReason, passage: Option<String>) {
        let calls = self.found.entry(call.subject.clone()).or_default();
        calls.insert(call.seq, (reason, passage));
    }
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

async fn find_near(
    client: &Client,
    kind: RecordKind,
    seqs: Range<u64>,
    times: &BTreeSet<u64>,
) -> Result<Vec<NearCall>, Error> {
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
            calls.extend(NearCall::new(&item.entry, times));
        }
        match &page.next {
            Some(next) => page = client.find_more(next).await?,
            None => return Ok(calls),
        }
    }
}

impl NearCall {
    /// Returns `None` unless the entry is a call with contents, and near one of these times.
    fn new(entry: &Entry, times: &BTreeSet<u64>) -> Option<Self> {
        let record = Record::of(entry).filter(|record| is_observed(*record))?;
        let time = record.occurred().0;
        let around = [times.range(..time).next_back(), times.range(time..).next()];
        let distance = around
            .into_iter()
            .flatten()
            .map(|own| own.abs_diff(time))
            .min();

        // Newer uploads have the file's key, by which they are found without a search.
        let file = match record.get(field::OPERATION) {
            Some(TRANSCRIPTIONS) => Some(CandidateReason::Recording),
            Some(path) if path.contains("files") && !record.has(field::CALL_ID) => {
                Some(CandidateReason::File)
            }
            _ => None,
        };
        let request = first_role(record, &REQUEST_ROLES)?;
        Some(Self {
            subject: entry.subject.clone(),
            seq: entry.seq,
            is_named: !persons(record).is_empty(),
            request: file.is_none().then_some(request),
            response: first_role(record, &RESPONSE_ROLES),
            file,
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

/// Returns the calls that share words with the person's, and adds those that need no witness.
async fn compare<'c>(
    client: &Client,
    calls: &'c [NearCall],
    words: &OwnWords,
    nearby: &mut Nearby,
) -> Result<Vec<(&'c NearCall, Vec<Quotation>)>, Error> {
    let wanted = calls
        .iter()
        .filter_map(|call| Some((call, call.request.or(call.response)?)));

    let mut quoting = Vec::new();
    read_each(client, wanted.collect(), |call, _, content| {
        let quotations = content.and_then(|content| match call.file {
            Some(CandidateReason::Recording) => Some(words.transcribed_in(content)),
            Some(reason) => {
                if words.refer_to_upload(content) {
                    nearby.add(call, reason, None);
                }
                Some(Vec::new())
            }
            None => words.quoted_by(content),
        });
        match quotations {
            Some(quotations) if !quotations.is_empty() => quoting.push((call, quotations)),
            None if call.distance <= TOGETHER_MICROS => {
                nearby.add(call, CandidateReason::Unreadable, None);
            }
            _ => {}
        }
    })
    .await?;
    Ok(quoting)
}

/// Reads one role of each call. It skips what is erased, and passes `None` if a key is missing.
async fn read_each<'c>(
    client: &Client,
    mut contents: Vec<(&'c NearCall, &'static str)>,
    mut visit: impl FnMut(&'c NearCall, &str, Option<Content<'_>>) + Send,
) -> Result<(), Error> {
    // A request is rebuilt from the earlier ones of its case.
    contents.sort_by_key(|(call, _)| (&call.subject, call.seq));
    let wanted: Vec<_> = contents
        .iter()
        .map(|(call, role)| Wanted::at(call.seq, role))
        .collect();

    let mut done = 0;
    while let Some(unread @ [_, ..]) = wanted.get(done..) {
        let mut reader = client.content_reader();
        let count = reader.prefetch_some(Access::Search, unread).await?;
        for (call, role) in contents.get(done..done + count).unwrap_or_default() {
            match reader
                .read(call.seq, role)
                .await
                .and_then(|stored| stored.whole())
            {
                Ok(whole) => visit(
                    call,
                    role,
                    Some(Content::new(role, &whole.media_type, &whole.value)),
                ),
                Err(Error::NotOpened { .. }) => visit(call, role, None),
                Err(error) if error.is_erased() => {}
                Err(error) => return Err(error),
            }
        }
        done += count;
    }
    Ok(())
}

fn first_role(record: Record<'_>, roles: &[&'static str]) -> Option<&'static str> {
    roles
        .iter()
        .copied()
        .find(|role| record.body.content.contains_key(*role))
}
