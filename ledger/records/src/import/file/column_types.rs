//! Finds the short rows of a CSV file whose values stand in the wrong columns.
//!
//! Under the header `id,prediction,name,amount`, the row `a-2,yes,Bo` only omits an empty amount.
//! The row `a-3,Cy,7` lacks its prediction, and would make a name permanent. The longer rows tell
//! the two apart: they have numbers under `amount`, and never under `name`.
//!
//! Between columns of text, the look of a value must do: `Cy` is no `yes` or `no`. That is weaker
//! evidence, so it counts only in a column that fills a field, or if several values agree.

use std::collections::HashMap;

use crate::import::mapping::{is_missing_text, is_verdict, type_of_target};
use crate::record::fields::{self, FieldType};

/// The distinct values that a column of labels has at most.
const LABELS_MAX: usize = 32;

/// The missing cells in a row's middle that the look of its values is tested for.
const SHIFT_MAX: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum CellType {
    Flag,
    Number,
    Text,
    Time,
}

/// What a text looks like.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Look {
    /// `Quillfeather`
    Capitalised,
    /// `c-881`
    Code,
    /// `ann@example.com`
    Address,
    /// `declined`
    Lower,
    /// `called twice`
    Phrase,
    /// `DE`
    Upper,
}

struct Column {
    /// The looks that its texts have in the longest rows.
    looks: Vec<Look>,
    /// How often each text is in the file's first rows, up to one text more than [`LABELS_MAX`].
    counts: HashMap<String, usize>,
    /// The texts in the longest of those rows.
    labels: Vec<String>,
    /// Whether its name is that of a field.
    is_field: bool,
    /// The types that the column has in the longest rows.
    types: Vec<CellType>,
    /// Whether the column is named like a field that takes no text, such as `score`.
    is_typed_by_name: bool,
}

/// The types of the columns below one header.
pub(super) struct ColumnTypes {
    columns: Vec<Column>,
    /// The number of cells in the longest rows so far, which are the least likely to lack one.
    longest: usize,
}

impl ColumnTypes {
    pub(super) fn new(header: &[String]) -> Self {
        // A header that ends in separators has no columns there.
        let last = header.iter().rposition(|name| !name.is_empty());
        let names = header.iter().take(last.map_or(0, |last| last + 1));
        Self {
            columns: names.map(|name| Column::new(name)).collect(),
            longest: 0,
        }
    }

    /// Returns the number of cells that a row lacks.
    pub(super) fn missing(&self, cells: &[String]) -> usize {
        self.columns.len().saturating_sub(cells.len())
    }

    pub(super) fn observe(&mut self, cells: &[String]) {
        let len = cells.len().min(self.columns.len());
        if len < self.longest {
            return;
        }
        let is_longer = len > self.longest;
        self.longest = len;

        let is_short = self.missing(cells) > 0;
        for (column, cell) in self.columns.iter_mut().zip(cells) {
            if is_longer {
                column.types.clear();
                column.looks.clear();
            }
            let Some(found) = CellType::of(cell) else {
                continue;
            };

            let is_doubtful = is_short && column.is_typed_by_name && found == CellType::Text;
            if !is_doubtful && !column.types.contains(&found) {
                column.types.push(found);
            }
            if let Some(look) = Look::of(cell)
                && !column.looks.contains(&look)
            {
                column.looks.push(look);
            }
        }
    }

    /// Learns which columns have only a few labels, from the first rows. Observe them all before.
    pub(super) fn learn_labels(&mut self, rows: &[Vec<String>]) {
        for cells in rows {
            let is_complete = cells.len() >= self.longest;
            for (column, cell) in self.columns.iter_mut().zip(cells) {
                if Look::of(cell).is_some() {
                    column.count(cell, is_complete);
                }
            }
        }
    }

    /// Returns the index of a value that does not fit its column, but would fit one from which
    /// the missing cells may have shifted it.
    pub(super) fn find_shifted(&self, cells: &[String]) -> Option<usize> {
        let missing = self.missing(cells);
        for (index, (column, cell)) in self.columns.iter().zip(cells).enumerate() {
            let mut later = self.columns.iter().skip(index + 1).take(missing);
            if let Some(found) = CellType::of(cell)
                && !column.takes(found)
                && later.any(|other| other.takes(found))
            {
                return Some(index);
            }
        }
        self.find_shifted_text(cells)
    }

