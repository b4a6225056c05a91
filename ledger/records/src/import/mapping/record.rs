//! The result of mapping a row.

use std::borrow::Cow;

use candor_ledger::canonical;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use serde_json::Value;

use super::call;
use super::convert::{self, is_missing};
use super::path::resolve_exact;
use crate::record::fields::fold_name;
use crate::record::privacy::Fields;
use crate::record::{persons, typed};
use crate::schema_of;
use crate::value::json::{Exact, ExactMembers, to_canonical};
use crate::value::number::is_digits;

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
    /// An alias has named the person, so further ones such as `patient_id` do too.
    pub(super) admits_further_persons: bool,
    /// The values as the row gave them, by [`Source::field`].
    pub(crate) given: ExactMembers,
    /// The fields that the user has said the file does not have.
    pub(super) declared_absent: Vec<String>,
    /// The row is from a table, whose cells have no types.
    pub(crate) is_from_cells: bool,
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

    /// Remembers the row as it was given, so that contents keep its numbers and nulls.
    pub fn keep_as_given(&mut self, row: &Exact) {
        for Source { column, field } in &self.sources {
            let Some(column) = column else { continue };
            // A name may have dots of its own, and most columns are no paths.
            let given = match row {
                Exact::Object(members) if members.contains_key(column) => {
                    members.get(column).cloned()
                }
                _ => resolve_exact(row, column),
            };
            self.given.extend(given.map(|given| (field.clone(), given)));
        }
    }

    /// Returns the contents by role, as the row gave them.
    pub fn exact_contents(&self) -> impl Iterator<Item = (&str, Exact)> {
        self.contents.iter().map(|(role, value)| {
            let given = self.given.get(&format!("content.{role}"));
            (role.as_str(), given.unwrap_or(&Exact::Null).restore(value))
        })
    }

    /// Gives names their one spelling, gathers the persons of all columns in `person`, and reads a call's
    /// status and token counts. Call
    /// [`source_id`](Self::source_id) first: it must stay what earlier releases computed.
    pub fn normalise(&mut self) {
        self.read_call();

        let mut further_persons = Vec::new();
        for source in &mut self.sources {
            let value = self.fields.erasable.get(&source.field);
            if let Some(found) = value.and_then(|value| persons_in(source, value)) {
                further_persons.extend(found);
                self.fields.erasable.remove(&source.field);
                persons::FIELD.clone_into(&mut source.field);
            } else if let Some(value) = value
                && is_person_column(source)
                && persons::is_broken_list(value)
            {
                // Validation refuses it there.
                self.fields
                    .permanent
                    .insert(persons::FIELD.to_owned(), value.clone());
            } else if let Some(value) = value
                && self.admits_further_persons
            {
                further_persons.extend(convert::further_persons(&source.field, value));
            }
        }

        let fields = &mut self.fields.permanent;
        persons::gather(fields, further_persons);
        let schema = schema_of(&self.kind);
        typed::normalise(&self.kind, &schema, fields);

        for (name, value) in fields {
            if self.is_from_cells
                && typed::is_label_field(&self.kind, &schema, name)
                && let Some(text) = value.as_str()
            {
                *value = typed::label_from_text(text);
            }
        }
    }

    fn read_call(&mut self) {
        let Fields {
            permanent,
            erasable,
        } = &mut self.fields;
        for reading in call::read(&self.kind, permanent, erasable.iter()) {
            let field = reading.field.to_owned();
            if self.declared_absent.contains(&field) {
                continue;
            }

            let source = self
                .sources
                .iter()
                .find(|source| source.field == reading.column);
            let column = source.and_then(|source| source.column.clone());
            self.sources.retain(|source| source.field != field);
            // A status that is read says no more than `status` and `http_status` do now.
            if reading.column == field && field == "status" {
                erasable.remove(&field);
            }
            self.sources.push(Source {
                column: column.or(Some(reading.column)),
                field: field.clone(),
            });
            permanent.insert(field, reading.value);
        }
    }
}

fn is_person_column(source: &Source) -> bool {
    let column = source.column.as_deref().unwrap_or_default();
    persons::is_plural(&source.field)
        || persons::is_plural(column)
        || fold_name(column) == persons::FIELD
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
