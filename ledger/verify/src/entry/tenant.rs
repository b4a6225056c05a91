//! A tenant's register: its keys, and how it names persons. The register is a list of ordinary
//! records under one subject, so that searches and the index cover it like any other.

use super::{Body, Entry, Subject};
use crate::format::canonical::{Object, Value};
use crate::format::digest::{DigestAlgorithm, TaggedDigest};
use crate::format::fingerprint::name_problem;

/// The decision id under which a tenant's register is recorded.
pub const DECISION: &str = "candor.tenant";
/// The kind of the register's records.
pub const KIND: &str = "candor.tenant";
/// The schema of the register's records.
pub const SCHEMA: &str = "candor.tenant/1";
/// The field in which a record names the tenant key that it was written with.
pub const KEY_FIELD: &str = "candor_key";

/// The field of a record that commits to the key of its contents, in hex. No rule reads it.
pub const COMMITMENT_FIELD: &str = "candor_commitment";
/// The field with the pseudonyms of a record's persons after the first, who is in `person`.
pub const PERSONS_FIELD: &str = "candor_persons";
/// The media type of a value that is encrypted with a tenant key, up to the key's id.
pub const ENCRYPTED_MEDIA_TYPE: &str = "application/vnd.candor.aes-siv; key=";
/// What follows that id if a cached output has a key of its own, which is derived from that key.
pub const OWN_KEY_PARAMETER: &str = "; own-key=1";

/// Returns the subject of the register's records.
pub fn subject() -> Subject {
    Subject::Decision(DECISION.to_owned())
}

/// Returns whether a subject is that of the register, and so is no case.
pub fn is_subject(subject: &Subject) -> bool {
    matches!(subject, Subject::Decision(id) if id == DECISION)
}

/// Returns whether an entry is a record of its tenant's register.
pub fn is_register(entry: &Entry) -> bool {
    is_subject(&entry.subject) && matches!(&entry.body, Body::RecordAdd(add) if add.kind == KIND)
}

/// Returns whether a text is a key id: 8 lower-case hex digits.
pub fn is_key_id(text: &str) -> bool {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    text.len() == 8 && text.bytes().all(is_digit)
}

/// Returns the id of the tenant key that an entry names: a record in [`KEY_FIELD`], and a cached
/// result in its media type.
pub fn key_id(entry: &Entry) -> Option<&str> {
    let id = match &entry.body {
        Body::RecordAdd(add) => add.record.get(KEY_FIELD)?.as_str(),
        Body::Write(write) => output_key_id(&write.media_type),
        _ => None,
    };
    id.filter(|id| is_key_id(id))
}

/// Returns the id of the tenant key that a cached output's media type names, in either form.
pub fn output_key_id(media_type: &str) -> Option<&str> {
    let rest = media_type.strip_prefix(ENCRYPTED_MEDIA_TYPE)?;
    Some(rest.strip_suffix(OWN_KEY_PARAMETER).unwrap_or(rest))
}

/// Returns whether a media type is that of a cached output with a key of its own.
pub fn has_own_key(media_type: &str) -> bool {
    media_type.starts_with(ENCRYPTED_MEDIA_TYPE) && media_type.ends_with(OWN_KEY_PARAMETER)
}

/// Returns the persons of a record or cached result, as the entry states them.
pub fn persons(entry: &Entry) -> Vec<String> {
    match &entry.body {
        Body::RecordAdd(add) => persons_of(&add.record).map(str::to_owned).collect(),
        Body::Write(write) => write.told.person.iter().map(ToString::to_string).collect(),
        _ => Vec::new(),
    }
}

/// Returns the persons in a record's fields. Values that are not names are ignored.
pub fn persons_of(record: &Object) -> impl Iterator<Item = &str> {
    let others = record.get(PERSONS_FIELD).and_then(Value::as_array);
    let first = record.get("person").into_iter();
    first
        .chain(others.unwrap_or_default())
        .filter_map(Value::as_str)
        .filter(|person| name_problem(person).is_none())
}

/// A registered tenant key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegisteredKey {
    /// The key's id.
    pub id: String,
    /// A pseudonym that only this key computes. An id alone does not show that an auditor was
    /// given the right key.
    pub check: TaggedDigest,
}

impl RegisteredKey {
    /// Describes a key.
    pub fn new(id: impl Into<String>, check: TaggedDigest) -> Self {
        let id = id.into();
        Self { id, check }
    }
}

/// One record of the register.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// Registers a key.
    pub key: Option<RegisteredKey>,
    /// Forbids later entries to name the key with this id.
    pub retire: Option<String>,
    /// Sets whether every person must be under a registered key that the entry names.
    pub strict: Option<bool>,
    /// Sets whether writers fold the case of persons.
    pub fold_case: Option<bool>,
}

/// A record that is not a change of the register.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ChangeError(String);

impl Change {
    /// Reads a record's fields.
    ///
    /// # Errors
    /// [`ChangeError`] if a field is unknown or invalid, or there is none.
    pub fn read(record: &Object) -> Result<Self, ChangeError> {
        let id = |name| field(record, name, "8 lower-case hex digits", read_id);
        let flag = |name| field(record, name, "`true` or `false`", Value::as_bool);
        let check = field(record, "check", "a keyed pseudonym", read_check)?;
        let change = Self {
            key: id("key")?
                .zip(check)
                .map(|(id, check)| RegisteredKey { id, check }),
            retire: id("retire")?,
            strict: flag("strict")?,
            fold_case: flag("fold_case")?,
        };

        // The round trip exposes an unknown field, and a `key` or `check` without the other.
        if record.is_empty() || change.to_object() != *record {
            let expected = "expected only `key` with `check`, `retire`, `strict` or `fold_case`";
            return Err(ChangeError(expected.to_owned()));
        }
        Ok(change)
    }

