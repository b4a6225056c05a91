//! Bodies of record and erasure entries, which were introduced in rules version 2.

use std::collections::BTreeMap;

use super::EntryError;
use super::fields::{Fields, int, sha3};
use super::write::read_media_type;
use crate::format::canonical::view::ObjectView;
use crate::format::canonical::{Object, Value};
use crate::format::digest::TaggedDigest;
use crate::format::fingerprint::name_problem;
use crate::format::ids::Seq;

/// Maximum size in bytes of a record's canonical form.
pub const RECORD_LEN_MAX: usize = 8_192;

/// Maximum nesting depth of a record, including the record itself. Canonical JSON allows eight
/// levels, and the entry uses two.
pub const RECORD_DEPTH_MAX: usize = 6;

/// Maximum number of contents in one record.
pub const CONTENTS_MAX: usize = 16;

/// `record.add`: a caller's record of a decision, review, outcome, tool call or model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordAdd {
    /// The record's kind, a name such as `decision`.
    pub kind: String,
    /// The record's schema, a name such as `candor.decision/1`.
    pub schema: String,
    /// The record's fields: at most [`RECORD_LEN_MAX`] bytes and [`RECORD_DEPTH_MAX`] levels.
    pub record: Object,
    /// The record's contents by role; at most [`CONTENTS_MAX`].
    pub content: BTreeMap<String, Content>,
    /// Digest of the canonical request.
    pub request: [u8; 32],
}

/// A record's reference to bytes that are stored outside the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// SHA3-256 of the bytes as they are stored.
    pub digest: [u8; 32],
    /// The stored length in bytes.
    pub len: u64,
    /// The media type of the bytes.
    pub media_type: String,
}

/// `record.read`: the bytes of a content were disclosed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordRead {
    /// The position of the `record.add` that refers to the content.
    pub seq: Seq,
    /// The content's role in that record.
    pub role: String,
    /// SHA3-256 of the bytes.
    pub digest: [u8; 32],
}

/// `value.erase`: an output or content is permanently erased on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erase {
    /// SHA3-256 of the bytes.
    pub digest: [u8; 32],
    /// The reason, a name such as `gdpr-17`.
    pub reason: String,
    /// The name of the approver.
    pub approver: String,
    /// Digest of the canonical request.
    pub request: [u8; 32],
}

impl RecordAdd {
    pub(super) fn view(&self) -> ObjectView<'_> {
        let mut contents = ObjectView::new();
        for (role, content) in &self.content {
            contents = contents.with(role, content.view());
        }

        ObjectView::new()
            .with_some("content", (!self.content.is_empty()).then_some(contents))
            .with("kind", self.kind.as_str())
            .with("record", &self.record)
            .with("request", TaggedDigest::sha3(self.request))
            .with("schema", self.schema.as_str())
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            kind: fields.name("kind")?,
            schema: fields.name("schema")?,
            record: read_record(fields)?,
            content: fields
                .optional("content", read_contents)?
                .unwrap_or_default(),
            request: fields.sha3("request")?,
        })
    }
}

impl Content {
    fn view(&self) -> ObjectView<'_> {
        ObjectView::new()
            .with("digest", TaggedDigest::sha3(self.digest))
            .with("len", int(self.len))
            .with("media_type", self.media_type.as_str())
    }

    fn read(mut fields: Fields) -> Result<Self, EntryError> {
        let content = Self {
            digest: fields.sha3("digest")?,
            len: fields.int("len")?,
            media_type: read_media_type(&mut fields)?,
        };
        fields.finish()?;
        Ok(content)
    }
}

impl RecordRead {
    pub(super) fn to_object(&self) -> Object {
        Object::from([
            ("digest", sha3(&self.digest)),
            ("role", self.role.as_str().into()),
            ("seq", int(self.seq.0)),
        ])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            seq: Seq(fields.int("seq")?),
            role: fields.name("role")?,
            digest: fields.sha3("digest")?,
        })
    }
}

impl Erase {
    pub(super) fn to_object(&self) -> Object {
        Object::from([
            ("approver", self.approver.as_str().into()),
            ("digest", sha3(&self.digest)),
            ("reason", self.reason.as_str().into()),
            ("request", sha3(&self.request)),
        ])
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            digest: fields.sha3("digest")?,
            reason: fields.name("reason")?,
            approver: fields.name("approver")?,
            request: fields.sha3("request")?,
        })
    }
}

/// Validates a record's size and depth. An error is a phrase that completes "field `x` ...".
pub fn record_problem(record: &Object) -> Option<String> {
    let len = record.text_len();
    if len > RECORD_LEN_MAX {
        return Some(format!(
            "has `{len}` bytes, more than {RECORD_LEN_MAX}: store long text as content instead"
        ));
    }

    let depth = object_depth(record);
    (depth > RECORD_DEPTH_MAX)
        .then(|| format!("is nested `{depth}` levels deep, more than {RECORD_DEPTH_MAX}"))
}

/// Validates the number of contents, like [`record_problem`].
pub fn contents_problem(count: usize) -> Option<String> {
    (count > CONTENTS_MAX).then(|| format!("has `{count}` roles, more than {CONTENTS_MAX}"))
}

/// Returns the nesting depth of objects and lists, including the outermost.
fn object_depth(object: &Object) -> usize {
    let inner = object.iter().map(|(_, value)| value_depth(value)).max();
    inner.unwrap_or(0).saturating_add(1)
}

fn value_depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => {
            let inner = items.iter().map(value_depth).max();
            inner.unwrap_or(0).saturating_add(1)
        }
        Value::Object(object) => object_depth(object),
        _ => 0,
    }
}

fn read_record(fields: &mut Fields) -> Result<Object, EntryError> {
    let record = match fields.take_any("record") {
        Some(Value::Object(record)) => Ok(record),
        Some(other) => Err(format!("is {}, not an object", other.kind())),
        None => Err("is missing".to_owned()),
    };
    let record = record.map_err(|problem| fields.malformed("record", problem))?;

    match record_problem(&record) {
        None => Ok(record),
        Some(problem) => Err(fields.malformed("record", problem)),
    }
}

fn read_contents(fields: &mut Fields, key: &str) -> Result<BTreeMap<String, Content>, EntryError> {
    let roles = fields.object(key)?;
    let count = roles.keys().len();
    if count == 0 {
        return Err(fields.malformed(key, "is empty".to_owned()));
    }
    if let Some(problem) = contents_problem(count) {
        return Err(fields.malformed(key, problem));
    }

    for role in roles.keys() {
        if let Some(problem) = name_problem(role) {
            return Err(roles.malformed(role, problem));
        }
    }
    Ok(roles.each(Content::read)?.into_iter().collect())
}
