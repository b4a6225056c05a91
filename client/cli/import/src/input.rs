//! Opens the files of an import, and infers the formats of their columns.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::thread;

use anyhow::{Context as _, anyhow, bail};
use candor_ledger::escape::escaped;
use candor_records::import::file::{Container, FILE_BYTES_MAX, Layout, Row, RowReader};
use candor_records::{MappedRow, Mapper, Mapping};
use serde_json::Value;

/// The rows that are listed with their problem. Any more are only counted, to bound memory.
pub(crate) const LISTED_MAX: usize = 10_000;

/// Rows are mapped in chunks, which end at whichever of these they reach first.
const CHUNK_ROWS: usize = 1_024;
const CHUNK_BYTES: usize = 4 << 20;

/// Fewer rows are not worth a thread.
const SHARE_MIN: usize = 64;

/// A file whose structure is valid, and whose column formats are known.
pub struct Input {
    pub(crate) name: String,
    pub(crate) rows: u64,
    /// The number of CSV rows whose last columns count as empty, and the lines of the first ones.
    pub(crate) short_rows: u64,
    pub(crate) short_lines: Vec<u64>,
    pub(crate) layout: Layout,
    pub(crate) mapper: Mapper,
    path: PathBuf,
    /// The copy of a pipe, or of converted Parquet. Other files are reopened, because an import can
    /// have more files than a process may keep open.
    copy: Option<RowReader>,
}

impl Input {
    /// Reads every file once, to check its structure and to infer the formats of its columns.
    pub fn scan_all(paths: &[PathBuf], mapping: &Mapping) -> anyhow::Result<Vec<Self>> {
        let scan = |path: &PathBuf| {
            Self::scan(path, mapping).with_context(|| format!("cannot import `{}`", path.display()))
        };
        paths.iter().map(scan).collect()
    }

    fn scan(path: &Path, mapping: &Mapping) -> anyhow::Result<Self> {
        let (reader, is_copy) = open(path)?;
        let header_finder = Mapper::new(mapping).map_err(|error| anyhow!(error))?;
        let mut mapper = Mapper::for_import(mapping).map_err(|error| anyhow!(error))?;

        let mut rows = 0;
        let mut short_rows = 0;
        let mut short_lines = Vec::new();
        let mut layout = Layout::default();
        reader.read(&header_finder, &mut |row, detected| {
            rows += 1;
            layout = detected;
            if row.is_short {
                short_rows += 1;
                if short_lines.len() < LISTED_MAX {
                    short_lines.push(row.line);
                }
            }
            if row.json.is_some() {
                mapper.expect_json();
            }
            if let Ok(columns) = &row.columns {
                mapper.observe(columns);
            }
            ControlFlow::Continue(())
        })?;

        if layout.separator.is_some_and(|separator| separator != b',') {
            mapper.expect_either_decimal_mark();
        }
        if rows > 0 {
            mapper.check().map_err(|error| anyhow!(error))?;
        }

        let name = escaped(&path.display().to_string()).to_string();
        Ok(Self {
            name,
            rows,
            short_rows,
            short_lines,
            layout,
            mapper,
            path: path.to_owned(),
            copy: is_copy.then_some(reader),
        })
    }

