//! Answers as text and files.

use std::io::Write as _;
use std::sync::Arc;

use anyhow::Context as _;
use candor_ledger::shown::shown;
use clap::ValueEnum;
use datafusion::arrow::array::{Array as _, ArrayRef, AsArray as _, RecordBatch, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::csv::WriterBuilder;
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::arrow::json::LineDelimitedWriter;
use datafusion::arrow::util::pretty::pretty_format_batches;
use parquet::arrow::ArrowWriter;

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Format {
    Table,
    /// For spreadsheets: no text in it is taken for a formula.
    Csv,
    /// One object a line.
    Json,
    Parquet,
}

/// Writes an answer to standard output.
pub(crate) fn write(batches: &[RecordBatch], format: Format) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    match format {
        Format::Table => {
            let clean = |batch| with_texts(batch, |text| shown(text).to_string());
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
                .context("nothing was found, so there is no table")?;
            let mut parquet = ArrowWriter::try_new(Vec::new(), first.schema(), None)?;
            for batch in batches {
                parquet.write(batch)?;
            }
            out.write_all(&parquet.into_inner()?)?;
        }
    }
    Ok(out.flush()?)
}

/// A table for spreadsheets.
pub(crate) fn csv(batches: &[RecordBatch]) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut csv = WriterBuilder::new().with_header(true).build(&mut bytes);
    for batch in batches {
        csv.write(&with_texts(batch, no_formula)?)?;
    }
    drop(csv);
    Ok(bytes)
}

/// Texts changed one by one: what is meant for a terminal or a spreadsheet must not steer it.
fn with_texts(batch: &RecordBatch, change: impl Fn(&str) -> String) -> anyhow::Result<RecordBatch> {
    let (mut fields, mut columns) = (Vec::new(), Vec::<ArrayRef>::new());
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
        let texts = plain.as_string::<i32>().iter();
        let texts: StringArray = texts.map(|text| text.map(&change)).collect();
        fields.push(Arc::new(Field::new(field.name(), DataType::Utf8, true)));
        columns.push(Arc::new(texts));
    }
    let schema = Arc::new(Schema::new(fields));
    Ok(RecordBatch::try_new(schema, columns)?)
}

/// Spreadsheets take a text that begins so for a formula.
fn no_formula(text: &str) -> String {
    if text.starts_with(['=', '+', '-', '@', '\t', '\r']) {
        format!("'{text}")
    } else {
        text.to_owned()
    }
}
