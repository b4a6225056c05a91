//! Helpers for building requests without the SDK.

use candor_ledger::fingerprint::FingerprintFields;
use candor_proto::cache_v1::ExactFields;
use candor_proto::cache_v1::set_item::Fields;

/// Converts fingerprint fields to their wire form. Returns `None` unless the pattern is `exact`.
pub fn exact_fields(fields: FingerprintFields) -> Option<Fields> {
    let FingerprintFields::Exact(fields) = fields else {
        return None;
    };

    Some(Fields::Exact(ExactFields {
        model_name: fields.model_name,
        model_version: fields.model_version,
        prompt_hash: fields.prompt_hash,
        temperature: fields.temperature,
        top_p: fields.top_p,
        system_prompt_hash: fields.system_prompt_hash,
        hardware_class: fields.hardware_class,
        parameters: fields.parameters,
    }))
}
