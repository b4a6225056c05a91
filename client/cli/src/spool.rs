//! `candor record spool`: the records that Python's buffered mode has yet to send.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use candor_journal::{Spool, SpoolBacklog, SpoolSurvey};
use candor_ledger::escape::escaped;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tokio::runtime::Handle;

use crate::common::duration;
use crate::common::output::{Count, Lines, Output};
use crate::common::session::{self, Connection};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Show or send the records that wait in a spool of Python's buffered mode.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Count the records that are not yet in the ledger. This needs no cluster, and changes nothing.
    #[command(after_help = "\
Example:
  candor record spool show /var/spool/scorer")]
    Show {
        /// Spool directory.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    Drain(DrainArgs),
}

/// Send the records that ended processes have left.
///
/// Run it as the program's user and with its client configuration, which decides the actor, the
/// tenant key and the permanent fields. Running processes keep sending their own records, and
/// nothing is recorded twice. The exit status is 1 if records of ended processes remain, or if any
/// was rejected or damaged.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor record spool drain /var/spool/scorer --config scorer.toml")]
pub(crate) struct DrainArgs {
    /// Spool directory.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Give up after this long without progress. The records then stay in the spool.
    #[arg(long, default_value = "30s", value_name = "DURATION", value_parser = duration::parse_positive)]
    wait: Duration,
    #[command(flatten)]
    connection: Connection,
}

/// What went wrong while a spool was drained.
#[derive(Default)]
struct Problems {
    dead_letters: u64,
    /// The reason for giving up.
    backlog: Option<String>,
}

pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::Show { folder } => {
            let survey = survey(folder)?;
            output.print(to_json(&survey), || to_text(&survey))
        }
        Command::Drain(args) => drain(args, output),
    }
}

fn survey(folder: &Path) -> anyhow::Result<SpoolSurvey> {
    SpoolSurvey::of(folder).with_context(|| format!("cannot read the spool `{}`", folder.display()))
}

fn drain(args: &DrainArgs, output: Output) -> anyhow::Result<ExitCode> {
    let before = survey(&args.folder)?.abandoned;
    let problems = if before.bytes == 0 {
        Problems::default()
    } else {
        session::block_on(async { send(args) })?
    };

    let after = survey(&args.folder)?;
    let sent = before.records.saturating_sub(after.abandoned.records);
    if let Some(backlog) = problems.backlog {
        let remaining = after.abandoned.records;
        let sent = Count(sent);
        bail!(
            "records left in the spool: {}; sent: {sent}. {backlog}",
            Count(remaining)
        );
    }

    ensure!(
        after.foreign.is_empty(),
        "the spool has records of another user: run the command as the owner of `{}`. Sent: {}",
        after.foreign.first().unwrap_or(&args.folder).display(),
        Count(sent)
    );

    let mut fields = to_json(&after);
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("sent".to_owned(), sent.into());
        fields.insert("dead_letters".to_owned(), problems.dead_letters.into());
    }

    output.print(fields, || {
        let rejected = match problems.dead_letters {
            0 => String::new(),
            count => format!(", of which {count} rejected: see `candor record find --kind unfit`"),
        };
        format!(
            "records sent: {}{rejected}\n{}",
            Count(sent),
            to_text(&after)
        )
    })?;

    let is_complete = problems.dead_letters + before.damaged_lines + after.abandoned.records == 0;
    Ok(if is_complete {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Takes over what ended processes left, and blocks for as long as sending makes progress.
fn send(args: &DrainArgs) -> anyhow::Result<Problems> {
    let client = args.connection.client()?;
    let spool = Spool::open(&args.folder, u64::MAX, client, Handle::current())?;
    let ticket = spool.start_flush()?;

    let mut pending = spool.status().pending_bytes;
    let mut last_progress = Instant::now();
    let backlog = loop {
        let is_done = spool.wait(ticket, POLL_INTERVAL)?;
        if let Some(warning) = spool.take_warning() {
            eprintln!("warning: {}", escaped(&warning));
        }

        let remaining = spool.status().pending_bytes;
        if is_done {
            break None;
        } else if remaining < pending {
            pending = remaining;
            last_progress = Instant::now();
        } else if last_progress.elapsed() >= args.wait {
            break Some(spool.describe_backlog());
        }
    };

    spool.close()?;
    Ok(Problems {
        dead_letters: spool.status().dead_letters,
        backlog,
    })
}

fn to_json(survey: &SpoolSurvey) -> Value {
    let backlog_json = |backlog: &SpoolBacklog| {
        json!({
            "records": backlog.records,
            "damaged_lines": backlog.damaged_lines,
            "bytes": backlog.bytes,
            "oldest": backlog.oldest.map(|time| time.to_string()),
        })
    };
    let paths = |paths: &[PathBuf]| -> Value {
        paths
            .iter()
            .map(|path| path.display().to_string())
            .collect()
    };
    json!({
        "abandoned": backlog_json(&survey.abandoned),
        "running": backlog_json(&survey.running),
        "damaged_files": paths(&survey.damaged_files),
        "of_other_users": paths(&survey.foreign),
    })
}

fn to_text(survey: &SpoolSurvey) -> String {
    let mut text = Lines::default();
    let abandoned = &survey.abandoned;
    let running = &survey.running;
    let scope = if survey.foreign.is_empty() {
        ""
    } else {
        " of this user"
    };
    let total = Count(abandoned.records + running.records);
    text.push(format_args!("records{scope} waiting: {total}"));

    for (backlog, owner) in [
        (
            abandoned,
            "left by ended processes; send them with `candor record spool drain`",
        ),
        (running, "being sent by running processes"),
    ] {
        if let Some(oldest) = backlog.oldest {
            text.push(format_args!(
                "  {} since {oldest}, {owner}",
                Count(backlog.records)
            ));
        }
    }

    let damaged = abandoned.damaged_lines + running.damaged_lines;
    if damaged > 0 {
        text.push(format_args!(
            "damaged lines, which cannot be sent: {}",
            Count(damaged)
        ));
    }

    for (paths, label) in [
        (&survey.damaged_files, "damaged lines to inspect and delete"),
        (&survey.foreign, "not counted, because another user owns it"),
    ] {
        for path in paths {
            text.push(format_args!(
                "{label}: {}",
                escaped(&path.to_string_lossy())
            ));
        }
    }
    text.into_text()
}
