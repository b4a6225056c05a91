//! Tells the producer of a bundle which entries it still needs.

use std::collections::BTreeSet;

use candor_ledger::ids::Seq;
use candor_ledger::verify::Finding;

use crate::bundle::Bundle;
use crate::cases::{ModelName, Selection};
use crate::completeness;
use crate::entries::Entries;
use crate::judge::judge_cases;

/// The state of a bundle that is being assembled.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outline {
    /// The IDs of the cases in scope, in the report's order.
    pub cases: Vec<String>,
    /// The models that they use.
    pub models: BTreeSet<ModelName>,
    /// Those whose other versions can say what the cases' outcomes mean, each without a version.
    pub interpreted_models: BTreeSet<ModelName>,
    /// The entries that the proof of completeness needs and the bundle lacks.
    pub lacking: BTreeSet<Seq>,
    /// The number of cases that are in the file for the proof only.
    pub other_cases: usize,
    /// The actors who wrote the tenant's entries.
    pub actors: BTreeSet<String>,
}

impl Bundle {
    /// Returns the cases that the bundle has so far, and what they still need.
    ///
    /// # Errors
    /// The first proof that does not hold.
    pub fn outline(&self) -> Result<Outline, Box<Finding>> {
        let entries = Entries::from_bundle(self)?;
        let selection = judge_cases(Selection::new(self, &entries)?, self.layout());
        let mut lacking = completeness::required(&selection)?;
        lacking.retain(|seq| !entries.by_seq.contains_key(seq));

        // A chat's strays belong to its verdict, although they are under another ID.
        let strays: BTreeSet<_> = self.chat_strays.values().flatten().collect();
        let others = selection.other_cases.iter().filter(|case| {
            let has_only_strays = case
                .entries
                .iter()
                .all(|entry| strays.contains(&entry.seq.0));
            case.entries.is_empty() || !has_only_strays
        });

        Ok(Outline {
            cases: selection
                .cases
                .iter()
                .map(|case| case.id.to_owned())
                .collect(),
            models: selection.models(),
            interpreted_models: selection.interpreted_models(),
            lacking,
            other_cases: others.count(),
            actors: selection
                .own_entries()
                .map(|entry| entry.actor.clone())
                .collect(),
        })
    }
}
