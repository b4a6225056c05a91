//! Finds the digests in a record with which somebody could confirm a guess at personal data, so
//! that the SDK can key them. `docs/concepts/privacy.md` gives the reason for each that stays.

use std::cell::Cell;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};

use crate::fields::snake_case;
use crate::schemas::personal::CONTENT_DIGESTS;
use crate::shape::{self, Shape, Text};

/// Fields whose digests are keyed elsewhere, or are of something that is not personal.
const EXEMPT: [&str; 13] = [
    "artifact",
    "candor_persons",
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
    let walk = Walk {
        shape: shape::of(kind, schema),
        apply_key,
    };
    let field = |(name, value): (&str, &Value)| {
        let is_keyed = match keyed {
            Keyed::None => false,
            _ if CONTENT_DIGESTS.contains(&name) => true,
            Keyed::Contents => false,
            // A model's events are about files that auditors compare with these digests.
            Keyed::All => kind != "model" && !is_exempt(name),
        };
        let concealed = is_keyed.then(|| walk.value(name, value));
        (name.to_owned(), concealed.unwrap_or_else(|| value.clone()))
    };
    fields.iter().map(field).collect()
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

fn is_exempt(name: &str) -> bool {
    EXEMPT.contains(&name) || name.ends_with(EXEMPT_SUFFIX)
}

struct Walk<'a> {
    shape: &'a Shape,
    apply_key: &'a dyn Fn(&str, TaggedDigest) -> TaggedDigest,
}

impl Walk<'_> {
    fn value(&self, path: &str, value: &Value) -> Value {
        match value {
            Value::Str(text) => self
                .text(path, text)
                .map_or_else(|| value.clone(), Value::from),
            Value::Array(items) => {
                Value::Array(items.iter().map(|item| self.value(path, item)).collect())
            }
            Value::Object(members) => {
                let member = |(name, member): (&str, &Value)| {
                    let value = self.value(&format!("{path}.{name}"), member);
                    // A table by digest, such as scores by document.
                    let keyed = self.text(path, name);
                    (keyed.unwrap_or_else(|| name.to_owned()), value)
                };
                Value::Object(members.iter().map(member).collect())
            }
            _ => value.clone(),
        }
    }

    fn text(&self, path: &str, text: &str) -> Option<String> {
        let (tag, hex) = text.rsplit_once(':').unwrap_or(("", text));
        if hex.len() < 32 || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }

        // Trace ids and UUIDs have 32 digits, and commits 40.
        let is_digest = || hex.len() >= 56 || names_a_hash(tag) || names_a_hash(path);
        let label = match self.shape.get(path) {
            Some(Text::Pseudonym) => "person",
            Some(Text::Digest) => path,
            // People search for ids and names, and compare checksums of weights.
            Some(Text::Name) => return None,
            Some(Text::Label) | None => is_digest().then_some(path)?,
        };

        // Untagged digests come from any algorithm, so their text is what is hashed.
        let tagged = (!tag.is_empty()).then(|| TaggedDigest::parse(text).ok());
        let of_text = || TaggedDigest::sha3(sha3_256(text.as_bytes()));
        Some((self.apply_key)(label, tagged.flatten().unwrap_or_else(of_text)).to_string())
    }
}

fn names_a_hash(name: &str) -> bool {
    let is_hash = |word: &str| {
        let mut rests = HASH_WORDS.iter().filter_map(|it| word.strip_prefix(it));
        rests.any(|rest| ["", "s", "es"].contains(&rest) || rest.starts_with(char::is_numeric))
    };
    snake_case(name).split('_').any(is_hash)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use serde_json::json;

    use super::*;
    use crate::{json, schema_of};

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
