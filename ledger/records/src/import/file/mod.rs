//! Streams the rows of a file: CSV, JSON, JSON lines or xlsx, optionally compressed with gzip.
//!
//! The format is detected from the bytes and not from the file name. Memory does not depend on the
//! size of the file.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _};
use std::ops::ControlFlow;

use flate2::read::MultiGzDecoder;
use serde_json::Value;

use crate::import::mapping::{Columns, MappedRow, Mapper, resolve, resolve_exact};
use crate::value::json::Exact;

mod annotations;
mod column_types;
mod columns;
mod csv;
mod decode;
mod json;
mod packed;
pub mod spreadsheet;
mod table;
mod xlsx;

pub use columns::read_columns;
pub use packed::PackedRow;

/// The largest compressed file or workbook, after decompression, and the largest temporary copy.
/// Plain text is streamed where it is, and has no limit.
pub const FILE_BYTES_MAX: u64 = 1 << 30;

/// The largest row. A record's contents can have 8 MiB.
pub(crate) const ROW_BYTES_MAX: usize = 8 << 20;

/// The size of a read buffer. The format is detected from the first one.
const BUFFER_BYTES: usize = 1 << 16;

/// One row of a file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Row {
    /// The line on which the row begins, or its number in a spreadsheet or JSON array, from 1.
    pub line: u64,
    /// The row's values, or why it is invalid.
    pub columns: Result<Columns, String>,
    /// The row's text, if it is JSON.
    pub json: Option<String>,
    /// The values for [`Mapper::map_as_typed`], if the row is JSON with a number such as `3.10`.
    pub as_typed: Option<Columns>,
    /// Whether a valid CSV row has fewer cells than its header, so that its last columns count as
    /// empty.
    pub is_short: bool,
    /// The row's text, if it is an item of a list in a larger object.
    item_json: Option<String>,
}

impl Row {
    /// Like [`Mapper::map_numbered`], but contents keep their numbers and nulls, and labels in
    /// cells get their types.
    ///
    /// # Errors
    /// If the row is invalid, or as [`Mapper::map`].
    pub fn map(&self, mapper: &Mapper, number: u64) -> Result<MappedRow, String> {
        let columns = self.columns.as_ref().map_err(String::clone)?;
        let mut row = mapper.map_numbered(columns.clone(), self.as_typed.as_ref(), number)?;

        let json = self.json.as_ref().or(self.item_json.as_ref());
        let given = match json {
            Some(text) => Exact::parse(text).unwrap_or(Exact::Null),
            // Of two columns with one name, a path means the first.
            None => columns.iter().rev().cloned().collect::<Value>().into(),
        };
        for record in &mut row.records {
            record.keep_as_given(&given);
            record.is_from_cells = json.is_none();
        }
        Ok(row)
    }
}

/// What the detected format says about the rows.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Layout {
    /// The separator of a CSV file.
    pub separator: Option<u8>,
    /// The rows are the items of a JSON array.
    pub is_array: bool,
}

/// The formats that can be told from the first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Container {
    /// Text compressed with gzip.
    Gzip,
    /// Parquet, which must be converted to JSON lines first.
    Parquet,
    /// CSV or JSON.
    Text,
    /// An Excel workbook.
    Xlsx,
}

/// Receives each row, and can stop the reading.
pub type Sink<'s> = dyn FnMut(Row, Layout) -> ControlFlow<()> + 's;

/// Reads the rows of a file, as often as needed.
pub struct RowReader {
    file: File,
    container: Container,
}

impl Container {
    /// Detects the format from the first bytes.
    ///
    /// # Errors
    /// If the file cannot be read, or has a known format that is not supported.
    pub fn of(mut file: &File) -> io::Result<Self> {
        let mut head = Vec::new();
        file.rewind()?;
        file.take(4).read_to_end(&mut head)?;
        file.rewind()?;

        match head.as_slice() {
            [0x1f, 0x8b, ..] => Ok(Self::Gzip),
            b"PAR1" => Ok(Self::Parquet),
            b"PK\x03\x04" => Ok(Self::Xlsx),
            [0xd0, 0xcf, 0x11, 0xe0] => Err(invalid(
                "it is an old or password-protected Excel file: save it as xlsx or CSV",
            )),
            // Zstandard, xz and bzip2.
            [0x28, 0xb5, 0x2f, 0xfd]
            | [0xfd, b'7', b'z', b'X']
            | [b'B', b'Z', b'h', b'1'..=b'9'] => Err(invalid(
                "only gzip is supported: decompress it, and pass `-` to read standard input",
            )),
            _ => Ok(Self::Text),
        }
    }
}

