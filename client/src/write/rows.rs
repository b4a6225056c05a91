//! Takes the rows of a file or a data frame through the stages of a write.
//!
//! An export is imported again and again, so a row is also compared with the other records of its
//! case: it may have changed, or its ID may be in use for something else.

use std::collections::BTreeMap;

use candor_ledger::ids::Seq;
use candor_records::record::schema::RecordKind;

use self::check::{
    ExportSurvey, ImportCheck, ImportedFile, Repetition, RowChange, RowConflict, UnmatchedOutcomes,
};
use super::mistakes::place_or_refuse_rows;
use super::place::{Placing, place};
use super::prepare::PreparedRecords;
use super::stored_form::StoredForm;
use crate::client::Client;
use crate::error::Error;
use crate::request::record::NewRecord;

pub(crate) mod check;
pub(crate) mod frame;

/// Selects the rows that are to be added.
pub struct RowWriter {
    client: Client,
    ledger: ImportCheck,
    on_change: OnChange,
    /// Whether rows go to the cases that have their IDs, even if those name another model or person.
    merges: bool,
    survey: ExportSurvey,
    unmatched: UnmatchedOutcomes,
    /// The last row that is not imported. Its further records may be in the next batch.
    withheld: Option<Position>,
    /// Whether this pass has had its one chance to wait for the calls in gateways' journals.
    has_waited: bool,
}

/// What to do with a row that differs from the record of the same event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnChange {
    /// Report the row, and add nothing of it.
    Reject,
    /// Report the row, and add only a review or an outcome that is new.
    Skip,
    /// Add it as a further record of the decision.
    Add,
}

/// Where a row is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The file's position among those of the import.
    pub file: usize,
    /// The line on which it begins, or its position in a data frame.
    pub line: u64,
}

/// What is known about one record of a row. `K` is what its reader keeps beside that.
pub struct RowSource<K> {
    /// The row's position.
    pub position: Position,
    /// Whether this is the row's own record, and not its review or outcome.
    pub begins_row: bool,
    /// The record as the ledger would store it. A row that is there already never needs that.
    pub form: Option<StoredForm>,
    /// Whether it has lost contents that were erased.
    pub is_redacted: bool,
    /// The reader's own part.
    pub kept: K,
}

/// Recognises the rows that the ledger has in another form.
pub trait EarlierForms<K> {
    /// Returns the record's earlier form, if that has another subject.
    fn under_other_subject(&self, _record: &NewRecord, _row: &RowSource<K>) -> Option<NewRecord> {
        None
    }

    /// Returns the form in which the ledger has a record.
    fn find(
        &self,
        _ledger: &mut ImportCheck,
        _record: &NewRecord,
        _row: &mut RowSource<K>,
        _file: ImportedFile,
    ) -> Option<NewRecord> {
        None
    }
}

/// A pass over the rows.
#[derive(Clone, Copy)]
pub enum Pass<'f> {
    /// The first of two, after which nothing is added.
    Preflight,
    /// The first, whose new rows are added. Only those that seem outdated get a second.
    Single,
    /// The second, with the first entry that was added for each file.
    Upload(&'f BTreeMap<usize, Seq>),
}

/// What becomes of a record.
pub enum Disposition {
    /// It is new.
    Add,
    /// It is added again, because its value has returned.
    Returned,
    /// It is in the ledger, where another value has replaced it. Only a second pass can tell whether
    /// its own has returned.
    Outdated,
    /// It is in the ledger at this entry, or about to be.
    Present(Option<Seq>),
    /// It differs from the record of the same event.
    Changed(RowChange),
    /// Its ID is in use for another decision.
    Conflict(RowConflict),
    /// It is the review or the outcome of a row that is not imported.
    Withheld,
}

impl RowWriter {
    /// Creates a writer that knows nothing yet.
    pub fn new(client: &Client, on_change: OnChange, merges: bool) -> Self {
        Self {
            client: client.clone(),
            ledger: ImportCheck::new(client.clone()),
            on_change,
            merges,
            survey: ExportSurvey::default(),
            unmatched: UnmatchedOutcomes::default(),
            withheld: None,
            has_waited: false,
        }
    }

