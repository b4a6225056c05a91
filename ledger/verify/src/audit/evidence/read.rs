//! Parsing and structural validation of [`Evidence`].

use std::collections::BTreeMap;

use super::{
    CLAIMS_MAX, Claim, ENTRIES_MAX, EVIDENCE_LEN_MAX, Evidence, EvidenceEntry, EvidenceError,
    EvidenceValue, NOTES_MAX, PATH_LEN_MAX, SEPARATORS_MAX, VALUES_MAX,
};
use crate::format::canonical::{self, Object, Value};
use crate::format::digest::TaggedDigest;
use crate::format::ids::{Seq, TreeSize};
use crate::format::text::parse_base64;
use crate::tree::NodeHash;

/// Parses JSON within the limits of an evidence file.
pub(super) fn json(bytes: &[u8]) -> Result<Value, EvidenceError> {
    check_size(bytes)?;
    Ok(canonical::parse(bytes)?)
}

/// Returns a file's format, which must be one of `formats`, and its other members.
pub(crate) fn open(
    bytes: &[u8],
    formats: &[&'static str],
) -> Result<(&'static str, ObjectReader), EvidenceError> {
    let Value::Object(mut file) = json(bytes)? else {
        return Err(field_error("the file", "expected an object"));
    };

    // Check the format first: another version may have other keys.
    let stated = file.remove("format");
    let stated = stated.as_ref().and_then(Value::as_str).unwrap_or_default();
    match formats.iter().find(|format| **format == stated) {
        Some(format) => Ok((format, ObjectReader::new(file, "the file".to_owned()))),
        None => Err(EvidenceError::Format(stated.to_owned())),
    }
}

/// Reads the members that all versions have. Any other member is an error.
pub(super) fn evidence(mut file: ObjectReader) -> Result<Evidence, EvidenceError> {
    let evidence = Evidence {
        origin: file.text("origin")?,
        tenant: file.text("tenant")?,
        subject: file.text("subject")?,
        size: TreeSize(file.number("size")?),
        notes: file.list("notes", NOTES_MAX, |at, value| as_text(value, at))?,
        entries: file.list("entries", ENTRIES_MAX, entry)?,
        values: file.list("values", VALUES_MAX, value)?,
        claims: claims(file.take("claims")?)?,
    };
    file.end()?;

    check_form(&evidence)?;
    Ok(evidence)
}

/// Checks the limits and the constraints between fields.
pub(super) fn check_form(evidence: &Evidence) -> Result<(), EvidenceError> {
    let Evidence {
        notes,
        entries,
        values,
        claims,
        ..
    } = evidence;
    let lists = [
        ("notes", notes.len(), NOTES_MAX),
        ("entries", entries.len(), ENTRIES_MAX),
        ("values", values.len(), VALUES_MAX),
        ("claims", claims.len(), CLAIMS_MAX),
    ];
    for (name, len, len_max) in lists {
        check_len(name, len, len_max)?;
    }

    if notes.is_empty() {
        return Err(field_error("notes", "expected at least one checkpoint"));
    }
    if claims.is_empty() {
        return Err(field_error("claims", "expected at least one claim"));
    }

    check_unique("notes", notes)?;
    check_unique("claims", claims)?;
    let hashes: Vec<[u8; 32]> = values.iter().map(|value| value.output_hash).collect();
    check_unique("values", &hashes)?;
    check_entries(entries, notes.len())
}

fn check_entries(entries: &[EvidenceEntry], notes: usize) -> Result<(), EvidenceError> {
    for (at, (entry, next)) in entries.iter().zip(entries.iter().skip(1)).enumerate() {
        if entry.index >= next.index {
            let problem = format!(
                "index `{}` is not greater than the previous index `{}`",
                next.index, entry.index
            );
            return Err(field_error(&format!("entries[{}]", at + 1), &problem));
        }
    }

    for (at, entry) in entries.iter().enumerate() {
        let problem = if !usize::try_from(entry.note).is_ok_and(|note| note < notes) {
            format!(
                "note `{}` is out of range: the file has {notes} notes",
                entry.note
            )
        } else if entry.path.len() > PATH_LEN_MAX {
            format!(
                "the path has {} hashes, the limit is {PATH_LEN_MAX}",
                entry.path.len()
            )
        } else {
            continue;
        };
        return Err(field_error(&format!("entries[{at}]"), &problem));
    }
    Ok(())
}

fn check_unique<T: Ord>(name: &str, items: &[T]) -> Result<(), EvidenceError> {
    let mut seen = BTreeMap::new();
    for (at, item) in items.iter().enumerate() {
        if let Some(first) = seen.insert(item, at) {
            let problem = format!("duplicate of {name}[{first}]");
            return Err(field_error(&format!("{name}[{at}]"), &problem));
        }
    }
    Ok(())
}

fn check_size(bytes: &[u8]) -> Result<(), EvidenceError> {
    if bytes.len() > EVIDENCE_LEN_MAX {
        let found = format!("{} bytes, the limit is {EVIDENCE_LEN_MAX}", bytes.len());
        return Err(EvidenceError::TooLarge(found));
    }

    let separators = bytes
        .iter()
        .filter(|byte| matches!(byte, b',' | b'[' | b'{'))
        .count();
    if separators > SEPARATORS_MAX {
        let found = format!("{separators} commas and brackets, the limit is {SEPARATORS_MAX}");
        return Err(EvidenceError::TooLarge(found));
    }
    Ok(())
}

fn check_len(at: &str, len: usize, len_max: usize) -> Result<(), EvidenceError> {
    if len > len_max {
        return Err(field_error(
            at,
            &format!("{len} items, the limit is {len_max}"),
        ));
    }
    Ok(())
}

fn entry(at: &str, item: Value) -> Result<EvidenceEntry, EvidenceError> {
    let mut reader = ObjectReader::object(item, at)?;
    let entry = EvidenceEntry {
        line: reader.text("line")?,
        index: Seq(reader.number("index")?),
        path: reader.list("path", PATH_LEN_MAX, hash)?,
        note: reader.number("note")?,
    };
    reader.end()?;
    Ok(entry)
}

fn value(at: &str, item: Value) -> Result<EvidenceValue, EvidenceError> {
    let mut reader = ObjectReader::object(item, at)?;
    let hash = reader.text("output_hash")?;
    let digest = TaggedDigest::parse(&hash).ok();
    let output_hash = digest
        .filter(|digest| TaggedDigest::sha3(digest.bytes).to_string() == hash)
        .ok_or_else(|| {
            field_error(
                &format!("{at}.output_hash"),
                "expected sha3-256: followed by 64 hex digits",
            )
        })?
        .bytes;

    let encoded = reader.text("base64")?;
    let bytes =
        parse_base64(&encoded).ok_or_else(|| field_error(&format!("{at}.base64"), NOT_BASE64))?;
    reader.end()?;
    Ok(EvidenceValue { output_hash, bytes })
}

pub(crate) fn bytes(at: &str, item: Value) -> Result<Vec<u8>, EvidenceError> {
    parse_base64(&as_text(item, at)?).ok_or_else(|| field_error(at, NOT_BASE64))
}

pub(crate) fn hash(at: &str, item: Value) -> Result<NodeHash, EvidenceError> {
    let hash = bytes(at, item)?
        .try_into()
        .map_err(|_| field_error(at, "expected 32 bytes"))?;
    Ok(NodeHash(hash))
}

fn claims(items: Value) -> Result<Vec<Claim>, EvidenceError> {
    let Value::Array(items) = items else {
        return Err(field_error("claims", "expected a list"));
    };

    check_len("claims", items.len(), CLAIMS_MAX)?;
    items
        .into_iter()
        .enumerate()
        .map(|(at, item)| claim(at, item))
        .collect()
}

fn claim(position: usize, item: Value) -> Result<Claim, EvidenceError> {
    let at = format!("claims[{position}]");
    let mut reader = ObjectReader::object(item, &at)?;
    let kind = reader.text("type")?;
    let mut args = ObjectReader::object(reader.take("args")?, &format!("{at}.args"))?;

    let claim = match kind.as_str() {
        "entry" => Claim::Entry {
            seq: Seq(args.number("seq")?),
        },
        "range" => Claim::Range {
            from: Seq(args.number("from")?),
            to: Seq(args.number("to")?),
        },
        "subject-absent" => Claim::SubjectAbsent,
        "subject-complete" => Claim::SubjectComplete,
        "subject-lifecycle" => Claim::SubjectLifecycle {
            from_n: args.number("from_n")?,
            to_n: args.number("to_n")?,
        },
        "value" => Claim::Value {
            seq: Seq(args.number("seq")?),
        },
        _ => return Err(EvidenceError::UnknownClaim { at: position, kind }),
    };
    args.end()?;
    reader.end()?;

    match claim {
        Claim::Range { from, to } if from > to => Err(field_error(&at, "`from` is after `to`")),
        Claim::SubjectLifecycle { from_n, to_n } if from_n == 0 || from_n > to_n => {
            Err(field_error(&at, "expected 1 <= `from_n` <= `to_n`"))
        }
        claim => Ok(claim),
    }
}

/// An object whose keys are consumed one by one. A leftover key is an error.
pub(crate) struct ObjectReader {
    at: String,
    members: Object,
}

impl ObjectReader {
    fn new(members: Object, at: String) -> Self {
        Self { at, members }
    }

    pub(crate) fn object(item: Value, at: &str) -> Result<Self, EvidenceError> {
        match item {
            Value::Object(members) => Ok(Self::new(members, at.to_owned())),
            other => Err(wrong_kind(at, "an object", &other)),
        }
    }

    pub(crate) fn take(&mut self, key: &str) -> Result<Value, EvidenceError> {
        let missing = || field_error(&self.at, &format!("the key `{key}` is missing"));
        self.members.remove(key).ok_or_else(missing)
    }

    pub(crate) fn text(&mut self, key: &str) -> Result<String, EvidenceError> {
        let at = self.path(key);
        as_text(self.take(key)?, &at)
    }

    pub(crate) fn number(&mut self, key: &str) -> Result<u64, EvidenceError> {
        let value = self.take(key)?;
        let want = "a non-negative integer";
        value
            .as_u64()
            .ok_or_else(|| wrong_kind(&self.path(key), want, &value))
    }

    pub(crate) fn list<T>(
        &mut self,
        key: &str,
        len_max: usize,
        read: impl Fn(&str, Value) -> Result<T, EvidenceError>,
    ) -> Result<Vec<T>, EvidenceError> {
        let at = self.path(key);
        let items = match self.take(key)? {
            Value::Array(items) => items,
            other => return Err(wrong_kind(&at, "a list", &other)),
        };
        check_len(&at, items.len(), len_max)?;

        items
            .into_iter()
            .enumerate()
            .map(|(position, item)| read(&format!("{at}[{position}]"), item))
            .collect()
    }

    pub(crate) fn map<T>(
        &mut self,
        key: &str,
        read: impl Fn(&str, Value) -> Result<T, EvidenceError>,
    ) -> Result<BTreeMap<String, T>, EvidenceError> {
        let at = self.path(key);
        let object = Self::object(self.take(key)?, &at)?;
        object
            .members
            .iter()
            .map(|(name, item)| Ok((name.to_owned(), read(&at, item.clone())?)))
            .collect()
    }

    pub(crate) fn end(self) -> Result<(), EvidenceError> {
        match self.members.iter().next() {
            None => Ok(()),
            Some((key, _)) => Err(field_error(
                &self.at,
                &format!("the key `{key}` is unknown"),
            )),
        }
    }

    fn path(&self, key: &str) -> String {
        match self.at.as_str() {
            "the file" => key.to_owned(),
            at => format!("{at}.{key}"),
        }
    }
}

const NOT_BASE64: &str = "expected canonical base64 (RFC 4648 section 4, padded)";

fn as_text(item: Value, at: &str) -> Result<String, EvidenceError> {
    match item {
        Value::Str(text) => Ok(text),
        other => Err(wrong_kind(at, "a string", &other)),
    }
}

fn wrong_kind(at: &str, want: &str, found: &Value) -> EvidenceError {
    field_error(at, &format!("expected {want}, found {}", found.kind()))
}

pub(super) fn field_error(at: &str, problem: &str) -> EvidenceError {
    EvidenceError::Field {
        at: at.to_owned(),
        problem: problem.to_owned(),
    }
}
