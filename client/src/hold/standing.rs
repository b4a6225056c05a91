//! The legal holds that are in force, and which of them are only derived from others.

use std::collections::BTreeMap;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_records::record::schema::{HoldAction, RecordKind, field};
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;
use crate::response::recorded::Recorded;

/// The start of the `reason_code` of a hold on a case that the held ID stands for too.
pub(super) const PART_PREFIX: &str = "part-of-entry-";

/// The same for a case that may be another branch of the held conversation.
pub(super) const CANDIDATE_PREFIX: &str = "candidate-of-entry-";

#[derive(Default)]
pub(super) struct StandingHolds {
    /// By subject, the holds since its last lift, oldest first.
    pub(super) by_subject: BTreeMap<Subject, Vec<Recorded>>,
    /// The last time that somebody lifted a hold from each subject by its own ID.
    lifts: BTreeMap<Subject, Seq>,
    subjects: BTreeMap<Seq, Subject>,
}

impl StandingHolds {
    pub(super) async fn read(client: &Client) -> Result<Self, Error> {
        Ok(Self::after(history(client).await?))
    }

    /// Returns the holds that these records leave in force. The newest record comes first.
    pub(super) fn after(history: Vec<Recorded>) -> Self {
        let mut holds = Self::default();
        for item in history.into_iter().rev() {
            let Some(record) = Record::of(&item.entry) else {
                continue;
            };
            let subject = item.entry.subject.clone();
            holds.subjects.insert(item.seq(), subject.clone());

            if record.get(field::HOLD_ACTION) != Some(HoldAction::Lift) {
                holds.by_subject.entry(subject).or_default().push(item);
                continue;
            }
            holds.by_subject.remove(&subject);
            if origin(record).is_none() {
                holds.lifts.insert(subject, item.seq());
            }
        }
        holds
    }

    /// Returns the holds that somebody has set on a subject.
    pub(super) fn stated(&self, subject: &Subject) -> impl Iterator<Item = Record<'_>> + use<'_> {
        only_stated(self.by_subject.get(subject).into_iter().flatten())
    }

    pub(super) fn all_stated(&self) -> impl Iterator<Item = Record<'_>> {
        only_stated(self.by_subject.values().flatten())
    }

    /// Returns the hold that somebody has set on a case, or from which one of its holds is derived.
    pub(super) fn behind(&self, case: &Subject) -> Option<&Entry> {
        let holds = self.by_subject.get(case)?.iter();
        let mut seqs =
            holds.filter_map(|item| Some(origin(Record::of(&item.entry)?).unwrap_or(item.seq())));
        let stated = seqs.find_map(|seq| self.stated(self.subject_at(seq)?).next())?;
        Some(stated.entry)
    }

    /// Returns the subjects that have only derived holds, with the entries that those name.
    pub(super) fn only_derived(&self) -> Vec<(&Subject, Vec<Seq>)> {
        let mut cases = Vec::new();
        for (subject, holds) in &self.by_subject {
            let origins = holds.iter().map(|item| origin(Record::of(&item.entry)?));
            cases.extend(
                origins
                    .collect::<Option<_>>()
                    .map(|origins| (subject, origins)),
            );
        }
        cases
    }

    /// Whether a case is not on hold, although nobody has exempted it from this one.
    pub(super) fn lacks(&self, case: &Subject, hold: &Entry) -> bool {
        !self.by_subject.contains_key(case)
            && self.lifts.get(case).is_none_or(|lift| *lift < hold.seq)
    }

    pub(super) fn subject_at(&self, seq: Seq) -> Option<&Subject> {
        self.subjects.get(&seq)
    }
}

/// Returns every record that has set or lifted a hold, newest first.
pub(super) async fn history(client: &Client) -> Result<Vec<Recorded>, Error> {
    let search = Search {
        kind: Some(RecordKind::Hold.to_string()),
        ..Search::default()
    };
    client.find_all(&search).await
}

fn only_stated<'h>(holds: impl Iterator<Item = &'h Recorded>) -> impl Iterator<Item = Record<'h>> {
    let records = holds.filter_map(|item| Record::of(&item.entry));
    records.filter(|record| origin(*record).is_none())
}

/// Returns the entry that a derived hold names.
pub fn origin(hold: Record<'_>) -> Option<Seq> {
    let reason = hold.get(field::REASON_CODE)?;
    let number = reason
        .strip_prefix(PART_PREFIX)
        .or(reason.strip_prefix(CANDIDATE_PREFIX))?;
    number.parse().ok().map(Seq)
}
