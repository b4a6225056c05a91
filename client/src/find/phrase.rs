//! The phrase search: selects records, records the search, and reads their cases, newest first.
//!
//! The phrase never leaves this process, and no result holds it.

use std::collections::BTreeMap;

use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_records::phrase::Phrase;
use candor_records::schema::{Count, Field, RecordFields, RecordKind, Text, field};
use candor_records::view::Record;
use futures::stream::{FuturesOrdered, StreamExt as _};

use super::contents::{CONCURRENT_CASES, Candidate, Hit, NotSearched, search_case};
use super::filter::RecordFilter;
use crate::client::Client;
use crate::error::Error;
use crate::record::search::AHEAD_MAX_MICROS;
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;

/// The number of records that a search reads unless it is given another limit.
pub const RECORDS_DEFAULT: usize = 10_000;

/// The subject of the records of searches.
const SEARCHES_CASE: &str = "candor-searches";

const SEARCHED_CASES: Field<Count> = Field::new("searched_cases");
const SEARCHED_FROM: Field<Text> = Field::new("searched_from");
const SEARCHED_TO: Field<Text> = Field::new("searched_to");

/// A search for a phrase in the contents of records.
pub struct PhraseSearch {
    phrase: Phrase,
    filter: RecordFilter,
    records_max: usize,
    hits_max: usize,
}

/// The state of a search. It is true at any moment, so it also describes one that was interrupted.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PhraseReport {
    /// The number of records that were selected for reading.
    pub selected: usize,
    /// The number of those whose cases are finished.
    pub searched: usize,
    /// The number of finished cases.
    pub cases: usize,
    /// One hit for each case that has the phrase, newest case first. Hits in spans and logs come
    /// last, because they often repeat a conversation that a proxy has recorded.
    pub hits: Vec<Hit>,
    /// The numbers of records that could not be searched completely.
    pub not_searched: BTreeMap<NotSearched, usize>,
    /// The position before which matching records remain, as [`RecordFilter::before`] takes it.
    pub unsearched_before: Option<Seq>,
    /// The record of the search. Without the right to append, only its reads are recorded.
    pub entry: Option<Seq>,
}

impl PhraseSearch {
    /// Creates a search that ends after `records_max` records, or `hits_max` cases with the phrase.
    pub fn new(phrase: Phrase, filter: RecordFilter, records_max: usize, hits_max: usize) -> Self {
        Self {
            phrase,
            filter,
            records_max,
            hits_max,
        }
    }

    /// Runs the search, and calls `publish` whenever `report` has changed. Dropping the future
    /// stops it.
    ///
    /// # Errors
    /// [`Error::Field`] if the token may not read contents. See [`Error`] for the rest.
    pub async fn run(
        self,
        client: &Client,
        report: &mut PhraseReport,
        mut publish: impl FnMut(&PhraseReport) + Send,
    ) -> Result<(), Error> {
        // Nodes of 0.1.0 do not tell the rights. Like all nodes, they enforce them on each read.
        let caller = client.caller().await?;
        if caller
            .as_ref()
            .is_some_and(|caller| !caller.may("read") && !caller.may("audit"))
        {
            let problem =
                "may not read contents: a phrase search needs the right `read` or `audit`";
            return Err(FieldError::new("token", problem).into());
        }

        let (cases, beyond_limit) = Box::pin(self.select(client, report, &mut publish)).await?;
        let mut cases = Vec::from_iter(cases);
        cases.sort_by_key(|(_, records)| std::cmp::Reverse(end_position(records)));

        let may_append = caller.is_some_and(|caller| caller.may("append") || caller.may("write"));
        if may_append && !cases.is_empty() {
            let recording = self.record(client, report.selected, cases.len());
            report.entry = Some(Box::pin(recording).await?);
        }

        let mut original_hits = 0;
        let mut waiting = cases.iter();
        let mut running = FuturesOrdered::new();
        for (_, records) in &cases {
            report.unsearched_before = end_position(records);
            publish(report);
            if report.hits.len() == self.hits_max {
                return Ok(());
            }

            // Reads are permanent, and those ahead of the last hit are wasted. So at first no more
            // cases are read at once than may be hits, and more only as they turn out to be none.
            let missing_hits = self.hits_max - report.hits.len();
            let misses = report.cases - report.hits.len();
            let window = missing_hits.max(misses).min(CONCURRENT_CASES);
            for (subject, records) in waiting.by_ref().take(window.saturating_sub(running.len())) {
                running.push_back(search_case(client, &self.phrase, subject, records));
            }
            let result = running
                .next()
                .await
                .expect("invariant: each case is started before it is awaited")?;

            report.cases += 1;
            report.searched += records.len();
            if records.iter().all(|record| record.is_report) {
                report.hits.extend(result.hit);
            } else if let Some(hit) = result.hit {
                report.hits.insert(original_hits, hit);
                original_hits += 1;
            }
            for (_, reason) in result.not_searched {
                *report.not_searched.entry(reason).or_default() += 1;
            }
        }

        report.unsearched_before = beyond_limit;
        publish(report);
        Ok(())
    }

