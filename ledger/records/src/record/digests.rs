//! Finds the digests in a record with which somebody could confirm a guess at personal data, so
//! that the SDK can key them. `docs/concepts/privacy.md` gives the reason for each that stays.

use std::cell::Cell;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use serde_json::{Map, Value as JsonValue};

use crate::record::fields::snake_case;
use crate::record::schema::{CaptureMethod, field};
use crate::record::shape::{self, Shape, Text};
use crate::schema_of;
use crate::schemas::personal::CONTENT_DIGESTS;
use crate::value::json;

/// Fields whose digests are keyed elsewhere, or are of something that is not personal.
const EXEMPT: [&str; 16] = [
    "artifact",
    "candor_answer",
    "candor_earlier_fingerprint",
    "candor_persons",
    "candor_request",
    "erasure_target",
    "fingerprint",
    "mandate",
    "person",
    "prices_sha256",
    "rules_sha256",
    "semantic_group",
    "semantic_match",
    "semantic_rule",
    "semantic_scope",
    "source_id",
];

/// The end of the name by which a caller declares a digest to be that of a published file.
const EXEMPT_SUFFIX: &str = "_artifact";

/// The hex digits of the shortest digest, MD5.
const DIGEST_DIGITS_MIN: usize = 32;

/// The hex digits from which a text is a digest under any name. Trace ids and UUIDs have 32, and
/// commits 40.
const UNNAMED_DIGEST_DIGITS_MIN: usize = 56;

/// The starts of the words that name a hash function or its result.
const HASH_WORDS: [&str; 8] = [
    "blake",
    "checksum",
    "digest",
    "fingerprint",
    "hash",
    "md5",
    "ripemd",
    "sha",
];

/// The digests that a release keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Keyed {
    /// None, as in release 821061c.
    None,
    /// Those of inputs, outputs and tool calls, as in release 0.1.0.
    Contents,
    /// All that may be of personal data.
    All,
}

/// Replaces digests by the result of `apply_key`, which gets each with its path, such as
/// `context.digest`. A digest that is keyed already is left to `apply_key` to return unchanged.
pub fn conceal(
    (kind, schema): (&str, &str),
    fields: &Object,
    keyed: Keyed,
    apply_key: &dyn Fn(&str, TaggedDigest) -> TaggedDigest,
) -> Object {
    let concealer = Concealer {
        shape: shape::for_schema(kind, schema),
        apply_key,
    };

    let conceal_field = |(name, value): (&str, &Value)| {
        let is_keyed = match keyed {
            Keyed::None => false,
            _ if CONTENT_DIGESTS.contains(&name) => true,
            Keyed::Contents => false,
            // A model's events are about files that auditors compare with these digests.
            Keyed::All => kind != "model" && !is_exempt(name),
        };
        let stored = if is_keyed {
            concealer.conceal_value(name, value)
        } else {
            value.clone()
        };
        (name.to_owned(), stored)
    };

    fields.iter().map(conceal_field).collect()
}

/// Whether [`conceal`] finds any digest in the fields.
pub fn has_any(names: (&str, &str), fields: &Object) -> bool {
    let is_found = Cell::new(false);
    conceal(names, fields, Keyed::All, &|_, digest| {
        is_found.set(true);
        digest
    });
    is_found.get()
}

/// The fields in which a caller's digest is the key to something that is stored elsewhere.
pub const REFERENCES: [&str; 6] = [
    field::EXPLANATION.name(),
    field::EXPLANATION_REF.name(),
    field::INPUT_HASH.name(),
    field::OUTPUT_HASH.name(),
    field::REFERENCE.name(),
    field::TRAINING_DATA.name(),
];

/// Returns those of the [`REFERENCES`] whose value keying would lose. Candor's own digests, which
/// are SHA3-256 of a record's contents, are not among them.
pub(crate) fn of_caller(kind: &str, fields: &Map<String, JsonValue>) -> Vec<String> {
    let text = |name: &str| fields.get(name).and_then(JsonValue::as_str);
    if text(field::CAPTURE.name()) == Some(CaptureMethod::Gateway.name()) {
        return Vec::new();
    }

    let is_callers = |name: &&str| {
        let Some(digest) = text(name) else {
            return false;
        };
        let is_own = CONTENT_DIGESTS.contains(name) && digest.starts_with("sha3-256:");
        if is_own || digest.starts_with("hmac-sha3-256:") {
            return false;
        }
        let alone = Map::from_iter([((*name).to_owned(), digest.into())]);
        has_any((kind, &schema_of(kind)), &json::to_canonical(&alone))
    };
    let names = REFERENCES.into_iter().filter(is_callers);
    names.map(str::to_owned).collect()
}

