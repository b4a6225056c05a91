//! The result of mapping a row.

use candor_ledger::canonical;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use serde_json::Value;

use crate::json::to_canonical;
use crate::privacy::Fields;

/// The records of one row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MappedRow {
    /// The row's own record, then its review and outcome, if any. Empty if the row is filtered out.
    pub records: Vec<MappedRecord>,
    /// Assumptions that the user should know about. Equal ones are worded identically.
    pub notes: Vec<String>,
}

/// A record before the privacy policy is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MappedRecord {
    /// The decision or model.
    pub subject: Subject,
    /// The kind of the record.
    pub kind: String,
    /// Fields of the schema start as permanent, all others as erasable.
    pub fields: Fields,
    /// Contents by role, each a text or a JSON structure.
    pub contents: Vec<(String, Value)>,
    /// Where each field came from.
    pub sources: Vec<Source>,
}

/// The origin of one field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Source {
    /// The column or path. `None` for a constant.
    pub column: Option<String>,
    /// The field, `decision` for the id, or `content.ROLE`.
    pub field: String,
}

impl MappedRecord {
    /// Hashes everything that the record states. Equal rows give equal digests, whatever the privacy
    /// policy is, so the ledger can recognise a row whose contents it cannot read.
    pub fn source_id(&self) -> String {
        let contents = self.contents.iter().cloned().collect();
        let parts = [&self.fields.permanent, &self.fields.erasable, &contents];
        let mut parts = parts
            .map(|part| canonical::Value::from(to_canonical(part)))
            .to_vec();
        parts.push(self.subject.to_string().into());
        TaggedDigest::sha3(sha3_256(&canonical::Value::Array(parts).to_bytes())).to_string()
    }
}
