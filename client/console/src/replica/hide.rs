//! Reduces expired entries to their leaf hashes, as the nodes now send them.

use std::sync::Arc;

use anyhow::Context as _;
use axum::body::Bytes;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::ExpiredSet;
use datafusion::arrow::array::{ArrayRef, BooleanArray, RecordBatch, StringArray};
use datafusion::arrow::compute::{concat_batches, nullif};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use super::columns::Columns;
use super::rows::{RawEntry, raw_entries, schema};

/// Returns the rows with the expired entries hidden, or `None` if they show none.
pub(super) fn hide_rows(
    rows: &RecordBatch,
    expired: &ExpiredSet,
) -> anyhow::Result<Option<RecordBatch>> {
    let columns = Columns(rows.clone());
    let mut must_hide = Vec::new();
    let mut leaves = Vec::new();
    for (seq, entry) in columns.seqs().iter().zip(raw_entries(rows)?) {
        let is_line = matches!(entry, RawEntry::Line(_));
        let is_expired = expired.expiry_of(Seq(*seq)).is_some();
        must_hide.push(is_line && is_expired);
        leaves.push((is_expired || !is_line).then(|| hex::encode(entry.leaf().0)));
    }
    if !must_hide.contains(&true) {
        return Ok(None);
    }

    let mask = BooleanArray::from(must_hide);
    let leaves: ArrayRef = Arc::new(StringArray::from(leaves));
    let mut hidden = Vec::new();
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        hidden.push(match field.name().as_str() {
            "seq" => Arc::clone(column),
            "hidden" => Arc::clone(&leaves),
            _ => nullif(column.as_ref(), &mask)?,
        });
    }
    Ok(Some(RecordBatch::try_new(schema(), hidden)?))
}

/// Like [`hide_rows`], for the rows in a file with the replica's columns.
pub(crate) fn hide_in_file(
    bytes: Bytes,
    expired: &ExpiredSet,
) -> anyhow::Result<Option<RecordBatch>> {
    let mut batches = Vec::new();
    for batch in ParquetRecordBatchReaderBuilder::try_new(bytes)?.build()? {
        let batch = RecordBatch::try_new(schema(), batch?.columns().to_vec());
        batches.push(batch.context("it has other columns than the replica")?);
    }
    hide_rows(&concat_batches(&schema(), &batches)?, expired)
}
