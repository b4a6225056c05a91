//! A reader that consumes the members of a JSON object and rejects leftovers.

use super::EntryError;
use super::subject::Subject;
use crate::format::canonical::Value;
use crate::format::decimal::Decimal;
use crate::format::digest::{DigestAlgorithm, TaggedDigest};
use crate::format::fingerprint::name_problem;
use crate::format::text;

/// The members of an entry, its body or a nested object. Reading a member removes it, and
/// [`Fields::finish`] rejects any that remain.
pub(super) struct Fields {
    /// The object's path in the entry with a trailing dot; empty for the entry itself.
    prefix: String,
    /// The unread members, in canonical order.
    members: Vec<(String, Value)>,
}

impl Fields {
    pub(super) fn from_entry(value: Value) -> Result<Self, EntryError> {
        match value {
            Value::Object(object) => Ok(Self {
                prefix: String::new(),
                members: object.into_members(),
            }),
            other => Err(EntryError::Malformed {
                key: String::new(),
                problem: format!("is missing: the entry is {}, not an object", other.kind()),
            }),
        }
    }

    /// # Errors
    /// Fails if a member remains, which means that this version does not know it.
    pub(super) fn finish(self) -> Result<(), EntryError> {
        match self.members.first() {
            None => Ok(()),
            Some((key, _)) => Err(self.not_understood(key, key)),
        }
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.peek(key).is_some()
    }

    /// Returns the keys of the unread members.
    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = &str> {
        self.members.iter().map(|(key, _)| key.as_str())
    }

    /// Reads every member as an object, and returns the results with their keys.
    pub(super) fn each<T>(
        mut self,
        read: impl Fn(Self) -> Result<T, EntryError>,
    ) -> Result<Vec<(String, T)>, EntryError> {
        let members = core::mem::take(&mut self.members);
        members
            .into_iter()
            .map(|(key, value)| {
                let item = read(self.nested(&key, value)?)?;
                Ok((key, item))
            })
            .collect()
    }

    /// Removes and returns a member, if present.
    pub(super) fn take_any(&mut self, key: &str) -> Option<Value> {
        let at = self.members.iter().position(|(name, _)| name == key)?;
        Some(self.members.remove(at).1)
    }

    pub(super) fn object(&mut self, key: &str) -> Result<Self, EntryError> {
        let value = self.take(key)?;
        self.nested(key, value)
    }

    pub(super) fn objects(&mut self, key: &str) -> Result<Vec<Self>, EntryError> {
        let items = self.array(key)?.into_iter();
        items.map(|item| self.nested(key, item)).collect()
    }

    pub(super) fn array(&mut self, key: &str) -> Result<Vec<Value>, EntryError> {
        match self.take(key)? {
            Value::Array(items) => Ok(items),
            other => Err(self.wrong_kind(key, &other, "a list")),
        }
    }

    pub(super) fn text(&mut self, key: &str) -> Result<String, EntryError> {
        match self.take(key)? {
            Value::Str(text) => Ok(text),
            other => Err(self.wrong_kind(key, &other, "a string")),
        }
    }

    /// Reads a string of 1 to `len_max` bytes.
    pub(super) fn text_within(&mut self, key: &str, len_max: usize) -> Result<String, EntryError> {
        let text = self.text(key)?;
        match text_problem(&text, len_max) {
            None => Ok(text),
            Some(problem) => Err(self.malformed(key, problem)),
        }
    }

    pub(super) fn name(&mut self, key: &str) -> Result<String, EntryError> {
        let name = self.text(key)?;
        match name_problem(&name) {
            None => Ok(name),
            Some(problem) => Err(self.malformed(key, problem)),
        }
    }

    pub(super) fn name_or_empty(&mut self, key: &str) -> Result<String, EntryError> {
        if self.peek(key).and_then(Value::as_str) == Some("") {
            return self.text(key);
        }
        self.name(key)
    }

    pub(super) fn int(&mut self, key: &str) -> Result<u64, EntryError> {
        let value = self.take(key)?;
        let number = match &value {
            Value::Int(number) => u64::try_from(*number).ok(),
            _ => None,
        };
        number.ok_or_else(|| self.wrong_kind(key, &value, "a non-negative integer"))
    }

    pub(super) fn int_or_null(&mut self, key: &str) -> Result<Option<u64>, EntryError> {
        if self.take_if_null(key) {
            return Ok(None);
        }
        self.int(key).map(Some)
    }

    /// Reads a string and converts it with `parse`.
    pub(super) fn parsed<T>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, EntryError> {
        let text = self.text(key)?;
        parse(&text).ok_or_else(|| self.malformed(key, format!("cannot be {text:?}")))
    }

    pub(super) fn parsed_or_null<T>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, EntryError> {
        if self.take_if_null(key) {
            return Ok(None);
        }
        self.parsed(key, parse).map(Some)
    }

    pub(super) fn subject(&mut self, key: &str) -> Result<Subject, EntryError> {
        self.parsed(key, |text| Subject::parse(text).ok())
    }

