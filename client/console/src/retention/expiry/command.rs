//! The expiry in `candor retention run`.

use std::io::Write as _;
use std::time::{Duration, Instant};

use candor_client::internal::ClientExt as _;
use candor_ledger::escape::escaped;
use candor_ledger::internal::expiry::{Obstacle, Totals};
use clap::Args;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use super::pending::{self, Pending};
use super::preview::{Preview, describe_cause};
use super::recorder::Cluster;
use super::{result, run};
use crate::chat_strays::Strays;
use crate::replica::{Replica, Snapshot, format_time};
use crate::sql::output::Format;

/// How long a run waits for the nodes to rewrite their files.
const NODES_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct ExpireArgs {
    /// The approver's name, which the erasures of contents record.
    #[arg(long, required_unless_present = "dry_run")]
    pub(crate) approver: Option<String>,
    /// Change nothing. Show what is due, what is pending, and what has expired.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The result in both forms.
struct Report {
    lines: Vec<String>,
    fields: serde_json::Map<String, Value>,
}

pub(crate) async fn run(replica: &Replica, args: ExpireArgs, format: Format) -> anyhow::Result<()> {
    replica.refresh().await?;
    let client = &replica.client;
    let mut report = Report {
        lines: Vec::new(),
        fields: serde_json::Map::new(),
    };

    let mut outcome = None;
    if !args.dry_run {
        client.extend_holds().await?;
        let cluster = Cluster {
            client,
            approver: args.approver.as_deref().unwrap_or_default(),
            policy: client.policy().clone(),
        };
        let done = outcome.insert(run::expire(replica, &cluster).await?);
        report.lines.push(done.summary());
        report.set("declared", to_json(done.declared));
        report.set("removed", to_json(done.removed));
        report.set("held", done.held.into());
        report.set("unchecked", done.unchecked.into());
        report.set("errors", json!(done.errors));
    }

    let snapshot = replica.snapshot()?;
    let pending = block_in_place(|| pending::review(&snapshot))?;
    if args.dry_run {
        report.lines.extend(result::switch(&snapshot));
        let strays = Strays::load(&snapshot, &replica.client).await?;
        let held = candor_client::internal::awaiting_hold(client, &[]).await?;
        block_in_place(|| report.add_preview(replica, &snapshot, &pending, (&strays, &held)))?;
    }
    report.add_expiries(&snapshot, &pending);

    let mut timeout = Duration::ZERO;
    if outcome
        .as_ref()
        .is_some_and(|done| done.removed.entries > 0)
    {
        timeout = NODES_TIMEOUT;
    }
    report.add_copies(replica, &snapshot, timeout).await;

    let text = match format {
        Format::Json => Value::Object(report.fields).to_string(),
        _ => report.lines.join("\n"),
    };
    writeln!(std::io::stdout(), "{text}")?;
    outcome.map_or(Ok(()), |done| done.check())
}

impl Report {
    fn set(&mut self, name: &str, value: Value) {
        self.fields.insert(name.to_owned(), value);
    }

    fn add_preview(
        &mut self,
        replica: &Replica,
        snapshot: &Snapshot,
        pending: &[Pending],
        links: (
            &Strays,
            &std::collections::BTreeMap<candor_ledger::entry::Subject, String>,
        ),
    ) -> anyhow::Result<()> {
        let mut due = Vec::new();
        if !matches!(super::binding(snapshot), Err(Obstacle::Off)) {
            let preview =
                Preview::compute(snapshot, &replica.client, pending, links, |id, rule| {
                    self.lines
                        .push(format!("  {}  {}", escaped(id), describe_cause(rule)));
                    due.push(json!({"case": id, "rule": rule}));
                })?;
            self.lines.extend(preview.lines());
        }
        self.set("due", due.into());
        Ok(())
    }

    fn add_expiries(&mut self, snapshot: &Snapshot, pending: &[Pending]) {
        let mut listed = Vec::new();
        for expiry in pending {
            let seq = expiry.declared.seq.0;
            let totals = expiry.declared.declaration.totals();
            let subjects = super::describe(totals);
            self.lines.push(match &expiry.end {
                Ok(end) => format!(
                    "Pending until {}: {subjects} (entry {seq}).",
                    format_time(*end)
                ),
                Err(obstacle) => format!("Void: {subjects} (entry {seq}): {obstacle}."),
            });
            listed.push(json!({
                "entry": seq,
                "size": to_json(totals),
                "until": expiry.end.as_ref().ok().map(ToString::to_string),
                "void": expiry.end.as_ref().err().map(ToString::to_string),
            }));
        }

        self.set("pending", listed.into());
        self.lines.push(result::totals(snapshot));
        let totals = snapshot.expiries.accounting.totals(snapshot.tenant());
        self.set("expired", to_json(totals));
    }

    /// Adds the copies that still have expired entries, after waiting for the nodes.
    async fn add_copies(&mut self, replica: &Replica, snapshot: &Snapshot, timeout: Duration) {
        let started = Instant::now();
        let unreached = loop {
            let Some(unreached) = result::unreached(snapshot, &replica.client).await else {
                self.set("unreached", json!([]));
                return;
            };
            if !unreached.awaits_nodes || started.elapsed() >= timeout {
                break unreached.lines;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };

        self.set("unreached", json!(unreached));
        if unreached.is_empty() {
            self.lines.push(result::FINISHED.to_owned());
        }
        self.lines.extend(unreached);
        self.lines.extend(result::unseen_lines());
    }
}

fn to_json(totals: Totals) -> Value {
    json!({
        "cases": totals.cases,
        "violations": totals.violations,
        "results": totals.results,
        "entries": totals.entries,
    })
}
