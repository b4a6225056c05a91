//! Finds the decisions that only one run of a wrapped model has made.
//!
//! A run does not record a decision again that it only repeats. Say run A scores loans 1 and 2, and
//! run B scores 2 and 3. Then B notes A's entry for loan 2, so that retracting A leaves that entry.
//! That retraction is noted too, so that retracting B afterwards takes it.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::canonical::Value;
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use serde_json::json;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::request::record::{NewRecord, Search};
use crate::response::recorded::Recorded;

const DECISION: &str = "candor.runs";
const KIND: &str = "candor.run";
const SCHEMA: &str = "candor.run/1";

/// The field with the entries that a run repeats. A note without it says that the run is retracted.
const REPEATS: &str = "candor_repeats";

/// The entries in one note.
const LISTED_MAX: usize = 256;

/// A run skips only what is younger than a day.
const REPEAT_MICROS: u64 = 86_400_000_000;

/// The decisions of a run, whoever has recorded them.
#[derive(Default)]
pub(super) struct RunRecords {
    /// Those that no other run stands by.
    pub(super) own: Vec<Recorded>,
    /// The others, each with such a run.
    pub(super) repeated: Vec<(Recorded, String)>,
    /// Whether any note is about them.
    pub(super) is_shared: bool,
}

#[derive(Default)]
struct Notes<'e> {
    /// By entry, the notes that repeat it.
    repeats: BTreeMap<Seq, Vec<Record<'e>>>,
    /// The last retraction of each run.
    retracted: BTreeMap<&'e str, Seq>,
}

impl Client {
    /// Notes the entries that a run has skipped, because it would only have repeated them.
    ///
    /// # Errors
    /// See [`Client::add_records`].
    #[compiled_once]
    pub(crate) async fn note_repeats(&self, run: &str, entries: &[u64]) -> Result<(), Error> {
        for entries in entries.chunks(LISTED_MAX) {
            self.add_note(json!({ field::CANDOR_RUN.name(): run, REPEATS: entries }))
                .await?;
        }
        Ok(())
    }

    pub(super) async fn note_retraction(&self, run: &str) -> Result<(), Error> {
        self.add_note(json!({ field::CANDOR_RUN.name(): run }))
            .await
    }

    async fn add_note(&self, fields: serde_json::Value) -> Result<(), Error> {
        let subject = Subject::Decision(DECISION.to_owned());
        let record = NewRecord::new(subject, KIND, SCHEMA, &fields.to_string())?;
        let client = self.clone().with_permanent_fields(&[REPEATS.to_owned()]);
        client
            .add_record(record, ChangeOptions::default())
            .await
            .map(drop)
    }

    /// The nodes have no index of runs, so this searches from the day on which the run started.
    pub(super) async fn records_of_run(&self, run: &str, day: Micros) -> Result<RunRecords, Error> {
        let mut records = Vec::new();
        for kind in [RecordKind::Decision, RecordKind::Inference] {
            let is_own = |record: Record<'_>| record.get(field::CANDOR_RUN) == Some(run);
            records.extend(self.find_since(kind.name(), day, is_own).await?);
        }

        let since = Micros(day.0.saturating_sub(REPEAT_MICROS));
        let notes = self.find_since(KIND, since, |_| true).await?;
        let notes = Notes::new(&notes);
        let known: BTreeSet<_> = records.iter().map(Recorded::seq).collect();
        for (seq, repeats) in &notes.repeats {
            let is_own = |note: &Record<'_>| note.get(field::CANDOR_RUN) == Some(run);
            if repeats.iter().any(is_own) && !known.contains(seq) {
                match self.entry(*seq).await {
                    Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => {}
                    found => records.push(found?),
                }
            }
        }

        let mut found = RunRecords::default();
        for recorded in records {
            found.is_shared |= notes.repeats.contains_key(&recorded.seq());
            match Record::of(&recorded.entry).and_then(|record| notes.other_run(record, run)) {
                Some(other) => found.repeated.push((recorded.clone(), other.to_owned())),
                None => found.own.push(recorded),
            }
        }
        Ok(found)
    }

    async fn find_since(
        &self,
        kind: &str,
        start: Micros,
        is_wanted: impl Fn(Record<'_>) -> bool + Send,
    ) -> Result<Vec<Recorded>, Error> {
        let search = Search {
            kind: Some(kind.to_owned()),
            ..Search::default()
        };
        let mut found = Vec::new();
        let mut page = self
            .find_in_period(&search, start..=Micros(u64::MAX))
            .await?;
        loop {
            page.entries
                .retain(|item| Record::of(&item.entry).is_some_and(&is_wanted));
            found.append(&mut page.entries);
            match page.next {
                Some(next) => page = self.find_more(&next).await?,
                None => return Ok(found),
            }
        }
    }
}

impl<'e> Notes<'e> {
    fn new(newest_first: &'e [Recorded]) -> Self {
        let mut notes = Self::default();
        for note in newest_first
            .iter()
            .filter_map(|item| Record::of(&item.entry))
        {
            match (
                note.field(REPEATS).and_then(Value::as_array),
                note.get(field::CANDOR_RUN),
            ) {
                (Some(entries), _) => {
                    for seq in entries.iter().filter_map(Value::as_u64) {
                        notes.repeats.entry(Seq(seq)).or_default().push(note);
                    }
                }
                (None, Some(run)) => drop(notes.retracted.entry(run).or_insert(note.entry.seq)),
                (None, None) => {}
            }
        }
        notes
    }

    /// Returns another run that has made a decision too, and is not retracted. A program that has
    /// recorded it outside any run counts as one.
    fn other_run<'r>(&self, record: Record<'r>, run: &str) -> Option<&'r str>
    where
        'e: 'r,
    {
        let notes = self.repeats.get(&record.entry.seq).into_iter().flatten();
        // Only its own actor's run skips a decision.
        let notes = notes
            .copied()
            .filter(|note| note.entry.actor == record.entry.actor);
        std::iter::once(record).chain(notes).find_map(|claim| {
            let other = claim.get(field::CANDOR_RUN).unwrap_or_default();
            let is_retracted = self
                .retracted
                .get(other)
                .is_some_and(|seq| *seq > claim.entry.seq);
            (other != run && !is_retracted).then_some(other)
        })
    }
}
