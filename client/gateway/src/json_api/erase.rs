//! Legal holds and erasures.

use axum::http::Method;
use candor_client::internal::{ClientExt as _, ErasureTargetExt as _};
use candor_client::{CandidateReview, ErasureStatus, ErasureTarget, RemainingReason};
use candor_ledger::entry::CONTENTS_MAX;
use candor_ledger::ids::Seq;
use candor_records::record::names;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::call::ApiCall;
use super::entry_number::EntryNumber;
use super::erasure_result::{Erasure, MAX_ITEMS};
use super::operation::{ApiOperation, Declaration, ResponseBody};
use super::problem::{Code, Problem};
use super::record::Record;
use super::text::{Name, RawName};
use super::write;
use crate::validation::validated;

const ERASURE_STATUSES: &[(u16, &str)] = &[(
    200,
    "Everything that can be erased is erased, or this is a preview.",
)];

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
            stay. Repeating it is safe. Needs the right `write`, with `read` or `audit`.",
        example: r#"{"reason": "gdpr-17", "approver": "dpo"}"#,
        takes_key: false,
        statuses: ERASURE_STATUSES,
        problems: &[
            Code::NotFound,
            Code::LegalHold,
            Code::NeedsReview,
            Code::SeveralCases,
        ],
    };
    declaration.handled_by(erase_case)
}

pub(super) fn person_operation() -> ApiOperation {
    let declaration = Declaration {
        id: "erasePerson",
        method: Method::POST,
        path: "/persons/erasures",
        summary: "Erase the contents about a person",
        description: "Erases every case of a person. Status 409 means that candidates need a \
            review, or that a hold or a missing key has kept something. The rest is erased. \
            Repeating it is safe. Needs the \
            right `write`, with `read` or `audit`.",
        example: r#"{"person": "customer-58213", "reason": "gdpr-17", "approver": "dpo"}"#,
        takes_key: false,
        statuses: ERASURE_STATUSES,
        problems: &[
            Code::NotFound,
            Code::LegalHold,
            Code::NeedsReview,
            Code::PersonalData,
        ],
    };
    declaration.handled_by(erase_person)
}

/// A change of a legal hold.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct HoldRequest {
    action: HoldAction,
    /// The person who approved it. This is permanent.
    approver: RawName,
    /// A short code for the reason. This is permanent.
    reason_code: Option<RawName>,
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
    /// The other cases for which it was repeated, such as the chat with this session ID.
    other_cases: Vec<String>,
    /// Likely mistakes, such as a hold on an ID without records.
    warnings: Vec<String>,
    /// After a lift, up to 1,000 erasures that the hold has blocked. Request them again.
    waiting_erasures: Vec<String>,
}

impl ResponseBody for HoldResponse {}

async fn change_hold(call: ApiCall, request: HoldRequest) -> Result<HoldResponse, Problem> {
    let RawName(approver) = request.approver;
    let reason_code = request.reason_code.map(|RawName(code)| code);
    let fields =
        json!({ "action": request.action, "approver": approver, "reason_code": reason_code });
    let subject = call.subject()?.to_string();
    let record = validated(&call.client, &subject, "hold", &fields.to_string(), 0)
        .map_err(Problem::invalid)?;

    let outcome = write::to_ledger(&call, vec![record]).await?.pop();
    let recorded = outcome.ok_or_else(Problem::internal)??;

    // Use the caller's own client, because the description discloses other records.
    let change = call.client.finish_hold(recorded).await;
    let waiting = change.waiting.iter().take(MAX_ITEMS);
    Ok(HoldResponse {
        record: Record::from_recorded(&change.recorded).ok_or_else(Problem::internal)?,
        waiting_erasures: waiting.map(ToString::to_string).collect(),
        other_cases: change.cases.iter().map(ToString::to_string).collect(),
        warnings: change.warnings,
    })
}

