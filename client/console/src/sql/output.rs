//! Writes query results as a table, CSV, JSON or Parquet.

use std::io::Write as _;
use std::sync::Arc;

use anyhow::Context as _;
use candor_ledger::escape::escaped;
use candor_records::import::file::spreadsheet::{escape_formula, keep_text};
use clap::ValueEnum;
use datafusion::arrow::array::{Array as _, ArrayRef, AsArray as _, RecordBatch, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::csv::WriterBuilder;
use datafusion::arrow::csv::writer::Terminator;
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::arrow::json::LineDelimitedWriter;
use datafusion::arrow::util::pretty::pretty_format_batches;
use parquet::arrow::ArrowWriter;

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Format {
    Table,
    /// CSV. Text that a spreadsheet would treat as a formula is escaped.
    Csv,
    /// One JSON object per line.
    Json,
    Parquet,
}

impl Format {
    /// Prints one result of a command that has no rows.
    pub(crate) fn print(self, fields: &serde_json::Value, text: &str) {
        match self {
            Self::Json => {
                let mut object =
                    serde_json::Map::from_iter([("schema_version".to_owned(), 1.into())]);
                object.extend(fields.as_object().cloned().unwrap_or_default());
                println!("{}", serde_json::Value::Object(object));
            }
            _ => println!("{text}"),
        }
    }
}

/// Writes a query result to standard output.
pub(crate) fn write(batches: &[RecordBatch], format: Format) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    match format {
        Format::Table => {
            let clean = |batch| map_strings(batch, |text| escaped(text).to_string());
            let batches: Vec<_> = batches.iter().map(clean).collect::<anyhow::Result<_>>()?;
            writeln!(out, "{}", pretty_format_batches(&batches)?)?;
        }
        Format::Csv => out.write_all(&csv(batches)?)?,
        Format::Json => {
            let mut json = LineDelimitedWriter::new(&mut out);
            json.write_batches(&batches.iter().collect::<Vec<_>>())?;
            json.finish()?;
        }
        Format::Parquet => {
            let first = batches
                .first()
                .context("cannot write Parquet: the result is empty and has no schema")?;
            let mut parquet = ArrowWriter::try_new(Vec::new(), first.schema(), None)?;
            for batch in batches {
                parquet.write(batch)?;
            }
            out.write_all(&parquet.into_inner()?)?;
        }
    }
    Ok(out.flush()?)
}

/// Encodes a query result as CSV, escaping formulas.
pub(crate) fn csv(batches: &[RecordBatch]) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut csv = WriterBuilder::new().with_header(true).build(&mut bytes);
    for batch in batches {
        csv.write(&map_strings(batch, escape_formula)?)?;
    }
    drop(csv);
    Ok(bytes)
}

/// Encodes a query result as CSV that Excel reads correctly when the file is opened: it needs a byte
/// order mark for UTF-8, and knows no time zones.
pub(crate) fn spreadsheet(batches: &[RecordBatch]) -> anyhow::Result<Vec<u8>> {
    const TIME: &str = "%Y-%m-%d %H:%M:%S";
    let mut bytes = Vec::from("\u{feff}");
    let mut csv = WriterBuilder::new()
        .with_timestamp_format(TIME.to_owned())
        .with_timestamp_tz_format(TIME.to_owned())
        .with_line_terminator(Terminator::CRLF)
        .build(&mut bytes);

    for batch in batches {
        csv.write(&map_strings(batch, keep_text)?)?;
    }
    drop(csv);
    Ok(bytes)
}

/// Applies `change` to every string value, to escape text for a terminal or a spreadsheet.
fn map_strings(
    batch: &RecordBatch,
    change: impl Fn(&str) -> String,
) -> anyhow::Result<RecordBatch> {
    let mut fields = Vec::new();
    let mut columns = Vec::<ArrayRef>::new();
    for (field, column) in batch.schema().fields().iter().zip(batch.columns()) {
        let is_text = matches!(
            column.data_type(),
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View
        );
        if !is_text {
            fields.push(Arc::clone(field));
            columns.push(Arc::clone(column));
            continue;
        }

        let plain = cast(column, &DataType::Utf8)?;
        let strings: StringArray = plain
            .as_string::<i32>()
            .iter()
            .map(|text| text.map(&change))
            .collect();
        fields.push(Arc::new(Field::new(field.name(), DataType::Utf8, true)));
        columns.push(Arc::new(strings));
    }

    let schema = Arc::new(Schema::new(fields));
    Ok(RecordBatch::try_new(schema, columns)?)
}