    /// Starts over with the first row. Nothing may have been added.
    pub fn rewind(&mut self) {
        self.ledger.rewind();
        self.has_waited = false;
        self.withheld = None;
    }

    /// Forgets what the ledger has, because another import may have run, or a write has failed.
    pub fn forget_ledger(&mut self) {
        self.ledger = ImportCheck::new(self.client.clone());
        self.rewind();
    }

    /// Whether the next batch makes it forget the accepted rows. Add them before it.
    pub fn is_full(&self) -> bool {
        self.ledger.is_full()
    }

    /// Returns the warning about the accepted outcomes that have no decision.
    pub fn unmatched_warning(&self) -> Option<String> {
        self.unmatched.warning()
    }

    /// Decides about each record of a batch, and takes the erased contents out of those to add. Also
    /// returns the warnings about IDs that lead to several chats.
    ///
    /// # Errors
    /// See [`ImportCheck::load`]. [`Error::Field`] if the ID of a new case is personal data.
    pub async fn select<K>(
        &mut self,
        records: &mut [NewRecord],
        rows: &mut [RowSource<K>],
        earlier: &impl EarlierForms<K>,
        pass: Pass<'_>,
    ) -> Result<(Vec<Disposition>, Vec<String>), Error> {
        let warnings = self.place(records, rows).await?;

        let pairs = records.iter().zip(&*rows);
        let elsewhere: Vec<_> = pairs
            .filter_map(|(record, row)| earlier.under_other_subject(record, row))
            .collect();
        let all: Vec<_> = records.iter().chain(&elsewhere).collect();
        self.ledger.load(&all).await?;

        let mut dispositions = Vec::with_capacity(records.len());
        for (record, row) in records.iter().zip(&mut *rows) {
            dispositions.push(self.decide(record, row, earlier, pass));
        }

        if !matches!(pass, Pass::Preflight) {
            self.accept(records, rows, &dispositions).await?;
        }
        Ok((dispositions, warnings))
    }

    /// Encrypts and validates the records that were selected.
    pub fn prepare<K>(&self, records: Vec<NewRecord>, rows: &[RowSource<K>]) -> PreparedRecords {
        let with_form = |(record, row): (NewRecord, &RowSource<K>)| {
            let form = row.form.clone();
            let form = form.unwrap_or_else(|| self.client.stored_form(&record));
            (record, form)
        };
        self.client
            .prepare_stored(records.into_iter().zip(rows).map(with_form))
    }

    async fn place<K>(
        &mut self,
        records: &mut [NewRecord],
        rows: &mut [RowSource<K>],
    ) -> Result<Vec<String>, Error> {
        let typed: Vec<_> = records
            .iter()
            .map(|record| record.subject.clone())
            .collect();
        let placing = Placing {
            may_wait: !std::mem::replace(&mut self.has_waited, true),
            ..Placing::REPEATED
        };
        let warnings = place(&self.client, records.iter_mut().collect(), placing).await?;
        place_or_refuse_rows(&self.client, records).await?;

        for ((record, row), typed) in records.iter().zip(rows).zip(typed) {
            if record.subject != typed {
                row.form = None;
            }
        }
        Ok(warnings)
    }

