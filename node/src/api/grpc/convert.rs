//! Converts between wire messages and the ledger's types. Conversion validates the input, and each
//! error names the field as the client wrote it.

use std::fmt;

use bytes::Bytes;
use candor_ledger::decimal::Decimal;
use candor_ledger::digest::{DigestAlgorithm, TaggedDigest, sha3_256};
use candor_ledger::entry::{Entry, Metadata, Model, SemanticMatch, Subject, SubjectState, Verdict};
use candor_ledger::fingerprint::{ExactFields, Fingerprint, FingerprintFields, ResultOnlyFields};
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::{Attest, Get, ModelSupersede, Operation, Revoke, Set, Supersede};
use candor_ledger::time::Micros;
use candor_proto::audit_v1::{AttestRequest, Finding, ResultState};
use candor_proto::cache_v1::{
    self as wire, GetItem, ReinstateRequest, RevokeRequest, SetItem, SupersedeModelRequest,
    SupersedeRequest, set_item,
};

use crate::error::{ApiError, ErrorCode};

/// The problem of a `person` that is no pseudonym.
pub(super) const NOT_A_PSEUDONYM: &str = "expected a pseudonym, never a name: `sha3-256:` or \
    `hmac-sha3-256:` and 64 lower-case hex digits, as the SDK computes it";

/// The position of an operation in its request, displayed as the prefix of its field names.
#[derive(Clone, Copy, Debug)]
pub(super) enum FieldPrefix {
    /// The request itself is the operation.
    Call,
    Item,
    Items(usize),
}

impl fmt::Display for FieldPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call => Ok(()),
            Self::Item => f.write_str("item."),
            Self::Items(number) => write!(f, "items[{number}]."),
        }
    }
}

pub(super) fn timestamp(time: Micros) -> prost_types::Timestamp {
    candor_proto::timestamp(time.0)
}

pub(super) fn micros(time: &prost_types::Timestamp, field: &str) -> Result<Micros, ApiError> {
    candor_proto::unix_us(time)
        .map(Micros)
        .ok_or_else(|| ApiError::field(field, "expected a valid timestamp no earlier than 1970"))
}

pub(super) fn result_state(state: SubjectState) -> ResultState {
    match state {
        SubjectState::Absent => ResultState::Absent,
        SubjectState::Active => ResultState::Active,
        SubjectState::Erased => ResultState::Erased,
        SubjectState::Expired => ResultState::Expired,
        SubjectState::Revoked => ResultState::Revoked,
        SubjectState::Superseded => ResultState::Superseded,
    }
}

pub(super) fn operation_name(operation: &Operation) -> &'static str {
    match operation {
        Operation::AddRecord(_) => "add_record",
        Operation::Attest(_) => "attest",
        Operation::Erase(_) => "erase",
        Operation::Get(_) => "get",
        Operation::ModelSupersede(_) => "supersede_model",
        Operation::ReadAsOf(_) => "get_as_of",
        Operation::ReadContent(_) => "read_content",
        Operation::Reinstate(_) => "reinstate",
        Operation::Revoke(_) => "revoke",
        Operation::Set(_) => "set",
        Operation::Supersede(_) => "supersede",
    }
}

/// Parses an entry from this node's own ledger, where a failure means damage.
pub(super) fn parse_entry(line: &[u8]) -> Result<Entry, ApiError> {
    Entry::parse(line).map_err(|error| ApiError::new(ErrorCode::StorageDamaged, error.to_string()))
}

/// Parses a fingerprint in any accepted notation, or another subject.
pub(super) fn subject(text: &str, field: &str) -> Result<Subject, ApiError> {
    if let Ok(fingerprint) = Fingerprint::parse(text) {
        return Ok(Subject::Fingerprint(fingerprint));
    }
    Subject::parse(text).map_err(|error| ApiError::field(field, error.to_string()))
}

pub(super) fn get(item: &GetItem, at: FieldPrefix) -> Result<Operation, ApiError> {
    let fingerprint = Fingerprint::parse(&item.fingerprint)
        .map_err(|error| ApiError::field(format!("{at}fingerprint"), error.to_string()))?;
    let semantic = semantic(item.semantic_match.as_ref(), at)?;
    Ok(Operation::Get(Get {
        fingerprint,
        semantic,
    }))
}

