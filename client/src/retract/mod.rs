//! Retracts records, and tells which records are retracted.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_records::record::retraction::{self, ENTRIES_FIELD, KIND};
use candor_records::record::schema::field;
use candor_records::schema_of;
use futures::future::try_join_all;
use serde_json::json;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::{SEARCHES_MAX, search_for};
use crate::request::options::ChangeOptions;
use crate::request::record::{NewRecord, Search};
use crate::response::recorded::Recorded;

pub(crate) mod preview;
mod runs;

/// Entries in one retraction. Each takes up to 17 of a record's 8,192 bytes.
const LISTED_MAX: usize = 256;

impl Client {
    /// Returns which of these entries are retracted records.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn retracted_among(&self, entries: &[&Entry]) -> Result<BTreeSet<Seq>, Error> {
        let mut entries = entries.to_vec();
        entries.retain(|entry| !retraction::is_binding(entry));

        let found = Box::pin(self.find_retractions(&entries)).await?;
        entries.extend(found.iter().map(|item| &item.entry));
        Ok(retraction::retracted(&entries).into_keys().collect())
    }

    /// Returns at least the retractions that may cover these entries.
    async fn find_retractions(&self, entries: &[&Entry]) -> Result<Vec<Recorded>, Error> {
        let subjects: BTreeSet<_> = entries.iter().map(|entry| &entry.subject).collect();

        // Most ledgers have few or none, and one search then replaces many.
        if subjects.len() > 1 {
            let all = Search {
                kind: Some(KIND.to_owned()),
                ..Search::default()
            };
            let page = self.find_records(&all).await?;
            let is_before_all =
                |oldest: &Recorded| entries.iter().all(|entry| oldest.seq() < entry.seq);
            if page.next.is_none() || page.entries.last().is_some_and(is_before_all) {
                return Ok(page.entries);
            }
        }

        let search = |subject: &Subject| search_for(&(subject.clone(), KIND.to_owned()));
        let searches: Vec<_> = subjects.into_iter().map(search).collect();
        Ok(self
            .find_each(&searches)
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    /// Like [`Client::retract_records`], but it ignores the records that no import added.
    ///
    /// # Errors
    /// See [`Client::retract_records`].
    pub async fn retract(
        &self,
        entries: &[&Entry],
        reason: &str,
        approver: &str,
        options: ChangeOptions,
    ) -> Result<(), Error> {
        let mut imported = entries.to_vec();
        imported.retain(|entry| retraction::is_retractable(entry));
        self.retract_records(&imported, reason, approver, options)
            .await
    }

    /// Retracts records: they stay in the ledger, and leave figures and verdicts. It adds
    /// one record to each of their decisions, and needs the right `write`. Entries that cannot be
    /// retracted are ignored.
    ///
    /// # Errors
    /// See [`Error`]. Some of the records may have been retracted before the error.
    #[compiled_once]
    pub async fn retract_records(
        &self,
        entries: &[&Entry],
        reason: &str,
        approver: &str,
        options: ChangeOptions,
    ) -> Result<(), Error> {
        for (field, name) in [("reason", reason), ("approver", approver)] {
            if let Err(problem) = candor_records::record::names::check(name) {
                return Err(FieldError { field, problem }.into());
            }
        }

        let mut cases: BTreeMap<_, BTreeSet<u64>> = BTreeMap::new();
        for entry in entries
            .iter()
            .filter(|entry| !retraction::is_binding(entry))
        {
            let is_live = !retraction::is_retractable(entry);
            cases
                .entry((&entry.subject, is_live))
                .or_default()
                .insert(entry.seq.0);
        }

        let mut records = Vec::new();
        for ((subject, is_live), seqs) in cases {
            for seqs in Vec::from_iter(seqs).chunks(LISTED_MAX) {
                let mut fields =
                    json!({ "approver": approver, "reason_code": reason, ENTRIES_FIELD: seqs });
                if is_live && let Some(fields) = fields.as_object_mut() {
                    fields.insert(field::CANDOR_LIVE.name().to_owned(), true.into());
                }
                let schema = schema_of(KIND);
                let fields = fields.to_string();
                records.push(NewRecord::new(subject.clone(), KIND, &schema, &fields)?);
            }
        }

        for outcome in self.add_records(records, options).await {
            outcome?;
        }
        Ok(())
    }

    /// Returns all results of each search, newest first, with few calls.
    #[compiled_once]
    pub(crate) async fn find_each(&self, searches: &[Search]) -> Result<Vec<Vec<Recorded>>, Error> {
        let mut results = Vec::with_capacity(searches.len());
        for searches in searches.chunks(SEARCHES_MAX) {
            let pages = self.start_searches(searches).await?.into_iter();
            let reads: Vec<_> = pages.map(|first| self.find_rest(first)).collect();
            results.extend(try_join_all(reads).await?);
        }
        Ok(results)
    }
}
