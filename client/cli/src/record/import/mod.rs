//! `candor record import`: an idempotent bulk import of records from files.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::common::error::Usage;
use crate::common::output::{Output, write_file};
use crate::common::session::{self, Connection};

mod batch;
mod check;
mod flags;
mod input;
mod lock;
mod preflight;
mod preview;
mod retry;
mod summary;
mod upload;

use check::Choices;
use input::Input;

/// Import records from CSV, JSON, JSON Lines, xlsx or Parquet files.
///
/// Each row becomes one record. Columns that the record's schema names are permanent, the person's
/// ID becomes a pseudonym, and all other columns become encrypted content that can be erased. Run
/// with --dry-run first to see how each column is read.
///
/// Invalid rows are reported and skipped. Rows that were imported before are not added again, so an
/// interrupted import can be rerun. If the meaning of a column is unclear, or an ID belongs to a
/// decision of another model or person, nothing is imported, and the options that settle it are
/// printed. `candor record retract` undoes an import.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor record import decisions.csv --dry-run
  candor record import scores.xlsx --map decision=application_id --set model=credit-risk
  candor record import loans.csv --generate-ids --id-prefix loans-2026-
  candor record import --preset langfuse observations/*.jsonl.gz")]
pub(crate) struct Arguments {
    /// Files to import, or `-` for standard input. Text files can be compressed with gzip.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Show how each column would be read and stored, and import nothing. Needs no cluster.
    #[arg(long)]
    dry_run: bool,
    /// Write the mapping options to this file, for use with --mapping.
    #[arg(long, value_name = "FILE")]
    save_mapping: Option<PathBuf>,
    #[command(flatten)]
    choices: Choices,
    #[command(flatten)]
    flags: flags::MappingFlags,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let mapping = args.flags.mapping()?;
    candor_records::Mapper::new(&mapping).map_err(Usage)?;
    if mapping.generate_ids == Some(true) && args.files.len() > 1 {
        let problem = "`--generate-ids` numbers the rows of one file: import each with an \
                       `--id-prefix` of its own";
        return Err(Usage(problem.to_owned()).into());
    }

    // A broken file is found before anything becomes permanent.
    let inputs = Input::scan_all(&args.files, &mapping)?;
    if let Some(path) = &args.save_mapping {
        write_file(path, mapping.to_toml().as_bytes())?;
    }

    session::block_on(async {
        if args.dry_run {
            return preview::run(&inputs, &mapping, &args.connection, output);
        }
        // The budget protects a cluster from many callers. An import is one, and waits its turn.
        let builder = args.connection.builder(args.connection.settings()?)?;
        let client = builder.retries_max(u32::MAX).build()?;
        let client = client.with_permanent_fields(&mapping.permanent);
        let upload = upload::run(&client, inputs.into(), args.choices);
        Box::pin(upload).await?.print(output)
    })
}
