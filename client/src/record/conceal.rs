//! Replaces identifying fields with pseudonyms and keyed hashes.

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::privacy::{self, Storage};

use crate::request::privacy::TenantKey;

/// Conceals a record's fields. `key_digests` is false only to reproduce what release 821061c wrote.
pub(super) fn conceal(mut fields: Object, key: Option<&TenantKey>, key_digests: bool) -> Object {
    let concealed = |(name, value): (&str, &Value)| {
        let text = match (privacy::storage_in_entry(name), value.as_str()?, key) {
            (Storage::Pseudonym, text, key) => privacy::pseudonym(text, |digest| {
                key.map_or(digest, |key| key.pseudonym("person", digest))
            }),
            (Storage::KeyedDigest, text, Some(key)) if key_digests && is_digest(text) => {
                // Untagged digests come from any algorithm, so their text is what is hashed.
                let tagged = text
                    .contains(':')
                    .then(|| TaggedDigest::parse(text).ok())
                    .flatten();
                let digest =
                    tagged.unwrap_or_else(|| TaggedDigest::sha3(sha3_256(text.as_bytes())));
                key.pseudonym(name, digest).to_string()
            }
            _ => return None,
        };
        Some((name.to_owned(), text))
    };
    for (name, text) in fields.iter().filter_map(concealed).collect::<Vec<_>>() {
        fields.insert(name, text.into());
    }
    fields
}

/// Anything else is left for schema validation to reject.
fn is_digest(text: &str) -> bool {
    let hex = text.rsplit(':').next().unwrap_or(text);
    hex.len() >= 32 && hex.bytes().all(|byte| byte.is_ascii_hexdigit())
}
