//! Decides what becomes of each record, given what the ledger has under its id.

mod legacy;

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_client::internal::{
    ClientExt as _, ExportSurvey, ImportCheckExt as _, Joining, Repetition, move_to_cases,
};
use candor_client::{Client, Error, ImportCheck, ImportedFile, NewRecord, RowChange, RowConflict};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_records::import::file::Row;

use candor_records::record::schema::{RecordKind, field};

use crate::batch::{Batch, RowSource};
use crate::input::Input;
use crate::summary::Position;

/// What the user wants for rows whose ids are in use, or may have been.
#[derive(Clone, Copy)]
pub struct Choices {
    /// What to do with a row that differs from the record of the same decision.
    pub on_change: OnChange,
    /// Add rows to the decisions that have their IDs, even if those name another model or person.
    pub merge: bool,
    /// Add rows even if they may bring back cases that have expired.
    pub allow_expired: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnChange {
    /// Report the row, add nothing of it, and exit with 1.
    Reject,
    /// Report the row, and add only a review or an outcome that is new.
    Skip,
    /// Add it as a further record of the decision.
    Add,
}

/// What becomes of a record.
pub(crate) enum Disposition {
    Add,
    /// It is added again, because its value has returned.
    Returned,
    /// It is in the ledger, where another value has replaced it.
    Outdated,
    /// It is in the ledger at this entry, or about to be.
    Present(Option<Seq>),
    /// It differs from the record of the same decision, as the text describes.
    Changed(String),
    Conflict(Conflict),
    /// It is the review or the outcome of a row that is not imported.
    Withheld,
}

/// The use of a row's id for another decision.
pub(crate) struct Conflict {
    pub(crate) problem: String,
    /// Whether that decision is in the ledger. Otherwise it is an earlier row of the import.
    pub(crate) is_with_ledger: bool,
}

/// The preflight surveys the files, and the upload goes by that survey.
pub(crate) enum Pass<'s> {
    Preflight(&'s mut ExportSurvey),
    Upload(&'s ExportSurvey),
}

pub(crate) struct Checker {
    client: Client,
    pub(crate) ledger: ImportCheck,
    inputs: Arc<[Input]>,
    pub(crate) choices: Choices,
    /// The last row that is not imported. Its further records may be in the next batch.
    withheld: Option<Position>,
    /// Whether this checker has made the preflight, so that no other import has run since.
    has_seen_all: bool,
    /// Whether it has had its one chance to wait for the calls in gateways' journals.
    has_waited: bool,
}

impl Checker {
    pub(crate) fn new(client: &Client, inputs: &Arc<[Input]>, choices: Choices) -> Self {
        Self {
            client: client.clone(),
            ledger: ImportCheck::new(client.clone()),
            inputs: Arc::clone(inputs),
            choices,
            withheld: None,
            has_seen_all: false,
            has_waited: false,
        }
    }

    /// Starts over with the first row. Nothing may have been added.
    pub(crate) fn rewind(&mut self) {
        self.ledger.rewind();
        self.has_seen_all = true;
        self.has_waited = false;
        self.withheld = None;
    }

    /// Returns the disposition of each record. `first_entries` has the first one added for each file.
    pub(crate) async fn check(
        &mut self,
        batch: &mut Batch,
        first_entries: &BTreeMap<usize, Seq>,
        mut pass: Pass<'_>,
    ) -> Result<Vec<Disposition>, Error> {
        self.move_to_cases(batch).await?;

        let rows = batch.records.iter().zip(&batch.sources);
        // Release 0.1.0 spelled some versions differently, and they are part of a model's subject.
        let legacy_events: Vec<_> = rows
            .filter(|(record, source)| is_about_a_model(record) && !self.is_settled(source))
            .filter_map(|(_, source)| self.legacy_record(source))
            .collect();
        let all: Vec<_> = batch.records.iter().chain(&legacy_events).collect();
        self.ledger.load(&all).await?;

        let rows = batch.records.iter().zip(&mut batch.sources);
        let dispositions = rows.map(|(record, source)| {
            self.client.update_stored_form(record, &mut source.form);
            let number = source.position.file;
            let file = ImportedFile::new(number, first_entries.get(&number).copied());
            self.decide(record, source, file, &mut pass)
        });
        Ok(dispositions.collect())
    }

    /// Moves the records whose ID leads to a chat, so that they are compared with what that has.
    async fn move_to_cases(&mut self, batch: &mut Batch) -> Result<(), Error> {
        let typed: Vec<_> = batch
            .records
            .iter()
            .map(|record| record.subject.clone())
            .collect();
        let joining = Joining {
            may_repeat: true,
            may_wait: !std::mem::replace(&mut self.has_waited, true),
        };
        let warnings = move_to_cases(&self.client, &mut batch.records, joining).await?;
        batch.stats.notes.extend(warnings);

        let rows = batch.records.iter().zip(&mut batch.sources);
        for ((record, source), typed) in rows.zip(typed) {
            if record.subject != typed {
                source.form = self.client.stored_form(record);
            }
        }
        Ok(())
    }

    /// Decides what becomes of a record. One that is to be added counts as present for later rows.
    fn decide(
        &mut self,
        record: &NewRecord,
        source: &mut RowSource,
        file: ImportedFile,
        pass: &mut Pass<'_>,
    ) -> Disposition {
        // A new row begins, so the one that was withheld has no further records.
        if source.row.is_some() {
            self.withheld = None;
        }

        if let (true, entry) = self.ledger.find(record, file) {
            let repeated = self.decide_repeated(record, record, source, file, pass);
            return repeated.unwrap_or(Disposition::Present(entry));
        }
        if let Some(earlier) = self.find_earlier_form(record, source, file) {
            let repeated = self.decide_repeated(record, &earlier, source, file, pass);
            return repeated.unwrap_or(Disposition::Present(None));
        }
        source.lacks_earlier_form = true;
        if self.withheld == Some(source.position) {
            return Disposition::Withheld;
        }

        let form = &source.form;
        let Choices {
            on_change, merge, ..
        } = self.choices;
        if !merge && let Some(conflict) = self.ledger.conflict_in_form(record, form, file) {
            self.withheld = Some(source.position);
            return Disposition::Conflict(Conflict {
                problem: describe_conflict(record, &conflict),
                is_with_ledger: conflict.entry.is_some(),
            });
        }

        if on_change != OnChange::Add
            && let Some(change) = self.ledger.change_in_form(record, form, file)
            && !matches!(pass, Pass::Upload(survey) if self.ledger.has_new_value(survey, record, form, file))
        {
            self.withheld = if on_change == OnChange::Reject {
                Some(source.position)
            } else {
                None
            };
            return Disposition::Changed(describe_change(record, &change));
        }

        self.ledger.accept_in_form(record, form, file);
        if let Pass::Preflight(survey) = pass {
            self.ledger.survey(survey, record, file, true);
        }
        Disposition::Add
    }

    /// Decides about a record that the ledger has in the form `found`, if that was replaced since.
    fn decide_repeated(
        &mut self,
        record: &NewRecord,
        found: &NewRecord,
        source: &RowSource,
        file: ImportedFile,
        pass: &mut Pass<'_>,
    ) -> Option<Disposition> {
        let repetition = match pass {
            Pass::Preflight(survey) => {
                self.ledger.survey(survey, found, file, false);
                return None;
            }
            Pass::Upload(survey) => self.ledger.repetition(survey, found, file),
        };

        let may_change =
            record.kind != RecordKind::Decision || self.choices.on_change == OnChange::Add;
        match repetition {
            Repetition::Current => None,
            Repetition::Returned if self.withheld == Some(source.position) => {
                Some(Disposition::Withheld)
            }
            Repetition::Returned if may_change => {
                self.ledger.accept_in_form(record, &source.form, file);
                Some(Disposition::Returned)
            }
            _ => Some(Disposition::Outdated),
        }
    }

    /// Whether the preflight has shown that no earlier release has imported the row.
    fn is_settled(&self, source: &RowSource) -> bool {
        self.has_seen_all && source.lacks_earlier_form
    }

    fn find_respelled(
        &mut self,
        record: &NewRecord,
        source: &RowSource,
        file: ImportedFile,
    ) -> Option<NewRecord> {
        if field::TRUTH.read(&record.record).is_none() || !self.ledger.has_kind(record) {
            return None;
        }

        let input = self.inputs.get(source.position.file)?;
        let respelled = with_respelled_truth(&*source.parsed_row()?, input)?;
        let (is_present, _) = self.ledger.find(&respelled, file);
        is_present.then_some(respelled)
    }
}

/// Returns a row with the truth `1.0` for `1`, or the reverse. pandas switches between the two
/// whenever a column gains its first gap or loses its last.
fn with_respelled_truth(row: &Row, input: &Input) -> Option<NewRecord> {
    let columns = row.columns.clone().ok()?;
    let mapped = input.mapper.map_as_typed(columns, row.as_typed.as_ref());
    let mut mapped = mapped.ok()?.records.into_iter().next()?;

    let truth = mapped.fields.permanent.get_mut(field::TRUTH.name())?;
    let text = truth.as_str()?;
    let respelled = match text.strip_suffix(".0") {
        Some(whole) => whole.parse::<i64>().ok()?.to_string(),
        None => format!("{}.0", text.parse::<i64>().ok()?),
    };
    *truth = respelled.into();
    NewRecord::imported(&mapped).ok()
}

fn is_about_a_model(record: &NewRecord) -> bool {
    matches!(record.subject, Subject::Model(_))
}

fn describe_conflict(record: &NewRecord, conflict: &RowConflict) -> String {
    let other = match &conflict.model {
        Some(model) => format!("the model `{model}`"),
        None => "another person".to_owned(),
    };
    let subject = &record.subject;
    let location = describe_location(conflict.entry);
    format!("`{subject}` has {other} in {location}")
}

fn describe_change(record: &NewRecord, change: &RowChange) -> String {
    let difference = if change.fields.is_empty() {
        "its erasable contents".to_owned()
    } else {
        format!("`{}`", change.fields.join("`, `"))
    };
    let subject = &record.subject;
    let location = describe_location(change.entry);
    format!("`{subject}` is not added again: it differs from {location} in {difference}")
}

fn describe_location(entry: Option<Seq>) -> String {
    match entry {
        Some(seq) => format!("entry {seq}"),
        None => "an earlier row".to_owned(),
    }
}
