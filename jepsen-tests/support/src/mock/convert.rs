//! Conversions between protobuf messages and the ledger's types.

use candor_client::Metadata;
use candor_ledger::decimal::Decimal;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{MissReason, SemanticMatch, SubjectState};
use candor_ledger::fingerprint::{ExactFields, Fingerprint, FingerprintFields, ResultOnlyFields};
use candor_ledger::rules::{self, Response};
use candor_proto::{audit_v1 as audit, cache_v1 as cache};
use tonic::Status;
use tonic_types::StatusExt;

pub(super) fn tagged(digest: &[u8; 32]) -> String {
    TaggedDigest::sha3(*digest).to_string()
}

pub(super) fn parse_semantic_match(semantic: &cache::SemanticMatch) -> SemanticMatch {
    SemanticMatch {
        original_prompt_hash: TaggedDigest::parse(&semantic.original_prompt_hash).unwrap(),
        similarity: Decimal::parse(&semantic.similarity).unwrap(),
    }
}

pub(super) fn parse_fields(fields: cache::set_item::Fields) -> FingerprintFields {
    let exact = |fields: cache::ExactFields| ExactFields {
        model_name: fields.model_name,
        model_version: fields.model_version,
        prompt_hash: fields.prompt_hash,
        temperature: fields.temperature,
        top_p: fields.top_p,
        system_prompt_hash: fields.system_prompt_hash,
        hardware_class: fields.hardware_class,
        parameters: fields.parameters,
    };
    let fields = match fields {
        cache::set_item::Fields::Exact(fields) => FingerprintFields::Exact(exact(fields)),
        cache::set_item::Fields::Semantic(fields) => FingerprintFields::Semantic(exact(fields)),
        cache::set_item::Fields::ResultOnly(fields) => {
            FingerprintFields::ResultOnly(ResultOnlyFields {
                model_version: fields.model_version,
                computation_type: fields.computation_type,
                parameters: fields.parameters,
                hardware_class: fields.hardware_class,
            })
        }
    };

    fields.validate().unwrap();
    fields
}

pub(super) fn parse_metadata(metadata: cache::Told) -> Metadata {
    let text = |text: String| Some(text).filter(|text| !text.is_empty());
    let digest = |text: String| TaggedDigest::parse(&text).ok();
    Metadata {
        decision: text(metadata.decision),
        input_tokens: metadata.input_tokens,
        latency_ms: metadata.latency_ms,
        model_checksum: digest(metadata.model_checksum),
        observed_model_version: text(metadata.observed_model_version),
        output_tokens: metadata.output_tokens,
        person: digest(metadata.person),
        trace_id: text(metadata.trace_id),
    }
}

pub(super) fn miss_to_proto(reason: &MissReason) -> cache::Miss {
    let (reason, successor) = match reason {
        MissReason::Absent => (cache::MissReason::Absent, None),
        MissReason::Erased => (cache::MissReason::Erased, None),
        MissReason::Expired => (cache::MissReason::Expired, None),
        MissReason::Revoked => (cache::MissReason::Revoked, None),
        MissReason::Superseded(by) => (cache::MissReason::Superseded, Some(by.to_string())),
    };
    cache::Miss {
        reason: reason.into(),
        successor: successor.unwrap_or_default(),
    }
}

pub(super) fn refusal_to_proto(answer: Response) -> audit::Refused {
    let Response::Refused { state, refusal } = answer else {
        panic!("no refusal: {answer:?}")
    };

    let state = match state {
        SubjectState::Absent => audit::ResultState::Absent,
        SubjectState::Active => audit::ResultState::Active,
        SubjectState::Erased => audit::ResultState::Erased,
        SubjectState::Expired => audit::ResultState::Expired,
        SubjectState::Revoked => audit::ResultState::Revoked,
        SubjectState::Superseded => audit::ResultState::Superseded,
    };
    audit::Refused {
        reason: refusal.code().to_owned(),
        state: state.into(),
        successor: refusal
            .successor()
            .map(|successor| successor.to_string())
            .unwrap_or_default(),
    }
}

pub(super) fn parse_revoke(fingerprint: &str, output_hash: &str, reason: String) -> rules::Revoke {
    rules::Revoke {
        fingerprint: Fingerprint::parse(fingerprint).unwrap(),
        output_hash: TaggedDigest::parse(output_hash).unwrap().bytes,
        reason,
    }
}

pub(super) fn item_error(status: &Status) -> audit::ItemError {
    let info = status.get_error_details().error_info().cloned().unwrap();
    audit::ItemError {
        code: info.reason,
        message: status.message().to_owned(),
        field: String::new(),
        metadata: info.metadata.into_iter().collect(),
    }
}
