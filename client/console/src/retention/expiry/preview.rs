//! What a run would declare.

use std::collections::BTreeMap;

use anyhow::Context as _;
use candor_client::Client;
use candor_ledger::entry::{Body, Subject};
use candor_ledger::internal::expiry::{
    DELAY_DAYS, ExpiryRecord, RetentionPolicy, Revision, Totals,
};
use candor_ledger::time::Micros;

use super::pending::{self, Pending};
use super::planner::Planner;
use crate::chat_strays::Strays;
use crate::counts::pluralize;
use crate::replica::Snapshot;
use crate::replica::snapshot::parse_entries;
use crate::retention::DAY_MICROS;

pub(crate) struct Preview {
    /// Whether it assumes that the latest settings are confirmed, and their delay is over.
    is_assumed: bool,
    /// By rule, or `None` for erasure requests. Violations are counted only by a declaration.
    due: BTreeMap<Option<String>, Totals>,
    held: usize,
    waiting: usize,
}

impl Preview {
    /// Calls `visit` with the ID and the rule of each case that is due.
    pub(crate) fn compute(
        snapshot: &Snapshot,
        client: &Client,
        pending: &[Pending],
        (strays, awaiting_hold): (&Strays, &BTreeMap<Subject, String>),
        mut visit: impl FnMut(&str, Option<&str>),
    ) -> anyhow::Result<Self> {
        let mut policy = super::policy(snapshot)?.clone();
        let mut time = snapshot.checkpoint.sealed();
        let unconfirmed = super::unconfirmed(snapshot);
        if let Some(revision) = unconfirmed {
            assume_confirmed(&mut policy, revision, snapshot)?;
            time = Micros(time.0 + u64::from(DELAY_DAYS) * DAY_MICROS);
        }

        let void = pending::void(pending);
        let mut planner = Planner::new(snapshot, client, (&policy, time), &void, strays)?;
        planner.awaiting_hold = awaiting_hold.keys().cloned().collect();
        let mut due = BTreeMap::<_, Totals>::new();
        while let Some(batches) = planner.next_page()? {
            for batch in batches {
                let totals = due.entry(batch.rule.clone()).or_default();
                for (subject, _) in batch.groups.iter().flat_map(|group| &group.members) {
                    if let Subject::Decision(id) = subject {
                        totals.cases += 1;
                        visit(id, batch.rule.as_deref());
                    } else {
                        totals.results += 1;
                    }
                }
            }
        }

        Ok(Self {
            is_assumed: unconfirmed.is_some(),
            due,
            held: planner.held.len(),
            waiting: planner.waiting.len(),
        })
    }

    /// Describes it in sentences.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut when = "Due now".to_owned();
        if self.is_assumed {
            when = format!("Due within {DELAY_DAYS} days of a confirmation");
        }

        let mut lines = Vec::new();
        for (rule, totals) in &self.due {
            let cause = describe_cause(rule.as_deref());
            lines.push(format!("{when}, {cause}: {}.", super::describe(*totals)));
        }
        if lines.is_empty() {
            lines.push(format!("{when}: nothing."));
        }

        if self.held > 0 {
            let cases = pluralize(self.held, "case");
            lines.push(format!("Kept by a legal hold: {cases}."));
        }
        if self.waiting > 0 {
            let cases = pluralize(self.waiting, "case");
            lines.push(format!(
                "Erased on request, and kept for a minimum period: {cases}."
            ));
        }
        lines
    }
}

/// Says why subjects expire, such as `under the rule loans`.
pub(crate) fn describe_cause(rule: Option<&str>) -> String {
    match rule {
        Some(name) => format!("under the rule {name}"),
        None => "on erasure requests".to_owned(),
    }
}

/// Gives a policy the confirmation of a revision, as if it had just been recorded.
fn assume_confirmed(
    policy: &mut RetentionPolicy,
    revision: &Revision,
    snapshot: &Snapshot,
) -> anyhow::Result<()> {
    super::require_support(snapshot)?;
    let seqs = [revision.seq.0];
    let mut entries = parse_entries(&seqs, &snapshot.lines_at(seqs.to_vec())?)?;
    let mut entry = entries.pop().context("the settings have no entry")?;

    let record = ExpiryRecord::Confirmation(revision.number);
    entry.actor.push_str("-confirmer");
    entry.subject = record.subject();
    entry.time = snapshot.checkpoint.sealed();
    if let Body::RecordAdd(add) = &mut entry.body {
        record.kind().clone_into(&mut add.kind);
        add.schema = record.schema();
        add.record = record.to_object();
    }
    policy.push(&entry);
    Ok(())
}
