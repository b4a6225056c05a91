//! A row's own record as earlier releases mapped it, whose `source_id` may be in the ledger.

use candor_ledger::entry::Subject;

use crate::import::mapping::mapper::build;
use crate::import::mapping::vocabulary::Vocabulary;
use crate::import::mapping::{Columns, MappedRecord, Mapper};

impl Mapper {
    /// Returns the row's own record as release 0.1.0 read it.
    pub fn map_as_released(&self, mut columns: Columns) -> Option<MappedRecord> {
        let vocabulary = Vocabulary::Former;
        let notes = &mut Vec::new();
        let assignments = self.take_assignments(vocabulary, &mut columns, None, notes);
        let records = build::records(self, vocabulary, assignments, columns, notes);
        records.ok()?.into_iter().next()
    }

    /// Returns the row's own record as release 0.2.0 read it.
    pub fn map_without_former_aliases(
        &self,
        columns: Columns,
        as_typed: Option<&Columns>,
    ) -> Option<MappedRecord> {
        let row = self.map_by_vocabulary(columns, as_typed, None).ok()?;
        row.records.into_iter().next()
    }

    /// Returns the row's own record as release 0.3.0 read it, if that differs from today's.
    pub fn map_without_log_time(
        &self,
        columns: &Columns,
        as_typed: Option<&Columns>,
        subject: &Subject,
    ) -> Option<MappedRecord> {
        self.log_time_column()?;
        let row = self
            .map_with_former_aliases(columns.clone(), as_typed, Some(1))
            .ok()?;
        let mut record = row.records.into_iter().next()?;
        if self.generates_ids() {
            record.subject.clone_from(subject);
        }
        Some(record)
    }
}
