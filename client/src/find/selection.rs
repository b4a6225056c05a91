//! Selects the records of a phrase search, a batch at a time and newest first.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::internal::batch_read::{BYTES_MAX, RECORDS_MAX};
use candor_records::record::view::Record;

use super::contents::{Candidate, NotSearched};
use super::filter::{RecordFilter, ResolvedFilter};
use crate::client::Client;
use crate::error::Error;
use crate::record::search::{NextPage, PAGE_SIZE};
use crate::response::recorded::Recorded;

/// All pages of a search need its first checkpoint, which the nodes keep for some minutes only.
const CURSOR_AGE_MAX: Duration = Duration::from_mins(1);

/// The rest of a response is for the bases that lie in later batches.
const BATCH_BYTES_MAX: u64 = BYTES_MAX / 4 * 3;

/// A batch also ends after so many entries, so that those without contents count as progress.
const EXAMINED_MAX: usize = 20_000;

/// The oldest match is located to one part in so many of the search's extent.
const EXTENT_PRECISION: u64 = 32;

pub(super) struct Selection {
    client: Client,
    filter: ResolvedFilter,
    fetched: VecDeque<Recorded>,
    next: Option<NextPage>,
    opened: Instant,
    /// The records that may still be selected.
    allowance: usize,
    is_at_limit: bool,
}

#[derive(Default)]
pub(super) struct Batch {
    /// The cases, and the records of each, newest first.
    pub(super) cases: Vec<Vec<Candidate>>,
    /// What the entries already show to be missing.
    pub(super) missing: Vec<NotSearched>,
    /// The position before which matches remain, if any may.
    pub(super) rest: Option<Seq>,
}

impl Selection {
    pub(super) async fn start(
        client: &Client,
        filter: &RecordFilter,
        records_max: usize,
    ) -> Result<Self, Error> {
        let resolved = filter.resolve(client).await?;
        let (page, _) = resolved
            .first_page(client, filter.before, PAGE_SIZE)
            .await?;
        Ok(Self {
            client: client.clone(),
            filter: resolved,
            fetched: page.entries.into(),
            next: page.next,
            opened: Instant::now(),
            allowance: records_max,
            is_at_limit: false,
        })
    }

    /// Returns the position before which nothing was examined, unless nothing is left.
    pub(super) fn position(&self) -> Option<Seq> {
        match self.fetched.front() {
            Some(item) => Some(Seq(item.seq().0 + 1)),
            None => self.next.as_ref()?.position(),
        }
    }

    pub(super) fn has_more(&self) -> bool {
        !self.is_at_limit && (!self.fetched.is_empty() || self.next.is_some())
    }

    pub(super) async fn next_batch(&mut self) -> Result<Batch, Error> {
        let mut batch = Batch::default();
        let mut cases = BTreeMap::<Subject, Vec<_>>::new();
        let mut records = 0;
        let mut bytes = 0;
        for _ in 0..EXAMINED_MAX {
            let Some(item) = self.next_entry().await? else {
                break;
            };
            let record = match Record::of(&item.entry) {
                Some(record) if self.filter.matches(&item) => record,
                _ => continue,
            };

            let (candidate, missing) = Candidate::from_record(&self.client, record);
            if let Some(candidate) = candidate {
                self.is_at_limit = self.allowance == 0;
                if self.is_at_limit || records == RECORDS_MAX || bytes >= BATCH_BYTES_MAX {
                    self.fetched.push_front(item);
                    break;
                }
                self.allowance -= 1;
                records += 1;
                bytes += record
                    .body
                    .content
                    .values()
                    .map(|content| content.len)
                    .sum::<u64>();
                cases.entry(item.entry.subject).or_default().push(candidate);
            }
            batch.missing.extend(missing);
        }

        batch.cases.extend(cases.into_values());
        batch
            .cases
            .sort_by_key(|records| std::cmp::Reverse(end_position(records)));
        batch.rest = self.position();
        Ok(batch)
    }

    async fn next_entry(&mut self) -> Result<Option<Recorded>, Error> {
        while self.fetched.is_empty()
            && let Some(next) = &self.next
        {
            let page = if self.opened.elapsed() < CURSOR_AGE_MAX {
                self.client.find_more(next).await?
            } else {
                self.opened = Instant::now();
                self.filter
                    .first_page(&self.client, next.position(), PAGE_SIZE)
                    .await?
                    .0
            };
            self.fetched = page.entries.into();
            self.next = page.next;
        }
        Ok(self.fetched.pop_front())
    }

    /// Estimates the position of the oldest match by bisection, because the index runs newest first.
    pub(super) async fn oldest(&self, newest: Seq) -> Result<Seq, Error> {
        let mut low = 0;
        let mut high = newest.0;
        while high - low > 1 + (newest.0 - low) / EXTENT_PRECISION {
            let middle = low.midpoint(high);
            let (page, _) = self
                .filter
                .first_page(&self.client, Some(Seq(middle)), 1)
                .await?;
            if page.entries.is_empty() && page.next.is_none() {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok(Seq(low))
    }
}

/// Returns the position after the newest of the records.
pub(super) fn end_position(records: &[Candidate]) -> Option<Seq> {
    Some(Seq(records.first()?.entry.seq.0 + 1))
}
