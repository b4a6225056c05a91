//! Tells a value that has returned in a later export from an old export that is imported again.
//!
//! The two rows are equal, so the rest of the file decides: an old export has nothing new.

use std::collections::{HashMap, HashSet};

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::Subject;
use candor_records::record::schema::{RecordKind, field};

use super::{ImportCheck, ImportedFile, STEP_FIELDS, SeenRecord};
use crate::request::record::NewRecord;
use crate::write::stored_form::StoredForm;

/// Records that differ in one of these are about different events, so neither replaces the other.
const EVENT_FIELDS: [&str; 5] = [
    field::CANDOR_TYPED_ID.name(),
    field::MODEL.name(),
    field::OCCURRED.name(),
    field::REVIEWER.name(),
    field::SOURCE.name(),
];

/// Identifies the records of a case that state the same thing, of which the latest counts.
pub(super) type SeriesId = [u8; 32];

/// The positions of a series' records in their case.
#[derive(Clone, Copy)]
pub(super) struct Series {
    pub(super) first: usize,
    pub(super) latest: usize,
}

/// What a first pass over all rows has shown about their files.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExportSurvey {
    /// Each file with the kinds of which it has a record that the ledger never had.
    news: HashSet<(usize, String)>,
    /// By file and series. Only series whose value has changed take memory.
    rows: HashMap<(usize, SeriesId), SeriesRows>,
}

#[derive(Clone, Debug)]
struct SeriesRows {
    last_source_id: String,
    /// The file lists several values of the series, and so does not say which one holds.
    is_history: bool,
}

/// The meaning of a row that the ledger has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repetition {
    /// The ledger agrees with the file.
    Current,
    /// Another value has replaced it, and nothing shows that the file is newer than that.
    Outdated,
    /// Another value has replaced it, and a later export states it again.
    Returned,
}

impl ExportSurvey {
    /// A first review shows only that another column was mapped, and nothing about outcomes.
    fn is_later(&self, file: ImportedFile, kind: &str) -> bool {
        [kind, RecordKind::Decision.name()]
            .into_iter()
            .any(|kind| self.news.contains(&(file.number, kind.to_owned())))
    }
}

impl ImportCheck {
    /// Notes a row in the first pass, after it was found or, if it `is_new`, accepted.
    pub(crate) fn survey(
        &self,
        survey: &mut ExportSurvey,
        record: &NewRecord,
        file: ImportedFile,
        is_new: bool,
    ) {
        // An invalid row and a retracted one are absent however often their file was imported.
        if is_new
            && !survey.is_later(file, &record.kind)
            && self.last_retracted_copy(record).is_none()
            && record.validate(&self.client.privacy).is_ok()
        {
            survey.news.insert((file.number, record.kind.clone()));
        }

        if let Some((_, id, series)) = self.find_series(record)
            && series.first != series.latest
        {
            let source_id = source_id(record);
            let rows = survey.rows.entry((file.number, id)).or_insert(SeriesRows {
                last_source_id: source_id.to_owned(),
                is_history: false,
            });
            rows.is_history |= rows.last_source_id != source_id;
            source_id.clone_into(&mut rows.last_source_id);
        }
    }

    /// Judges a row that was [found](Self::find). The survey must cover its whole file.
    pub(crate) fn repetition(
        &self,
        survey: &ExportSurvey,
        record: &NewRecord,
        file: ImportedFile,
    ) -> Repetition {
        let Some((position, id, series)) = self.find_series(record) else {
            return Repetition::Current;
        };
        let Some(latest) = self.replacement(record, position) else {
            return Repetition::Current;
        };

        match survey.rows.get(&(file.number, id)) {
            Some(rows) if rows.last_source_id != source_id(record) => return Repetition::Current,
            Some(rows) if rows.is_history => return Repetition::Outdated,
            _ => {}
        }

        // If no export had the other value, then this one has not returned: it missed a correction.
        let was_exported = latest.is_imported && !latest.is_from(file);
        let had_returned = || self.last_retracted_copy(record) > Some(series.latest);
        if was_exported && (survey.is_later(file, &record.kind) || had_returned()) {
            Repetition::Returned
        } else {
            Repetition::Outdated
        }
    }

    /// Whether a row of a later export has other fields than the latest record of its series. It is
    /// then news, even if it differs from an older record only in its contents.
    pub(crate) fn has_new_value(
        &self,
        survey: &ExportSurvey,
        record: &NewRecord,
        form: &StoredForm,
        file: ImportedFile,
    ) -> bool {
        if record.kind == RecordKind::Decision || !survey.is_later(file, &record.kind) {
            return false;
        }

        let fields = form.fields();
        let latest = series_id(&record.subject, &record.kind, fields)
            .and_then(|id| self.series.get(&id))
            .and_then(|series| self.case(record).records().get(series.latest));
        super::step_ids(fields).is_none()
            && latest.is_some_and(|latest| {
                latest.is_imported
                    && !latest.is_from(file)
                    && super::differences(&latest.fields, fields).next().is_some()
            })
    }

    /// Returns the position of the record that equals a row, and its series.
    fn find_series(&self, record: &NewRecord) -> Option<(usize, SeriesId, Series)> {
        if self.case(record).records().len() < 2 {
            return None;
        }
        let position = self.position_by_source(record)?;
        let id = self.case(record).records().get(position)?.series?;
        Some((position, id, *self.series.get(&id)?))
    }

    /// Returns the record that has replaced the one at a position of the row's case.
    fn replacement(&self, record: &NewRecord, position: usize) -> Option<&SeenRecord> {
        let case = self.case(record).records();
        let series = self.series.get(&case.get(position)?.series?)?;
        if series.latest == position {
            return None;
        }

        let latest = case.get(series.latest)?;
        let pseudonyms = self.pseudonyms(record);
        let is_about_other =
            latest.has_person() && !pseudonyms.is_empty() && !latest.names_any(&pseudonyms);
        (!is_about_other).then_some(latest)
    }

    fn last_retracted_copy(&self, record: &NewRecord) -> Option<usize> {
        self.position_in(&self.retracted_sources, record)
    }
}

/// Returns `None` for calls, steps and events, of which none replaces another.
pub(super) fn series_id(subject: &Subject, kind: &str, fields: &Object) -> Option<SeriesId> {
    if !matches!(
        RecordKind::parse(kind)?,
        RecordKind::Decision | RecordKind::Outcome | RecordKind::Review
    ) {
        return None;
    }

    // What was done about a decision does not replace what turned out to be true.
    let has_truth = field::TRUTH.read(fields).is_some();
    let mut parts = vec![subject.to_string().into(), kind.into(), has_truth.into()];
    for name in EVENT_FIELDS.into_iter().chain(STEP_FIELDS) {
        parts.push(fields.get(name).cloned().unwrap_or(Value::Null));
    }
    Some(sha3_256(&Value::Array(parts).to_bytes()))
}

fn source_id(record: &NewRecord) -> &str {
    field::SOURCE_ID.read(&record.record).unwrap_or_default()
}
