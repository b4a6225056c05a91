//! Finds the records that a retraction would cover.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_records::retraction::is_binding;
use candor_records::schema::{RecordKind, field};
use candor_records::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;
use crate::response::recorded::Recorded;

/// What to retract.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum RetractionTarget {
    /// The records with these decision IDs, their reviews and outcomes too.
    Cases(Vec<String>),
    /// The records of one call of a wrapped model, by their field `candor_run`.
    Run(String),
    /// Single records.
    Entries(Vec<Seq>),
}

/// The result of [`Client::preview_retraction`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RetractionPreview {
    /// The records that would be retracted, oldest first.
    pub records: Vec<Recorded>,
    /// The number of those that are retracted already.
    pub already_retracted: usize,
}

impl RetractionPreview {
    /// Returns the entries for [`Client::retract_records`].
    pub fn entries(&self) -> Vec<&Entry> {
        self.records
            .iter()
            .map(|recorded| &recorded.entry)
            .collect()
    }

    /// Returns the number of cases that the records belong to.
    pub fn case_count(&self) -> usize {
        let subjects: BTreeSet<_> = self
            .records
            .iter()
            .map(|recorded| &recorded.entry.subject)
            .collect();
        subjects.len()
    }
}

impl Client {
    /// Lists what retracting a target would cover. It retracts nothing.
    ///
    /// # Errors
    /// [`Error::Field`] if any part of the target names no record that can be retracted, which is
    /// probably a typing error. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn preview_retraction(
        &self,
        target: &RetractionTarget,
    ) -> Result<RetractionPreview, Error> {
        self.await_committed().await?;
        let found = match target {
            RetractionTarget::Cases(ids) => Box::pin(self.records_of_cases(ids)).await?,
            RetractionTarget::Run(run) => Box::pin(self.records_of_run(run.trim())).await?,
            RetractionTarget::Entries(seqs) => Box::pin(self.records_at(seqs)).await?,
        };
        let mut found: BTreeMap<_, _> = found
            .into_iter()
            .map(|recorded| (recorded.seq(), recorded))
            .collect();

        let entries: Vec<_> = found.values().map(|recorded| &recorded.entry).collect();
        let retracted = self.retracted_among(&entries).await?;
        found.retain(|seq, _| !retracted.contains(seq));
        Ok(RetractionPreview {
            records: found.into_values().collect(),
            already_retracted: retracted.len(),
        })
    }

    async fn records_of_cases(&self, ids: &[String]) -> Result<Vec<Recorded>, Error> {
        let mut searches = Vec::new();
        for id in ids {
            let Ok(Subject::Decision(id)) = candor_records::parse_subject(id) else {
                return Err(invalid("id", id, "is no decision ID"));
            };
            searches.push(Search {
                decision: Some(id),
                ..Search::default()
            });
        }

        let mut records = Vec::new();
        for (id, mut found) in ids.iter().zip(self.find_each(&searches).await?) {
            found.retain(|recorded| !is_binding(&recorded.entry));
            if found.is_empty() {
                return Err(invalid("id", id, "has no record that can be retracted"));
            }
            records.append(&mut found);
        }
        Ok(records)
    }

    /// The nodes have no index of runs, so an ID starts with the day from which on to search.
    async fn records_of_run(&self, run: &str) -> Result<Vec<Recorded>, Error> {
        let unknown = || invalid("run", run, "has no records");
        let (day, _) = run.rsplit_once('-').ok_or_else(unknown)?;
        let start = candor_records::parse_timestamp(day).map_err(|_| unknown())?;
        let is_of_run = |recorded: &Recorded| {
            Record::of(&recorded.entry)
                .is_some_and(|record| record.get(field::CANDOR_RUN) == Some(run))
        };

        let mut records = Vec::new();
        for kind in [RecordKind::Decision, RecordKind::Inference] {
            let search = Search {
                kind: Some(kind.name().to_owned()),
                ..Search::default()
            };
            let mut page = self
                .find_in_period(&search, start..=Micros(u64::MAX))
                .await?;
            loop {
                records.extend(page.entries.into_iter().filter(is_of_run));
                let Some(next) = page.next else { break };
                page = self.find_more(&next).await?;
            }
        }
        if records.is_empty() {
            return Err(unknown());
        }
        Ok(records)
    }

    async fn records_at(&self, seqs: &[Seq]) -> Result<Vec<Recorded>, Error> {
        let mut records = Vec::new();
        for seq in seqs {
            let recorded = self.entry(*seq).await?;
            if is_binding(&recorded.entry) || recorded.entry.tenant != self.tenant() {
                let problem = "cannot be retracted: a hold is lifted, an approval is withdrawn, and what accounts for the ledger's use stays";
                return Err(invalid("entry", &seq.to_string(), problem));
            }
            records.push(recorded);
        }
        Ok(records)
    }
}

fn invalid(field: &'static str, value: &str, problem: &str) -> Error {
    let problem = format!("is `{}`, which {problem}", escaped(value));
    FieldError { field, problem }.into()
}
