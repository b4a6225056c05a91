//! A row as bytes, for a reader that keeps many rows and looks at few of them again.

use candor_ledger::codec::{Malformed, Reader, Writer};

use super::{Row, json};
use crate::import::mapping::Columns;

/// An encoded row. Only the process that made it can rely on the format.
pub struct PackedRow(pub Vec<u8>);

impl PackedRow {
    /// Encodes a row.
    pub fn new(row: &Row) -> Self {
        let mut writer = Writer::with_capacity(1 << 9);
        writer
            .u64(row.line)
            .option(row.json.as_deref(), Writer::text);
        if row.json.is_none() {
            writer
                .option(row.columns.as_ref().ok(), write_columns)
                .option(row.as_typed.as_ref(), write_columns)
                .flag(row.is_short)
                .option(row.item_json.as_deref(), Writer::text);
        }
        Self(writer.finish())
    }

    /// Returns the row, or `None` if the bytes are not those of one.
    pub fn unpack(&self) -> Option<Row> {
        let mut reader = Reader::new("row", &self.0);
        let line = reader.u64().ok()?;
        if let Some(text) = reader.option(Reader::text).ok()? {
            return Some(json::parse_row(line, &text));
        }

        let columns = reader.option(read_columns).ok()?;
        Some(Row {
            line,
            columns: columns.ok_or_else(|| "the row is invalid".to_owned()),
            json: None,
            as_typed: reader.option(read_columns).ok()?,
            is_short: reader.flag().ok()?,
            item_json: reader.option(Reader::text).ok()?,
        })
    }
}

fn write_columns<'w>(writer: &'w mut Writer, columns: &Columns) -> &'w mut Writer {
    writer.count(columns.len());
    for (name, value) in columns {
        writer.text(name);
        match value.as_str() {
            Some(text) => writer.flag(true).text(text),
            None => writer.flag(false).text(&value.to_string()),
        };
    }
    writer
}

fn read_columns(reader: &mut Reader<'_>) -> Result<Columns, Malformed> {
    reader.list(|reader| {
        let name = reader.text()?;
        let value = if reader.flag()? {
            reader.text()?.into()
        } else {
            reader.parsed("not JSON", |text| serde_json::from_str(text).ok())?
        };
        Ok((name, value))
    })
}
