//! Restricts a report to the records about one person.
//!
//! A case that names someone else is shared. Its records without a `person`, such as a review,
//! could be about either, so only those that name the report's person are disclosed. Nor is a call
//! that only a guess has put into the case, unless an officer includes it.

use std::collections::BTreeSet;

use candor_client::internal::{CandidateReviewExt as _, person_scope};
use candor_client::{CandidateReason, CandidateReview, Client};
use candor_ledger::entry::{Body, Entry, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::index::{By, Name};
use candor_records::case::lineage::{Follow, Lineage};
use candor_records::record::names::person_spellings;
use candor_records::record::retraction;
use candor_records::record::schema::{Field, Json, field};
use candor_records::record::view::Record;
use candor_report::{Scope, Table};

use super::candidates::CandidateReader;

/// The rule for shared cases, as a condition on the table `ledger`.
const DISCLOSED_SQL: &str = "seq NOT IN (
    SELECT seq FROM ledger
    WHERE decision IN (
        SELECT decision FROM ledger
        WHERE person IS NOT NULL AND (
          strpos(concat(',', $person, ','), concat(',', person, ',')) = 0
          OR line LIKE '%\"candor_persons\":%'
        )
      )
      AND NOT concerns(line, $person)
      AND strpos(concat(',', $person, ','), concat(',', person, ',')) = 0
)";

const FIRST_AUTHORITY: Field<Json> = Field::new("mandate.authorities.0");

/// The names under which the ledger may know a person.
pub(super) struct Person {
    typed: String,
    /// The pseudonyms of every spelling under every key, and the spellings themselves, which nodes
    /// of 0.1.0 accepted in place of a pseudonym.
    names: Vec<String>,
    /// The records of the candidates in their cases that an officer has included, and of the others.
    included: BTreeSet<Seq>,
    left_out: BTreeSet<Seq>,
}

/// The result of a review of the candidates.
#[derive(Default)]
pub(super) struct Review {
    /// The records outside the person's cases that an ID ties to them, or that are included.
    pub(super) tables: Vec<Table>,
    pub(super) warnings: Vec<String>,
}

impl Person {
    /// Fails if the client lacks a key that the tenant has registered.
    pub(super) async fn new(client: &Client, typed: &str) -> anyhow::Result<Self> {
        let mut names = client.pseudonyms(typed).await?;
        let ever_folded = client
            .register()
            .await?
            .is_some_and(|register| register.ever_folded());
        for text in person_spellings(typed, ever_folded) {
            let name = Name::person(&text);
            if name.by() == By::Person && name.is_possible() && !names.contains(&text) {
                names.push(text);
            }
        }

        let typed = typed.to_owned();
        Ok(Self {
            typed,
            names,
            included: BTreeSet::new(),
            left_out: BTreeSet::new(),
        })
    }

    /// Includes some candidates, and returns a warning for each of the others.
    pub(super) async fn review(
        &mut self,
        client: &Client,
        include: &[String],
        reads_contents: bool,
    ) -> anyhow::Result<Review> {
        anyhow::ensure!(
            include.is_empty() || reads_contents,
            "candidates can only be added to a report with contents"
        );
        let review = CandidateReview::parse(include, &[])?;
        let scope = person_scope(client, &self.typed, reads_contents).await?;

        let mut warnings: Vec<_> = scope
            .gaps
            .iter()
            .map(|gap| format!("not searched: {gap}"))
            .collect();
        let mut reader = CandidateReader::new(client);
        let mut tables = Vec::new();
        for (case, entries) in &scope.linked {
            tables.push(reader.linked_table(case, entries, reads_contents).await?);
        }
        for candidate in scope.candidates {
            if review.includes(&candidate) != Some(true) {
                let entry = candidate.entry;
                warnings.push(format!(
                    "left out {candidate}; if that is theirs, pass `--include {entry}`"
                ));
                self.left_out.extend(candidate.entries);
            } else if candidate.reason == CandidateReason::SameCase {
                self.included.extend(candidate.entries);
            } else {
                tables.push(reader.table(&candidate).await?);
            }
        }
        Ok(Review { tables, warnings })
    }

