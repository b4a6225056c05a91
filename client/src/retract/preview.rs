//! Finds the records that a retraction would cover.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_records::record::names::display_subject;
use candor_records::record::retraction::is_binding;

use super::runs::RunRecords;
use crate::client::Client;
use crate::error::{Error, list_cases};
use crate::record::person::Gap;
use crate::record::search::by_decision;
use crate::request::options::ChangeOptions;
use crate::response::recorded::Recorded;
use crate::scope::id::CaseSet;
use crate::scope::policy::{Rule, Verb};

/// What to retract.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum RetractionTarget {
    /// The records of the [cases](Client::cases) with these IDs, their reviews and outcomes too.
    Cases(Vec<String>),
    /// The decisions that only one call of a wrapped model has made, by its `candor_run`.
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
    /// For a run, its decisions that stay, each with the other run that has made it too. That is
    /// empty for a decision that was recorded outside any run.
    pub repeated: Vec<(Recorded, String)>,
    /// The related cases that stay, such as a chat that has a decision's ID as its session's.
    pub not_covered: Vec<Gap>,
    /// The run, if it shares decisions with another.
    shared_run: Option<String>,
}

impl RetractionPreview {
    /// Returns the entries for [`Client::retract_records`].
    pub fn entries(&self) -> Vec<&Entry> {
        self.records
            .iter()
            .map(|recorded| &recorded.entry)
            .collect()
    }

    /// Names the [repeated](Self::repeated) decisions in a sentence, if there are any.
    pub fn describe_repeated(&self) -> Option<String> {
        let describe = |(recorded, run): &(Recorded, String)| match run.as_str() {
            "" => display_subject(&recorded.entry.subject),
            run => format!("{} (run {run})", display_subject(&recorded.entry.subject)),
        };
        let cases: Vec<_> = self.repeated.iter().map(describe).collect();
        let named = list_cases(&cases);
        (!cases.is_empty())
            .then(|| format!("These stay, because another run has made them too: {named}"))
    }

    /// Names everything that stays although it is related: those decisions, and the cases that are
    /// [not covered](Self::not_covered).
    pub fn describe_remaining(&self) -> Option<String> {
        let gaps = self.not_covered.iter();
        let gaps = gaps.map(|gap| format!("The retraction does not cover {gap}"));
        let sentences: Vec<_> = self.describe_repeated().into_iter().chain(gaps).collect();
        (!sentences.is_empty()).then(|| sentences.join(". "))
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
        let mut of_run = RunRecords::default();
        let mut shared_run = None;
        let mut not_covered = Vec::new();
        let found = match target {
            RetractionTarget::Cases(ids) => {
                Box::pin(self.records_of_cases(ids, &mut not_covered)).await?
            }
            RetractionTarget::Run(run) => {
                of_run = Box::pin(self.find_run(run.trim())).await?;
                shared_run = of_run.is_shared.then(|| run.trim().to_owned());
                std::mem::take(&mut of_run.own)
            }
            RetractionTarget::Entries(seqs) => Box::pin(self.records_at(seqs)).await?,
        };
        let mut found: BTreeMap<_, _> = found
            .into_iter()
            .map(|recorded| (recorded.seq(), recorded))
            .collect();

        let mut repeated = of_run.repeated;
        repeated.sort_by_key(|(recorded, _)| recorded.seq());
        let all = found
            .values()
            .chain(repeated.iter().map(|(recorded, _)| recorded));
        let entries: Vec<_> = all.map(|recorded| &recorded.entry).collect();
        let retracted = self.retracted_among(&entries).await?;
        found.retain(|seq, _| !retracted.contains(seq));
        repeated.retain(|(recorded, _)| !retracted.contains(&recorded.seq()));
        Ok(RetractionPreview {
            records: found.into_values().collect(),
            already_retracted: retracted.len(),
            repeated,
            not_covered,
            shared_run,
        })
    }

    /// Retracts the records of a preview. For a run, it also notes that the run no longer stands by
    /// the [repeated](RetractionPreview::repeated) ones.
    ///
    /// # Errors
    /// See [`Client::retract_records`].
    #[compiled_once]
    pub async fn retract_previewed(
        &self,
        preview: &RetractionPreview,
        reason: &str,
        approver: &str,
    ) -> Result<(), Error> {
        self.retract_records(
            &preview.entries(),
            reason,
            approver,
            ChangeOptions::default(),
        )
        .await?;
        match &preview.shared_run {
            Some(run) => self.note_retraction(run).await,
            None => Ok(()),
        }
    }

    /// Adds the cases that it only names to `gaps`.
    async fn records_of_cases(
        &self,
        ids: &[String],
        gaps: &mut Vec<Gap>,
    ) -> Result<Vec<Recorded>, Error> {
        let mut parsed = Vec::new();
        for id in ids {
            let Ok(Subject::Decision(id)) = candor_records::parse_subject(id) else {
                return Err(invalid("id", id, "is no decision ID"));
            };
            parsed.push(id);
        }

        for gap in self.flush_gateways().await? {
            tracing::warn!("the retraction does not cover {gap}");
        }
        let mut sets = CaseSet::resolve_all(self, parsed.iter().cloned().collect()).await?;
        let mut searches = Vec::new();
        for id in &parsed {
            let set = match sets.remove(id) {
                Some(set) if !set.members().is_empty() => set,
                _ => self.cases(id).await?,
            };
            set.check(Verb::Retract)?;

            let listed = set.with_rule(Verb::Retract, Rule::List);
            let listed: BTreeSet<_> = listed.map(|member| member.id.clone()).collect();
            gaps.extend(listed.into_iter().map(Gap::RelatedCase).chain(set.gap()));
            let members = set.with_rule(Verb::Retract, Rule::Follow);
            searches.push((id, members.cloned().collect::<Vec<_>>()));
        }

        let members = searches.iter().flat_map(|(_, members)| members);
        let each: Vec<_> = members
            .map(|member| by_decision(member.id.clone()))
            .collect();
        let mut results = self.find_each(&each).await?.into_iter();
        let mut records = Vec::new();
        for (id, members) in searches {
            let count = records.len();
            for (member, mut found) in members.iter().zip(&mut results) {
                found.retain(|recorded| member.has(recorded.seq()) && !is_binding(&recorded.entry));
                records.append(&mut found);
            }
            if records.len() == count {
                return Err(invalid("id", id, "has no record that can be retracted"));
            }
        }
        Ok(records)
    }

    /// The ID of a run starts with its day.
    async fn find_run(&self, run: &str) -> Result<RunRecords, Error> {
        let unknown = || invalid("run", run, "has no records");
        let (day, _) = run.rsplit_once('-').ok_or_else(unknown)?;
        let day = candor_records::parse_timestamp(day).map_err(|_| unknown())?;

        let found = self.records_of_run(run, day).await?;
        if found.own.is_empty() && found.repeated.is_empty() {
            return Err(unknown());
        }
        Ok(found)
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