impl RowReader {
    /// Checks the format of a file, and for gzip and xlsx its size before and after decompression.
    ///
    /// # Errors
    /// If the file is too large, damaged, or has an unsupported format.
    pub fn open(mut file: File) -> io::Result<Self> {
        let container = Container::of(&file)?;
        if !matches!(container, Container::Text) {
            check_size(file.metadata()?.len())?;
        }

        match container {
            Container::Gzip => {
                let mut text = MultiGzDecoder::new(&mut file).take(FILE_BYTES_MAX + 1);
                check_size(io::copy(&mut text, &mut RunLimit::new(b"\n\r}"))?)?;
            }
            Container::Xlsx => xlsx::check_sizes(&file)?,
            Container::Parquet => {
                return Err(invalid("Parquet must be converted to JSON lines first"));
            }
            Container::Text => {}
        }
        Ok(Self { file, container })
    }

    /// Passes each row to `sink`. `mapper` supplies the options, and helps to find the header.
    ///
    /// # Errors
    /// If the file's structure is broken, so that rows cannot be told apart. The error names the line.
    pub fn read(&self, mapper: &Mapper, sink: &mut Sink<'_>) -> io::Result<()> {
        let mut file = &self.file;
        file.rewind()?;
        let bytes: Box<dyn Read> = match self.container {
            Container::Xlsx => return xlsx::read(file, mapper, sink),
            Container::Gzip => Box::new(MultiGzDecoder::new(file)),
            Container::Parquet | Container::Text => Box::new(file),
        };
        let mut text = BufReader::with_capacity(
            BUFFER_BYTES,
            decode::utf8_reader(bytes, mapper.mapping().encoding.as_deref())?,
        );

        let head = String::from_utf8_lossy(text.fill_buf()?).into_owned();
        if json::is_json(&head) {
            json::read(text, &head, &mut |row, layout| {
                unwrap_rows(mapper, row, layout, sink)
            })
        } else {
            csv::read(text, &head, mapper, sink)
        }
    }
}

/// Expands an object that wraps a list of rows, such as a page of an API.
fn unwrap_rows(mapper: &Mapper, row: Row, layout: Layout, sink: &mut Sink<'_>) -> ControlFlow<()> {
    let paths = || {
        mapper
            .mapping()
            .rows
            .iter()
            .flat_map(crate::import::mapping::Alternatives::as_slice)
    };
    let wrapped_rows = |columns: &Columns| {
        paths().find_map(|path| match resolve(columns, path)?.into_owned() {
            Value::Array(items) => Some(items),
            _ => None,
        })
    };
    let Some(items) = row.columns.as_ref().ok().and_then(wrapped_rows) else {
        return sink(row, layout);
    };

    let mut as_typed = row
        .as_typed
        .as_ref()
        .and_then(wrapped_rows)
        .into_iter()
        .flatten();
    let wrapper = row.json.as_deref().and_then(Exact::parse);
    let given = paths().find_map(|path| match resolve_exact(wrapper.as_ref()?, path)? {
        Exact::Array(items) => Some(items),
        _ => None,
    });
    let mut given = given.into_iter().flatten();

    items.into_iter().try_for_each(|item| {
        sink(
            Row {
                line: row.line,
                columns: json::columns(item),
                json: None,
                is_short: false,
                item_json: given.next().map(|item| item.to_string()),
                as_typed: as_typed.next().and_then(|item| json::columns(item).ok()),
            },
            layout,
        )
    })
}

fn check_size(bytes: u64) -> io::Result<()> {
    if bytes > FILE_BYTES_MAX {
        return Err(invalid(
            "it has more than 1 GiB of data: split it into several files",
        ));
    }
    Ok(())
}

fn row_too_long(line: u64) -> io::Error {
    invalid(format!("line {line}: the row has more than 8 MiB"))
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// Discards text, and fails early on a run without any row boundary, as in a compression bomb.
struct RunLimit {
    boundaries: &'static [u8],
    run: usize,
}

impl RunLimit {
    fn new(boundaries: &'static [u8]) -> Self {
        Self { boundaries, run: 0 }
    }
}

impl io::Write for RunLimit {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let has_boundary = self
            .boundaries
            .iter()
            .any(|boundary| bytes.contains(boundary));
        self.run = if has_boundary {
            0
        } else {
            self.run + bytes.len()
        };

        // UTF-16 takes twice the bytes.
        if self.run > 2 * ROW_BYTES_MAX {
            return Err(invalid("a row has more than 8 MiB"));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
