//! Decides whether a record's field is stored permanently, as a pseudonym, or as erasable content.
//!
//! The ledger is append-only, so it holds only labels and numbers. The SDK applies these rules to
//! every record, whether it comes from a program, an import or the gateway: first [`split`], then
//! [`pseudonymize`] just before sending.
//!
//! The rules look at a field's name and the shape of its value, not at its meaning. An e-mail
//! address in a field called `email` is a label, and is therefore permanent.

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};

/// The role of the content that holds a record's erasable fields, as one JSON object.
pub const ERASABLE_FIELDS_ROLE: &str = "texts";

/// Maximum length of a label in bytes.
const LABEL_LEN_MAX: usize = 200;

/// The field that identifies the person concerned.
const PERSON: &str = "person";

/// Fields that are stored as pseudonyms. `source_id` is usually a digest of the source row, which
/// would otherwise allow guessing the names in that row.
const PSEUDONYM_FIELDS: [&str; 2] = [PERSON, "source_id"];

/// Fields that reveal a lot about a person, and so are erasable whatever their value.
const ERASABLE_FIELDS: [&str; 1] = ["features"];

/// Fields that hold a name. They are percent-encoded, so that a name with spaces remains a label.
pub(crate) const NAME_FIELDS: [&str; 8] = [
    "approved_by",
    "approver",
    "model",
    "model_version",
    "reader",
    "reviewer",
    "second_reviewer",
    "tool",
];

/// The form in which a field is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    /// In the ledger entry, forever.
    Permanent,
    /// In the ledger entry, as a digest of the value.
    Pseudonym,
    /// Encrypted outside the ledger, where it can be erased.
    Erasable,
}

/// A record's fields, divided by where they are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SplitRecord {
    /// The fields for the ledger entry. They still have to go through [`pseudonymize`].
    pub ledger: Object,
    /// The fields for the content with the role [`ERASABLE_FIELDS_ROLE`].
    pub erasable: Object,
}

/// Decides how a field is stored. A name must already be percent-encoded.
pub(crate) fn classify(field: &str, value: &Value) -> Storage {
    if field == PERSON {
        Storage::Pseudonym
    } else if ERASABLE_FIELDS.contains(&field) || !has_only_labels(value) {
        Storage::Erasable
    } else if PSEUDONYM_FIELDS.contains(&field) && value.as_str().is_some() {
        Storage::Pseudonym
    } else {
        Storage::Permanent
    }
}

/// Divides a record's fields into those for the ledger entry and those that must stay erasable.
///
/// # Errors
/// Fails if `person` is neither a string nor an integer, because it could not be pseudonymized.
pub fn split(record: &Object) -> Result<SplitRecord, String> {
    let (mut ledger, mut erasable) = (Object::new(), Object::new());
    for (field, value) in record.iter() {
        let value = match (field, value) {
            (_, Value::Str(name)) if NAME_FIELDS.contains(&field) => encode_name(name).into(),
            (PERSON, Value::Str(_)) => value.clone(),
            (PERSON, Value::Int(id)) => id.to_string().into(),
            (PERSON, _) => {
                return Err("has an invalid `person`: expected a string or an integer".to_owned());
            }
            _ => value.clone(),
        };
        let target = match classify(field, &value) {
            Storage::Permanent | Storage::Pseudonym => &mut ledger,
            Storage::Erasable => &mut erasable,
        };
        target.insert(field.to_owned(), value);
    }
    Ok(SplitRecord { ledger, erasable })
}

/// Replaces the identifying fields with their [`pseudonym`]. This is a separate step because it
/// needs the tenant key, and because callers may add `source_id` after [`split`].
pub fn pseudonymize(record: &Object, apply_key: impl Fn(TaggedDigest) -> TaggedDigest) -> Object {
    let mut record = record.clone();
    for field in PSEUDONYM_FIELDS {
        if let Some(name) = record.get(field).and_then(Value::as_str) {
            let pseudonym = pseudonym(name, &apply_key);
            record.insert(field.to_owned(), pseudonym.into());
        }
    }
    record
}

/// Computes the pseudonym of a name: its SHA3-256, passed through `apply_key`. That function
/// applies the tenant key, or returns the digest unchanged if there is none. A name that is already
/// a tagged digest is not hashed again.
pub fn pseudonym(name: &str, apply_key: impl Fn(TaggedDigest) -> TaggedDigest) -> String {
    let tagged = name.contains(':').then(|| TaggedDigest::parse(name).ok());
    let digest = tagged
        .flatten()
        .unwrap_or_else(|| TaggedDigest::sha3(sha3_256(name.as_bytes())));
    apply_key(digest).to_string()
}

/// Encodes a name for the ledger, which allows only printable ASCII without spaces. Any other name
/// is percent-encoded: `my model` becomes `my%20model`.
pub fn encode_name(name: &str) -> String {
    if name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return name.to_owned();
    }
    let encode = |byte: u8| match byte {
        b'%' => "%25".to_owned(),
        _ if byte.is_ascii_graphic() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(encode).collect()
}

/// Whether every string in a value is a label: short, printable ASCII without spaces.
fn has_only_labels(value: &Value) -> bool {
    match value {
        Value::Str(text) => {
            text.len() <= LABEL_LEN_MAX && text.bytes().all(|byte| byte.is_ascii_graphic())
        }
        Value::Array(items) => items.iter().all(has_only_labels),
        Value::Object(fields) => fields.iter().all(|(_, value)| has_only_labels(value)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::canonical;

    use super::*;

    fn object(json: &str) -> Object {
        let value = canonical::parse(json.as_bytes()).unwrap();
        value.as_object().unwrap().clone()
    }

    #[test]
    fn labels_and_names_are_permanent_and_free_text_and_features_are_erasable() {
        let (longest, too_long) = ("x".repeat(200), "x".repeat(201));
        let record = object(&format!(
            r#"{{"features":[1],"longest":"{longest}","note":"two words","person":"Anna B",
                "reviewer":"Jo Li","source_id":"a b","steps":[{{"a":"é"}}],"too_long":"{too_long}"}}"#
        ));
        let SplitRecord { ledger, erasable } = split(&record).unwrap();
        let expected =
            format!(r#"{{"longest":"{longest}","person":"Anna B","reviewer":"Jo%20Li"}}"#);
        assert_eq!(ledger, object(&expected));
        let erasable: Vec<_> = erasable.iter().map(|(field, _)| field).collect();
        assert_eq!(
            erasable,
            ["features", "note", "source_id", "steps", "too_long"]
        );
    }

    #[test]
    fn a_person_and_a_source_id_become_pseudonyms_exactly_once() {
        let digest = |name: &str| TaggedDigest::sha3(sha3_256(name.as_bytes())).to_string();
        let record = split(&object(r#"{"n":1,"person":17,"source_id":"row"}"#)).unwrap();
        let stored = pseudonymize(&record.ledger, |digest| digest);
        let (person, source) = (digest("17"), digest("row"));
        let expected = format!(r#"{{"n":1,"person":"{person}","source_id":"{source}"}}"#);
        assert_eq!(stored, object(&expected));
        assert_eq!(pseudonymize(&stored, |digest| digest), stored);
        assert!(split(&object(r#"{"person":["Anna"]}"#)).is_err());
    }
}
