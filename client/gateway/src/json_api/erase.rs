//! Legal holds and erasures.

use axum::http::Method;
use candor_client::{Gap, RemainingReason};
use candor_ledger::entry::CONTENTS_MAX;
use candor_records::{names, privacy};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::call::ApiCall;
use super::operation::{ApiOperation, Declaration, ResponseBody};
use super::problem::{Code, Problem};
use super::record::Record;
use super::text::{Name, RawName};
use super::write;
use crate::validation::{single_violation, validated};

/// The most items in each list of a response.
const MAX_ITEMS: usize = 1_000;

const ERASURE_STATUSES: &[(u16, &str)] = &[(200, "Everything that can be erased is erased.")];

pub(super) fn hold_operation() -> ApiOperation {
    let declaration = Declaration {
        id: "changeHold",
        method: Method::POST,
        path: "/cases/{subject}/holds",
        summary: "Set or lift a legal hold",
        description: "The cluster erases no content of a case on hold. Setting a hold needs the \
            right `append` or `write`, and lifting one needs `write`.",
        example: r#"{"action": "set", "approver": "legal", "reason_code": "dispute"}"#,
        takes_key: true,
        statuses: &[(200, "The ledger has the hold's record.")],
        problems: &[
            Code::NotFound,
            Code::IdempotencyKeyReused,
            Code::QuotaExceeded,
        ],
    };
    declaration.handled_by(change_hold)
}

pub(super) fn case_operation() -> ApiOperation {
    let declaration = Declaration {
        id: "eraseCase",
        method: Method::POST,
        path: "/cases/{subject}/erasures",
        summary: "Erase the contents of a case",
        description: "Erases contents and cached outputs on all nodes, for good. Entries and proofs \
            stay. Repeating it is safe. Needs the rights `read` and `write`.",
        example: r#"{"reason": "gdpr-17", "approver": "dpo"}"#,
        takes_key: false,
        statuses: ERASURE_STATUSES,
        problems: &[Code::NotFound, Code::LegalHold],
    };
    declaration.handled_by(erase_case)
}

pub(super) fn person_operation() -> ApiOperation {
    let declaration = Declaration {
        id: "erasePerson",
        method: Method::POST,
        path: "/persons/erasures",
        summary: "Erase the contents about a person",
        description: "Erases every case of a person. Status 409 means that a hold or a missing key \
            has kept something, and that the rest is erased. Repeating it is safe. Needs the \
            rights `read` and `write`.",
        example: r#"{"person": "customer-58213", "reason": "gdpr-17", "approver": "dpo"}"#,
        takes_key: false,
        statuses: ERASURE_STATUSES,
        problems: &[Code::NotFound, Code::LegalHold, Code::PersonalData],
    };
    declaration.handled_by(erase_person)
}

/// A change of a legal hold.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct HoldRequest {
    action: HoldAction,
    /// The person who approved it. This is permanent.
    approver: Name,
    /// A short code for the reason. This is permanent.
    reason_code: Option<Name>,
}

/// Whether a hold is set or lifted.
#[derive(Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "snake_case")]
enum HoldAction {
    Set,
    Lift,
}

/// The outcome of changing a hold.
#[derive(JsonSchema, Serialize)]
struct HoldResponse {
    record: Record,
    /// Likely mistakes, such as a hold on an ID without records.
    warnings: Vec<String>,
    /// After a lift, up to 1,000 erasures that the hold has blocked. Request them again.
    waiting_erasures: Vec<String>,
}

impl ResponseBody for HoldResponse {}

async fn change_hold(call: ApiCall, request: HoldRequest) -> Result<HoldResponse, Problem> {
    let Name(approver) = request.approver;
    let reason_code = request.reason_code.map(|Name(code)| code);
    let fields =
        json!({ "action": request.action, "approver": approver, "reason_code": reason_code });
    let subject = call.subject()?.to_string();
    let record = validated(&call.client, &subject, "hold", &fields.to_string(), 0)
        .map_err(Problem::invalid)?;

    let outcome = write::to_ledger(&call, vec![record]).await?.pop();
    let recorded = outcome.ok_or_else(Problem::internal)??;

    // Use the caller's own client, because the description discloses other records.
    let change = call.client.describe_hold(recorded).await;
    let waiting = change.waiting.iter().take(MAX_ITEMS);
    Ok(HoldResponse {
        record: Record::from_recorded(&change.recorded).ok_or_else(Problem::internal)?,
        waiting_erasures: waiting.map(ToString::to_string).collect(),
        warnings: change.warnings,
    })
}

/// An order to erase a case.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CaseErasureRequest {
    /// The reason as one word, such as `gdpr-17`. This is permanent.
    reason: Name,
    /// The person who approved it. This is permanent.
    approver: Name,
    /// The roles of the contents to erase. Without this, all contents and cached outputs.
    #[schemars(length(min = 1, max = 16))]
    roles: Option<Vec<Name>>,
}

