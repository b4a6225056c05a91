//! `candor record import`: an idempotent bulk import of records from a file.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context as _, bail};
use candor_client::{ChangeOptions, Client, Deduplicator, NewRecord, WaitFor};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::escape::escaped;
use candor_records::{Dates, Spelling, names_subject, names_time, order_of, schema_of};
use clap::{Args, ValueEnum};
use serde_json::{Map, Value, json};

use super::table::{self, Row, Table};
use crate::common::output::{self, Count, Lines, Output};
use crate::common::session::{self, Connection};

/// Maximum file size in bytes.
const FILE_LEN_MAX: u64 = 1 << 30;

/// Number of records per batch.
const BATCH_SIZE: usize = 256;

/// The field that distinguishes records that differ only in their contents.
const SOURCE_ID: &str = "source_id";

/// Maximum number of rejected rows to list in text output.
const LISTED_MAX: usize = 20;

/// Import records from a JSON Lines, JSON or CSV file.
///
/// Each row becomes one record. Columns can use Candor's field names (`decision`, `model_version`)
/// or common aliases (`decisionId`, `modelVersion`). Free text of several words is stored as
/// content, which is encrypted and can be erased. Invalid rows are reported and skipped. Records
/// that already exist are not added again, so an interrupted import can be rerun.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor record import decisions.csv --dates day-first")]
pub(crate) struct Arguments {
    /// File to import.
    file: PathBuf,
    /// Record kind for rows that do not specify one.
    #[arg(long, default_value = "decision")]
    kind: String,
    /// Order of day and month in dates such as 01/02/2026. Default: inferred from the file.
    #[arg(long, value_enum, value_name = "ORDER")]
    dates: Option<DateOrder>,
    #[command(flatten)]
    connection: Connection,
}

/// The order of day and month in numeric dates.
#[derive(Clone, Copy, ValueEnum)]
enum DateOrder {
    /// 31/12/2026
    DayFirst,
    /// 12/31/2026
    MonthFirst,
}

/// The outcome of an import.
#[derive(Default)]
struct ImportStats {
    added: u64,
    existing: u64,
    rejected: Vec<(u64, String)>,
    /// See [`Format::unit`].
    unit: &'static str,
}