/// Returns the operation and the value to store outside the ledger.
pub(super) fn set(
    item: SetItem,
    value_len_max: u64,
    at: FieldPrefix,
) -> Result<(Operation, Bytes), ApiError> {
    let output_len = u64::try_from(item.output.len()).unwrap_or(u64::MAX);
    if output_len > value_len_max {
        let message = format!("{output_len} bytes exceed the limit of {value_len_max}");
        let error = ApiError::at(ErrorCode::TooLarge, format!("{at}output"), message);
        return Err(error.with(candor_proto::error_metadata::LIMIT, value_len_max));
    }

    let output_hash = sha3_256(&item.output);
    if sha3(&item.output_hash, &format!("{at}output_hash"))? != output_hash {
        let message = "does not match the digest of `output`";
        let field = format!("{at}output_hash");
        return Err(ApiError::at(ErrorCode::OutputHashMismatch, field, message));
    }

    let fields = fields(item.fields, at)?;
    let claimed = fingerprint(&item.fingerprint, &format!("{at}fingerprint"))?;
    if claimed != fields.fingerprint() {
        let message = format!(
            "does not match the fields, whose fingerprint is `{}`",
            fields.fingerprint()
        );
        let field = format!("{at}fingerprint");
        return Err(ApiError::at(ErrorCode::FingerprintMismatch, field, message));
    }

    let set = Set {
        fields,
        output_hash,
        output_len,
        media_type: item.media_type,
        ttl_ms: item.ttl_ms,
        told: metadata(item.told.unwrap_or_default(), at)?,
        semantic: semantic(item.semantic_match.as_ref(), at)?,
    };
    Ok((Operation::Set(Box::new(set)), item.output))
}

pub(super) fn supersede(request: &SupersedeRequest) -> Result<Operation, ApiError> {
    let operation = Operation::Supersede(Supersede {
        fingerprint: fingerprint(&request.fingerprint, "fingerprint")?,
        successor: fingerprint(&request.successor, "successor")?,
        reason: request.reason.clone(),
    });
    if operation.is_refresh() {
        return Err(ApiError::field("successor", "is the result itself"));
    }
    Ok(operation)
}

pub(super) fn revoke(request: &RevokeRequest) -> Result<Operation, ApiError> {
    let revoke = revocation(&request.fingerprint, &request.output_hash, &request.reason)?;
    Ok(Operation::Revoke(revoke))
}

pub(super) fn reinstate(request: &ReinstateRequest) -> Result<Operation, ApiError> {
    let revoke = revocation(&request.fingerprint, &request.output_hash, &request.reason)?;
    Ok(Operation::Reinstate(revoke))
}

pub(super) fn supersede_model(request: &SupersedeModelRequest) -> Result<Operation, ApiError> {
    let operation = Operation::ModelSupersede(Box::new(ModelSupersede {
        from: model(request.from.as_ref(), "from")?,
        to: model(request.to.as_ref(), "to")?,
        reason: request.reason.clone(),
    }));

    // That has a call of its own, which needs a stronger right.
    if operation.reinstates_model() {
        return Err(ApiError::field("to", "is the model itself"));
    }
    Ok(operation)
}

pub(super) fn model(model: Option<&wire::ModelVersion>, field: &str) -> Result<Model, ApiError> {
    let model = model.ok_or_else(|| ApiError::field(field, "missing"))?;
    Ok(Model {
        name: model.name.clone(),
        version: model.version.clone(),
    })
}

pub(super) fn attest(request: &AttestRequest) -> Result<Operation, ApiError> {
    let result = match Finding::try_from(request.finding) {
        Ok(Finding::Proved) => Verdict::Proved,
        Ok(Finding::Refuted) => Verdict::Refuted,
        Ok(Finding::NotProved) => Verdict::NotProved,
        Ok(Finding::Unspecified) | Err(_) => {
            return Err(ApiError::field(
                "finding",
                "expected PROVED, REFUTED or NOT_PROVED",
            ));
        }
    };

    Ok(Operation::Attest(Box::new(Attest {
        subject: subject(&request.subject, "subject")?,
        result,
        size: TreeSize(request.size),
        root: bytes(&request.root, "root")?,
        auditor: bytes(&request.auditor_key, "auditor_key")?,
        signature: bytes(&request.signature, "signature")?,
    })))
}

/// Returns the output hash that a revocation or reinstatement names.
pub(super) fn named_output(operation: &Operation) -> String {
    match operation {
        Operation::Revoke(revoke) | Operation::Reinstate(revoke) => {
            TaggedDigest::sha3(revoke.output_hash).to_string()
        }
        _ => String::new(),
    }
}

