//! `candor record import`: an idempotent bulk import of records from files.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use candor_client::internal::OnChange;
use candor_import::{Choices, Input, Progress, Reporter};
use clap::{Args, ValueEnum};
use indicatif::ProgressBar;

use crate::common::error::Usage;
use crate::common::output::{Output, progress_bar, write_file};
use crate::common::session::{self, Connection};

mod flags;
mod print;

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
    /// What to do with a row that differs from the record of the same decision.
    #[arg(long, value_enum, value_name = "ACTION", default_value_t = OnChangeFlag::Reject)]
    on_change: OnChangeFlag,
    /// Add rows to the decisions that have their IDs, even if those name another model or person.
    #[arg(long)]
    merge: bool,
    /// Add rows even if they may bring back cases that have expired under a retention rule.
    #[arg(long)]
    allow_expired: bool,
    #[command(flatten)]
    flags: flags::MappingFlags,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, ValueEnum)]
enum OnChangeFlag {
    /// Report the row, add nothing of it, and exit with 1.
    Reject,
    /// Report the row, and add only a review or an outcome that is new.
    Skip,
    /// Add it as a further record of the decision.
    Add,
}

impl Arguments {
    fn choices(&self) -> Choices {
        let on_change = match self.on_change {
            OnChangeFlag::Reject => OnChange::Reject,
            OnChangeFlag::Skip => OnChange::Skip,
            OnChangeFlag::Add => OnChange::Add,
        };
        Choices {
            on_change,
            merge: self.merge,
            allow_expired: self.allow_expired,
        }
    }
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let mapping = args.flags.mapping()?;
    // This only validates the mapping: each file gets a mapper of its own.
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

    let reporter: Arc<dyn Reporter> = Arc::new(StderrReporter);
    session::block_on(async {
        if args.dry_run {
            let client = if args.connection.is_configured() {
                Some(args.connection.client()?)
            } else {
                None
            };
            let dry_run = candor_import::dry_run(&inputs, &mapping, client, &reporter)?;
            return print::dry_run(&dry_run, output);
        }

        // The retry budget protects a cluster from many callers. An import is a single one.
        let builder = args.connection.builder(args.connection.settings()?)?;
        let client = builder
            .retries_max(u32::MAX)
            .build()?
            .with_permanent_fields(&mapping.permanent);
        let upload = candor_import::upload(&client, inputs.into(), args.choices(), &reporter);
        print::summary(&upload.await?, output)
    })
}

struct StderrReporter;

impl Reporter for StderrReporter {
    fn notice(&self, text: &str) {
        eprintln!("{text}");
    }

    fn start_progress(&self, label: &'static str, rows: u64) -> Box<dyn Progress> {
        Box::new(RowProgress(progress_bar(rows, label)))
    }
}

struct RowProgress(ProgressBar);

impl Progress for RowProgress {
    fn advance(&self, rows: u64) {
        self.0.inc(rows);
    }

    fn finish(&self) {
        self.0.finish_and_clear();
    }
}
