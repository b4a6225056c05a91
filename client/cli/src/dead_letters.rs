//! `candor gateway dead-letters`.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};
use candor_journal::DeadLetters;
use candor_ledger::escape::escaped;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::common::output::{Lines, Output};

/// The number of characters of a value that `show` prints as text.
const PREVIEW_CHARS: usize = 1_000;

/// Inspect, retry or drop the records that the ledger rejected.
///
/// These commands work on the gateway's directory, whether or not the gateway is running.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the dead letters, oldest first.
    List(Folder),
    /// Print a dead letter, and the path of its file. Long values are complete only in JSON output.
    Show {
        /// The dead letter's ID, as printed by `list`.
        id: String,
        #[command(flatten)]
        folder: Folder,
    },
    /// Have the gateway send dead letters again, after you have fixed the cause or edited the files.
    Retry(Selection),
    /// Delete dead letters. What the ledger has about them stays.
    Drop(Selection),
}

#[derive(Args)]
pub(crate) struct Folder {
    /// Journal directory of the gateway.
    #[arg(long = "folder", default_value = "gateway", value_name = "DIR")]
    path: PathBuf,
}

#[derive(Args)]
pub(crate) struct Selection {
    /// IDs of dead letters, as printed by `list`.
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<String>,
    /// Select all dead letters.
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    #[command(flatten)]
    folder: Folder,
}

pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::List(folder) => list(&folder.open()?, output),
        Command::Show { id, folder } => show(&folder.open()?, id, output),
        Command::Retry(selection) => {
            let ids = selection.apply(DeadLetters::retry)?;
            output.print(json!({ "queued": ids }), || {
                format!(
                    "{} queued for the gateway to send; those that are rejected again return to the list",
                    ids.len()
                )
            })
        }
        Command::Drop(selection) => {
            let ids = selection.apply(DeadLetters::remove)?;
            output.print(json!({ "dropped": ids }), || {
                format!("{} dropped", ids.len())
            })
        }
    }
}

impl Folder {
    fn open(&self) -> anyhow::Result<DeadLetters> {
        let path = self.path.display();
        let is_journal = self.path.join("lock").try_exists();
        ensure!(
            is_journal.with_context(|| format!("cannot read `{path}`"))?,
            "no gateway journal in `{path}`: pass the `folder` of the gateway's configuration as --folder"
        );
        Ok(DeadLetters::of(&self.path))
    }
}

impl Selection {
    /// Applies a change to each selected dead letter, and returns their IDs.
    fn apply(
        &self,
        change: impl Fn(&DeadLetters, &str) -> io::Result<()>,
    ) -> anyhow::Result<Vec<String>> {
        let letters = self.folder.open()?;
        let mut ids = if self.all {
            letters.ids()?
        } else {
            self.ids.clone()
        };
        ids.sort();
        ids.dedup();

        // A mistyped ID changes nothing.
        for id in &ids {
            let file = letters.file(id)?;
            file.metadata()
                .map_err(|error| explain_io_error(id, error))?;
        }

        for id in &ids {
            change(&letters, id).map_err(|error| explain_io_error(id, error))?;
        }
        Ok(ids)
    }
}

fn explain_io_error(id: &str, error: io::Error) -> anyhow::Error {
    let id = escaped(id);
    match error.kind() {
        io::ErrorKind::NotFound => {
            anyhow!("no dead letter `{id}`: see `candor gateway dead-letters list`")
        }
        _ => anyhow::Error::new(error).context(format!("dead letter `{id}`")),
    }
}

/// A dead letter in the list. The order of the fields sorts the oldest first.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct ListRow {
    received: String,
    id: String,
    subject: String,
    kind: String,
    reason: String,
}

fn list(letters: &DeadLetters, output: Output) -> anyhow::Result<ExitCode> {
    let mut rows = Vec::new();
    for id in letters.ids()? {
        match letters.read(&id) {
            Ok(letter) => rows.push(ListRow {
                received: letter.received,
                id,
                subject: letter.subject,
                kind: letter.kind,
                reason: letter.reason,
            }),
            // The gateway has just erased it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                let reason = format!("the file is unreadable: {error}");
                rows.push(ListRow {
                    id,
                    reason,
                    ..ListRow::default()
                });
            }
        }
    }
    rows.sort();

    let queued = letters.queued().ids()?;
    let listed = rows.iter().map(|row| {
        json!({
            "id": row.id,
            "received": row.received,
            "subject": row.subject,
            "kind": row.kind,
            "reason": row.reason,
        })
    });
    let fields = json!({ "dead_letters": listed.collect::<Vec<_>>(), "queued": queued });

    output.print(fields, || {
        let mut text = Lines::default();
        for row in &rows {
            text.push(format_args!(
                "{}  {}  {}  {}",
                row.id,
                escaped(&row.received),
                preview(&row.subject),
                preview(&row.reason)
            ));
        }

        text.push(format_args!(
            "{} dead letters, {} queued for a retry",
            rows.len(),
            queued.len()
        ));
        text.into_text()
    })
}

fn show(letters: &DeadLetters, id: &str, output: Output) -> anyhow::Result<ExitCode> {
    let file = letters.file(id)?;
    let letter = letters
        .read(id)
        .map_err(|error| explain_io_error(id, error))?;

    let mut fields = serde_json::to_value(&letter)?;
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("id".to_owned(), id.into());
        fields.insert("file".to_owned(), file.to_string_lossy().into());
    }

    output.print(fields, || {
        let record = match &letter.fields {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };

        let mut text = Lines::default();
        for (label, value) in [
            ("file", &*file.to_string_lossy()),
            ("received", &letter.received),
            ("reason", &letter.reason),
            ("subject", &letter.subject),
            ("kind", &letter.kind),
            ("fields", &record),
        ] {
            text.push(format_args!("{label:<10} {}", preview(value)));
        }

        for content in &letter.contents {
            let value = preview(content.text.as_deref().unwrap_or("(binary)"));
            text.push(format_args!(
                "content    {}: {value}",
                preview(&content.role)
            ));
        }
        text.into_text()
    })
}

/// Escapes a text for the terminal, and shortens a long one.
fn preview(text: &str) -> String {
    match text.char_indices().nth(PREVIEW_CHARS) {
        Some((end, _)) => format!(
            "{}... ({} bytes)",
            escaped(text.split_at(end).0),
            text.len()
        ),
        None => escaped(text).to_string(),
    }
}