/// An order to erase a case.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CaseErasureRequest {
    /// The reason, such as `gdpr-17`. This is permanent.
    reason: RawName,
    /// The person who approved it. This is permanent.
    approver: RawName,
    /// The roles of the contents to erase. Without this, all contents and cached outputs. A role
    /// that the case never had is refused.
    #[schemars(length(min = 1, max = 16))]
    roles: Option<Vec<Name>>,
    /// The `entry` of each candidate to erase too.
    include: Option<Vec<EntryNumber>>,
    /// The `entry` of each candidate that is somebody else's. This is permanent.
    exclude: Option<Vec<EntryNumber>>,
    /// Whether to erase nothing, and return a preview.
    dry_run: Option<bool>,
}

/// An order to erase a person.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PersonErasureRequest {
    /// The identifier that was recorded.
    person: RawName,
    /// The reason. This is permanent, so it must not contain the identifier.
    reason: RawName,
    /// The person who approved it. The same applies.
    approver: RawName,
    /// The `entry` of each candidate to erase too.
    include: Option<Vec<EntryNumber>>,
    /// The `entry` of each candidate that is somebody else's. This is permanent.
    exclude: Option<Vec<EntryNumber>>,
    /// Whether to erase nothing, and return a preview.
    dry_run: Option<bool>,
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

    let target = ErasureTarget::Subject(&subject, &roles);
    let review = to_review(request.include, request.exclude)?;
    if request.dry_run == Some(true) {
        return Ok(call.client.preview_erasure(target, &review).await?.into());
    }
    let erasure = call
        .client
        .run_reviewed_erasure(target, &review, reason, approver);
    erasure_response(&erasure.await?)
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

    let target = ErasureTarget::Person(person);
    if let Err(error) = target.check_privacy(reason, approver) {
        let mut problem = Problem::field(error.field, error.problem);
        problem.code = Code::PersonalData;
        return Err(problem);
    }

    let review = to_review(request.include, request.exclude)?;
    if request.dry_run == Some(true) {
        return Ok(call.client.preview_erasure(target, &review).await?.into());
    }
    let erasure = call
        .client
        .run_reviewed_erasure(target, &review, reason, approver);
    erasure_response(&erasure.await?)
}

fn to_review(
    include: Option<Vec<EntryNumber>>,
    exclude: Option<Vec<EntryNumber>>,
) -> Result<CandidateReview, Problem> {
    let entries = |list: Option<Vec<EntryNumber>>| list.into_iter().flatten().map(Seq::from);
    CandidateReview::new(entries(include), entries(exclude))
        .map_err(|error| Problem::field(error.field, error.problem))
}

/// Gives each status its HTTP form. A problem carries the result too.
fn erasure_response(erasure: &candor_client::Erasure) -> Result<Erasure, Problem> {
    let cause = erasure.error().map(Problem::from);
    let code = match (erasure.status(), cause.as_ref().map(|cause| cause.code)) {
        (ErasureStatus::Complete, _) => return Ok(erasure.into()),
        (ErasureStatus::NotFound, _) => Code::NotFound,
        (ErasureStatus::Incomplete, None) if erasure.is_blocked() => Code::LegalHold,
        (ErasureStatus::Incomplete, code) => code.unwrap_or(Code::NeedsReview),
        (_, Some(Code::Unproven)) => Code::Unproven,
        // The cause's own code, such as `forbidden`, would say that the request had no effect.
        _ => Code::OutcomeUnknown,
    };

    let mut detail = vec![erasure.summary()];
    // That of an unconfirmed write asks for an `Idempotency-Key`, which an erasure does not take.
    if let Some(cause) = cause
        && cause.code != Code::OutcomeUnknown
    {
        detail.push(format!("The cause: {}.", cause.detail));
    }
    for held in erasure.remaining_for(RemainingReason::LegalHold) {
        detail.push(format!("{held}."));
    }

    let mut problem = Problem::new(code, detail.join(" "));
    problem.erasure = Some(Box::new(erasure.into()));
    Err(problem)
}
