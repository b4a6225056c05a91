//! The commands `candor settings`. They ask the cluster, and need no replica.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::escape::escaped;
use candor_ledger::text;
use candor_records::judge::settings::{Alerts, Section, Settings};
use clap::Subcommand;
use serde_json::{Map, Value, json};

use super::{Change, confirm_retention, from_files};
use crate::replica::format_time;
use crate::sql::output::Format;

/// The key that says which revision a table of the file started from.
const REVISION: &str = "revision";

#[derive(Subcommand)]
pub(crate) enum SettingsCommand {
    /// Print the settings in the ledger as TOML, for `set`.
    Show,
    /// Save the sections of a TOML file that differ. They become permanent.
    ///
    /// Each must have the `revision` that is in force, so that it cannot undo a change that you have
    /// not seen. Sections that the file lacks stay as they are.
    Set {
        /// The file, as `show` prints it.
        file: PathBuf,
    },
    /// Confirm retention settings that another administrator has saved, so that cases expire by them and shorter minimums come into force.
    Confirm {
        /// Fail unless this is their `revision`, as `show` printed it.
        #[arg(long)]
        revision: Option<u64>,
    },
    /// Move the settings in the files of `--folder` into the ledger, without URLs and secrets.
    ///
    /// Those are `retention.toml`, the retention schedule, `alerts.toml`, `fairness.toml` and
    /// `approvers`. A section that the ledger has already is left alone.
    Import {
        /// Also import retention rules whose `where` is more than a kind, a model and a category.
        /// Their SQL becomes permanent, so check that it names nobody.
        #[arg(long)]
        keep_sql: bool,
    },
    /// List every change, with its author and its new value.
    History,
}

pub(crate) async fn run(
    command: &SettingsCommand,
    client: &Client,
    folder: &Path,
    format: Format,
) -> anyhow::Result<()> {
    let settings = Box::pin(client.settings()).await?;
    match command {
        SettingsCommand::Show => {
            if matches!(format, Format::Json) {
                let sections: BTreeMap<_, _> = sections(&settings).collect();
                format.print(&json!(sections), "");
            } else {
                print!("{}", to_toml(&settings)?);
            }
            print_notes(&settings, folder);
        }
        SettingsCommand::Set { file } => {
            let read = || parse_file(&text::read(&std::fs::read(file)?)?);
            let changes = read().with_context(|| format!("cannot use `{}`", file.display()))?;
            for change in &changes {
                change.refuse_new_sql(&settings)?;
                change.refuse_new_dispute(&settings)?;
                refuse_skipped_import(change, &settings, folder)?;
                for warning in change.warnings() {
                    eprintln!("warning: {warning}");
                }
            }
            save_all(&changes, &settings, client, format).await?;
        }
        SettingsCommand::Confirm { revision } => {
            let (revision, seq) = confirm_retention(client, *revision).await?;
            format.print(
                &json!({ "section": "retention", "revision": revision, "entry": seq.0 }),
                &format!("retention: revision {revision} confirmed in entry {seq}"),
            );
        }
        SettingsCommand::Import { keep_sql } => {
            import(&settings, client, folder, *keep_sql, format).await?;
        }
        SettingsCommand::History => {
            for version in settings.history() {
                let fields = json!({
                    "time": version.time.to_string(),
                    "section": version.section.name(),
                    "revision": version.revision,
                    "actor": version.actor,
                    "entry": version.seq.0,
                    "value": version.value,
                });
                let text = format!(
                    "{}  {} revision {} by {}, entry {}: {}",
                    format_time(version.time),
                    version.section,
                    version.revision,
                    escaped(&version.actor),
                    version.seq,
                    escaped(&serde_json::to_string(&version.value)?)
                );
                format.print(&fields, &text);
            }
        }
    }
    Ok(())
}

/// The first recorded list of approvers also covers the past, so it must be the one that applied.
fn refuse_skipped_import(
    change: &Change,
    settings: &Settings,
    folder: &Path,
) -> anyhow::Result<()> {
    if change.section != Section::Approvers || settings.version(change.section).is_some() {
        return Ok(());
    }
    ensure!(
        from_files(change.section, folder)?.is_none_or(|listed| listed == change.value),
        "this would change the verdicts under the file `approvers`: run `settings import` first"
    );
    Ok(())
}

