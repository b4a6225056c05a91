//! The data behind `candor auditlog`: a subject's lifecycle and, for a decision, the lifecycles of
//! the results cached for it.

use anyhow::bail;
use candor_client::internal::ClientExt as _;
use candor_client::{AuditTrail, Client, ComplianceReport, Error, ErrorCode, Moment, PastTrail};
use candor_ledger::entry::{Body, Subject, SupersedeBy};
use candor_ledger::policy::Policy;
use serde_json::Value;

use super::lifecycle::{self, Causes};
use super::results::CachedResults;
use crate::common::point_in_time;
use crate::common::session::Connection;

/// A subject's events as read from the cluster.
pub(crate) struct Timeline {
    trail: AuditTrail,
    causes: Causes,
    /// The state at the time given with `--as-of`.
    past: Option<PastTrail>,
    /// For a decision, the timelines of the results cached for it.
    results: Option<(CachedResults, Vec<Timeline>)>,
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
        connection: &Connection,
        subject: &Subject,
        as_of: Option<Moment>,
    ) -> anyhow::Result<Self> {
        let Subject::Decision(id) = subject else {
            return Ok(Self::read_own(client, subject, as_of).await?);
        };

        let own = match Self::read_own(client, subject, as_of).await {
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => None,
            own => Some(own?),
        };
        let mut cached = CachedResults::find(client, connection, id).await?;
        if let Some(own) = &own {
            cached.add_served(client, &own.trail).await?;
        }
        if own.is_none() && cached.subjects.is_empty() {
            let tenant = client.tenant();
            let caveat = cached.caveat();
            bail!(
                "`{subject}` has no entries, and no sealed results of tenant `{tenant}` were found \
                 for it ({caveat})"
            );
        }

        let mut results = Vec::new();
        for result in &cached.subjects {
            results.push(Self::read_own(client, result, as_of).await?);
        }

        let empty = || Self {
            trail: AuditTrail {
                origin: client.origin().to_owned(),
                tenant: client.tenant().to_owned(),
                subject: subject.clone(),
                entries: Vec::new(),
                checkpoint: None,
            },
            causes: Causes::new(),
            past: None,
            results: None,
        };
        Ok(Self {
            results: Some((cached, results)),
            ..own.unwrap_or_else(empty)
        })
    }

    pub(crate) fn trail(&self) -> &AuditTrail {
        &self.trail
    }

    /// Reads a subject's own lifecycle, without those of the results cached for it.
    async fn read_own(
        client: &Client,
        subject: &Subject,
        as_of: Option<Moment>,
    ) -> Result<Self, Error> {
        let (trail, past) = match as_of {
            None => (client.case_trail(subject).await?, None),
            Some(moment) => {
                let mut past = client.auditlog_as_of(&subject.to_string(), moment).await?;
                (past.take_trail(), Some(past))
            }
        };
        Ok(Self {
            causes: read_causes(client, &trail).await?,
            trail,
            past,
            results: None,
        })
    }

    /// Verifies the timeline as an auditor would, and renders it.
    pub(crate) fn render(
        self,
        policy: &Policy,
        format: Format,
    ) -> anyhow::Result<RenderedTimeline> {
        let Self {
            trail,
            causes,
            past,
            results,
        } = self;
        let mut rendered = match past {
            Some(past) if trail.entries.is_empty() => RenderedTimeline {
                fields: point_in_time::json(&past),
                text: point_in_time::text(&past),
                is_valid: true,
            },
            past => render_trail(trail, &causes, past.as_ref(), policy, format)?,
        };

        if let Some((cached, results)) = results {
            let mut fields = Vec::new();
            for result in results {
                let result = result.render(policy, format)?;
                if !rendered.text.is_empty() {
                    rendered.text.push('\n');
                }
                rendered.text.push_str(&result.text);
                rendered.is_valid &= result.is_valid;
                fields.push(result.fields);
            }

            if !fields.is_empty() {
                insert_field(&mut rendered.fields, "valid", rendered.is_valid.into());
            }

            let caveat = cached.caveat();
            let count = fields.len();
            rendered.text = format!(
                "{}\n\nCached results: {count}; {caveat}",
                rendered.text.trim_end()
            );
            insert_field(&mut rendered.fields, "results", fields.into());
            insert_field(
                &mut rendered.fields,
                "results_partial",
                cached.is_partial.into(),
            );
            insert_field(&mut rendered.fields, "results_caveat", caveat.into());
        }
        Ok(rendered)
    }
}

/// A result that ends with its model names only the entry that has the reason.
async fn read_causes(client: &Client, trail: &AuditTrail) -> Result<Causes, Error> {
    let mut causes = Causes::new();
    for event in &trail.entries {
        if let Body::Supersede(supersede) = &event.entry.body
            && let SupersedeBy::Model { cause, .. } = supersede.by
        {
            let body = match client.entry(cause).await {
                // This token may not read it, or the archive cannot.
                Err(Error::Rejected { .. }) => continue,
                recorded => recorded?.entry.body,
            };
            if let Body::ModelSupersede(retirement) = body {
                causes.insert(cause, retirement.reason);
            }
        }
    }
    Ok(causes)
}

fn render_trail(
    trail: AuditTrail,
    causes: &Causes,
    past: Option<&PastTrail>,
    policy: &Policy,
    format: Format,
) -> anyhow::Result<RenderedTimeline> {
    let is_empty = trail.entries.is_empty();
    let report =
        (format == Format::Report).then(|| ComplianceReport::of(trail.clone()).to_string());

    let checked = lifecycle::check(trail, policy)?;
    let mut fields = checked.to_json()?;
    if let Some(past) = past {
        insert_field(&mut fields, "as_of", point_in_time::json(past));
    }

    let text = match report {
        _ if is_empty => String::new(),
        Some(report) => report,
        None => {
            checked.text(causes, format == Format::FullLines)
                + &past.map(point_in_time::text).unwrap_or_default()
        }
    };
    Ok(RenderedTimeline {
        fields,
        text,
        is_valid: checked.is_valid(),
    })
}

fn insert_field(fields: &mut Value, name: &str, value: Value) {
    if let Some(fields) = fields.as_object_mut() {
        fields.insert(name.to_owned(), value);
    }
}
