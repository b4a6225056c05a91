//! The cases that go into an export or a report.

use std::sync::Arc;

use candor_ledger::entry::Subject;
use candor_macros::compiled_once;

use super::Scope;
use super::policy::Verb;
use super::start::Start;
use crate::client::Client;
use crate::error::Error;
use crate::record::person::Gap;
use crate::response::trail::AuditTrail;

/// The cases of an export or a report.
pub struct ExportedCases {
    /// The ID's own case, if it has one.
    pub first: AuditTrail,
    /// The others.
    pub further: Vec<AuditTrail>,
    /// The related cases that it only names.
    pub left_out: Vec<Gap>,
}

/// Returns the lifecycles that [`Verb::Evidence`] or [`Verb::Report`] covers.
///
/// # Errors
/// [`Error::SeveralCases`] if that might disclose somebody else's records.
#[compiled_once]
pub async fn cases_to_export(
    client: &Client,
    verb: Verb,
    subject: &Subject,
) -> Result<ExportedCases, Error> {
    let start = Start::id(client, verb, subject).await?;
    let mut left_out = Vec::from_iter(start.set.gap());
    let mut trails = Vec::new();
    if !start.set.members().is_empty() {
        let scope = Scope::of(client, start).await?;
        left_out.extend(
            scope
                .named()
                .into_iter()
                .filter_map(|(_, case)| id_of(case))
                .map(Gap::RelatedCase),
        );
        trails = scope
            .cases()
            .map(|member| Arc::clone(&member.trail))
            .collect();
    }

    let mut trails = trails.into_iter().map(Arc::unwrap_or_clone);
    let first = match trails.next() {
        Some(first) => first,
        None => client.auditlog(&subject.to_string()).await?,
    };
    Ok(ExportedCases {
        first,
        further: trails.collect(),
        left_out,
    })
}

pub(crate) fn id_of(case: &Subject) -> Option<String> {
    match case {
        Subject::Decision(id) => Some(id.clone()),
        _ => None,
    }
}
