//! Reads CSV, with a detected separator and header.

use std::io::{self, BufRead, Read};

use super::table::{HEADER_WITHIN, ShortRows, Table, clean, find_header};
use super::{Layout, ROW_BYTES_MAX, Sink, invalid, row_too_long};
use crate::import::mapping::Mapper;

const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// Detects the separator and the header in `head`, a copy of the start of `text`, and passes each
/// row below the header to `sink`.
pub(super) fn read(
    text: impl BufRead,
    head: &str,
    mapper: &Mapper,
    sink: &mut Sink<'_>,
) -> io::Result<()> {
    // `max_by_key` returns the last of equal scores, so reversing prefers the earlier separator.
    let candidates = SEPARATORS.into_iter().rev().filter_map(|separator| {
        let records = reader(head.as_bytes(), separator)
            .into_records()
            .take(HEADER_WITHIN);
        let rows: Vec<_> = records
            .map_while(Result::ok)
            .map(|record| cells(&record))
            .collect();
        let (index, score) = find_header(&rows, mapper)?;
        Some((score, separator, index))
    });
    let (_, separator, header_index) = candidates
        .max_by_key(|(score, ..)| *score)
        .ok_or_else(|| invalid("it is empty"))?;

    let layout = Layout {
        separator: Some(separator),
        is_array: false,
    };

    let first_rows = reader(head.as_bytes(), separator)
        .into_records()
        .skip(header_index + 1)
        .map_while(Result::ok)
        .map(|record| cells(&record));

    let mut reader = reader(QuoteCheck::new(text, separator), separator);
    let mut record = csv::StringRecord::new();
    for _ in 0..=header_index {
        reader.read_record(&mut record).map_err(into_io)?;
    }

    let mut table = Table::new(cells(&record));
    table.learn_types(first_rows);

    while reader.read_record(&mut record).map_err(into_io)? {
        let check = reader.get_mut();
        let line = check.next_row_line(header_index + 1);
        let short_rows = if mapper.mapping().reject_short_rows == Some(true) {
            ShortRows::Reject
        } else if check.is_cut {
            ShortRows::RejectAsCut
        } else {
            ShortRows::CheckTypes
        };

        if let Some(row) = table.row(line, cells(&record), short_rows)
            && sink(row, layout).is_break()
        {
            break;
        }
    }
    Ok(())
}

fn reader<R: Read>(text: R, separator: u8) -> csv::Reader<R> {
    csv::ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text)
}

fn cells(record: &csv::StringRecord) -> Vec<String> {
    record.iter().map(clean).collect()
}

fn into_io(error: csv::Error) -> io::Error {
    let message = error.to_string();
    match error.into_kind() {
        csv::ErrorKind::Io(error) => error,
        _ => invalid(message),
    }
}

/// Passes CSV through, and fails where the parser would be lenient: a quote that is never closed
/// would swallow the rows after it, and a row of any length would be buffered.
struct QuoteCheck<R> {
    text: R,
    separator: u8,
    state: State,
    previous: u8,
    line: u64,
    /// The line on which the latest quoted cell began.
    quote_line: u64,
    row_len: usize,
    /// The first lines of the rows that the parser has not returned yet. The parser's own line
    /// numbers are wrong after empty lines and with CR line ends.
    row_lines: std::collections::VecDeque<u64>,
    skipped_header_rows: usize,
    /// The text has ended, without a line break.
    is_cut: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    CellStart,
    Unquoted,
    Quoted,
    AfterQuote,
}

impl<R> QuoteCheck<R> {
    fn new(text: R, separator: u8) -> Self {
        Self {
            text,
            separator,
            state: State::CellStart,
            previous: 0,
            line: 1,
            quote_line: 0,
            row_len: 0,
            row_lines: std::collections::VecDeque::new(),
            skipped_header_rows: 0,
            is_cut: false,
        }
    }

    /// Takes the line on which the next data row begins.
    fn next_row_line(&mut self, header_rows: usize) -> u64 {
        while self.skipped_header_rows < header_rows {
            self.row_lines.pop_front();
            self.skipped_header_rows += 1;
        }
        self.row_lines.pop_front().unwrap_or(self.line)
    }

    fn push(&mut self, byte: u8) -> io::Result<()> {
        let is_break = matches!(byte, b'\r' | b'\n');
        if is_break && self.state != State::Quoted {
            self.row_len = 0;
        } else {
            if self.row_len == 0 {
                self.row_lines.push_back(self.line);
            }
            self.row_len += 1;
        }

        if self.row_len > ROW_BYTES_MAX {
            let is_open = self.state == State::Quoted && self.line > self.quote_line;
            return Err(if is_open {
                self.unclosed_quote_error()
            } else {
                row_too_long(self.line)
            });
        }

        self.state = match (self.state, byte) {
            (State::CellStart, b'"') => {
                self.quote_line = self.line;
                State::Quoted
            }
            (State::Quoted, b'"') => State::AfterQuote,
            (State::Quoted, _) | (State::AfterQuote, b'"') => State::Quoted,
            _ if is_break || byte == self.separator => State::CellStart,
            // The opening quote of a later cell has closed this one.
            (State::AfterQuote, _) if self.line > self.quote_line && byte != b' ' => {
                return Err(self.unclosed_quote_error());
            }
            _ => State::Unquoted,
        };

        // CR LF is one line break.
        if byte == b'\r' || (byte == b'\n' && self.previous != b'\r') {
            self.line += 1;
        }
        self.previous = byte;
        Ok(())
    }

    fn unclosed_quote_error(&self) -> io::Error {
        invalid(format!(
            "line {}: a quote is opened and never closed",
            self.quote_line
        ))
    }
}

impl<R: Read> Read for QuoteCheck<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.text.read(buffer)?;
        if len == 0 && self.state == State::Quoted {
            return Err(self.unclosed_quote_error());
        }

        self.is_cut = len == 0 && self.row_len > 0;
        for byte in buffer.iter().take(len) {
            self.push(*byte)?;
        }
        Ok(len)
    }
}