fn is_exempt(name: &str) -> bool {
    EXEMPT.contains(&name) || name.ends_with(EXEMPT_SUFFIX)
}

struct Concealer<'a> {
    shape: &'a Shape,
    apply_key: &'a dyn Fn(&str, TaggedDigest) -> TaggedDigest,
}

impl Concealer<'_> {
    fn conceal_value(&self, path: &str, value: &Value) -> Value {
        match value {
            Value::Str(text) => match self.conceal_text(path, text) {
                Some(keyed) => keyed.into(),
                None => value.clone(),
            },
            Value::Array(items) => Value::Array(
                items
                    .iter()
                    .map(|item| self.conceal_value(path, item))
                    .collect(),
            ),
            Value::Object(members) => {
                let member = |(name, member): (&str, &Value)| {
                    let value = self.conceal_value(&format!("{path}.{name}"), member);
                    // A key can be a digest too, as in a table of scores by document.
                    let keyed = self.conceal_text(path, name);
                    (keyed.unwrap_or_else(|| name.to_owned()), value)
                };
                Value::Object(members.iter().map(member).collect())
            }
            _ => value.clone(),
        }
    }

    /// Returns the keyed digest, or `None` if the text stays as it is.
    fn conceal_text(&self, path: &str, text: &str) -> Option<String> {
        let (tag, hex) = text.rsplit_once(':').unwrap_or(("", text));
        if hex.len() < DIGEST_DIGITS_MIN || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }

        let is_digest =
            || hex.len() >= UNNAMED_DIGEST_DIGITS_MIN || names_a_hash(tag) || names_a_hash(path);
        let label = match self.shape.get(path) {
            Some(Text::Pseudonym) => "person",
            Some(Text::Digest) => path,
            Some(Text::Label) | None if is_digest() => path,
            // A name stays, because people search for ids and compare checksums of weights.
            Some(Text::Label | Text::Name) | None => return None,
        };

        // Untagged digests come from any algorithm, so their text is what is hashed.
        let digest = match TaggedDigest::parse(text) {
            Ok(digest) if !tag.is_empty() => digest,
            _ => TaggedDigest::sha3(sha3_256(text.as_bytes())),
        };
        Some((self.apply_key)(label, digest).to_string())
    }
}

fn names_a_hash(name: &str) -> bool {
    let is_hash = |word: &str| {
        HASH_WORDS
            .iter()
            .filter_map(|prefix| word.strip_prefix(prefix))
            .any(|suffix| ["", "s", "es"].contains(&suffix) || suffix.starts_with(char::is_numeric))
    };

    snake_case(name).split('_').any(is_hash)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use serde_json::json;

    use super::*;

    /// Returns the paths under which digests were keyed.
    fn keyed(kind: &str, fields: &serde_json::Value, keyed: Keyed) -> Vec<String> {
        let paths = std::cell::RefCell::new(Vec::new());
        let fields = json::to_canonical(fields.as_object().unwrap());
        conceal((kind, &schema_of(kind)), &fields, keyed, &|path, digest| {
            paths.borrow_mut().push(path.to_owned());
            digest
        });
        paths.into_inner()
    }

    #[test]
    fn digests_are_keyed_at_any_depth_but_ids_and_published_files_are_not() {
        let long = "ab".repeat(32);
        let short = "ab".repeat(16);
        let fields = json!({
            "context": [{"source": long, "digest": short}], "credential_pseudonym": format!("sha3-256:{long}"),
            "input_hash": short, "params": {"stop": [format!("md5:{short}")]}, "scan": long,
            "scanHashes": [short], "scores": {&long: 1}, "tools_hash": long,
            "commit": "ab".repeat(20), "fingerprint": long, "image_artifact": format!("sha256:{long}"),
            "model_checksum": long, "shared_id": short, "trace_id": long,
        });
        let expected =
            "context.digest person input_hash params.stop scan scanHashes scores tools_hash";
        assert_eq!(keyed("inference", &fields, Keyed::All).join(" "), expected);
        assert_eq!(keyed("inference", &fields, Keyed::Contents), ["input_hash"]);
        assert_eq!(keyed("model", &fields, Keyed::All), ["input_hash"]);
        assert!(keyed("inference", &fields, Keyed::None).is_empty());
    }
}
