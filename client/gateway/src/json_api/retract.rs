//! Retracts records that were added by mistake.

use axum::http::Method;
use candor_client::internal::ClientExt as _;
use candor_client::{CaseMember, RetractionTarget};
use candor_ledger::ids::Seq;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::call::ApiCall;
use super::case::check_size;
use super::entry_number::EntryNumber;
use super::erasure_result::MAX_ITEMS;
use super::operation::{ApiOperation, Declaration, ResponseBody};
use super::problem::{Code, Problem};
use super::record::Record;
use super::text::RawName;

pub(super) fn operation() -> ApiOperation {
    let declaration = Declaration {
        id: "retractCase",
        method: Method::POST,
        path: "/cases/{subject}/retractions",
        summary: "Retract the records of a case",
        description: "Retracts records that were added by mistake. They stay in the ledger, marked, \
            and leave all figures. No verdict turns green by it. Repeating it is safe. Needs the \
            right `write`, with `read` or `audit`.",
        example: r#"{"reason": "wrong-batch", "approver": "risk"}"#,
        takes_key: false,
        statuses: &[(200, "The records are retracted, or this is a preview.")],
        problems: &[Code::NotFound, Code::CaseTooLarge, Code::SeveralCases],
    };
    declaration.handled_by(retract)
}

/// An order to retract records.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RetractionRequest {
    /// The reason, in a few words. This is permanent.
    reason: RawName,
    /// The person who answers for it. This is permanent.
    approver: RawName,
    /// The `entry` of each record to retract. Without this, the whole case, with its reviews and
    /// outcomes.
    #[schemars(length(min = 1, max = "MAX_ITEMS"))]
    entries: Option<Vec<EntryNumber>>,
    /// Whether to retract nothing, and return a preview.
    dry_run: Option<bool>,
}

/// The outcome of a retraction.
#[derive(JsonSchema, Serialize)]
struct Retraction {
    /// The records that this request has retracted, or would retract, oldest first.
    records: Vec<Record>,
    /// The number of those that were retracted before.
    already_retracted: usize,
    /// The gateways whose journals may have further records of the case, and the related cases that stay.
    not_covered: Vec<String>,
}

impl ResponseBody for Retraction {}

async fn retract(call: ApiCall, request: RetractionRequest) -> Result<Retraction, Problem> {
    let client = &call.client;
    let subject = call.subject()?;
    let gaps = client.flush_gateways().await?;
    let set = client.cases_of(&subject).await?;
    let cases: Vec<_> = set.members().iter().map(CaseMember::subject).collect();
    if cases.is_empty() {
        let detail = format!("the ledger has no decision or call `{subject}`");
        return Err(Problem::new(Code::NotFound, detail));
    }
    check_size(client, &subject, &set).await?;

    let target = match request.entries {
        None => RetractionTarget::Cases(vec![subject.to_string()]),
        Some(entries) if (1..=MAX_ITEMS).contains(&entries.len()) => {
            RetractionTarget::Entries(entries.into_iter().map(Seq::from).collect())
        }
        Some(_) => {
            let problem = format!("expected 1 to {MAX_ITEMS} entries; omit it for the whole case");
            return Err(Problem::field("entries", problem));
        }
    };
    let preview = client.preview_retraction(&target).await?;
    let entries = preview.entries();
    if let Some(stray) = entries.iter().find(|entry| !cases.contains(&entry.subject)) {
        let problem = format!("entry {} is not a record of this case", stray.seq);
        return Err(Problem::field("entries", problem));
    }

    if request.dry_run != Some(true) {
        client
            .retract_previewed(&preview, &request.reason.0, &request.approver.0)
            .await?;
    }

    let records = preview.records.iter();
    let records: Vec<_> = records
        .map(|recorded| (&recorded.entry, recorded.sealed.is_some()))
        .collect();
    Ok(Retraction {
        records: Record::from_entries(client, &records).await?,
        already_retracted: preview.already_retracted,
        not_covered: gaps
            .iter()
            .chain(&preview.not_covered)
            .map(ToString::to_string)
            .collect(),
    })
}
