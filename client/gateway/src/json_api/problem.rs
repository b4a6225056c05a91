//! The API's errors, as the problem details of RFC 9457.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use candor_client::internal::{ErrorExt as _, LastFailure};
use candor_client::{Error, ErrorCode as NodeErrorCode, Fault};
use candor_records::Violation;
use schemars::JsonSchema;
use serde::Serialize;

use super::erasure_result::Erasure;
use crate::api_error::{ApiError, ErrorCode};
use crate::validation::single_violation;

pub(super) const MEDIA_TYPE: &str = "application/problem+json";

/// The most errors that a problem lists.
const MAX_ERRORS: usize = 100;

/// The longest text in a problem, which may quote the request.
const MAX_CHARS: usize = 1_000;

/// A stable name for the cause. Handle an unknown one by the status.
#[derive(Clone, Copy, Debug, JsonSchema, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ProblemCode")]
pub(super) enum Code {
    CaseTooLarge,
    Erased,
    Forbidden,
    HeadersTooLarge,
    IdempotencyKeyReused,
    Internal,
    InvalidField,
    InvalidJson,
    LegalHold,
    MethodNotAllowed,
    NeedsReview,
    NotFound,
    NotWitnessed,
    OrphanReview,
    OutcomeUnknown,
    PersonalData,
    QuotaExceeded,
    RateLimit,
    SeveralCases,
    TenantKey,
    TooLarge,
    Unauthenticated,
    Unavailable,
    Unproven,
}

impl Code {
    /// Returns the status and the title.
    pub(super) fn describe(self) -> (u16, &'static str) {
        match self {
            Self::InvalidJson => (400, "The body is not valid JSON"),
            Self::Unauthenticated => (401, "The token is missing or invalid"),
            Self::Forbidden => (403, "The token may not do this"),
            Self::PersonalData => (403, "Personal data would become permanent"),
            Self::QuotaExceeded => (403, "The tenant's quota is used up"),
            Self::NotFound => (404, "Not found"),
            Self::MethodNotAllowed => (405, "The path does not have this method"),
            Self::CaseTooLarge => (409, "The case has too many entries"),
            Self::IdempotencyKeyReused => (409, "The key was used for another request"),
            Self::LegalHold => (409, "A legal hold protects contents"),
            Self::NeedsReview => (409, "The erasure has left records that need a review"),
            Self::NotWitnessed => (409, "Witnesses have not cosigned the entries yet"),
            Self::OrphanReview => (409, "The review is recorded, but its ID names no case"),
            Self::SeveralCases => (409, "The ID stands for cases of different people"),
            Self::TenantKey => (409, "The gateway lacks a key of the tenant"),
            Self::Erased => (410, "The content was erased"),
            Self::TooLarge => (413, "The request is too large"),
            Self::InvalidField => (422, "A field is invalid"),
            Self::RateLimit => (429, "The token's limit is reached"),
            Self::HeadersTooLarge => (431, "The headers are too large"),
            Self::Internal => (500, "The gateway has a bug"),
            Self::Unproven => (502, "The cluster's response failed verification"),
            Self::OutcomeUnknown => (503, "The write may have taken effect"),
            Self::Unavailable => (503, "The cluster or the journal is unavailable"),
        }
    }

    pub(super) fn name(self) -> String {
        let name = serde_json::to_value(self).unwrap_or_default();
        name.as_str().unwrap_or_default().to_owned()
    }
}

/// A request that failed.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) code: Code,
    pub(super) detail: String,
    pub(super) violations: Vec<Violation>,
    /// The positions of the request's records that are in the ledger nevertheless.
    pub(super) added: Vec<usize>,
    /// The result of an erasure that is not complete.
    pub(super) erasure: Option<Box<Erasure>>,
}

/// The problem details of RFC 9457.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Problem")]
pub(super) struct Details {
    /// `urn:candor:problem:` and the code.
    #[serde(rename = "type")]
    type_uri: String,
    /// A summary that depends only on the code.
    title: &'static str,
    /// The HTTP status.
    status: u16,
    /// What failed, and what to do.
    detail: String,
    code: Code,
    /// The first 100 fields that caused the problem.
    errors: Vec<FieldProblem>,
    /// The positions, from 0, of the request's records that are in the ledger nevertheless.
    #[serde(skip_serializing_if = "Option::is_none")]
    added: Option<Vec<usize>>,
    /// The result of an erasure that is not complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    erasure: Option<Box<Erasure>>,
}

/// The problem with one field of a request.
#[derive(JsonSchema, Serialize)]
struct FieldProblem {
    /// A parameter, a header or a path in the body, such as `records[0].fields.confidence`.
    field: String,
    /// What is wrong with it.
    detail: String,
}