    /// Reads a subject that can be a successor: a fingerprint or a model.
    pub(super) fn successor(&mut self, key: &str) -> Result<Subject, EntryError> {
        match self.subject(key)? {
            found @ (Subject::Fingerprint(_) | Subject::Model(_)) => Ok(found),
            other => Err(self.malformed(key, format!("cannot be `{other}`"))),
        }
    }

    /// Reads a subject that must be a model.
    pub(super) fn model_subject(&mut self, key: &str) -> Result<Subject, EntryError> {
        match self.subject(key)? {
            found @ Subject::Model(_) => Ok(found),
            other => Err(self.malformed(key, format!("cannot be `{other}`"))),
        }
    }

    pub(super) fn decimal(&mut self, key: &str) -> Result<Decimal, EntryError> {
        self.parsed(key, |text| Decimal::parse(text).ok())
    }

    /// Reads a tagged digest.
    pub(super) fn tagged(&mut self, key: &str) -> Result<TaggedDigest, EntryError> {
        self.parsed(key, TaggedDigest::parse_tagged)
    }

    /// Reads a tagged SHA3-256 digest.
    pub(super) fn sha3(&mut self, key: &str) -> Result<[u8; 32], EntryError> {
        let digest = self.tagged(key)?;
        if digest.algorithm == DigestAlgorithm::Sha3_256 {
            Ok(digest.bytes)
        } else {
            Err(self.malformed(key, "is not tagged sha3-256:".to_owned()))
        }
    }

    /// Reads canonical base64 of exactly `N` bytes.
    pub(super) fn base64<const N: usize>(&mut self, key: &str) -> Result<[u8; N], EntryError> {
        self.parsed(key, |text| text::parse_base64(text)?.try_into().ok())
    }

    /// Reads a key that may be absent.
    pub(super) fn optional<T>(
        &mut self,
        key: &str,
        read: impl FnOnce(&mut Self, &str) -> Result<T, EntryError>,
    ) -> Result<Option<T>, EntryError> {
        if self.has(key) {
            read(self, key).map(Some)
        } else {
            Ok(None)
        }
    }

    pub(super) fn malformed(&self, key: &str, problem: String) -> EntryError {
        let key = self.path(key);
        EntryError::Malformed { key, problem }
    }

    pub(super) fn not_understood(&self, key: &str, found: &str) -> EntryError {
        let found = found.chars().take(FOUND_CHARS_MAX).collect();
        let key = self.path(key).chars().take(FOUND_CHARS_MAX).collect();
        EntryError::NotUnderstood { key, found }
    }

    fn take(&mut self, key: &str) -> Result<Value, EntryError> {
        let value = self.take_any(key);
        value.ok_or_else(|| self.malformed(key, "is missing".to_owned()))
    }

    fn peek(&self, key: &str) -> Option<&Value> {
        let mut members = self.members.iter();
        members.find_map(|(name, value)| (name == key).then_some(value))
    }

    /// Consumes a member if it is `null`, and returns whether it was.
    fn take_if_null(&mut self, key: &str) -> bool {
        let is_null = self.peek(key) == Some(&Value::Null);
        if is_null {
            self.take_any(key);
        }
        is_null
    }

    fn wrong_kind(&self, key: &str, found: &Value, wanted: &str) -> EntryError {
        let found = found.kind();
        self.malformed(key, format!("is {found}, not {wanted}"))
    }

    /// Returns a reader for `value`, which must be an object and was found under `key`.
    fn nested(&self, key: &str, value: Value) -> Result<Self, EntryError> {
        match value {
            Value::Object(object) => Ok(Self {
                prefix: self.path(key) + ".",
                members: object.into_members(),
            }),
            other => Err(self.wrong_kind(key, &other, "an object")),
        }
    }

    fn path(&self, key: &str) -> String {
        [&self.prefix, key].concat()
    }
}

/// Maximum number of characters of an unknown key or value that an error quotes.
const FOUND_CHARS_MAX: usize = 80;

/// Validates free text. An error is a phrase that completes "field `x` ...".
pub fn text_problem(text: &str, len_max: usize) -> Option<String> {
    match text.len() {
        0 => Some("is empty".to_owned()),
        len if len > len_max => Some(format!("has `{len}` bytes, more than {len_max}")),
        _ => None,
    }
}

/// Encodes a number for an entry.
///
/// # Panics
/// If the number exceeds 2^53 - 1. Numbers that were parsed from an entry or validated by the rules
/// never do.
pub(super) fn int(number: u64) -> Value {
    Value::try_from(number).expect("invariant: numbers of entries are at most 2^53 - 1")
}

/// Encodes a SHA3-256 digest for an entry.
pub(super) fn sha3(digest: &[u8; 32]) -> Value {
    TaggedDigest::sha3(*digest).to_string().into()
}

/// Encodes bytes as canonical base64.
pub(super) fn base64(bytes: &[u8]) -> Value {
    text::base64(bytes).into()
}
