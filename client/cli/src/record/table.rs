//! Parses import files: JSON Lines, a JSON array, or a delimited table in any common dialect.

use anyhow::{anyhow, bail};
use candor_ledger::escape::escaped;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

/// Number of rows to search for the header, which may follow a title and blank rows.
const HEADER_SEARCH_ROWS: usize = 30;

/// An import file whose format has been detected.
pub(crate) struct Table<'t> {
    text: &'t str,
    layout: Layout,
}

enum Layout {
    /// A JSON array of rows.
    List,
    /// One JSON object per line.
    Lines,
    /// A delimited table. `before` counts the rows up to and including the header.
    Cells {
        separator: u8,
        before: usize,
        header: Vec<String>,
    },
}

/// A row's fields, or the reason why it cannot be parsed.
pub(crate) struct Row {
    /// The line on which the row starts, or its position in a JSON array, counted from 1.
    pub(crate) line: u64,
    pub(crate) members: Result<Map<String, Value>, String>,
}

impl<'t> Table<'t> {
    /// Detects the format of a text.
    ///
    /// # Errors
    /// Fails if the text is empty, is an invalid JSON array, or has no usable header.
    pub(crate) fn read(text: &'t str, is_header: impl Fn(&str) -> bool) -> anyhow::Result<Self> {
        let start = text.trim_start();
        let layout = match start.chars().next() {
            None => bail!("the file is empty"),
            Some('[') => {
                serde_json::from_str::<Vec<IgnoredAny>>(start)?;
                Layout::List
            }
            Some('{') => Layout::Lines,
            Some(_) => detect_table(text, is_header)?,
        };
        Ok(Self { text, layout })
    }

    /// Returns whether numbers use a decimal comma, which is assumed for semicolon-separated files.
    pub(crate) fn has_decimal_comma(&self) -> bool {
        matches!(
            &self.layout,
            Layout::Cells {
                separator: b';',
                ..
            }
        )
    }

    /// Returns the unit of [`Row::line`].
    pub(crate) fn unit(&self) -> &'static str {
        match &self.layout {
            Layout::List => "item",
            Layout::Lines | Layout::Cells { .. } => "line",
        }
    }

    pub(crate) fn rows(&self) -> Box<dyn Iterator<Item = Row> + '_> {
        match &self.layout {
            Layout::List => Box::new(list(self.text)),
            Layout::Lines => Box::new(lines(self.text)),
            Layout::Cells {
                separator,
                before,
                header,
            } => {
                let rows = reader(self.text, *separator).into_records().skip(*before);
                Box::new(rows.filter_map(|row| cells_row(header, row)))
            }
        }
    }
}

/// Decodes UTF-8 or UTF-16, with or without a byte-order mark.
///
/// # Errors
/// Fails on any other encoding.
pub(crate) fn decode(mut bytes: Vec<u8>) -> anyhow::Result<String> {
    let decode_utf16 = |order: fn([u8; 2]) -> u16, bytes: &[u8]| {
        let (pairs, rest) = bytes.as_chunks();
        let units = pairs.iter().map(|pair| order(*pair));
        match (char::decode_utf16(units).collect(), rest) {
            (Ok(text), []) => Ok(text),
            _ => bail!("the file is invalid UTF-16: save it as UTF-8"),
        }
    };
    match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => return decode_utf16(u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => return decode_utf16(u16::from_be_bytes, rest),
        [_, 0, _, 0, ..] => return decode_utf16(u16::from_le_bytes, &bytes),
        [0, _, 0, _, ..] => return decode_utf16(u16::from_be_bytes, &bytes),
        [b'P', b'K', 3, 4, ..] => {
            bail!("the file is a spreadsheet or an archive: save the sheet as CSV")
        }
        [0xef, 0xbb, 0xbf, ..] => drop(bytes.drain(..3)),
        _ => {}
    }
    String::from_utf8(bytes).map_err(|error| {
        let before = error
            .as_bytes()
            .iter()
            .take(error.utf8_error().valid_up_to());
        let line = 1 + before.filter(|byte| **byte == b'\n').count();
        anyhow!("line {line} is not valid UTF-8: save the file as UTF-8")
    })
}

