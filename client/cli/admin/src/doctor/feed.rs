//! The check of a service that has no port, by the reads that the nodes record in the access trail.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_client::Source;
use candor_ledger::canonical::Value;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::Stub;
use candor_node::cluster::events;

use super::report::{Check, Finding};
use super::{Installation, age, format_roughly};

/// Even an idle ledger grows each minute, and a reader's summary can take another.
const READ_WITHIN: Duration = Duration::from_mins(3);
/// The entries that are fetched in one step back from the ledger's end.
const WINDOW_LEN: u64 = 1_000;

/// Checks that an actor keeps reading the ledger.
pub(super) async fn check(
    installation: &Installation<'_>,
    name: &str,
    actor: &str,
) -> anyhow::Result<Finding> {
    let status = installation.nodes.newest_status();
    let mut end = status
        .with_context(|| format!("{name}: no node responded"))?
        .ledger_size;
    let source = installation.cluster.source()?;

    'search: while end > 0 {
        let start = end.saturating_sub(WINDOW_LEN);
        for entry in fetch(&source, start, end).await?.iter().rev() {
            if age(entry.time) > READ_WITHIN {
                break 'search;
            }
            if is_read_by(entry, actor) {
                let since = format_roughly(age(entry.time));
                return Ok(Check::Services.ok(format!("{name} read the ledger {since} ago")));
            }
        }
        end = start;
    }

    let message = format!(
        "{name} has not read the ledger in the last {}",
        format_roughly(READ_WITHIN)
    );
    Ok(Check::Services.failed(
        message,
        "start it, or read in its log why its destination takes nothing",
    ))
}

async fn fetch(source: &Source, start: u64, end: u64) -> anyhow::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut next = start;
    while next < end {
        let page = source.entries(Seq(next)).await?;
        ensure!(!page.is_empty(), "the node that responded lags behind");
        for (seq, line) in (next..end).zip(page) {
            if Stub::parse(&line).is_none() {
                entries.push(Entry::parse(&line)?);
            }
            next = seq + 1;
        }
    }
    Ok(entries)
}

fn is_read_by(entry: &Entry, actor: &str) -> bool {
    let Body::RecordAdd(add) = &entry.body else {
        return false;
    };
    let value = |name: &str| add.record.get(name).and_then(Value::as_str);
    entry.tenant == events::TENANT
        && value("actor") == Some(actor)
        && matches!(value("event"), Some("export" | "ledger_read"))
}
