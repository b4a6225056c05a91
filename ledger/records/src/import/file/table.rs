//! Turns the cells of a CSV file or a worksheet into rows with column names.

use serde_json::Value;

use super::Row;
use super::annotations::{is_totals, is_units};
use super::column_types::ColumnTypes;
use crate::import::mapping::{Columns, Mapper};

/// Title rows can stand above the header. It is looked for in this many rows.
pub(super) const HEADER_WITHIN: usize = 30;

/// The number of cells by which a repeated header is recognised.
const HEADER_SAMPLE_CELLS: usize = 16;

/// How well a row serves as the header. Known names count first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HeaderScore {
    known_names: usize,
    width: usize,
}

/// Returns the index of the header, and a score by which two separators can be compared.
///
/// The header is the first row with the most known names. Without any, it is the first of the widest.
pub(super) fn find_header(rows: &[Vec<String>], mapper: &Mapper) -> Option<(usize, HeaderScore)> {
    let width = |cells: &[String]| cells.iter().filter(|cell| !cell.is_empty()).count();
    let widest = rows.iter().map(|cells| width(cells)).max()?;
    if widest == 0 {
        return None;
    }

    let count_known = |cells: &[String]| {
        // A title such as `Model: credit-risk` is narrower than its table.
        let is_wide = 2 * width(cells) > widest;
        cells
            .iter()
            .filter(|cell| is_wide && mapper.knows_column(cell))
            .count()
    };
    let known_names = rows.iter().map(|cells| count_known(cells)).max()?;

    let index = rows.iter().position(|cells| {
        if known_names > 0 {
            count_known(cells) == known_names
        } else {
            width(cells) == widest
        }
    })?;
    Some((
        index,
        HeaderScore {
            known_names,
            width: widest,
        },
    ))
}

/// Removes what exports add around a cell's value.
pub(super) fn clean(cell: &str) -> String {
    let cell = cell.trim_matches(|char: char| char.is_whitespace() || char == '\u{feff}');
    // `="007"` stops a spreadsheet from dropping the zeros.
    let formula = cell
        .strip_prefix("=\"")
        .and_then(|cell| cell.strip_suffix('"'));
    formula.unwrap_or(cell).to_owned()
}

/// What becomes of a row with fewer cells than the header.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShortRows {
    /// A worksheet gives each cell its column, so the row lacks only its end.
    Accept,
    /// In CSV, any cell may be the missing one.
    CheckTypes,
    Reject,
    /// The text ends in this row, perhaps in the middle of a value.
    RejectAsCut,
}

/// The current header.
pub(super) struct Table {
    header: Vec<String>,
    types: ColumnTypes,
    /// Whether the next row is the first below the header.
    is_first: bool,
    /// Whether the first cell of the last row of data had a digit.
    is_below_digits: bool,
}

impl Table {
    pub(super) fn new(header: Vec<String>) -> Self {
        Self {
            types: ColumnTypes::new(&header),
            header,
            is_first: true,
            is_below_digits: false,
        }
    }

    /// Looks ahead at the first rows, so that a short one is also compared with those below it.
    pub(super) fn learn_types(&mut self, rows: impl Iterator<Item = Vec<String>>) {
        let mut ahead = Self::new(self.header.clone());
        let rows: Vec<_> = rows.take_while(|cells| !self.is_header(cells)).collect();
        for cells in &rows {
            ahead.row(0, cells.clone(), ShortRows::CheckTypes);
        }
        ahead.types.learn_labels(&rows);
        self.types = ahead.types;
    }

    /// Returns `None` for an empty row or a repeated header.
    pub(super) fn row(
        &mut self,
        line: u64,
        cells: Vec<String>,
        short_rows: ShortRows,
    ) -> Option<Row> {
        if cells.iter().all(String::is_empty) {
            return None;
        }
        if self.is_header(&cells) {
            // Concatenated exports repeat the header, and may order their columns differently.
            let header: Vec<_> = cells
                .iter()
                .map(|cell| cell.trim_matches('"').to_owned())
                .collect();
            if header != self.header {
                self.types = ColumnTypes::new(&header);
                self.header = header;
            }
            self.is_first = true;
            return None;
        }

        let is_short = short_rows == ShortRows::CheckTypes && self.types.missing(&cells) > 0;
        let columns = if std::mem::take(&mut self.is_first) && is_units(&cells) {
            Err("it is a row of units, not a decision".to_owned())
        } else if is_totals(&cells, self.is_below_digits) {
            Err("it is a row of totals, not a decision".to_owned())
        } else {
            self.is_below_digits = cells
                .first()
                .is_some_and(|cell| cell.contains(char::is_numeric));
            self.check_length(&cells, short_rows)
                .map(|()| self.name_cells(cells))
        };
        Some(Row {
            line,
            is_short: is_short && columns.is_ok(),
            columns,
            json: None,
            as_typed: None,
            item_json: None,
        })
    }

    /// Whether more than half of the first cells are names from the current header.
    fn is_header(&self, cells: &[String]) -> bool {
        let is_name = |cell: &&String| {
            !cell.is_empty()
                && self
                    .header
                    .iter()
                    .any(|name| name == cell.trim_matches('"'))
        };

        // A sample keeps wide tables linear.
        let sample = cells.iter().take(HEADER_SAMPLE_CELLS);
        let names = sample.clone().filter(is_name).count();
        2 * names > sample.len().min(self.header.len())
    }

    /// Fails if the cells cannot be matched with the header's names.
    fn check_length(&mut self, cells: &[String], short_rows: ShortRows) -> Result<(), String> {
        let len = cells.len();
        let expected = self.header.len();
        let mismatch = || format!("the row has {len} cells, but the header has {expected}");

        let is_short = self.types.missing(cells) > 0;
        let has_extra = cells.iter().skip(expected).any(|cell| !cell.is_empty());
        let is_remark = is_short && len == 1 && expected > 2;
        if has_extra || is_remark {
            return Err(mismatch());
        }

        if short_rows == ShortRows::CheckTypes {
            self.types.observe(cells);
        }
        if !is_short {
            return Ok(());
        }

        match short_rows {
            ShortRows::Accept => Ok(()),
            ShortRows::Reject => Err(mismatch()),
            ShortRows::RejectAsCut => Err(format!(
                "{}, and the file may be cut off: if the row is complete, end it with a line break",
                mismatch()
            )),
            ShortRows::CheckTypes => {
                let shifted = self.types.find_shifted(cells);
                match shifted.and_then(|index| self.header.get(index)) {
                    None => Ok(()),
                    Some(name) => Err(format!(
                        "{}, and its value under `{name}` does not fit that column: add the \
                         missing separators",
                        mismatch()
                    )),
                }
            }
        }
    }

    fn name_cells(&self, cells: Vec<String>) -> Columns {
        let named =
            self.header
                .iter()
                .zip(cells)
                .enumerate()
                .filter_map(|(index, (name, cell))| {
                    let name = match (index, name.as_str()) {
                        _ if cell.is_empty() => return None,
                        // The row index of pandas and R differs between exports of the same rows.
                        (0, "" | "Unnamed: 0")
                            if crate::value::number::is_digits(&cell) && self.has_id_column() =>
                        {
                            return None;
                        }
                        (_, "") => format!("column_{}", index + 1),
                        _ => name.clone(),
                    };
                    Some((name, Value::String(cell)))
                });
        named.collect()
    }

    fn has_id_column(&self) -> bool {
        self.header.iter().any(|name| {
            crate::record::fields::lookup(name).is_some_and(|found| found.field == "decision")
        })
    }
}