impl Problem {
    pub(super) fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: detail.into(),
            violations: Vec::new(),
            added: Vec::new(),
            erasure: None,
        }
    }

    pub(super) fn invalid(violations: Vec<Violation>) -> Self {
        let first = violations.first().map(ToString::to_string);
        let mut problem = Self::new(Code::InvalidField, first.unwrap_or_default());
        problem.violations = violations;
        problem
    }

    pub(super) fn field(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::invalid(single_violation(field, problem))
    }

    pub(super) fn internal() -> Self {
        Self::new(Code::Internal, "internal error in the gateway: see its log")
    }

    /// Describes a node's rejection, without the node's address.
    fn rejected(code: &str, message: String, field: Option<String>) -> Self {
        let node_code = match code {
            // gRPC itself rejects an oversized message, with this status and no code of the node.
            "OUT_OF_RANGE" => return Self::new(Code::TooLarge, message),
            code => NodeErrorCode::parse(code),
        };
        if let Some(NodeErrorCode::InvalidField | NodeErrorCode::TooLarge) = node_code
            && let Some(field) = field
        {
            let problem = message.trim_start_matches(&format!("`{field}`: "));
            return Self::field(field, problem);
        }

        let code = match node_code {
            Some(NodeErrorCode::InvalidField) => Code::InvalidField,
            Some(NodeErrorCode::EntryNotFound | NodeErrorCode::UnknownFingerprint) => {
                Code::NotFound
            }
            Some(NodeErrorCode::LegalHold) => Code::LegalHold,
            Some(NodeErrorCode::NotSealed | NodeErrorCode::OutcomeUnknown) => Code::OutcomeUnknown,
            Some(NodeErrorCode::TooLarge) => Code::TooLarge,
            Some(NodeErrorCode::PermissionDenied) => Code::Forbidden,
            Some(NodeErrorCode::QuotaExceeded) => Code::QuotaExceeded,
            Some(NodeErrorCode::RateLimit | NodeErrorCode::SubjectLimit) => Code::RateLimit,
            Some(NodeErrorCode::Unauthenticated) => Code::Unauthenticated,
            _ => Code::Unavailable,
        };
        Self::new(code, message)
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let (code, detail) = match error {
            Error::Field(error) => return Self::field(error.field, error.problem),
            Error::Rejected {
                code,
                message,
                field,
                ..
            } => return Self::rejected(&code, message, field),
            Error::Erased { message, .. } => return Self::new(Code::Erased, message),
            Error::Key(_) | Error::NotOpened { .. } => {
                return Self::new(Code::TenantKey, error.to_string());
            }
            Error::SeveralCases { .. } => return Self::new(Code::SeveralCases, error.to_string()),
            Error::OrphanReview { .. } => return Self::new(Code::OrphanReview, error.to_string()),
            Error::NotWitnessed { .. } => return Self::new(Code::NotWitnessed, error.to_string()),
            Error::OutcomeUnknown { .. } => (
                Code::OutcomeUnknown,
                "the cluster did not confirm the write: retry with the same `Idempotency-Key`",
            ),
            // Other programs have used the token's rate up.
            Error::Unavailable { .. } if is_rate_limited(&error) => (
                Code::RateLimit,
                "the token is over its rate limit: retry later",
            ),
            _ if matches!(error, Error::Unproven { .. }) || error.fault() == Fault::Log => (
                Code::Unproven,
                "the cluster's response has no valid proof: see the gateway's log",
            ),
            _ => (Code::Unavailable, "the cluster is unavailable: retry later"),
        };

        // These messages name nodes, so they are for the operator.
        tracing::warn!(problem = %error, "a request to the JSON API failed");
        Self::new(code, detail)
    }
}

fn is_rate_limited(error: &Error) -> bool {
    let code = error.last_failure().and_then(LastFailure::code);
    code == Some(NodeErrorCode::RateLimit)
}

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Self {
        let code = match error.code {
            ErrorCode::Forbidden => Code::Forbidden,
            ErrorCode::HeadersTooLarge => Code::HeadersTooLarge,
            ErrorCode::RequestInterrupted => Code::InvalidJson,
            ErrorCode::RequestTooLarge => Code::TooLarge,
            ErrorCode::Unauthenticated => Code::Unauthenticated,
            _ => Code::Unavailable,
        };
        Self::new(code, error.message)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let shorten = |text: &str| text.chars().take(MAX_CHARS).collect();
        let errors = self
            .violations
            .iter()
            .take(MAX_ERRORS)
            .map(|violation| FieldProblem {
                field: shorten(&violation.field),
                detail: shorten(&violation.problem),
            });
        let (status, title) = self.code.describe();
        let details = Details {
            type_uri: format!("urn:candor:problem:{}", self.code.name()),
            title,
            status,
            detail: shorten(&self.detail),
            code: self.code,
            errors: errors.collect(),
            added: Some(self.added).filter(|added| !added.is_empty()),
            erasure: self.erasure,
        };

        let body = serde_json::to_string(&details).unwrap_or_default();
        let mut response = ([(header::CONTENT_TYPE, MEDIA_TYPE)], body).into_response();
        *response.status_mut() = StatusCode::from_u16(status).unwrap_or_default();

        let (name, value) = match status {
            401 => (header::WWW_AUTHENTICATE, "Bearer"),
            429 | 503 => (header::RETRY_AFTER, "1"),
            _ => return response,
        };
        let headers = response.headers_mut();
        headers.insert(name, HeaderValue::from_static(value));
        response
    }
}