    /// Returns the records to read by case, and the position at which the limit was reached.
    async fn select(
        &self,
        client: &Client,
        report: &mut PhraseReport,
        publish: &mut (impl FnMut(&PhraseReport) + Send),
    ) -> Result<(BTreeMap<Subject, Vec<Candidate>>, Option<Seq>), Error> {
        let filter = self.filter.resolve(client).await?;
        // Nothing is recorded long before it occurs.
        let oldest = self
            .filter
            .from
            .unwrap_or_default()
            .0
            .saturating_sub(AHEAD_MAX_MICROS);

        let mut cases: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let (mut page, _) = filter.first_page(client).await?;
        loop {
            for item in page.entries.iter().filter(|item| filter.matches(item)) {
                let Some(record) = Record::of(&item.entry) else {
                    continue;
                };
                let (candidate, missing) = Candidate::from_record(client, record);
                if let Some(candidate) = candidate {
                    if report.selected == self.records_max {
                        return Ok((cases, end_position(&[candidate])));
                    }
                    report.selected += 1;
                    cases
                        .entry(item.entry.subject.clone())
                        .or_default()
                        .push(candidate);
                }
                if let Some(reason) = missing {
                    *report.not_searched.entry(reason).or_default() += 1;
                }
            }
            publish(report);

            let is_past_period = page
                .entries
                .last()
                .is_some_and(|last| last.entry.time.0 < oldest);
            match page.next {
                Some(next) if !is_past_period => page = client.find_more(&next).await?,
                _ => return Ok((cases, None)),
            }
        }
    }

    /// Records the extent of the search. Nothing that was typed is in it, because no erasure of a
    /// person would reach this record.
    async fn record(&self, client: &Client, records: usize, cases: usize) -> Result<Seq, Error> {
        let count = |number| u64::try_from(number).unwrap_or(u64::MAX);
        let fields = RecordFields::new(RecordKind::ContentSearch)
            .with(field::ENTRIES, count(records))
            .with(SEARCHED_CASES, count(cases))
            .with_optional(SEARCHED_FROM, self.filter.from.map(|time| time.to_string()))
            .with_optional(SEARCHED_TO, self.filter.to.map(|time| time.to_string()));

        let names: Vec<_> = fields.clone().into_json().keys().cloned().collect();
        let record = NewRecord::typed(Subject::Decision(SEARCHES_CASE.to_owned()), fields)?;
        let client = client.clone().with_permanent_fields(&names);
        Ok(client
            .add_record(record, ChangeOptions::default())
            .await?
            .seq())
    }
}

/// Returns the position after the newest of the records.
fn end_position(records: &[Candidate]) -> Option<Seq> {
    Some(Seq(records.first()?.seq.0 + 1))
}
