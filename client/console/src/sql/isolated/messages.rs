//! What the console and a worker send each other. Each frame begins with its length.
//!
//! A [`Request`] is followed by the new rows of the tail, and by those of each computed table.

use std::path::PathBuf;

use anyhow::Context as _;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::ipc::reader::StreamReader;
use datafusion::arrow::ipc::writer::StreamWriter;
use serde::{Deserialize, Serialize};

use crate::sql::segments::SegmentPredicate;
use crate::sql::session::Bounds;
use crate::sql::window::Part;

/// A statement that somebody has typed.
#[derive(Deserialize, Serialize)]
pub(crate) struct Query {
    pub(crate) sql: String,
    pub(crate) params: Vec<(String, String)>,
    pub(crate) part: Part,
    pub(crate) reader: Reader,
}

/// Where a result goes.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum Reader {
    /// A page or a download. The web server takes only values whose text is about as large as they
    /// are, and at most this many bytes.
    Web(usize),
    /// A command, which takes every type.
    Command,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Request {
    pub(super) query: Query,
    pub(super) tenant: Option<String>,
    pub(super) bounds: Bounds,
    pub(super) retracted: Vec<u64>,
    pub(super) copies: Vec<u64>,
    /// The names of the computed tables.
    pub(super) computed: Vec<String>,
    pub(super) memory_bytes: usize,
    /// Whether the tail's new rows follow those of the last request.
    pub(super) keeps_tail: bool,
}

#[derive(Deserialize, Serialize)]
pub(super) enum Reply {
    /// The console responds with [`Files`].
    NeedsFiles(SegmentPredicate),
    /// The next frame has the result.
    Rows,
    Failed(String),
}

pub(super) type Files = Result<Vec<PathBuf>, String>;

pub(super) fn encode_rows(batches: &[RecordBatch]) -> anyhow::Result<Vec<u8>> {
    let first = batches.first().context("the rows have no schema")?;
    let mut writer = StreamWriter::try_new(Vec::new(), first.schema_ref())?;
    for batch in batches {
        writer.write(batch)?;
    }
    Ok(writer.into_inner()?)
}

pub(super) fn decode_rows(bytes: &[u8]) -> anyhow::Result<Vec<RecordBatch>> {
    Ok(StreamReader::try_new(bytes, None)?.collect::<Result<_, _>>()?)
}