    /// Decides what becomes of a record. One that is to be added counts as present for later rows.
    fn decide<K>(
        &mut self,
        record: &NewRecord,
        row: &mut RowSource<K>,
        earlier: &impl EarlierForms<K>,
        pass: Pass<'_>,
    ) -> Disposition {
        let number = row.position.file;
        let first_entry = match pass {
            Pass::Upload(first_entries) => first_entries.get(&number).copied(),
            Pass::Preflight | Pass::Single => None,
        };
        let file = ImportedFile::new(number, first_entry);
        let is_surveyed = matches!(pass, Pass::Upload(_));

        // A new row begins, so the one that was withheld has no further records.
        if row.begins_row {
            self.withheld = None;
        }

        if let (true, entry) = self.ledger.find(record, file) {
            let repeated = self.decide_repeated(record, record, row, file, is_surveyed);
            return repeated.unwrap_or(Disposition::Present(entry));
        }
        if let Some(found) = earlier.find(&mut self.ledger, record, row, file) {
            let repeated = self.decide_repeated(record, &found, row, file, is_surveyed);
            return repeated.unwrap_or(Disposition::Present(None));
        }
        if self.withheld == Some(row.position) {
            return Disposition::Withheld;
        }

        let form = current_form(&self.client, record, &mut row.form);
        if !self.merges
            && let Some(conflict) = self.ledger.conflict_in_form(record, form, file)
        {
            self.withheld = Some(row.position);
            return Disposition::Conflict(conflict);
        }

        if self.on_change != OnChange::Add
            && let Some(change) = self.ledger.change_in_form(record, form, file)
            && !(is_surveyed && self.ledger.has_new_value(&self.survey, record, form, file))
        {
            self.withheld = (self.on_change == OnChange::Reject).then_some(row.position);
            return Disposition::Changed(change);
        }

        self.ledger.accept_in_form(record, form, file);
        if !is_surveyed {
            self.ledger.survey(&mut self.survey, record, file, true);
        }
        Disposition::Add
    }

    /// Decides about a record that the ledger has in the form `found`, if that was replaced since.
    fn decide_repeated<K>(
        &mut self,
        record: &NewRecord,
        found: &NewRecord,
        row: &mut RowSource<K>,
        file: ImportedFile,
        is_surveyed: bool,
    ) -> Option<Disposition> {
        if !is_surveyed {
            self.ledger.survey(&mut self.survey, found, file, false);
        }

        let may_change = record.kind != RecordKind::Decision || self.on_change == OnChange::Add;
        match self.ledger.repetition(&self.survey, found, file) {
            Repetition::Current => None,
            _ if !is_surveyed => Some(Disposition::Outdated),
            Repetition::Returned if self.withheld == Some(row.position) => {
                Some(Disposition::Withheld)
            }
            Repetition::Returned if may_change => {
                let form = current_form(&self.client, record, &mut row.form);
                self.ledger.accept_in_form(record, form, file);
                Some(Disposition::Returned)
            }
            _ => Some(Disposition::Outdated),
        }
    }

    /// Applies the erasures to the records that are to be added, and notes their outcomes' IDs.
    async fn accept<K>(
        &mut self,
        records: &mut [NewRecord],
        rows: &mut [RowSource<K>],
        dispositions: &[Disposition],
    ) -> Result<(), Error> {
        let mut new_records = Vec::new();
        let mut new_rows = Vec::new();
        for ((record, row), disposition) in records.iter_mut().zip(rows).zip(dispositions) {
            match disposition {
                Disposition::Add => self.unmatched.observe(&self.ledger, record),
                Disposition::Returned => {}
                _ => continue,
            }
            new_records.push(record);
            new_rows.push(row);
        }

        let losses = self.ledger.redact_each(new_records).await?;
        for (row, has_lost) in new_rows.into_iter().zip(losses) {
            if has_lost {
                row.is_redacted = true;
                row.form = None;
            }
        }
        Ok(())
    }
}

/// Returns a record's form under the register as last fetched, and keeps it in `known`.
fn current_form<'f>(
    client: &Client,
    record: &NewRecord,
    known: &'f mut Option<StoredForm>,
) -> &'f StoredForm {
    let form = known.get_or_insert_with(|| client.stored_form(record));
    client.update_stored_form(record, form);
    form
}

impl<K> RowSource<K> {
    /// Describes a record that has lost nothing.
    pub fn new(position: Position, begins_row: bool, kept: K) -> Self {
        Self {
            position,
            begins_row,
            form: None,
            is_redacted: false,
            kept,
        }
    }
}
