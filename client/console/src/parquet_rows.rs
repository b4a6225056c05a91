//! Converts a Parquet file to JSON lines, for `candor record import`.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::fd::AsFd as _;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::json::LineDelimitedWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

/// The importer's limit for a file. The reader would allocate what a page header claims.
const DECOMPRESSED_BYTES_MAX: i64 = 1 << 30;

const BATCH_ROWS: usize = 64;

/// Reads the file that is standard input, and writes to standard output.
pub(crate) fn print() -> anyhow::Result<()> {
    let file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let reader = ParquetRecordBatchReaderBuilder::try_new(file)
        .context("cannot read Parquet from standard input")?;

    let groups = reader.metadata().row_groups().iter();
    let bytes = groups.fold(0_i64, |sum, group| {
        sum.saturating_add(group.total_byte_size())
    });
    ensure!(
        bytes <= DECOMPRESSED_BYTES_MAX,
        "the file has more than 1 GiB of data: split it into several files"
    );

    let mut writer = LineDelimitedWriter::new(BufWriter::new(io::stdout().lock()));
    for batch in reader.with_batch_size(BATCH_ROWS).build()? {
        writer.write(&importable(&batch?)?)?;
    }
    writer.finish()?;
    Ok(writer.into_inner().flush()?)
}

/// Drops the row index of pandas, and turns the binary columns of older writers into text.
fn importable(batch: &RecordBatch) -> anyhow::Result<RecordBatch> {
    let mut columns = Vec::new();
    for (field, column) in batch.schema().fields().iter().zip(batch.columns()) {
        let is_binary = matches!(field.data_type(), DataType::Binary | DataType::LargeBinary);
        let text = if is_binary {
            Some(cast(column, &DataType::Utf8)?)
        } else {
            None
        };

        // Bytes that are not UTF-8 would become null. Such a column is written as hex instead.
        let text = text.filter(|text| text.null_count() == column.null_count());
        if field.name() != "__index_level_0__" {
            columns.push((
                field.name().clone(),
                text.unwrap_or_else(|| Arc::clone(column)),
            ));
        }
    }
    Ok(RecordBatch::try_from_iter(columns)?)
}