/// The caller names the output hash, and the node never looks it up. That way the revocation states
/// which output was reviewed, and a retry is identical.
fn revocation(text: &str, output_hash: &str, reason: &str) -> Result<Revoke, ApiError> {
    Ok(Revoke {
        fingerprint: fingerprint(text, "fingerprint")?,
        output_hash: sha3(output_hash, "output_hash")?,
        reason: reason.to_owned(),
    })
}

fn fields(
    fields: Option<set_item::Fields>,
    at: FieldPrefix,
) -> Result<FingerprintFields, ApiError> {
    let exact = |input: wire::ExactFields| ExactFields {
        model_name: input.model_name,
        model_version: input.model_version,
        prompt_hash: input.prompt_hash,
        temperature: input.temperature,
        top_p: input.top_p,
        system_prompt_hash: input.system_prompt_hash,
        hardware_class: input.hardware_class,
        parameters: input.parameters,
    };

    let (fields, name) = match fields {
        Some(set_item::Fields::Exact(input)) => (FingerprintFields::Exact(exact(input)), "exact"),
        Some(set_item::Fields::Semantic(input)) => {
            (FingerprintFields::Semantic(exact(input)), "semantic")
        }
        Some(set_item::Fields::ResultOnly(input)) => {
            let fields = ResultOnlyFields {
                model_version: input.model_version,
                computation_type: input.computation_type,
                parameters: input.parameters,
                hardware_class: input.hardware_class,
            };
            (FingerprintFields::ResultOnly(fields), "result_only")
        }
        None => {
            let field = format!("{at}fields");
            return Err(ApiError::field(
                field,
                "expected `exact`, `semantic` or `result_only`",
            ));
        }
    };

    fields
        .validate()
        .map_err(|error| ApiError::field(format!("{at}{name}.{}", error.field), error.problem))?;
    Ok(fields)
}

fn semantic(
    input: Option<&wire::SemanticMatch>,
    at: FieldPrefix,
) -> Result<Option<SemanticMatch>, ApiError> {
    let Some(input) = input else { return Ok(None) };
    let field = |name: &str| format!("{at}semantic_match.{name}");
    let original_prompt_hash = TaggedDigest::parse(&input.original_prompt_hash)
        .map_err(|error| ApiError::field(field("original_prompt_hash"), error.to_string()))?;
    let similarity = Decimal::parse(&input.similarity)
        .map_err(|error| ApiError::field(field("similarity"), error.to_string()))?;
    Ok(Some(SemanticMatch {
        original_prompt_hash,
        similarity,
    }))
}

fn metadata(input: wire::Told, at: FieldPrefix) -> Result<Metadata, ApiError> {
    let non_empty = |text: String| (!text.is_empty()).then_some(text);
    let digest = |text: String, field: &str| {
        let parse = |text: String| {
            TaggedDigest::parse(&text)
                .map_err(|error| ApiError::field(format!("{at}told.{field}"), error.to_string()))
        };
        non_empty(text).map(parse).transpose()
    };

    Ok(Metadata {
        decision: non_empty(input.decision),
        input_tokens: input.input_tokens,
        latency_ms: input.latency_ms,
        model_checksum: digest(input.model_checksum, "model_checksum")?,
        observed_model_version: non_empty(input.observed_model_version),
        output_tokens: input.output_tokens,
        // The parser's own error would repeat the name.
        person: digest(input.person, "person")
            .map_err(|_| ApiError::field(format!("{at}told.person"), NOT_A_PSEUDONYM))?,
        trace_id: non_empty(input.trace_id),
    })
}

pub(super) fn fingerprint(text: &str, field: &str) -> Result<Fingerprint, ApiError> {
    Fingerprint::parse(text).map_err(|error| ApiError::field(field, error.to_string()))
}

pub(super) fn sha3(text: &str, field: &str) -> Result<[u8; 32], ApiError> {
    match TaggedDigest::parse(text) {
        Ok(TaggedDigest {
            algorithm: DigestAlgorithm::Sha3_256,
            bytes,
        }) => Ok(bytes),
        Ok(_) => Err(ApiError::field(field, "expected a `sha3-256:` digest")),
        Err(error) => Err(ApiError::field(field, error.to_string())),
    }
}

fn bytes<const N: usize>(input: &[u8], field: &str) -> Result<[u8; N], ApiError> {
    <[u8; N]>::try_from(input).map_err(|_| ApiError::field(field, format!("expected {N} bytes")))
}