/// Returns the name and the fields of each section that was saved.
fn sections(settings: &Settings) -> impl Iterator<Item = (&'static str, Map<String, Value>)> {
    Section::ALL.iter().filter_map(|section| {
        let version = settings.version(*section)?;
        let mut fields = version.value.clone();
        fields.insert(REVISION.to_owned(), version.revision.into());
        Some((section.name(), fields))
    })
}

pub(super) fn to_toml(settings: &Settings) -> anyhow::Result<String> {
    let mut tables = Vec::new();
    for section in sections(settings) {
        tables.push(toml::to_string(&BTreeMap::from([section]))?);
    }
    Ok(tables.join("\n"))
}

/// Says which sections are not in force as they were printed.
fn print_notes(settings: &Settings, folder: &Path) {
    for &section in Section::ALL {
        match settings.version(section) {
            Some(version) if version.is_restored() => {
                eprintln!("warning: a restore repeated `{section}`: check it, and `set` it again");
            }
            None if !matches!(from_files(section, folder), Ok(None)) => {
                let folder = folder.display();
                eprintln!(
                    "note: `{section}` comes from a file in `{folder}`: see `settings import`"
                );
            }
            _ => {}
        }
    }
}

pub(super) fn parse_file(text: &str) -> anyhow::Result<Vec<Change>> {
    let tables: BTreeMap<String, Map<String, Value>> = toml::from_str(text)?;
    ensure!(!tables.is_empty(), "it has no section");

    let mut changes = Vec::new();
    for (name, mut fields) in tables {
        let Some(section) = Section::named(&name) else {
            let known: Vec<_> = Section::ALL.iter().copied().map(Section::name).collect();
            let known = known.join(", ");
            bail!("unknown section `{}`: expected {known}", escaped(&name));
        };

        let base = fields
            .remove(REVISION)
            .map_or(Some(0), |base| base.as_u64());
        let base = base.with_context(|| format!("`{section}.{REVISION}` must be a number"))?;
        changes.push(Change::new(section, base, fields).with_context(|| format!("`{section}`"))?);
    }

    // Rules come before the schedule that applies them.
    changes.sort_by_key(|change| change.section);
    Ok(changes)
}

async fn import(
    settings: &Settings,
    client: &Client,
    folder: &Path,
    keeps_sql: bool,
    format: Format,
) -> anyhow::Result<()> {
    let mut changes = Vec::new();
    let mut has_files = false;
    for &section in Section::ALL {
        let Some(fields) = from_files(section, folder)? else {
            continue;
        };
        has_files = true;
        if settings.version(section).is_some() {
            format.print(
                &json!({ "section": section.name(), "entry": null }),
                &format!("{section}: already in the ledger, so its file is ignored"),
            );
            continue;
        }

        let change = Change::new(section, 0, fields).with_context(|| format!("`{section}`"))?;
        if !keeps_sql {
            change.refuse_new_sql(settings)?;
        }
        changes.push(change);
    }
    ensure!(
        has_files,
        "`{}` has no settings: name the console's directory with `--folder`",
        folder.display()
    );
    save_all(&changes, settings, client, format).await?;

    let alerts = Box::pin(client.settings()).await?.get::<Alerts>();
    for webhook in alerts.ok().flatten().unwrap_or_default().webhooks {
        let name = webhook.name;
        eprintln!(
            "note: the ledger has no URL or secret of `{name}`: keep `alerts.toml`, or put \
             `{name}.url` and `{name}.secret` into the directory `--secrets`"
        );
    }
    Ok(())
}

/// Saves nothing if a change is known to be stale.
async fn save_all(
    changes: &[Change],
    settings: &Settings,
    client: &Client,
    format: Format,
) -> anyhow::Result<()> {
    for change in changes
        .iter()
        .filter(|change| !change.is_in_force(settings))
    {
        change.require_current_base(settings)?;
    }

    for change in changes {
        let section = change.section;
        let entry = change.save(client).await?.map(|seq| seq.0);
        let text = match entry {
            Some(entry) => format!("{section}: saved in entry {entry}"),
            None => format!("{section}: unchanged"),
        };
        format.print(&json!({ "section": section.name(), "entry": entry }), &text);
    }
    Ok(())
}
