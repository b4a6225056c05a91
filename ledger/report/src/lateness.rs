//! Records that reached the ledger long after their events, as those of an import do. An outsider's
//! time says nothing about the span before that.

use candor_ledger::entry::Entry;
use candor_ledger::internal::clock::{interval, is_well_before};
use candor_ledger::time::Micros;
use candor_records::record::view::Record;

/// The longest time from an event to its record, among some entries.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lateness {
    micros: u64,
}

impl Lateness {
    pub(crate) fn of<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let mut lateness = Self::default();
        for entry in entries {
            lateness.add(entry);
        }
        lateness
    }

    /// Takes a line of an export into account. Only one that states a time is parsed.
    pub fn add_line(&mut self, line: &[u8]) {
        if str::from_utf8(line).is_ok_and(|line| line.contains("\"occurred\":"))
            && let Ok(entry) = Entry::parse(line)
        {
            self.add(&entry);
        }
    }

    pub(crate) fn add(&mut self, entry: &Entry) {
        if let Some(occurred) = Record::of(entry).map(Record::occurred)
            && is_well_before(occurred, entry.time)
        {
            self.micros = self.micros.max(entry.time.0 - occurred.0);
        }
    }

    /// Describes it, with a further delay after the record. Returns `None` if no record is late.
    pub(crate) fn describe(self, further_micros: u64) -> Option<String> {
        let total = Micros(self.micros.saturating_add(further_micros));
        (self.micros > 0).then(|| interval(Micros(0), total))
    }
}
