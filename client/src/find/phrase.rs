//! The phrase search: reads records in batches, newest first, on all cores.
//!
//! The phrase never leaves this process, and no result holds it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_records::value::phrase::Phrase;
use futures::FutureExt as _;
use futures::future::RemoteHandle;

use super::contents::{Candidate, CaseResult, Hit, NotSearched, search_cases};
use super::filter::RecordFilter;
use super::selection::{Batch, Selection, end_position};
use crate::client::Client;
use crate::error::Error;

/// The unfinished cases that a search remembers. Beyond that, it may count one twice.
const OPEN_CASES_MAX: usize = 200_000;

/// A batch, the entry of its read, and the result for each of its cases.
type Searched = (Batch, Option<Seq>, Vec<CaseResult>);

/// A search for a phrase in the contents of records. Dropping it stops it.
pub struct PhraseSearch {
    client: Client,
    phrase: Arc<Phrase>,
    selection: Selection,
    hits_max: usize,
    running: VecDeque<RemoteHandle<Result<Searched, Error>>>,
    batches: usize,
    /// The counted cases that have older entries.
    open_cases: BTreeSet<Subject>,
    cases_with_hit: BTreeSet<Subject>,
    started: Instant,
    newest: Seq,
    oldest: Option<Seq>,
    report: PhraseReport,
}

/// The state of a search. It is true at any moment, so it also describes one that was interrupted.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct PhraseReport {
    /// The number of finished records.
    pub searched: usize,
    /// The number of their cases.
    pub cases: usize,
    /// One hit for each case that has the phrase, newest case first. Within a batch, hits in spans
    /// and logs come last, because they often repeat a conversation that a proxy has recorded.
    pub hits: Vec<Hit>,
    /// The numbers of records that could not be searched completely.
    pub not_searched: BTreeMap<NotSearched, usize>,
    /// The position before which matching records remain, as [`RecordFilter::before`] takes it.
    pub unsearched_before: Option<Seq>,
    /// The entry of the first batch.
    pub entry: Option<Seq>,
    /// An estimate of the part that is done.
    pub percent: u64,
    /// An estimate of the time that the rest takes.
    pub remaining: Option<Duration>,
}

impl PhraseSearch {
    /// Starts a search that ends after `records_max` records, or `hits_max` cases with the phrase.
    ///
    /// # Errors
    /// [`Error::Field`] if the token may not read contents. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn start(
        client: &Client,
        phrase: Phrase,
        filter: &RecordFilter,
        records_max: usize,
        hits_max: usize,
    ) -> Result<Self, Error> {
        let caller = client.whoami().await?;
        if !caller.may("read") && !caller.may("audit") {
            let problem = "may not read contents: a phrase search needs the right `read` or `audit`, as from `candor token create --for auditor`";
            return Err(FieldError::new("token", problem).into());
        }

        let selection = Box::pin(Selection::start(client, filter, records_max)).await?;
        Ok(Self {
            client: client.clone(),
            phrase: Arc::new(phrase),
            hits_max,
            running: VecDeque::new(),
            batches: 0,
            open_cases: BTreeSet::new(),
            cases_with_hit: BTreeSet::new(),
            started: Instant::now(),
            newest: selection.position().unwrap_or_default(),
            oldest: None,
            report: PhraseReport {
                unsearched_before: selection.position(),
                ..PhraseReport::default()
            },
            selection,
        })
    }

    /// Returns what it has found and searched so far.
    pub fn report(&self) -> &PhraseReport {
        &self.report
    }

    /// Returns whether it has found as many cases as it should.
    pub fn has_all_hits(&self) -> bool {
        self.report.hits.len() >= self.hits_max
    }

    /// Adds the next batch to the report, or returns `false` at the end. If this is cancelled or
    /// fails, only the report is of further use.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn advance(&mut self) -> Result<bool, Error> {
        if self.has_all_hits() {
            return Ok(false);
        }

        // Reads are permanent, so there are none ahead until the first batch has too few hits.
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        while self.running.len() <= cores.min(2 * self.batches) && self.selection.has_more() {
            let batch = Box::pin(self.selection.next_batch()).await?;
            self.spawn(batch);
        }
        if self.oldest.is_none() && self.selection.has_more() {
            self.oldest = Some(Box::pin(self.selection.oldest(self.newest)).await?);
        }

        let Some(next) = self.running.pop_front() else {
            return Ok(false);
        };
        self.add(next.await?);
        self.estimate();
        Ok(true)
    }

    fn spawn(&mut self, batch: Batch) {
        let client = self.client.clone();
        let phrase = Arc::clone(&self.phrase);
        let search = async move {
            let (entry, results) = search_cases(&client, &phrase, &batch.cases).await?;
            Ok((batch, entry, results))
        };
        let (task, handle) = search.remote_handle();
        tokio::spawn(task);
        self.running.push_back(handle);
    }

    fn add(&mut self, (batch, entry, results): Searched) {
        self.batches += 1;
        self.report.entry = self.report.entry.or(entry);
        self.report.unsearched_before = batch.rest;

        let mut missing = batch.missing;
        let mut original_hits = self.report.hits.len();
        for (records, result) in batch.cases.iter().zip(results) {
            if self.has_all_hits() {
                self.report.unsearched_before = end_position(records);
                break;
            }

            self.count(records);
            missing.extend(result.not_searched.into_iter().map(|(_, reason)| reason));
            match result.hit {
                Some(hit) if !self.cases_with_hit.insert(hit.subject.clone()) => {}
                Some(hit) if records.iter().all(|record| record.is_report) => {
                    self.report.hits.push(hit);
                }
                Some(hit) => {
                    self.report.hits.insert(original_hits, hit);
                    original_hits += 1;
                }
                None => {}
            }
        }

        for reason in missing {
            *self.report.not_searched.entry(reason).or_default() += 1;
        }
    }

    fn count(&mut self, records: &[Candidate]) {
        self.report.searched += records.len();
        let Some(Candidate { entry: oldest, .. }) = records.last() else {
            return;
        };
        if !self.open_cases.remove(&oldest.subject) {
            self.report.cases += 1;
        }
        if oldest.subject_prev.is_some() && self.open_cases.len() < OPEN_CASES_MAX {
            self.open_cases.insert(oldest.subject.clone());
        }
    }

    fn estimate(&mut self) {
        let Some((position, oldest)) = self.report.unsearched_before.zip(self.oldest) else {
            return;
        };
        let done = self.newest.0.saturating_sub(position.0).max(1);
        let left = position.0.saturating_sub(oldest.0);
        let millis = self.started.elapsed().as_millis() * u128::from(left) / u128::from(done);
        self.report.percent = done * 100 / (done + left);
        self.report.remaining = u64::try_from(millis).ok().map(Duration::from_millis);
    }
}
