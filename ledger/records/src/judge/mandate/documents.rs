//! The documents of a model version, which a mandate can require.

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;

use crate::packing::KEY_ROLE;
use crate::record::schema::{ModelEvent, RecordKind, field};
use crate::record::view::Record;

/// The role of the content that is the document itself.
pub const DOCUMENT_ROLE: &str = "document";

/// The usual kinds of documents, with their titles. Any other label is a kind too.
pub const DOCUMENT_KINDS: [(&str, &str); 5] = [
    ("technical_documentation", "Technical documentation"),
    ("impact_assessment", "Impact assessment"),
    ("training_data_review", "Review of the training data"),
    ("validation_report", "Validation report"),
    ("quality_management", "Quality management records"),
];

/// A record that commits to a document. Its texts are as recorded, so escape them for display.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Document<'e> {
    /// The record.
    pub record: Record<'e>,
    /// The kind, by which a mandate requires it.
    pub kind: &'e str,
    /// The title.
    pub title: Option<&'e str>,
    /// The digest of the file.
    pub digest: Option<&'e str>,
    /// Where the file is retained.
    pub url: Option<&'e str>,
    /// Whether the file was stored as a content. It may have been erased since.
    pub is_stored: bool,
}

impl<'e> Document<'e> {
    /// Returns the entry's document. A record with neither the file nor its digest has none, because
    /// any file could be presented for it later.
    pub fn of(entry: &'e Entry) -> Option<Self> {
        let record = Record::of(entry)?;
        if !record.is_a(RecordKind::Model)
            || record.get(field::MODEL_EVENT) != Some(ModelEvent::DocumentAdded)
        {
            return None;
        }

        let document = Self {
            record,
            kind: record.get(field::DOCUMENT_KIND)?,
            title: record.get(field::DOCUMENT_TITLE),
            digest: record.get(field::DOCUMENT_DIGEST),
            url: record.get(field::DOCUMENT_URL),
            is_stored: record.body.content.contains_key(DOCUMENT_ROLE),
        };
        (document.is_stored || document.digest.is_some()).then_some(document)
    }

    /// Returns the entry that erased the stored file, among those of the model version.
    pub fn erased_in<'l>(self, lifecycle: impl IntoIterator<Item = &'l Entry>) -> Option<Seq> {
        let stored = [DOCUMENT_ROLE, KEY_ROLE].map(|role| self.record.body.content.get(role));
        let is_erasure = |entry: &&Entry| {
            let Body::Erase(erase) = &entry.body else {
                return false;
            };
            stored
                .iter()
                .flatten()
                .any(|content| content.digest == erase.digest)
        };
        let erasure = lifecycle.into_iter().find(is_erasure)?;
        self.is_stored.then_some(erasure.seq)
    }
}

/// Returns the title of a kind of document.
pub fn document_title(kind: &str) -> String {
    match DOCUMENT_KINDS.iter().find(|(name, _)| *name == kind) {
        Some((_, title)) => (*title).to_owned(),
        None => kind.replace('_', " "),
    }
}
