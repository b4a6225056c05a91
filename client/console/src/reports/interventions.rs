//! Finds the reviews that evidence a human intervention, for the table `interventions`.

use std::collections::BTreeSet;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_records::mandate::{Answer, Judgement, Question};
use candor_records::view::{Record, SHIPPING_ALLOWANCE};

use crate::sql::Tables;

/// Selects the names of programs: the actors that record a model's work, and models and agents.
const MACHINES_SQL: &str = "SELECT DISTINCT actor, model, agent FROM ledger
    WHERE kind IN ('agent', 'api_call', 'decision', 'inference', 'tool')";

/// The words with which a review's `role` or `reviewer` admits that it is a program.
const MACHINE_WORDS: [&str; 9] = [
    "auto",
    "automated",
    "automatic",
    "bot",
    "llm",
    "machine",
    "robot",
    "script",
    "system",
];

/// The names under which the tenant's programs appear, in lower case.
pub(super) struct Machines(BTreeSet<String>);

impl Machines {
    pub(super) async fn load(tables: &Tables) -> anyhow::Result<Self> {
        let mut names = BTreeSet::new();
        let add = |row: [Option<&str>; 3]| {
            names.extend(row.into_iter().flatten().map(str::to_lowercase));
            Ok(())
        };
        tables.each_row(MACHINES_SQL, Vec::new(), add).await?;
        Ok(Self(names))
    }

    /// Returns the reviews of a case that someone other than a program recorded when they took
    /// place, after the decision or call, and not against the mandate.
    pub(super) fn interventions(&self, case: &[&Entry], judgement: &Judgement) -> Vec<Seq> {
        let records = || case.iter().filter_map(|entry| Record::of(entry));
        let uses = records().filter(|it| it.is("decision") || it.is("inference"));
        let first = uses.min_by_key(|it| it.entry.seq);
        let findings = judgement.findings.iter();
        let objections = findings.filter(|it| it.question == Question::Authorised);
        let objections = objections.filter(|it| it.answer == Answer::No);
        let unauthorised: BTreeSet<_> = objections.map(|it| it.entry).collect();
        let is_intervention = |review: &Record<'_>| {
            review.is("review")
                && first.is_some_and(|used| follows(*review, used))
                && review.delay() <= SHIPPING_ALLOWANCE
                && !unauthorised.contains(&review.entry.seq)
                && !self.made(*review)
        };
        let reviews = records().filter(is_intervention);
        reviews.map(|review| review.entry.seq).collect()
    }

    fn made(&self, review: Record<'_>) -> bool {
        let stated = ["reviewer", "role"].map(|name| review.text(name));
        let mut names = stated.into_iter().flatten().chain([&*review.entry.actor]);
        names.any(|name| {
            let name = name.to_lowercase();
            let mut words = name.split(|char: char| !char.is_alphanumeric());
            self.0.contains(&name) || words.any(|word| MACHINE_WORDS.contains(&word))
        })
    }
}

fn follows(review: Record<'_>, used: Record<'_>) -> bool {
    // Many systems report whole seconds.
    review.entry.seq > used.entry.seq
        && review.occurred().as_seconds() >= used.occurred().as_seconds()
}
