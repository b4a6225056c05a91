//! Interns the texts that many records share.

use std::collections::{BTreeMap, HashMap};

use candor_ledger::time::Micros;
use candor_records::value::label::Label;

const DAY_MICROS: u64 = 86_400 * 1_000_000;

/// Distinct texts, each with a number.
#[derive(Default)]
pub(super) struct Interner {
    texts: Vec<String>,
    numbers: HashMap<String, u32>,
    /// The number of each label's first spelling, by its key.
    labels: HashMap<String, u32>,
    /// The number of each day's month, so that no date is formatted for each record.
    months: BTreeMap<u64, u32>,
}

impl Interner {
    pub(super) fn number(&mut self, text: &str) -> u32 {
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }

        let number =
            u32::try_from(self.texts.len()).expect("invariant: so many texts do not fit in memory");
        self.texts.push(text.to_owned());
        self.numbers.insert(text.to_owned(), number);
        number
    }

    /// Gives all spellings of a label, such as `1` and `1.0`, the number of the first.
    pub(super) fn label(&mut self, text: &str) -> u32 {
        let label = Label::new(text);
        let key = label.key();
        if let Some(number) = self.labels.get(key.as_ref()) {
            return *number;
        }

        let number = self.number(text);
        self.labels.insert(key.into_owned(), number);
        number
    }

    /// Numbers the name of a time's month, such as `2026-05`.
    pub(super) fn month(&mut self, time: Micros) -> u32 {
        let day = time.0 / DAY_MICROS;
        if let Some(number) = self.months.get(&day) {
            return *number;
        }

        let month: String = time.to_string().chars().take("YYYY-MM".len()).collect();
        let number = self.number(&month);
        self.months.insert(day, number);
        number
    }

    pub(super) fn get(&self, number: u32) -> &str {
        usize::try_from(number)
            .ok()
            .and_then(|index| self.texts.get(index))
            .expect("invariant: `number` returned it")
    }
}
