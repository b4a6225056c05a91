//! The result of mapping a row.

use std::borrow::Cow;

use candor_ledger::canonical;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use serde_json::Value;

use super::convert::{self, is_missing};
use crate::fields::fold_name;
use crate::json::to_canonical;
use crate::number::is_digits;
use crate::privacy::Fields;
use crate::{persons, schema_of, typed};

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
    /// `confidence` only repeats the column `score`.
    pub(super) is_confidence_copied: bool,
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
        let mut permanent = Cow::Borrowed(&self.fields.permanent);
        if self.is_confidence_copied {
            // Release 0.2.0 hashed the row without the copy.
            permanent.to_mut().remove("confidence");
        }

        let parts = [&*permanent, &self.fields.erasable, &contents];
        let mut parts = parts
            .map(|part| canonical::Value::from(to_canonical(part)))
            .to_vec();
        parts.push(self.subject.to_string().into());
        TaggedDigest::sha3(sha3_256(&canonical::Value::Array(parts).to_bytes())).to_string()
    }

    /// Gives names their one spelling, and gathers the persons of all columns in `person`. Call
    /// [`source_id`](Self::source_id) first: it must stay what earlier releases computed.
    pub fn normalise(&mut self) {
        let mut further_persons = Vec::new();
        for source in &mut self.sources {
            let value = self.fields.erasable.get(&source.field);
            if let Some(found) = value.and_then(|value| persons_in(source, value)) {
                further_persons.extend(found);
                self.fields.erasable.remove(&source.field);
                persons::FIELD.clone_into(&mut source.field);
            }
        }

        let fields = &mut self.fields.permanent;
        persons::gather(fields, further_persons);
        typed::normalise(&self.kind, &schema_of(&self.kind), fields);
    }
}

/// Returns the persons in a column `persons`, or in a further column `person`.
pub(super) fn persons_in(source: &Source, value: &Value) -> Option<Vec<String>> {
    let column = source.column.as_deref().unwrap_or_default();
    if is_missing(None, value) {
        return None;
    }

    if persons::is_plural(&source.field) || persons::is_plural(column) {
        // A cell with one number is more likely to count persons than to name one.
        let is_count = value.as_str().is_some_and(|text| is_digits(text.trim()));
        return if is_count {
            None
        } else {
            persons::parse_plural(value)
        };
    }

    if fold_name(column) != persons::FIELD {
        return None;
    }
    persons::of(&convert::persons(value).ok()?)
}
