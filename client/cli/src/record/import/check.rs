//! Decides what becomes of each record, given what the ledger has under its id.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_client::{Client, Error, ImportCheck, ImportedFile, NewRecord, RowChange, RowConflict};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_records::legacy;
use clap::{Args, ValueEnum};

use super::batch::{Batch, Origin};
use super::input::Input;
use super::summary::Position;

/// What the user wants for rows whose ids are in use.
#[derive(Args, Clone, Copy)]
pub(super) struct Choices {
    /// What to do with a row that differs from the record of the same decision.
    #[arg(long, value_enum, value_name = "ACTION", default_value_t = OnChange::Reject)]
    pub(super) on_change: OnChange,
    /// Add rows to the decisions that have their IDs, even if those name another model or person.
    #[arg(long)]
    pub(super) merge: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum OnChange {
    /// Report the row, add nothing of it, and exit with 1.
    Reject,
    /// Report the row, and add only a review or an outcome that is new.
    Skip,
    /// Add it as a further record of the decision.
    Add,
}

/// What becomes of a record.
pub(super) enum Fate {
    Add,
    /// It is in the ledger at this entry, or about to be.
    Present(Option<Seq>),
    /// With the description for the user.
    Changed(String),
    Conflict(Conflict),
    /// It is the review or the outcome of a row that is not imported.
    Withheld,
}

/// The use of a row's id for another decision.
pub(super) struct Conflict {
    pub(super) problem: String,
    /// Otherwise that decision is an earlier row of the import.
    pub(super) is_with_ledger: bool,
}

pub(super) struct Checker {
    pub(super) ledger: ImportCheck,
    inputs: Arc<[Input]>,
    choices: Choices,
    /// The last row that is not imported. Its further records may be in the next batch.
    withheld: Option<Position>,
}

impl Checker {
    pub(super) fn new(client: &Client, inputs: &Arc<[Input]>, choices: Choices) -> Self {
        Self {
            ledger: ImportCheck::new(client.clone()),
            inputs: Arc::clone(inputs),
            choices,
            withheld: None,
        }
    }

    /// Starts over with the first row. Nothing may have been added.
    pub(super) fn rewind(&mut self) {
        self.ledger.rewind();
        self.withheld = None;
    }

    /// Returns the fate of each record. `first_entries` has the first one added for each file.
    pub(super) async fn check(
        &mut self,
        batch: &Batch,
        first_entries: &BTreeMap<usize, Seq>,
    ) -> Result<Vec<Fate>, Error> {
        let rows = || batch.records.iter().zip(&batch.origins);
        // Release 0.1.0 spelled some versions differently, and they are part of a model's subject.
        let events = rows().filter(|(record, _)| is_about_a_model(record));
        let events: Vec<_> = events.filter_map(|(_, it)| self.as_released(it)).collect();
        let all: Vec<_> = batch.records.iter().chain(&events).collect();
        self.ledger.load(&all).await?;
        let fates = rows().map(|(record, origin)| {
            let number = origin.position.file;
            let file = ImportedFile::new(number, first_entries.get(&number).copied());
            self.fate(record, origin, file)
        });
        Ok(fates.collect())
    }

    fn fate(&mut self, record: &NewRecord, origin: &Origin, file: ImportedFile) -> Fate {
        if origin.row.is_some() {
            self.withheld = None;
        }
        if let (true, entry) = self.ledger.find(record, file) {
            return Fate::Present(entry);
        }
        if self.has_earlier_form(record, origin, file) {
            return Fate::Present(None);
        }
        if self.withheld == Some(origin.position) {
            return Fate::Withheld;
        }

        let Choices { on_change, merge } = self.choices;
        if !merge && let Some(conflict) = self.ledger.conflict(record, file) {
            self.withheld = Some(origin.position);
            return Fate::Conflict(Conflict {
                problem: describe_conflict(record, &conflict),
                is_with_ledger: conflict.entry.is_some(),
            });
        }
        if on_change != OnChange::Add
            && let Some(change) = self.ledger.change(record, file)
        {
            self.withheld = Some(origin.position).filter(|_| on_change == OnChange::Reject);
            return Fate::Changed(describe_change(record, &change));
        }
        self.ledger.accept(record, file);
        Fate::Add
    }

    /// Returns whether an earlier release has imported the row, which it read in its own way.
    fn has_earlier_form(
        &mut self,
        record: &NewRecord,
        origin: &Origin,
        file: ImportedFile,
    ) -> bool {
        let may_have = is_about_a_model(record) || self.ledger.has_records(record);
        let input = self.inputs.get(origin.position.file).filter(|_| may_have);
        let Some((input, row)) = input.zip(origin.row.as_ref()) else {
            return false;
        };

        if let Ok(columns) = row.columns.clone()
            && let Some(mapped) = input
                .mapper
                .map_without_former_aliases(columns, row.as_typed.as_ref())
            && let Ok(earlier) = NewRecord::imported(&mapped)
            && let (true, _) = self.ledger.find(&earlier, file)
        {
            return true;
        }

        let separator = input.layout.separator;
        let released = self.as_released(origin);
        let mut spellings = [record].into_iter().chain(&released);
        released.iter().any(|it| self.ledger.find(it, file).0)
            || spellings.any(|record| {
                let forms = legacy::imported_fields(row, separator, &record.kind);
                let mut forms = forms.iter();
                forms.any(|fields| self.ledger.find_fields(record, fields, file))
            })
    }

    fn as_released(&self, origin: &Origin) -> Option<NewRecord> {
        let columns = origin.row.as_ref()?.columns.clone().ok()?;
        let mapper = &self.inputs.get(origin.position.file)?.mapper;
        NewRecord::imported(&mapper.map_as_released(columns)?).ok()
    }
}

fn is_about_a_model(record: &NewRecord) -> bool {
    matches!(record.subject, Subject::Model(_))
}

fn describe_conflict(record: &NewRecord, conflict: &RowConflict) -> String {
    let other = conflict.model.as_ref().map_or_else(
        || "another person".to_owned(),
        |model| format!("the model `{model}`"),
    );
    let subject = &record.subject;
    let place = place_of(conflict.entry);
    format!("`{subject}` has {other} in {place}")
}

fn describe_change(record: &NewRecord, change: &RowChange) -> String {
    let what = if change.fields.is_empty() {
        "its erasable contents".to_owned()
    } else {
        format!("`{}`", change.fields.join("`, `"))
    };
    let subject = &record.subject;
    let place = place_of(change.entry);
    format!("`{subject}` is not added again: it differs from {place} in {what}")
}

fn place_of(entry: Option<Seq>) -> String {
    entry.map_or_else(|| "an earlier row".to_owned(), |seq| format!("entry {seq}"))
}
