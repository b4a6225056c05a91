//! Finds the short rows of a CSV file whose values stand in the wrong columns.
//!
//! Under the header `id,prediction,name,amount`, the row `a-2,yes,Bo` only omits an empty amount.
//! The row `a-3,Cy,7` lacks its prediction, and would make a name permanent. The longer rows tell
//! the two apart: they have numbers under `amount`, and never under `name`.

use crate::import::mapping::{is_missing_text, type_of_target};
use crate::record::fields::{self, FieldType};

#[derive(Clone, Copy, PartialEq, Eq)]
enum CellType {
    Flag,
    Number,
    Text,
    Time,
}

struct Column {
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
            }
            let Some(found) = CellType::of(cell) else {
                continue;
            };

            let is_doubtful = is_short && column.is_typed_by_name && found == CellType::Text;
            if !is_doubtful && !column.types.contains(&found) {
                column.types.push(found);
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
        None
    }
}

impl Column {
    fn new(name: &str) -> Self {
        use FieldType::{Count, Decimal, Share, Time};

        let field = fields::lookup(name).and_then(|found| type_of_target(found.field));
        Self {
            types: Vec::new(),
            is_typed_by_name: matches!(field, Some(Count | Decimal | Share | Time)),
        }
    }

    fn takes(&self, found: CellType) -> bool {
        self.types.is_empty() || self.types.contains(&found)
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
