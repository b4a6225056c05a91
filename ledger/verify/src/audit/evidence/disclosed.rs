//! The form in which a file carries contents, and the read by which the ledger knows of that file.

use std::collections::BTreeMap;
use std::fmt;

use super::EvidenceError;
use super::end::is_end;
use super::read::{self, ObjectReader};
use crate::entry::{Body, Entry};
use crate::format::canonical::{Object, Value};
use crate::format::ids::{RequestId, Seq};
use crate::format::text::base64;

/// The last digits of the request ID of the read that starts an export. A record would be plainer,
/// but an auditor may export without the right to write one.
const EXPORT_SUFFIX: &str = "e4904700";

/// A record's own key, with stored contents of that record; or the same for the output of a
/// `cache.write`. Nothing in it is verified.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DisclosedRecord {
    /// The position of the record's entry.
    pub seq: Seq,
    /// The secret of the record's key, which decrypts no other record.
    pub key: [u8; 32],
    /// The ciphertexts by role.
    pub stored: BTreeMap<String, Vec<u8>>,
}

impl DisclosedRecord {
    /// Combines a record's key with its ciphertexts.
    pub fn new(seq: Seq, key: [u8; 32], stored: BTreeMap<String, Vec<u8>>) -> Self {
        Self { seq, key, stored }
    }

    pub(crate) fn from_value(at: &str, item: Value) -> Result<Self, EvidenceError> {
        let mut reader = ObjectReader::object(item, at)?;
        let seq = Seq(reader.number("seq")?);
        let key = read::hash(&format!("{at}.key"), reader.take("key")?)?;
        let stored = reader.map("stored", read::bytes)?;
        reader.end()?;
        Ok(Self::new(seq, key.0, stored))
    }

    pub(crate) fn to_value(&self) -> Value {
        let mut stored = Object::new();
        for (role, bytes) in &self.stored {
            stored = stored.with(role, Some(Value::from(base64(bytes))));
        }

        Value::Object(Object::from([
            ("key", base64(&self.key).into()),
            ("seq", Value::number(self.seq.0)),
            ("stored", Value::Object(stored)),
        ]))
    }
}

impl fmt::Debug for DisclosedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DisclosedRecord")
            .field("seq", &self.seq)
            .field("roles", &self.stored.keys())
            .finish_non_exhaustive()
    }
}

/// Turns a new request ID into that of the read which starts an export.
pub fn export_request_id(id: RequestId) -> RequestId {
    let mut text = id.to_string();
    text.replace_range(text.len() - EXPORT_SUFFIX.len().., EXPORT_SUFFIX);
    RequestId::parse(&text).expect("invariant: only random digits have changed")
}

/// Returns whether an entry says that contents of its subject were put into a file.
pub fn is_export(entry: &Entry) -> bool {
    matches!(entry.body, Body::RecordRead(_) | Body::ReadAsOf(_))
        && !is_end(entry)
        && entry
            .request_id
            .is_some_and(|id| id == export_request_id(id))
}