    /// Makes the second pass. `convert` gets each row's records, or why it has none, on any core.
    /// `visit` gets the results in the file's order.
    pub(crate) fn for_each_row<T: Send>(
        &self,
        convert: impl Fn(Result<MappedRow, String>) -> T + Sync,
        mut visit: impl FnMut(Row, T) -> ControlFlow<()>,
    ) -> anyhow::Result<()> {
        let context = || format!("cannot import `{}`", self.name);
        let reopened;
        let reader = if let Some(copy) = &self.copy {
            copy
        } else {
            (reopened, _) = open(&self.path).with_context(context)?;
            &reopened
        };

        let convert = |(row, number): &(Row, u64)| convert(row.map(&self.mapper, *number));
        let mut flush = |chunk: &mut Vec<(Row, u64)>| {
            let results = map_on_all_cores(chunk, convert);
            let mut rows = chunk.drain(..).zip(results);
            rows.try_for_each(|((row, _), result)| visit(row, result))
        };

        let mut chunk = Vec::new();
        let mut bytes = 0;
        let mut number = 0;
        let read = reader.read(&self.mapper, &mut |row, _| {
            number += 1;
            bytes += text_len(&row);
            chunk.push((row, number));
            if chunk.len() < CHUNK_ROWS && bytes < CHUNK_BYTES {
                return ControlFlow::Continue(());
            }
            bytes = 0;
            flush(&mut chunk)
        });
        read.with_context(context)?;

        // Nothing is left to stop.
        let _ = flush(&mut chunk);
        Ok(())
    }
}

/// Estimates a row's size.
fn text_len(row: &Row) -> usize {
    let cell_len = |(_, value): &(String, Value)| match value {
        Value::String(text) => text.len(),
        Value::Array(_) | Value::Object(_) => value.to_string().len(),
        _ => 0,
    };
    match &row.json {
        Some(text) => text.len(),
        None => row.columns.iter().flatten().map(cell_len).sum(),
    }
}

fn map_on_all_cores<R: Sync, T: Send>(items: &[R], map: impl Fn(&R) -> T + Sync) -> Vec<T> {
    static CORES: LazyLock<usize> =
        LazyLock::new(|| thread::available_parallelism().map_or(1, usize::from));
    let share = items.len().div_ceil(*CORES).max(SHARE_MIN);
    let map_share = |share: &[R]| share.iter().map(&map).collect::<Vec<_>>();

    thread::scope(|scope| {
        let mut shares = items.chunks(share);
        let own = shares.next().unwrap_or_default();
        let start = |share| scope.spawn(move || map_share(share));
        let others: Vec<_> = shares.map(start).collect();

        let mut results = map_share(own);
        for other in others {
            results.extend(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    })
}

/// Returns a reader, and whether it reads a temporary copy.
fn open(path: &Path) -> anyhow::Result<(RowReader, bool)> {
    let (file, is_copy) = match path.to_str() {
        Some("-") => (copy_to_temp_file(io::stdin())?, true),
        _ => match File::open(path)? {
            file if file.metadata()?.is_file() => (file, false),
            pipe => (copy_to_temp_file(pipe)?, true),
        },
    };

    match Container::of(&file)? {
        Container::Parquet => Ok((RowReader::open(parquet_to_json(file)?)?, true)),
        _ => Ok((RowReader::open(file)?, is_copy)),
    }
}

/// The copy has no name, so it disappears with this process however that ends.
fn copy_to_temp_file(source: impl io::Read) -> anyhow::Result<File> {
    let mut copy = tempfile::tempfile()?;
    if io::copy(&mut source.take(FILE_BYTES_MAX + 1), &mut copy)? > FILE_BYTES_MAX {
        bail!("it has more than 1 GiB of data: split it, or pass it as a CSV or JSON file");
    }
    Ok(copy)
}

/// Parquet is decoded by the console, which has that large library already.
fn parquet_to_json(file: File) -> anyhow::Result<File> {
    let sibling = std::env::current_exe()?.with_file_name("candor-console");
    let program = if sibling.is_file() {
        sibling
    } else {
        "candor-console".into()
    };

    let mut child = Command::new(program)
        .arg("parquet-to-json")
        .stdin(file)
        .stdout(Stdio::piped())
        .spawn()
        .context("Parquet files need the program `candor-console`: install it, or export the table as CSV")?;
    let json = child
        .stdout
        .take()
        .context("no output from `candor-console`")?;
    let copy = copy_to_temp_file(json);

    // A copy that is too large has closed the pipe, and has the better error.
    if !child.wait()?.success() && copy.is_ok() {
        bail!("it is not a valid Parquet file");
    }
    copy
}
