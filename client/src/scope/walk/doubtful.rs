//! The links from a person to records that only may be theirs, because no entry states their pseudonym.
//!
//! What only the ID itself leads to is noted, since the inbox repeats an erasure by the pseudonym.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use candor_records::record::schema::RecordKind;
use candor_records::record::view::Record;

use super::Walk;
use crate::error::Error;
use crate::response::trail::AuditTrail;
use crate::scope::candidate::CandidateReason;
use crate::scope::links::aliases::{Partition, persons};
use crate::scope::links::mentions;
use crate::scope::policy::Link;
use crate::scope::start::cases_of;
use crate::scope::{inventory_of, records_of};

impl Walk<'_> {
    /// Reaches the cases that have the person's ID in another letter case.
    pub(super) async fn follow_namesakes(&mut self) -> Result<(), Error> {
        let person = self.start.person.as_ref();
        let names = person.map_or_else(Vec::new, |person| person.other_names.clone());
        if names.is_empty() {
            return Ok(());
        }

        for case in cases_of(&self.client.find_pseudonyms(&names).await?) {
            let trail = self.trail(&case).await?;
            let records = Partition::new(records_of(&trail), Some(&names)).own;
            let inventory = inventory_of(&trail);
            let readable = records.iter().filter(|record| {
                !record.is_a(RecordKind::Hold) && !inventory.readable(**record).is_empty()
            });
            self.scope
                .to_note
                .extend(readable.map(|record| record.entry.seq));
            self.offer(&trail, records, CandidateReason::OtherSpelling);
        }
        Ok(())
    }

    /// Reaches the records that have the person's ID in their erasable data.
    pub(super) async fn follow_mentions(&mut self) -> Result<(), Error> {
        let Some(person) = &self.start.person else {
            return Ok(());
        };

        let names = [&*person.names, &person.other_names].concat();
        let mut entries = mentions::listed(self.client, &names).await?;
        if self.reads_contents && !person.spellings.is_empty() {
            let found = mentions::search(self.client, &person.spellings).await?;
            self.scope
                .to_note
                .extend(found.iter().map(|entry| entry.seq));
            entries.extend(found);
        }

        let mut by_case = BTreeMap::<_, BTreeSet<_>>::new();
        for entry in entries {
            by_case.entry(entry.subject).or_default().insert(entry.seq);
        }
        for (case, seqs) in by_case {
            let trail = self.trail(&case).await?;
            let mut records = records_of(&trail);

            // The reviews and outcomes of a single decision are about the same person as it is.
            let uses = records.iter().filter(|record| record.is_model_use());
            let is_single = uses.count() == 1;
            records.retain(|record| {
                seqs.contains(&record.entry.seq) || (is_single && persons(*record).is_empty())
            });
            self.offer(&trail, records, CandidateReason::Mention);
        }
        Ok(())
    }

    fn offer(
        &mut self,
        trail: &Arc<AuditTrail>,
        mut records: Vec<Record<'_>>,
        reason: CandidateReason,
    ) {
        records.retain(|record| {
            !record.is_a(RecordKind::Hold) && !self.taken.contains(&record.entry.seq)
        });
        self.scope.has_doubtful |= !records.is_empty();
        self.reach(trail, Link::of_candidate(reason), &records, Some(reason));
    }
}