    /// Returns the record's fields.
    pub fn to_object(&self) -> Object {
        let key = self.key.as_ref();
        Object::new()
            .with("check", key.map(|key| key.check.to_string().into()))
            .with("fold_case", self.fold_case.map(Value::from))
            .with("key", key.map(|key| key.id.as_str().into()))
            .with("retire", self.retire.as_deref().map(Value::from))
            .with("strict", self.strict.map(Value::from))
    }
}

fn field<T>(
    record: &Object,
    name: &str,
    expected: &str,
    read: impl Fn(&Value) -> Option<T>,
) -> Result<Option<T>, ChangeError> {
    let invalid = || ChangeError(format!("`{name}` must be {expected}"));
    record
        .get(name)
        .map(|value| read(value).ok_or_else(invalid))
        .transpose()
}

fn read_id(value: &Value) -> Option<String> {
    value.as_str().filter(|id| is_key_id(id)).map(str::to_owned)
}

fn read_check(value: &Value) -> Option<TaggedDigest> {
    let check = TaggedDigest::parse_tagged(value.as_str()?)?;
    (check.algorithm == DigestAlgorithm::HmacSha3_256).then_some(check)
}

/// The result of a tenant's changes, in the order of the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Register {
    keys: Vec<RegisteredKey>,
    retired: Vec<String>,
    changes: usize,
    strict: bool,
    /// `None` while the case was never folded.
    fold_case: Option<bool>,
}

impl Register {
    /// Applies the register's records among one tenant's entries, which must be oldest first.
    /// Earlier rules allowed any record under this subject, so an invalid one means nothing.
    pub fn of<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Self {
        let mut register = Self::default();
        for entry in entries.into_iter().filter(|entry| is_register(entry)) {
            if let Body::RecordAdd(add) = &entry.body
                && let Ok(change) = Change::read(&add.record)
            {
                register.apply(&change);
            }
        }
        register
    }

    /// Applies the next change. A key keeps the check with which it was first registered.
    pub fn apply(&mut self, change: &Change) {
        self.changes = self.changes.saturating_add(1);

        if let Some(key) = &change.key
            && self.key(&key.id).is_none()
        {
            self.keys.push(key.clone());
        }
        if let Some(id) = &change.retire
            && self.is_usable(id)
        {
            self.retired.push(id.clone());
        }

        self.strict = change.strict.unwrap_or(self.strict);
        // Turning off what was never on must leave `None`, which means that no person was folded.
        if change.fold_case == Some(true) || self.ever_folded() {
            self.fold_case = change.fold_case.or(self.fold_case);
        }
    }

    /// Returns whether the tenant has a register.
    pub fn exists(&self) -> bool {
        self.changes > 0
    }

    /// Returns the number of changes.
    pub fn changes(&self) -> usize {
        self.changes
    }

    /// Returns all keys, retired or not, in the order of their registration.
    pub fn keys(&self) -> &[RegisteredKey] {
        &self.keys
    }

    /// Returns the key with this id.
    pub fn key(&self, id: &str) -> Option<&RegisteredKey> {
        self.keys.iter().find(|key| key.id == id)
    }

    /// Returns whether a new entry may name this key: it is registered and not retired.
    pub fn is_usable(&self, id: &str) -> bool {
        self.key(id).is_some() && !self.retired.iter().any(|retired| retired == id)
    }

    /// Returns whether every new person must be under a registered key that the entry names.
    pub fn is_strict(&self) -> bool {
        self.strict
    }

    /// Returns whether writers fold the case of persons.
    pub fn folds_case(&self) -> bool {
        self.fold_case == Some(true)
    }

    /// Returns whether they ever did, so that searches must try the folded spelling.
    pub fn ever_folded(&self) -> bool {
        self.fold_case.is_some()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::format::canonical::parse;

    fn read(text: &str) -> Result<Change, ChangeError> {
        let text = text.replace("CHECK", &format!("hmac-sha3-256:{}", "ab".repeat(32)));
        Change::read(parse(text.as_bytes()).unwrap().as_object().unwrap())
    }

    #[test]
    fn a_register_forgets_no_key_and_no_spelling() {
        let mut register = Register::default();
        for text in [
            r#"{"key":"0000000a","check":"CHECK","strict":true,"fold_case":true}"#,
            r#"{"key":"0000000b","check":"CHECK","retire":"0000000a"}"#,
            r#"{"key":"0000000a","check":"CHECK","fold_case":false}"#,
        ] {
            register.apply(&read(text).unwrap());
        }

        assert_eq!(register.keys().len(), 2);
        let usable = ["0000000a", "0000000b", "0000000c"].map(|id| register.is_usable(id));
        assert_eq!(usable, [false, true, false]);
        assert!(register.is_strict() && register.ever_folded() && !register.folds_case());
    }

    #[test]
    fn a_change_with_a_missing_unknown_or_invalid_field_is_refused() {
        for text in [
            "{}",
            r#"{"key":"0000000a"}"#,
            r#"{"check":"CHECK","strict":true}"#,
            r#"{"key":"0000000A","check":"CHECK"}"#,
            r#"{"strict":"true"}"#,
            r#"{"strict":true,"note":"x"}"#,
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