/// The settings for parsing one file's rows.
struct Format {
    kind: String,
    /// The unit of row numbers: "line" or "item".
    unit: &'static str,
    spelling: Spelling,
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let name = args.file.display();
    let len = std::fs::metadata(&args.file)
        .with_context(|| format!("cannot read `{name}`"))?
        .len();
    if len > FILE_LEN_MAX {
        bail!(
            "`{name}` has {len} bytes, above the limit of {FILE_LEN_MAX}: split it into several \
             files"
        );
    }
    let bytes = std::fs::read(&args.file).with_context(|| format!("cannot read `{name}`"))?;
    let context = || format!("cannot import `{name}`");
    let text = table::decode(bytes).with_context(context)?;
    let table = Table::read(&text, names_subject).with_context(context)?;
    let (rows, dates) = scan(&table);
    let date_order = args.dates.map(|order| match order {
        DateOrder::DayFirst => Dates::DayFirst,
        DateOrder::MonthFirst => Dates::MonthFirst,
    });
    let format = Format {
        kind: args.kind.clone(),
        unit: table.unit(),
        spelling: Spelling {
            decimal_comma: table.has_decimal_comma(),
            dates: date_order.or(dates),
        },
    };
    let started = Instant::now();
    let stats = session::block_on(async {
        let client = args.connection.client()?;
        import(&client, table.rows(), rows, &format).await
    })?;
    let rate = f64::from(u32::try_from(rows).unwrap_or(u32::MAX)) / started.elapsed().as_secs_f64();
    let rejected = stats.rejected.iter();
    let rejected: Vec<_> = rejected
        .map(|(line, error)| json!({ "line": line, "problem": error }))
        .collect();
    let fields = json!({ "rows": rows, "added": stats.added, "already_there": stats.existing,
                         "refused": rejected, "rows_per_second": rate.round() });
    output.print(fields, || {
        let mut text = Lines::default();
        for (line, error) in stats.rejected.iter().take(LISTED_MAX) {
            text.push(format_args!("{} {line}: {}", stats.unit, escaped(error)));
        }
        if stats.rejected.len() > LISTED_MAX {
            text.push("... and more: use `--output json` to list all");
        }
        text.push(format_args!(
            "{} added, {} already present, {} rejected; {rate:.0} rows per second",
            Count(stats.added),
            Count(stats.existing),
            stats.rejected.len()
        ));
        text.into_text()
    })?;
    Ok(if stats.rejected.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Counts the rows and infers the order of day and month from their dates.
fn scan(table: &Table<'_>) -> (u64, Option<Dates>) {
    let mut rows = 0;
    let fields = table.rows().inspect(|_| rows += 1);
    let fields = fields.filter_map(|row| row.members.ok()).flatten();
    let times = fields.filter_map(|(name, value)| match value {
        Value::String(time) if names_time(&name) => Some(time),
        _ => None,
    });
    let dates = order_of(times);
    (rows, dates)
}

async fn import(
    client: &Client,
    rows: impl Iterator<Item = Row>,
    count: u64,
    format: &Format,
) -> anyhow::Result<ImportStats> {
    let progress = output::progress_bar(count, "records");
    let mut stats = ImportStats {
        unit: format.unit,
        ..ImportStats::default()
    };
    let mut deduplicator = Deduplicator::new(client.clone());
    let mut rows = rows.peekable();
    while rows.peek().is_some() {
        let mut records = Vec::new();
        for row in rows.by_ref().take(BATCH_SIZE) {
            match row.members.and_then(|fields| record(fields, format)) {
                Ok(record) => records.push((row.line, record)),
                Err(error) => stats.rejected.push((row.line, error)),
            }
            progress.inc(1);
        }
        let is_last = rows.peek().is_none();
        add_new(client, &mut deduplicator, records, is_last, &mut stats).await?;
    }
    progress.finish_and_clear();
    Ok(stats)
}

/// Adds the records that are not in the ledger yet.
async fn add_new(
    client: &Client,
    repeats: &mut Deduplicator,
    records: Vec<(u64, NewRecord)>,
    is_last: bool,
    stats: &mut ImportStats,
) -> anyhow::Result<()> {
    let (numbers, records): (Vec<u64>, Vec<NewRecord>) = records.into_iter().unzip();
    let repeats = repeats.find(&records).await?;
    let (mut lines, mut new) = (Vec::new(), Vec::new());
    for ((line, record), is_duplicate) in numbers.into_iter().zip(records).zip(repeats) {
        if is_duplicate {
            stats.existing += 1;
            continue;
        }
        lines.push(line);
        new.push(record);
    }
    // Only the last batch waits to be sealed; by then all earlier batches are sealed too.
    let wait_for = Some(if is_last {
        WaitFor::Sealed
    } else {
        WaitFor::Committed
    });
    let options = ChangeOptions {
        wait_for,
        ..ChangeOptions::default()
    };
    let outcomes = client.add_records(new, options).await;
    for (line, outcome) in lines.into_iter().zip(outcomes) {
        match outcome {
            Ok(_) => stats.added += 1,
            Err(error) if error.code() == "INVALID_FIELD" => {
                stats.rejected.push((line, error.to_string()));
            }
            Err(error) => {
                let unit = stats.unit;
                let context = format!("import stopped at {unit} {line}: run it again to resume");
                return Err(anyhow::Error::from(error).context(context));
            }
        }
    }
    Ok(())
}

fn record(fields: Map<String, Value>, format: &Format) -> Result<NewRecord, String> {
    let read = candor_records::read(fields, &format.kind, &format.spelling)?;
    let (schema, text) = (
        schema_of(&read.kind),
        Value::Object(read.record).to_string(),
    );
    let record = NewRecord::new(read.subject, &read.kind, &schema, &text);
    let mut record = record.map_err(|error| error.to_string())?;
    // A row that differs only in its free text is a different record, but the ledger cannot compare
    // encrypted contents.
    if !record.contents.is_empty() && record.record.get(SOURCE_ID).is_none() {
        let digest = TaggedDigest::sha3(sha3_256(text.as_bytes()));
        record
            .record
            .insert(SOURCE_ID.to_owned(), digest.to_string().into());
    }
    Ok(record)
}
