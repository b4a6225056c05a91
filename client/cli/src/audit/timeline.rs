//! The data behind `candor auditlog`: a subject's lifecycle and, for a decision, the lifecycles of
//! the results cached for it.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use candor_client::{AuditTrail, Client, ComplianceReport, Error, Moment, PastTrail, RangeItem};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::policy::Policy;
use serde_json::Value;

use super::lifecycle;
use crate::common::output;
use crate::common::point_in_time;

/// A subject's events as read from the cluster.
pub(crate) struct Timeline {
    trail: AuditTrail,
    /// The state at the time given with `--as-of`.
    past: Option<PastTrail>,
    /// For a decision, the timelines of the results cached for it.
    results: Option<Vec<Timeline>>,
}

/// The text format of a timeline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// One line per event, with abbreviated hashes.
    Lines,
    /// One line per event, with full hashes.
    FullLines,
    /// A compliance report for non-technical readers.
    Report,
}

/// A timeline rendered as JSON and as text.
pub(crate) struct RenderedTimeline {
    pub(crate) fields: Value,
    pub(crate) text: String,
    /// Whether all sealed events were proved.
    pub(crate) is_valid: bool,
}

impl Timeline {
    /// Reads a subject's lifecycle, either current or as of a point in time.
    pub(crate) async fn read(
        client: &Client,
        subject: &Subject,
        as_of: Option<Moment>,
    ) -> anyhow::Result<Self> {
        let Subject::Decision(id) = subject else {
            return Ok(Self::read_own(client, subject, as_of).await?);
        };
        let own = match Self::read_own(client, subject, as_of).await {
            Err(error) if error.code() == "UNKNOWN_FINGERPRINT" => None,
            own => Some(own?),
        };
        let subjects = match results_of(client, id).await {
            Err(error) if own.is_some() => {
                eprintln!("candor: cannot list the results cached for `{subject}`: {error:#}");
                Vec::new()
            }
            subjects => subjects?,
        };
        if own.is_none() && subjects.is_empty() {
            let tenant = client.tenant();
            bail!("`{subject}` has no entries, and tenant `{tenant}` has no sealed results for it");
        }
        let mut results = Vec::new();
        for result in subjects {
            results.push(Self::read_own(client, &result, as_of).await?);
        }
        let empty = || Self {
            trail: AuditTrail {
                origin: client.origin().to_owned(),
                tenant: client.tenant().to_owned(),
                subject: subject.clone(),
                entries: Vec::new(),
                checkpoint: None,
            },
            past: None,
            results: None,
        };
        Ok(Self {
            results: Some(results),
            ..own.unwrap_or_else(empty)
        })
    }

    async fn read_own(
        client: &Client,
        subject: &Subject,
        as_of: Option<Moment>,
    ) -> Result<Self, Error> {
        let subject = subject.to_string();
        let (trail, past) = match as_of {
            None => (client.auditlog(&subject).await?, None),
            Some(moment) => {
                let mut past = client.auditlog_as_of(&subject, moment).await?;
                (past.take_trail(), Some(past))
            }
        };
        Ok(Self {
            trail,
            past,
            results: None,
        })
    }

    /// Verifies the timeline as an auditor would, and renders it.
    pub(crate) fn render(self, policy: &Policy, form: Format) -> anyhow::Result<RenderedTimeline> {
        let Self {
            trail,
            past,
            results,
        } = self;
        let mut rendered = match past {
            Some(past) if trail.entries.is_empty() => RenderedTimeline {
                fields: point_in_time::json(&past),
                text: point_in_time::text(&past),
                is_valid: true,
            },
            past => render_trail(trail, past.as_ref(), policy, form)?,
        };
        if let Some(results) = results {
            let mut fields = Vec::new();
            for result in results {
                let result = result.render(policy, form)?;
                if !rendered.text.is_empty() {
                    rendered.text.push('\n');
                }
                rendered.text.push_str(&result.text);
                rendered.is_valid &= result.is_valid;
                fields.push(result.fields);
            }
            if !fields.is_empty() {
                insert(&mut rendered.fields, "valid", rendered.is_valid.into());
            }
            insert(&mut rendered.fields, "results", fields.into());
        }
        Ok(rendered)
    }
}

fn render_trail(
    trail: AuditTrail,
    past: Option<&PastTrail>,
    policy: &Policy,
    form: Format,
) -> anyhow::Result<RenderedTimeline> {
    let is_empty = trail.entries.is_empty();
    let report = (form == Format::Report).then(|| ComplianceReport::of(trail.clone()).to_string());
    let checked = lifecycle::check(trail, policy)?;
    let mut fields = checked.to_json()?;
    if let Some(past) = past {
        insert(&mut fields, "as_of", point_in_time::json(past));
    }
    let text = match report {
        _ if is_empty => String::new(),
        Some(report) => report,
        None => {
            checked.text(form == Format::FullLines)
                + &past.map(point_in_time::text).unwrap_or_default()
        }
    };
    Ok(RenderedTimeline {
        fields,
        text,
        is_valid: checked.is_valid(),
    })
}

fn insert(fields: &mut Value, name: &str, value: Value) {
    if let Some(fields) = fields.as_object_mut() {
        fields.insert(name.to_owned(), value);
    }
}

/// Returns the fingerprints of the sealed results that refer to a decision, ordered by the first
/// write that does.
///
/// Nodes keep no index of these, so this scans the entire ledger and verifies each page.
pub(crate) async fn results_of(client: &Client, decision: &str) -> anyhow::Result<Vec<Subject>> {
    let checkpoint = client.checkpoint(None).await?;
    let last = checkpoint.size().last().context("the ledger is empty")?;
    let mut range = client.range(Seq(0), last, Arc::clone(&checkpoint))?;
    let progress = output::progress_bar(checkpoint.size().0, "entries");
    let mut subjects = Vec::new();
    while let Some(page) = range
        .page()
        .await
        .context("finding the results of a decision requires the `audit` right")?
    {
        progress.inc(u64::try_from(page.len()).unwrap_or(0));
        for item in page {
            let RangeItem::Entry(line) = item else {
                continue;
            };
            let entry = Entry::parse(&line)?;
            let is_for_decision = match &entry.body {
                Body::Write(write) => write.told.decision.as_deref() == Some(decision),
                _ => false,
            };
            if is_for_decision
                && entry.tenant == client.tenant()
                && !subjects.contains(&entry.subject)
            {
                subjects.push(entry.subject);
            }
        }
    }
    progress.finish_and_clear();
    Ok(subjects)
}
