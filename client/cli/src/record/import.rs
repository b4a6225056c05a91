//! `candor record import`: many records from one file, each once however often it is repeated.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context as _, bail};
use candor_client::{ChangeOptions, Client, NewRecord, Repeats, WaitFor};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::shown::shown;
use candor_records::{Dates, Spelling, names_subject, names_time, order_of, schema_of};
use clap::{Args, ValueEnum};
use serde_json::{Map, Value, json};

use super::table::{self, Row, Table};
use crate::common::output::{self, Count, Lines, Output};
use crate::common::session::{self, Connection};

/// Longest file, in bytes.
const FILE_LEN_MAX: u64 = 1 << 30;

/// Records on their way at once.
const AT_ONCE: usize = 256;

/// The member that tells apart what differs in its contents alone.
const SOURCE_ID: &str = "source_id";

/// Rows that could not be taken, as far as they are listed.
const LISTED_MAX: usize = 20;

/// Add many records from a file: JSON lines, or a table as spreadsheets save it (CSV).
///
/// Each row is one record. Columns and members may be named as in the documents that ask for such records
/// (`decisionId`, `modelVersion`) or as here (`decision`, `model_version`). Texts of several words become content: they
/// are encrypted and can be erased. A row that cannot be taken is named, and the others go in. A record that is there
/// already is not added again, so an import that was interrupted can be repeated.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The file.
    file: PathBuf,
    /// The kind of the records, where a row does not say it.
    #[arg(long, default_value = "decision")]
    kind: String,
    /// Which of two numbers of a date such as 01/02/2026 is the day. Default: what the file shows.
    #[arg(long, value_enum)]
    dates: Option<DateOrder>,
    #[command(flatten)]
    connection: Connection,
}

/// In which order days and months stand, where both are numbers.
#[derive(Clone, Copy, ValueEnum)]
enum DateOrder {
    /// 31/12/2026
    DayFirst,
    /// 12/31/2026
    MonthFirst,
}

/// What became of the rows.
#[derive(Default)]
struct Tally {
    added: u64,
    there: u64,
    refused: Vec<(u64, String)>,
    /// As [`Format::counts`].
    counts: &'static str,
}

/// How the rows of this file are read.
struct Format {
    kind: String,
    /// What the numbers of its rows count.
    counts: &'static str,
    spelling: Spelling,
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let name = args.file.display();
    let len = std::fs::metadata(&args.file)
        .with_context(|| format!("cannot read `{name}`"))?
        .len();
    if len > FILE_LEN_MAX {
        bail!("`{name}` has {len} bytes, more than {FILE_LEN_MAX}: cut it into several files");
    }
    let bytes = std::fs::read(&args.file).with_context(|| format!("cannot read `{name}`"))?;
    let cannot_take = || format!("cannot take `{name}`");
    let text = table::decode(bytes).with_context(cannot_take)?;
    let table = Table::read(&text, names_subject).with_context(cannot_take)?;
    let (rows, dates) = look_through(&table);
    let told = args.dates.map(|order| match order {
        DateOrder::DayFirst => Dates::DayFirst,
        DateOrder::MonthFirst => Dates::MonthFirst,
    });
    let format = Format {
        kind: args.kind.clone(),
        counts: table.counts(),
        spelling: Spelling {
            decimal_comma: table.has_decimal_comma(),
            dates: told.or(dates),
        },
    };
    let began = Instant::now();
    let tally = session::block_on(async {
        let client = args.connection.client()?;
        import(&client, table.rows(), rows, &format).await
    })?;
    let rate = f64::from(u32::try_from(rows).unwrap_or(u32::MAX)) / began.elapsed().as_secs_f64();
    let refused = tally.refused.iter();
    let refused: Vec<_> = refused
        .map(|(line, problem)| json!({ "line": line, "problem": problem }))
        .collect();
    let fields = json!({ "rows": rows, "added": tally.added, "already_there": tally.there,
                         "refused": refused, "rows_per_second": rate.round() });
    output.print(fields, || {
        let mut text = Lines::default();
        for (line, problem) in tally.refused.iter().take(LISTED_MAX) {
            text.push(format_args!("{} {line}: {}", tally.counts, shown(problem)));
        }
        if tally.refused.len() > LISTED_MAX {
            text.push("... and more: `--output json` lists all");
        }
        text.push(format_args!(
            "{} added, {} there already, {} not taken; {rate:.0} rows a second",
            Count(tally.added),
            Count(tally.there),
            tally.refused.len()
        ));
        text.into_text()
    })?;
    Ok(if tally.refused.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// How many rows there are, and in which order their dates have day and month.
fn look_through(table: &Table<'_>) -> (u64, Option<Dates>) {
    let mut rows = 0;
    let members = table.rows().inspect(|_| rows += 1);
    let members = members.filter_map(|row| row.members.ok()).flatten();
    let times = members.filter_map(|(name, value)| match value {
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
) -> anyhow::Result<Tally> {
    let progress = output::bar(count, "records");
    let mut tally = Tally {
        counts: format.counts,
        ..Tally::default()
    };
    let mut repeats = Repeats::new(client.clone());
    let mut rows = rows.peekable();
    while rows.peek().is_some() {
        let mut records = Vec::new();
        for row in rows.by_ref().take(AT_ONCE) {
            match row.members.and_then(|members| record(members, format)) {
                Ok(record) => records.push((row.line, record)),
                Err(problem) => tally.refused.push((row.line, problem)),
            }
            progress.inc(1);
        }
        let is_last = rows.peek().is_none();
        add_new(client, &mut repeats, records, is_last, &mut tally).await?;
    }
    progress.finish_and_clear();
    Ok(tally)
}

/// Adds those that are not there yet.
async fn add_new(
    client: &Client,
    repeats: &mut Repeats,
    records: Vec<(u64, NewRecord)>,
    is_last: bool,
    tally: &mut Tally,
) -> anyhow::Result<()> {
    let (numbers, records): (Vec<u64>, Vec<NewRecord>) = records.into_iter().unzip();
    let repeats = repeats.find(&records).await?;
    let (mut lines, mut new) = (Vec::new(), Vec::new());
    for ((line, record), is_repeat) in numbers.into_iter().zip(records).zip(repeats) {
        if is_repeat {
            tally.there += 1;
            continue;
        }
        lines.push(line);
        new.push(record);
    }
    // The last ones are waited for until they are sealed, and all before them are by then.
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
            Ok(_) => tally.added += 1,
            Err(error) if error.code() == "INVALID_FIELD" => {
                tally.refused.push((line, error.to_string()));
            }
            Err(error) => {
                let counts = tally.counts;
                let problem = format!("stopped at {counts} {line}: repeat the import to go on");
                return Err(anyhow::Error::from(error).context(problem));
            }
        }
    }
    Ok(())
}

fn record(members: Map<String, Value>, format: &Format) -> Result<NewRecord, String> {
    let read = candor_records::read(members, &format.kind, &format.spelling)?;
    let (schema, text) = (
        schema_of(&read.kind),
        Value::Object(read.record).to_string(),
    );
    let record = NewRecord::new(read.subject, &read.kind, &schema, &text);
    let mut record = record.map_err(|problem| problem.to_string())?;
    // A row that was corrected in its prose alone is another one, and the ledger cannot see into that.
    if !record.contents.is_empty() && record.record.get(SOURCE_ID).is_none() {
        let digest = TaggedDigest::sha3(sha3_256(text.as_bytes()));
        record
            .record
            .insert(SOURCE_ID.to_owned(), digest.to_string().into());
    }
    Ok(record)
}
