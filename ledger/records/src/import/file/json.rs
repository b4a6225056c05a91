//! Splits JSON into rows: one object per line, arrays of objects, or objects that follow each other.

use std::io::{self, BufRead, Read as _};
use std::ops::ControlFlow;

use serde_json::Value;

use super::{Layout, ROW_BYTES_MAX, Row, Sink, invalid, row_too_long};
use crate::import::mapping::Columns;

const BOM: char = '\u{feff}';

/// The number of lines in which a file of JSON lines must have a valid one.
const PROBED_LINES: usize = 3;

pub(super) fn is_json(head: &str) -> bool {
    let head = head.trim_start();
    if head.lines().take(PROBED_LINES).any(is_object_line) {
        return true;
    }

    // A title such as `[Export]` can stand above a table.
    let is_array = |rest: &str| rest.trim_start().starts_with(['{', ']', '[']);
    head.starts_with('{') || head.strip_prefix('[').is_some_and(is_array)
}

pub(super) fn read(text: impl BufRead, head: &str, sink: &mut Sink<'_>) -> io::Result<()> {
    // With one object per line, a damaged line costs only that row.
    let mut lines = head
        .lines()
        .filter(|line| !line.trim().is_empty())
        .take(PROBED_LINES);
    if !head.trim_start().starts_with('[') && lines.any(is_object_line) {
        read_lines(text, sink)
    } else {
        read_values(text, sink)
    }
}

fn is_object_line(line: &str) -> bool {
    line.starts_with('{') && matches!(crate::value::json::parse(line), Ok(Value::Object(_)))
}

pub(super) fn columns(value: Value) -> Result<Columns, String> {
    match value {
        Value::Object(members) => Ok(members.into_iter().collect()),
        _ => Err("not a JSON object".to_owned()),
    }
}

pub(super) fn parse_row(line: u64, text: &str) -> Row {
    let value = crate::value::json::parse(text).map_err(|error| format!("invalid JSON: {error}"));
    Row {
        line,
        columns: value.and_then(columns),
        json: Some(text.to_owned()),
        is_short: false,
        item_json: None,
        as_typed: crate::value::json::parse_as_typed(text).and_then(|value| columns(value).ok()),
    }
}

fn read_lines(mut text: impl BufRead, sink: &mut Sink<'_>) -> io::Result<()> {
    // One byte for the line break, and one to notice a row that is too long.
    let limit = u64::try_from(ROW_BYTES_MAX).unwrap_or(u64::MAX) + 2;
    let mut buffer = Vec::new();
    for line in 1.. {
        buffer.clear();
        match text.by_ref().take(limit).read_until(b'\n', &mut buffer)? {
            0 => break,
            len if len > ROW_BYTES_MAX + 1 => return Err(row_too_long(line)),
            _ => {}
        }

        let decoded = String::from_utf8_lossy(&buffer);
        let text = decoded.trim_matches(|char: char| char.is_whitespace() || char == BOM);
        if text.is_empty() {
            continue;
        }

        // `cat` joins two lines where a file lacks its last line break.
        let mut rows = vec![parse_row(line, text)];
        if rows.iter().all(|row| row.columns.is_err()) && text.ends_with('}') {
            let mut parts = Vec::new();
            let split = read_values(text.as_bytes(), &mut |row, _| {
                parts.push(Row { line, ..row });
                ControlFlow::Continue(())
            });
            if split.is_ok() {
                rows = parts;
            }
        }

        for row in rows {
            if sink(row, Layout::default()).is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Reads the items of arrays, or objects that follow each other, wherever their lines break.
fn read_values(mut text: impl BufRead, sink: &mut Sink<'_>) -> io::Result<()> {
    let mut splitter = Splitter {
        line: 1,
        ..Splitter::default()
    };
    loop {
        let bytes = text.fill_buf()?;
        if bytes.is_empty() {
            return splitter.finish();
        }

        for byte in bytes {
            if splitter.push(*byte)? {
                let layout = Layout {
                    separator: None,
                    is_array: splitter.items > 0,
                };
                let position = if layout.is_array {
                    splitter.items
                } else {
                    splitter.start_line
                };
                let row = parse_row(position, &String::from_utf8_lossy(&splitter.value));
                splitter.value.clear();
                if sink(row, layout).is_break() {
                    return Ok(());
                }
            }
        }

        let len = bytes.len();
        text.consume(len);
    }
}

/// Finds the ends of values, so that an array need not fit into memory.
#[derive(Default)]
struct Splitter {
    value: Vec<u8>,
    line: u64,
    start_line: u64,
    items: u64,
    depth: usize,
    in_array: bool,
    /// Inside a string literal, whether the next byte is escaped.
    string: Option<Escape>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Escape {
    No,
    Yes,
}

impl Splitter {
    /// Returns whether this byte completes a value.
    fn push(&mut self, byte: u8) -> io::Result<bool> {
        if byte == b'\n' {
            self.line += 1;
        }

        if self.depth == 0 {
            match byte {
                b'[' if !self.in_array => self.in_array = true,
                b']' if self.in_array => self.in_array = false,
                // The last three are a byte order mark, between concatenated files.
                b',' | b' ' | b'\t' | b'\r' | b'\n' | 0xef | 0xbb | 0xbf => {}
                _ if self.in_array || byte == b'{' => {
                    self.depth = 1;
                    self.start_line = self.line;
                    if self.in_array {
                        self.items += 1;
                    }
                    self.string = (byte == b'"').then_some(Escape::No);
                    self.value.push(byte);
                }
                _ => {
                    return Err(invalid(format!(
                        "line {}: invalid JSON: expected an object",
                        self.line
                    )));
                }
            }
            return Ok(false);
        }

        // A scalar item has no closing bracket, so the separator after it ends it.
        let is_scalar = !matches!(self.value.first(), Some(b'{' | b'['));
        if is_scalar && self.string.is_none() && matches!(byte, b',' | b']') {
            self.depth = 0;
            self.in_array = byte == b',';
            return Ok(true);
        }

        self.value.push(byte);
        if self.value.len() > ROW_BYTES_MAX {
            return Err(row_too_long(self.start_line));
        }

        match (self.string, byte) {
            (Some(Escape::No), b'\\') => self.string = Some(Escape::Yes),
            (Some(Escape::No), b'"') => self.string = None,
            (Some(_), _) | (None, b'"') => self.string = Some(Escape::No),
            (None, b'{' | b'[') => self.depth += 1,
            (None, b'}' | b']') => self.depth -= 1,
            (None, _) => {}
        }
        Ok(self.depth == 0)
    }

    fn finish(&self) -> io::Result<()> {
        if self.depth > 0 || self.in_array {
            let line = if self.depth > 0 {
                self.start_line
            } else {
                self.line
            };
            return Err(invalid(format!(
                "line {line}: invalid JSON: the file ends inside an object or array"
            )));
        }
        Ok(())
    }
}