/// An order to erase a person.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PersonErasureRequest {
    /// The identifier that was recorded.
    person: RawName,
    /// The reason as one word. This is permanent, so it must not contain the identifier.
    reason: Name,
    /// The person who approved it. The same applies.
    approver: Name,
}

/// The outcome of an erasure. Backups keep the contents until their next run.
#[derive(JsonSchema, Serialize)]
struct Erasure {
    /// The number of contents, keys and cached outputs that this request erased.
    erased_count: usize,
    /// The first 1,000 of them.
    erased: Vec<Erased>,
    /// The first 1,000 things that still exist.
    remaining: Vec<Remaining>,
    /// The parts of the ledger in which the person could not be looked for.
    not_covered: Vec<String>,
}

/// Something that was erased.
#[derive(JsonSchema, Serialize)]
struct Erased {
    /// The entry that records its erasure.
    entry: u64,
    /// The case or cached result that it belonged to.
    subject: String,
    /// What it was, such as `prompt of entry 7`.
    description: String,
}

/// Something that still exists.
#[derive(JsonSchema, Serialize)]
struct Remaining {
    /// The case or cached result.
    subject: String,
    /// `permanent` or `other_person`.
    reason: &'static str,
    /// The details, for people.
    description: String,
}

impl ResponseBody for Erasure {}

async fn erase_case(call: ApiCall, request: CaseErasureRequest) -> Result<Erasure, Problem> {
    // To the SDK an empty list means everything, which a caller's empty selection must not erase.
    if let Some(roles) = &request.roles
        && !(1..=CONTENTS_MAX).contains(&roles.len())
    {
        let problem = format!("expected 1 to {CONTENTS_MAX} roles; omit it to erase all contents");
        return Err(Problem::field("roles", problem));
    }

    let roles: Vec<_> = request
        .roles
        .into_iter()
        .flatten()
        .map(|Name(role)| role)
        .collect();
    let subject = call.subject()?;
    let reason = &request.reason.0;
    let approver = &request.approver.0;

    let erasure = call
        .client
        .erase_subject(&subject, &roles, reason, approver)
        .await?;
    erasure_response(&erasure)
}

async fn erase_person(call: ApiCall, request: PersonErasureRequest) -> Result<Erasure, Problem> {
    let person = &request.person.0;
    let reason = &request.reason.0;
    let approver = &request.approver.0;
    if names::normalise(person).is_empty() {
        return Err(Problem::new(
            Code::NotFound,
            "a blank `person` names nobody",
        ));
    }

    for (field, text) in [("reason", reason), ("approver", approver)] {
        if privacy::mentions(text, person) {
            let detail = "contains the person's identifier, and would stay in the ledger";
            let mut problem = Problem::invalid(single_violation(field, detail));
            problem.code = Code::PersonalData;
            return Err(problem);
        }
    }

    let erasure = call
        .client
        .erase_person_partly(person, reason, approver)
        .await?;
    erasure_response(&erasure)
}

/// Only an erasure that found its target, and left nothing erasable, is a success.
fn erasure_response(erasure: &candor_client::Erasure) -> Result<Erasure, Problem> {
    let erased_count = erasure.erased.len();
    let partial = |code, cause: String| {
        let detail = format!("{erased_count} values were erased, but not all: {cause}");
        Err(Problem::new(code, detail))
    };

    if let Err(error) = Gap::ensure_no_missing_key(&erasure.not_covered) {
        return partial(Code::TenantKey, error.to_string());
    }
    if erasure.is_blocked() {
        let held: Vec<_> = erasure
            .remaining
            .iter()
            .filter(|item| item.reason == RemainingReason::LegalHold)
            .map(ToString::to_string)
            .collect();
        return partial(Code::LegalHold, held.join("; "));
    }

    if erased_count == 0 && erasure.remaining.is_empty() {
        let detail = "the ledger has nothing under this identifier; records that still wait in a \
                      journal will arrive without their contents";
        return Err(Problem::new(Code::NotFound, detail));
    }

    let erased = erasure.erased.iter().map(|value| Erased {
        entry: value.recorded.seq().0,
        subject: value.recorded.entry.subject.to_string(),
        description: value.description.clone(),
    });
    let remaining = erasure.remaining.iter().map(|item| Remaining {
        subject: item.subject.to_string(),
        reason: item.reason.as_str(),
        description: item.description.clone(),
    });
    let gaps = erasure.not_covered.iter();
    Ok(Erasure {
        erased_count,
        erased: erased.take(MAX_ITEMS).collect(),
        remaining: remaining.take(MAX_ITEMS).collect(),
        not_covered: gaps.map(ToString::to_string).collect(),
    })
}
