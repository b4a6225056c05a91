//! The sample data: a synthetic year of a lender and a support assistant, for trying the console.
//!
//! The file `sample.json` fixes the end of the year before anything is recorded. An interrupted run
//! therefore generates the same records again, and adds only those that are missing.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Instant;

use anyhow::Context as _;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::expiry::Stub;
use candor_ledger::time::Micros;
use candor_node::env::offline::{entry_files, read_entry_file};
use candor_node::principal::Right;
use candor_services::human::HumanDuration;
use candor_storage::file::AtomicWrite;
use serde::{Deserialize, Serialize};

use super::Reporter;
use super::directory::DevDirectory;
use crate::replay::trace;
use crate::{Cluster, complete_lines};

mod assistant;
mod conversations;
mod lender;
mod models;
mod upload;
mod year;

use year::{Actor, Year};

const STATE_FILE: &str = "sample.json";

/// The record that the demo of 0.2.0 added to the user's tenant.
const FORMER_DEMO_SUBJECT: &str = "decision:demo-loan";

const RETENTION: &str = include_str!("retention.toml");
const FAIRNESS: &str = include_str!("fairness.toml");

/// The contents of `sample.json`.
#[derive(Clone, Copy, Deserialize, Serialize)]
struct State {
    /// The end of the year, in seconds since 1970.
    end: u64,
    complete: bool,
}

/// Adds the tokens of the sample's actors, unless they exist. Call this before the nodes start.
pub(super) fn add_tokens(folder: &DevDirectory, cluster: &Cluster) -> anyhow::Result<()> {
    let tenant = &cluster.principal("service-a")?.tenant;
    let rights = [Right::Read, Right::Write, Right::Audit];
    for actor in Actor::ALL {
        folder.add_token(tenant, actor.name(), &rights)?;
    }
    Ok(())
}

/// Loads the sample data, unless the cluster has it already or has data of the user's own.
pub(super) async fn load(
    folder: &DevDirectory,
    cluster: &Cluster,
    reporter: &dyn Reporter,
) -> anyhow::Result<()> {
    let path = folder.path(STATE_FILE);
    let earlier = read_state(&path)?;
    if earlier.is_some_and(|state| state.complete) {
        return Ok(());
    }

    cluster.settle().await?;
    if has_other_data(cluster, earlier.is_some())? {
        reporter.notice(
            "sample      not loaded, because this cluster has data of your own; to see it, choose \
             another --dir",
        );
        return Ok(());
    }

    let started = Instant::now();
    let mut state = earlier.unwrap_or(State {
        end: candor_runtime::now().as_seconds(),
        complete: false,
    });
    write_atomically(&path, &serde_json::to_string(&state)?)?;

    reporter.notice("sample      loading a synthetic year; --no-sample-data leaves it out");
    let mut year = Year::until(Micros::from_millis(state.end * 1_000));
    let mut groups = lender::generate(&mut year)?;
    assistant::generate(&mut year)?;
    lender::generate_live(&mut year, &mut groups)?;

    let records = year.records.len();
    upload::run(folder, year.records, earlier.is_some()).await?;
    cluster.settle().await?;
    write_console_files(folder, &groups)?;

    state.complete = true;
    write_atomically(&path, &serde_json::to_string(&state)?)?;
    reporter.notice(&format!(
        "sample      loaded {records} records in {}; the year is imported, so only the newest \
         loans are governed at the time",
        HumanDuration(started.elapsed())
    ));
    Ok(())
}

fn read_state(path: &Path) -> anyhow::Result<Option<State>> {
    let read = || match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => anyhow::Ok(Some(serde_json::from_slice(&bytes?)?)),
    };
    read().with_context(|| format!("cannot read `{}`", path.display()))
}

/// Returns whether the tenant has a record or a cached result that `candor dev` did not write.
fn has_other_data(cluster: &Cluster, is_resumed: bool) -> anyhow::Result<bool> {
    let tenant = &cluster.principal("service-a")?.tenant;
    let demo_requests = trace::embedded()?;
    let is_other = |entry: &Entry| {
        if is_resumed && Actor::ALL.iter().any(|actor| actor.name() == entry.actor) {
            return false;
        }

        match &entry.body {
            // The tenant's register is written by the first client.
            Body::RecordAdd(record) => {
                record.kind != candor_ledger::entry::tenant::KIND
                    && entry.subject.to_string() != FORMER_DEMO_SUBJECT
            }
            Body::Write(write) => {
                let mut models = demo_requests.iter().map(|request| &request.model_name);
                let fields = write.fields.fields();
                !models.any(|name| fields.contains(&("model_name", name)))
            }
            _ => false,
        }
    };

    // One file at a time, because the user's ledger may be large.
    for path in entry_files(&cluster.folder(1).join("ledger"))? {
        for line in complete_lines(&read_entry_file(&path)?) {
            if Stub::parse(line).is_some() {
                continue;
            }

            let entry = Entry::parse(line)?;
            if entry.tenant == *tenant && is_other(&entry) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Writes the console's settings for the sample. A file that the user has made stays as it is.
fn write_console_files(folder: &DevDirectory, groups: &str) -> anyhow::Result<()> {
    fs::create_dir_all(folder.path("console/groups"))?;
    let approvers = format!("{}\n", Actor::Approver.name());
    for (name, text) in [
        ("console/approvers", approvers.as_str()),
        ("console/prices.toml", "currency = \"USD\"\n"),
        ("console/retention.toml", RETENTION),
        ("console/fairness.toml", FAIRNESS),
        ("console/groups/synthetic-applicants.csv", groups),
    ] {
        let path = folder.path(name);
        if !path.exists() {
            write_atomically(&path, text)?;
        }
    }
    Ok(())
}

fn write_atomically(path: &Path, text: &str) -> anyhow::Result<()> {
    AtomicWrite::new(path)
        .private()
        .write(text)
        .with_context(|| format!("cannot write `{}`", path.display()))
}