    /// Returns [`Self::withheld`] as a condition on the table `ledger`.
    pub(super) fn disclosed_sql(&self) -> String {
        if self.left_out.is_empty() {
            return DISCLOSED_SQL.to_owned();
        }
        let seqs: Vec<_> = self.left_out.iter().map(Seq::to_string).collect();
        format!("{DISCLOSED_SQL} AND seq NOT IN ({})", seqs.join(", "))
    }

    /// Returns the value of `$person`. The proof supplies the entries of a name with a comma.
    pub(super) fn parameter(&self) -> String {
        let names: Vec<_> = self
            .names
            .iter()
            .map(String::as_str)
            .filter(|name| !name.contains(','))
            .collect();
        names.join(",")
    }

    /// Makes a report be about this person.
    pub(super) fn select(&self, scope: &mut Scope) {
        let is_keyed = |text: &&String| Name::person(text).by() == By::KeyedPerson;
        scope.person = Some(self.typed.clone());
        scope.pseudonym = self.names.iter().find(is_keyed).cloned();

        let named = scope.names();
        scope.aliases.clone_from(&self.names);
        let is_further = |alias: &String| !named.contains(&Name::person(alias));
        scope.aliases.retain(is_further);
    }

    /// Returns the entries of a case that must not be disclosed.
    pub(super) fn withheld(&self, case: &[&Entry]) -> BTreeSet<Seq> {
        let persons = tenant::persons;
        let is_own = |entry: &Entry| persons(entry).iter().any(|name| self.names.contains(name));

        // A `person` that is no name, such as a number, is somebody else too.
        let names_other = |entry: &&Entry| {
            let has_person = Record::of(entry).is_some_and(|record| record.has(field::PERSON));
            let has_other = persons(entry).iter().any(|name| !self.names.contains(name));
            has_other || (has_person && !is_own(entry))
        };
        let is_shared = case.iter().any(names_other);

        let records: Vec<_> = case.iter().filter_map(|entry| Record::of(entry)).collect();
        let lineage = Lineage::new(&records, &BTreeSet::new());
        let is_stated = |record| {
            let stated = lineage.stated_persons(record);
            self.names.iter().any(|name| stated.contains(name.as_str()))
        };
        let mut guessed = BTreeSet::new();
        if lineage.has_guess() {
            let doubtful = lineage
                .divide(is_stated, |_| false, Follow::Stated)
                .doubtful;
            guessed.extend(doubtful.iter().flatten().map(|record| record.entry.seq));
        }
        if !is_shared && guessed.is_subset(&self.included) {
            return BTreeSet::new();
        }

        let taken_over = retraction::recorded_again(case, |entry| names_other(&entry));
        let is_only_theirs = |seq| !is_shared || taken_over.is_some_and(|first| seq >= first);
        // Without its retraction, a record that was filed by mistake would read as a fact.
        let retracted = retraction::retracted(case);
        let own = case.iter().filter(|entry| is_own(entry));
        let retractions: BTreeSet<_> = own.filter_map(|entry| retracted.get(&entry.seq)).collect();

        let is_disclosed = |entry: &Entry| {
            let is_tied = !guessed.contains(&entry.seq)
                && (is_own(entry) || (is_only_theirs(entry.seq) && Record::of(entry).is_some()));
            is_tied || retractions.contains(&entry.seq) || self.included.contains(&entry.seq)
        };
        let digests: BTreeSet<_> = case
            .iter()
            .filter(|entry| is_disclosed(entry))
            .filter_map(|entry| Record::of(entry))
            .flat_map(|record| record.body.content.values())
            .map(|content| content.digest)
            .collect();
        let is_withheld = |entry: &&&Entry| match &entry.body {
            Body::Erase(erase) => !digests.contains(&erase.digest),
            _ => !is_disclosed(entry),
        };
        case.iter()
            .filter(is_withheld)
            .map(|entry| entry.seq)
            .collect()
    }
}

/// Returns whether an entry is an approval whose mandate lists who may decide or review.
pub(super) fn names_staff(entry: &Entry) -> bool {
    Record::of(entry).is_some_and(|record| record.has(FIRST_AUTHORITY))
}