/// Splits an already validated JSON array into numbered rows.
fn list(text: &str) -> impl Iterator<Item = Row> {
    let mut rest = text.trim_start().strip_prefix('[').unwrap_or_default();
    let items = std::iter::from_fn(move || {
        let mut ends = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        ends.next()?.ok()?;
        let (item, after) = rest.split_at_checked(ends.byte_offset())?;
        rest = after.trim_start().strip_prefix(',').unwrap_or_default();
        Some(item)
    });
    items.zip(1..).map(|(item, line)| Row {
        line,
        members: object(item),
    })
}

fn lines(text: &str) -> impl Iterator<Item = Row> {
    let lines = text.lines().zip(1..);
    let rows = lines.filter(|(line, _)| !line.trim().is_empty());
    rows.map(|(text, line)| Row {
        line,
        members: object(text),
    })
}

fn object(text: &str) -> Result<Map<String, Value>, String> {
    match serde_json::from_str(text) {
        Ok(Value::Object(members)) => Ok(members),
        Ok(_) => Err("expected a JSON object".to_owned()),
        Err(error) => Err(format!("invalid JSON: {error}")),
    }
}

/// Detects a table's header row and delimiter.
fn detect_table(text: &str, is_header: impl Fn(&str) -> bool) -> anyhow::Result<Layout> {
    let mut best: Option<(u8, usize, usize)> = None;
    for separator in [b',', b';', b'\t', b'|'] {
        for (at, row) in reader(text, separator)
            .records()
            .take(HEADER_SEARCH_ROWS)
            .enumerate()
        {
            let matches = row.map_or(0, |row| row.iter().filter(|cell| is_header(cell)).count());
            if matches > best.map_or(0, |(_, _, most)| most) {
                best = Some((separator, at, matches));
            }
        }
    }
    let Some((separator, header_index, _)) = best else {
        let first = text
            .lines()
            .find(|line| !line.trim().is_empty())
            .unwrap_or_default();
        let first: String = first.chars().take(80).collect();
        bail!(
            "no header row has a column that identifies the decision, such as \
                 `decision_id`; the first row is `{}`",
            escaped(&first)
        );
    };
    let header = match reader(text, separator).into_records().nth(header_index) {
        Some(Ok(row)) => row.iter().map(|cell| cell.trim().to_owned()).collect(),
        _ => bail!("cannot read the header row"),
    };
    Ok(Layout::Cells {
        separator,
        before: header_index + 1,
        header,
    })
}

/// Converts a table row, or returns `None` if it is blank.
fn cells_row(header: &[String], row: csv::Result<csv::StringRecord>) -> Option<Row> {
    let (line, members) = match row {
        Ok(row) if row.iter().all(|cell| cell.trim().is_empty()) => return None,
        Ok(row) => {
            let line = row.position().map_or(0, csv::Position::line);
            (line, cells(header, &row))
        }
        Err(error) => {
            let line = error.position().map_or(0, csv::Position::line);
            (line, Err(format!("cannot parse the row: {error}")))
        }
    };
    Some(Row { line, members })
}

fn reader(text: &str, separator: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes())
}

fn cells(header: &[String], row: &csv::StringRecord) -> Result<Map<String, Value>, String> {
    let has_extra_cells = row
        .iter()
        .skip(header.len())
        .any(|cell| !cell.trim().is_empty());
    if has_extra_cells {
        let (cells, columns) = (row.len(), header.len());
        return Err(format!(
            "the row has {cells} cells, but the header has {columns}"
        ));
    }
    let cells = header.iter().zip(row.iter());
    let cells = cells.filter(|(name, cell)| !name.is_empty() && !cell.trim().is_empty());
    Ok(cells
        .map(|(name, cell)| (name.clone(), cell.trim().into()))
        .collect())
}
