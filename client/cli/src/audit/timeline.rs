//! What `candor auditlog` tells: the lifecycle of one subject, and of a decision also those of the
//! results that were set for it.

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

/// What was read of a subject.
pub(crate) struct Story {
    trail: AuditTrail,
    /// With a moment: what stood then.
    past: Option<PastTrail>,
    /// Of a decision: the stories of the results that were set for it.
    results: Option<Vec<Story>>,
}

/// How it is told to people.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// Lines of events with short hashes.
    Lines,
    /// Lines of events with whole hashes.
    FullLines,
    /// For a reader who knows neither ledgers nor hashes.
    Report,
}

/// A story for programs and for people.
pub(crate) struct Told {
    pub(crate) fields: Value,
    pub(crate) text: String,
    /// Whether all that is sealed was proved.
    pub(crate) holds: bool,
}

impl Story {
    /// Reads a subject's lifecycle, as it is or as it stood at a moment.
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
        let found = match results_of(client, id).await {
            Err(error) if own.is_some() => {
                eprintln!("candor: what was set for `{subject}` is not told: {error:#}");
                Vec::new()
            }
            found => found?,
        };
        if own.is_none() && found.is_empty() {
            let tenant = client.tenant();
            bail!(
                "no entry is about `{subject}`, and no sealed result of `{tenant}` was set for it"
            );
        }
        let mut results = Vec::new();
        for result in found {
            results.push(Self::read_own(client, &result, as_of).await?);
        }
        let nothing = || Self {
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
            ..own.unwrap_or_else(nothing)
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

    /// Verifies what was read as an auditor would, and puts it into words.
    pub(crate) fn tell(self, policy: &Policy, form: Form) -> anyhow::Result<Told> {
        let Self {
            trail,
            past,
            results,
        } = self;
        let mut told = match past {
            Some(past) if trail.entries.is_empty() => Told {
                fields: point_in_time::json(&past),
                text: point_in_time::text(&past),
                holds: true,
            },
            past => tell_trail(trail, past.as_ref(), policy, form)?,
        };
        if let Some(results) = results {
            let mut fields = Vec::new();
            for result in results {
                let result = result.tell(policy, form)?;
                if !told.text.is_empty() {
                    told.text.push('\n');
                }
                told.text.push_str(&result.text);
                told.holds &= result.holds;
                fields.push(result.fields);
            }
            if !fields.is_empty() {
                insert(&mut told.fields, "valid", told.holds.into());
            }
            insert(&mut told.fields, "results", fields.into());
        }
        Ok(told)
    }
}

fn tell_trail(
    trail: AuditTrail,
    past: Option<&PastTrail>,
    policy: &Policy,
    form: Form,
) -> anyhow::Result<Told> {
    let is_empty = trail.entries.is_empty();
    let report = (form == Form::Report).then(|| ComplianceReport::of(trail.clone()).to_string());
    let checked = lifecycle::check(trail, policy)?;
    let mut fields = checked.to_json()?;
    if let Some(past) = past {
        insert(&mut fields, "as_of", point_in_time::json(past));
    }
    let text = match report {
        _ if is_empty => String::new(),
        Some(report) => report,
        None => {
            checked.text(form == Form::FullLines)
                + &past.map(point_in_time::text).unwrap_or_default()
        }
    };
    Ok(Told {
        fields,
        text,
        holds: checked.holds(),
    })
}

fn insert(fields: &mut Value, name: &str, value: Value) {
    if let Some(fields) = fields.as_object_mut() {
        fields.insert(name.to_owned(), value);
    }
}

/// The fingerprints of the sealed results that name a decision, by their first such write.
///
/// No node keeps a list of them, so the whole ledger is read, each page proved.
pub(crate) async fn results_of(client: &Client, decision: &str) -> anyhow::Result<Vec<Subject>> {
    let under = client.checkpoint(None).await?;
    let last = under.size().last().context("the ledger is empty")?;
    let mut range = client.range(Seq(0), last, Arc::clone(&under))?;
    let progress = output::bar(under.size().0, "entries");
    let mut found = Vec::new();
    while let Some(page) = range
        .page()
        .await
        .context("to find what was set for a decision takes the right `audit`")?
    {
        progress.inc(u64::try_from(page.len()).unwrap_or(0));
        for item in page {
            let RangeItem::Entry(line) = item else {
                continue;
            };
            let entry = Entry::parse(&line)?;
            let names = match &entry.body {
                Body::Write(write) => write.told.decision.as_deref() == Some(decision),
                _ => false,
            };
            if names && entry.tenant == client.tenant() && !found.contains(&entry.subject) {
                found.push(entry.subject);
            }
        }
    }
    progress.finish_and_clear();
    Ok(found)
}
