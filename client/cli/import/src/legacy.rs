//! Recognises the rows that earlier releases have imported in another form.

use candor_client::internal::{EarlierForms, ImportCheckExt as _};
use candor_client::{ImportCheck, ImportedFile, NewRecord, Subject};
use candor_records::import::file::Row;
use candor_records::record::schema::field;

use crate::batch::{Kept, RowSource};
use crate::input::Input;

/// The rows as earlier releases have read them, or as an earlier export has spelled them.
pub(crate) struct LegacyForms<'i> {
    pub(crate) inputs: &'i [Input],
    /// Whether no other import can have run since the preflight.
    pub(crate) trusts_preflight: bool,
}

impl EarlierForms<Kept> for LegacyForms<'_> {
    /// Release 0.1.0 spelled some versions differently, and they are part of a model's subject.
    fn under_other_subject(&self, record: &NewRecord, source: &RowSource) -> Option<NewRecord> {
        if !is_about_a_model(record) || self.is_settled(source) {
            return None;
        }
        self.legacy_record(source)
    }

    fn find(
        &self,
        ledger: &mut ImportCheck,
        record: &NewRecord,
        source: &mut RowSource,
        file: ImportedFile,
    ) -> Option<NewRecord> {
        let found = self.find_any(ledger, record, source, file);
        source.kept.lacks_earlier_form |= found.is_none();
        found
    }
}

impl LegacyForms<'_> {
    /// Whether the preflight has shown that no earlier release has imported the row.
    fn is_settled(&self, source: &RowSource) -> bool {
        self.trusts_preflight && source.kept.lacks_earlier_form
    }

    fn find_any(
        &self,
        ledger: &mut ImportCheck,
        record: &NewRecord,
        source: &RowSource,
        file: ImportedFile,
    ) -> Option<NewRecord> {
        if !is_about_a_model(record) && !ledger.has_records(record) {
            return None;
        }
        if self.is_settled(source) {
            // This import may have added the other spelling itself.
            return self.find_respelled(ledger, record, source, file);
        }

        let input = self.inputs.get(source.position.file)?;
        let row = &*source.kept.parsed_row()?;

        if let Ok(columns) = &row.columns {
            let as_typed = row.as_typed.as_ref();
            let forms = [
                input
                    .mapper
                    .map_without_log_time(columns, as_typed, &record.subject),
                input
                    .mapper
                    .map_without_former_aliases(columns.clone(), as_typed),
            ];
            for mapped in forms.iter().flatten() {
                if let Ok(earlier) = NewRecord::imported(mapped)
                    && let (true, _) = ledger.find(&earlier, file)
                {
                    return Some(earlier);
                }
            }
        }

        if let Some(respelled) = self.find_respelled(ledger, record, source, file) {
            return Some(respelled);
        }

        let legacy_record = self.legacy_record(source);
        if let Some(legacy_record) = &legacy_record {
            let (is_present, _) = ledger.find(legacy_record, file);
            if is_present {
                return Some(legacy_record.clone());
            }
        }

        for candidate in std::iter::once(record).chain(&legacy_record) {
            for fields in
                &candor_records::legacy_fields(row, input.layout.separator, &candidate.kind)
            {
                if ledger.find_fields(candidate, fields, file) {
                    return Some(candidate.clone());
                }
            }
        }
        None
    }

    fn find_respelled(
        &self,
        ledger: &mut ImportCheck,
        record: &NewRecord,
        source: &RowSource,
        file: ImportedFile,
    ) -> Option<NewRecord> {
        if field::TRUTH.read(&record.record).is_none() || !ledger.has_kind(record) {
            return None;
        }

        let input = self.inputs.get(source.position.file)?;
        let respelled = with_respelled_truth(&*source.kept.parsed_row()?, input)?;
        let (is_present, _) = ledger.find(&respelled, file);
        is_present.then_some(respelled)
    }

    /// Returns the record that release 0.1.0 made of the row.
    fn legacy_record(&self, source: &RowSource) -> Option<NewRecord> {
        let columns = source.kept.parsed_row()?.columns.clone().ok()?;
        let mapper = &self.inputs.get(source.position.file)?.mapper;
        NewRecord::imported(&mapper.map_as_released(columns)?).ok()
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
