//! The state of expiry in sentences, and the copies that it has not reached.

use std::collections::BTreeMap;

use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{DELAY_DAYS, Obstacle, RetentionPolicy, VIOLATION};

use crate::counts::pluralize;
use crate::replica::Snapshot;
use crate::uploads::{Destination, UploadStatus};

pub(crate) const FINISHED: &str =
    "The nodes and this console have only the hashes of what expired.";

/// A backup that still refers to the archive would get stubs without the removal that proves them.
pub(super) const RUN_BACKUPS: &str = "Before a removal, have each backup that uses --archive run once with expiry on. Otherwise it \
     cannot be restored by itself.";

/// What a console cannot check, as lists under their headings.
pub(crate) const UNSEEN: [(&str, &[&str]); 2] = [
    (
        "Copies that this console cannot check:",
        &[
            "the index: follows at the anchor's next run (hourly by default) or the next proof",
            "the watcher: follows once it has read the removal",
            "backups: follow at their next run",
            "other consoles: follow once they run",
            "gateways' dead letters: delete them yourself",
            "the feed's receiver: delete its copy yourself",
            "exports and reports that were handed out: delete them yourself",
        ],
    ),
    (
        "What stays in the ledger:",
        &[
            "an erasure request, with a hash of the person's pseudonym or of the case's ID",
            "a request from before expiry was on, with the pseudonym itself, until any minimum \
             period for all records has passed",
            "a cached result, as long as any case that stored it",
        ],
    ),
];

/// Returns [`UNSEEN`] with one item on each line.
pub(super) fn unseen_lines() -> Vec<String> {
    let mut lines = Vec::new();
    for (heading, items) in UNSEEN {
        lines.push(heading.to_owned());
        lines.extend(items.iter().map(|item| format!("  - {item}")));
    }
    lines
}

/// The copies that may still have expired entries.
pub(crate) struct Unreached {
    /// A sentence about each.
    pub(crate) lines: Vec<String>,
    /// Whether a node has answered that it is not finished.
    pub(super) awaits_nodes: bool,
}

/// Says whether expiry is on, and what it waits for.
pub(crate) fn switch(snapshot: &Snapshot) -> Vec<String> {
    let mut lines = Vec::new();
    match super::binding(snapshot) {
        Ok(binding) => {
            let grace = pluralize(binding.grace_days, "day");
            lines.push(format!("Expiry is on, with a grace period of {grace}."));
        }
        Err(Obstacle::Off) => return vec!["Expiry is off.".to_owned()],
        Err(Obstacle::Unconfirmed) => lines.push("Expiry is not on yet.".to_owned()),
        Err(obstacle) => lines.push(format!("Expiry is blocked: {obstacle}.")),
    }

    let unconfirmed = super::unconfirmed(snapshot);
    if let Some(revision) = unconfirmed {
        lines.push(format!(
            "Revision {} of the retention settings, by {}, awaits a second administrator's \
             confirmation.",
            revision.number,
            escaped(&revision.actor)
        ));
    }
    if has_recent_change(snapshot) {
        lines.push(format!(
            "Longer periods of earlier revisions apply until {DELAY_DAYS} days after the confirmation."
        ));
    }
    if unconfirmed.is_some() || snapshot.expiries.last_removal() == 0 {
        lines.push(RUN_BACKUPS.to_owned());
    }
    lines
}

/// Returns whether another revision than the latest still binds.
fn has_recent_change(snapshot: &Snapshot) -> bool {
    let Ok([_, .., latest]) = super::policy(snapshot).map(RetentionPolicy::revisions) else {
        return false;
    };
    let delay_ms = u64::from(DELAY_DAYS) * 86_400_000;
    let confirmed = latest.confirmed;
    confirmed.is_none_or(|time| time.plus_millis(delay_ms) > snapshot.checkpoint.sealed())
}

/// Says what has expired of the tenant so far.
pub(crate) fn totals(snapshot: &Snapshot) -> String {
    let totals = snapshot.expiries.accounting.totals(snapshot.tenant());
    if totals.entries == 0 {
        return "Nothing has expired.".to_owned();
    }
    let counts = counts(snapshot).into_iter();
    let violations = counts.filter(|([.., verdict], _)| *verdict == VIOLATION);
    let violations = pluralize(violations.map(|(_, cases)| cases).sum::<u64>(), "violation");
    format!(
        "Expired so far: {}, with {violations}.",
        super::describe(totals)
    )
}

/// Returns the number of the tenant's expired subjects by month, model and verdict.
pub(crate) fn counts(snapshot: &Snapshot) -> BTreeMap<[&str; 3], u64> {
    let mut counts = BTreeMap::new();
    for expiry in &snapshot.expiries.removed {
        if expiry.tenant == snapshot.tenant() {
            for count in &expiry.declaration.counts {
                let key = [&count.month, &count.model, &count.verdict].map(String::as_str);
                *counts.entry(key).or_default() += count.subjects;
            }
        }
    }
    counts
}

/// Returns `None` if nothing of the tenant has expired. No answer counts as "not finished".
pub(crate) async fn unreached(snapshot: &Snapshot, client: &Client) -> Option<Unreached> {
    let mut removed = snapshot.expiries.removed.iter();
    let removal = removed
        .rfind(|expiry| expiry.tenant == snapshot.tenant())?
        .removed;

    let mut unreached = on_nodes(client, removal).await;
    let lines = &mut unreached.lines;
    for destination in Destination::ALL {
        let Some(status) = UploadStatus::read(destination, snapshot.directory()) else {
            continue;
        };

        let option = destination.option();
        if !status.covers(removal.0) {
            lines.push(format!("Not finished: the location of {option}."));
        }
        let sentences = status.unreached.iter();
        lines.extend(
            sentences.map(|text| format!("In the location of {option}: {}", escaped(text))),
        );
    }
    Some(unreached)
}

async fn on_nodes(client: &Client, removal: Seq) -> Unreached {
    let nodes = match client.removal_progress().await {
        Ok(nodes) => nodes,
        Err(error) => {
            return Unreached {
                lines: vec![format!("Not finished: no node has answered: {error}.")],
                awaits_nodes: false,
            };
        }
    };

    let mut awaits_nodes = false;
    let mut lines = Vec::new();
    let mut sentences = Vec::new();
    for (id, progress) in nodes {
        let Some(progress) = progress else {
            lines.push(format!("Not finished: node {id} has not answered."));
            continue;
        };

        if !progress.size.covers(removal) {
            awaits_nodes = true;
            lines.push(format!("Not finished: node {id}."));
        }
        let unreached = progress.unreached.iter();
        sentences.extend(unreached.map(|text| format!("On node {id}: {}", escaped(text))));
    }
    lines.extend(sentences);
    Unreached {
        lines,
        awaits_nodes,
    }
}
