//! Records in the form in which earlier releases stored them, by which a repeat is recognised.

use candor_ledger::canonical::Object;
use candor_records::record::privacy::intake_policy;

use crate::request::record::NewRecord;

impl NewRecord {
    /// Returns the record as release 0.2.0 built it from the same call, to recognise a repeat.
    #[must_use]
    pub(crate) fn as_released(&self) -> Self {
        let mut intake = self.resume_intake();
        let mut record = self.without_originals();
        intake.resume_erasable(record.take_erasable_fields());

        let (permanent, erasable) = intake.into_released(&intake_policy());
        record.record = permanent;
        if erasable != Object::new() {
            // That release had the erasable fields before the caller's own contents.
            record = record.with_erasable_fields(Some(erasable.to_text()));
            record.contents.rotate_right(1);
        }
        record
    }
}
