//! Conversions from domain types to protobuf messages.

use candor_ledger::entry::SemanticMatch;
use candor_ledger::fingerprint::{ExactFields, FingerprintFields, ResultOnlyFields};
use candor_ledger::ids::RequestId;
use candor_proto::cache_v1 as wire;
use candor_proto::cache_v1::set_item::Fields;

use crate::request::item::SetItem;
use crate::request::options::Metadata;
use crate::verify::tagged;

/// Builds the message for one set with the given request id.
pub(crate) fn set_item(item: &SetItem, id: RequestId) -> wire::SetItem {
    wire::SetItem {
        request_id: id.to_string(),
        fields: Some(fields_to_wire(&item.fields)),
        fingerprint: item.fields.fingerprint().to_string(),
        output: item.output.clone(),
        output_hash: tagged(&item.output_hash),
        media_type: item.media_type(),
        ttl_ms: item.ttl_ms,
        told: Some(metadata_to_wire(&item.options.told)),
        semantic_match: item.semantic.as_ref().map(semantic_to_wire),
    }
}

/// Converts the mapping from a semantic request to its canonical prompt.
pub(crate) fn semantic_to_wire(semantic: &SemanticMatch) -> wire::SemanticMatch {
    wire::SemanticMatch {
        original_prompt_hash: semantic.original_prompt_hash.to_string(),
        similarity: semantic.similarity.to_string(),
    }
}

fn fields_to_wire(fields: &FingerprintFields) -> Fields {
    match fields {
        FingerprintFields::Exact(fields) => Fields::Exact(exact_to_wire(fields)),
        FingerprintFields::Semantic(fields) => Fields::Semantic(exact_to_wire(fields)),
        FingerprintFields::ResultOnly(fields) => {
            let ResultOnlyFields {
                model_version,
                computation_type,
                parameters,
                hardware_class,
            } = fields.clone();
            Fields::ResultOnly(wire::ResultOnlyFields {
                model_version,
                computation_type,
                parameters,
                hardware_class,
            })
        }
    }
}

fn exact_to_wire(fields: &ExactFields) -> wire::ExactFields {
    let ExactFields {
        model_name,
        model_version,
        prompt_hash,
        temperature,
        top_p,
        system_prompt_hash,
        hardware_class,
        parameters,
    } = fields.clone();
    wire::ExactFields {
        model_name,
        model_version,
        prompt_hash,
        temperature,
        top_p,
        system_prompt_hash,
        hardware_class,
        parameters,
    }
}

fn metadata_to_wire(metadata: &Metadata) -> wire::Told {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    wire::Told {
        model_checksum: metadata
            .model_checksum
            .map(|digest| digest.to_string())
            .unwrap_or_default(),
        observed_model_version: text(&metadata.observed_model_version),
        input_tokens: metadata.input_tokens,
        output_tokens: metadata.output_tokens,
        latency_ms: metadata.latency_ms,
        trace_id: text(&metadata.trace_id),
        decision: text(&metadata.decision),
        person: metadata
            .person
            .map(|digest| digest.to_string())
            .unwrap_or_default(),
    }
}
