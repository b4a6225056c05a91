//! Recognises the rows that earlier releases have imported in another form.

use std::sync::Arc;

use candor_client::{ImportedFile, NewRecord};

use super::{Checker, is_about_a_model};
use crate::batch::RowSource;

impl Checker {
    /// Returns the row as an earlier release has read it, or as an earlier export has spelled it.
    pub(super) fn find_earlier_form(
        &mut self,
        record: &NewRecord,
        source: &RowSource,
        file: ImportedFile,
    ) -> Option<NewRecord> {
        if !is_about_a_model(record) && !self.ledger.has_records(record) {
            return None;
        }
        if self.is_settled(source) {
            // This import may have added the other spelling itself.
            return self.find_respelled(record, source, file);
        }

        let inputs = Arc::clone(&self.inputs);
        let input = inputs.get(source.position.file)?;
        let row = &*source.parsed_row()?;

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
                    && let (true, _) = self.ledger.find(&earlier, file)
                {
                    return Some(earlier);
                }
            }
        }

        if let Some(respelled) = self.find_respelled(record, source, file) {
            return Some(respelled);
        }

        let legacy_record = self.legacy_record(source);
        if let Some(legacy_record) = &legacy_record {
            let (is_present, _) = self.ledger.find(legacy_record, file);
            if is_present {
                return Some(legacy_record.clone());
            }
        }

        for candidate in std::iter::once(record).chain(&legacy_record) {
            for fields in
                &candor_records::legacy_fields(row, input.layout.separator, &candidate.kind)
            {
                if self.ledger.find_fields(candidate, fields, file) {
                    return Some(candidate.clone());
                }
            }
        }
        None
    }

    /// Returns the record that release 0.1.0 made of the row.
    pub(super) fn legacy_record(&self, source: &RowSource) -> Option<NewRecord> {
        let columns = source.parsed_row()?.columns.clone().ok()?;
        let mapper = &self.inputs.get(source.position.file)?.mapper;
        NewRecord::imported(&mapper.map_as_released(columns)?).ok()
    }
}