    /// Returns the index of the first text that looks wrong, if the row looks better with a gap there.
    fn find_shifted_text(&self, cells: &[String]) -> Option<usize> {
        let misfits = |start: usize, shift: usize| {
            let columns = self.columns.iter().enumerate().skip(start + shift);
            let pairs = columns.zip(cells.iter().skip(start));
            pairs
                .filter(|((_, column), cell)| !column.fits(cell))
                .map(|(numbered, _)| numbered)
        };

        let count = misfits(0, 0).count();
        let (index, column) = misfits(0, 0).next()?;
        if count == 1 && !column.is_field {
            return None;
        }

        let mut shifts = 1..=self.missing(cells).min(SHIFT_MAX);
        shifts
            .any(|shift| misfits(index, shift).count() < count)
            .then_some(index)
    }
}

impl Column {
    fn new(name: &str) -> Self {
        use FieldType::{Count, Decimal, Share, Time};

        let found = fields::lookup(name);
        let field = found.and_then(|found| type_of_target(found.field));
        Self {
            looks: Vec::new(),
            counts: HashMap::new(),
            labels: Vec::new(),
            is_field: found.is_some(),
            types: Vec::new(),
            is_typed_by_name: matches!(field, Some(Count | Decimal | Share | Time)),
        }
    }

    fn takes(&self, found: CellType) -> bool {
        self.types.is_empty() || self.types.contains(&found)
    }

    fn count(&mut self, text: &str, is_in_complete_row: bool) {
        if self.counts.len() <= LABELS_MAX || self.counts.contains_key(text) {
            *self.counts.entry(text.to_owned()).or_default() += 1;
        }
        if is_in_complete_row && self.labels.len() <= LABELS_MAX {
            self.labels.push(text.to_owned());
        }
    }

    fn fits(&self, cell: &str) -> bool {
        let Some(found) = CellType::of(cell) else {
            return true;
        };
        let Some(look) = Look::of(cell) else {
            return self.takes(found);
        };

        // A label may be in short rows only, as `approved` is where only a refusal has a reason.
        let is_label = |text: &str| self.counts.get(text).is_some_and(|count| *count > 1);
        let has_only_labels =
            !self.labels.is_empty() && self.labels.iter().all(|label| is_label(label));
        let has_look = self.looks.is_empty() || self.looks.contains(&look);
        if has_only_labels && self.counts.len() <= LABELS_MAX {
            let has_verdicts = self.labels.iter().any(|label| is_verdict(label));
            let is_like_them = if has_verdicts {
                is_verdict(cell)
            } else {
                has_look
            };
            return is_label(cell) || is_like_them;
        }
        self.takes(found) && has_look
    }
}

impl Look {
    /// Returns `None` for anything but a text.
    fn of(cell: &str) -> Option<Self> {
        if CellType::of(cell) != Some(CellType::Text) {
            return None;
        }

        Some(if cell.contains(' ') {
            Self::Phrase
        } else if cell.contains('@') {
            Self::Address
        } else if cell.contains(|char: char| char.is_ascii_digit()) {
            Self::Code
        } else if !cell.contains(char::is_uppercase) {
            Self::Lower
        } else if cell.contains(char::is_lowercase) {
            Self::Capitalised
        } else {
            Self::Upper
        })
    }
}

impl CellType {
    /// Returns `None` for a missing value. The types are coarse, so that `1.2`, `1.2.1` and `5 ms`
    /// in one column raise no alarm.
    fn of(cell: &str) -> Option<Self> {
        if is_missing_text(None, cell) {
            return None;
        }
        if cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false") {
            return Some(Self::Flag);
        }

        let figures = cell.split(char::is_alphabetic).next()?;
        if !figures.contains(|char: char| char.is_ascii_digit()) {
            return Some(Self::Text);
        }
        if figures.contains(':') || figures.matches(['-', '/']).count() == 2 {
            return Some(Self::Time);
        }

        // An exponent or a unit may follow the figures.
        let is_number = cell.len() - figures.len() <= "e-07".len();
        Some(if is_number { Self::Number } else { Self::Text })
    }
}
