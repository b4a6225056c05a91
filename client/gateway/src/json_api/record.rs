//! A record as responses show it.

use candor_client::{Client, Error, Recorded};
use candor_ledger::entry::{Body, Entry};
use candor_records::record::names;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};

/// The role of the key that encrypts a record's other contents. It never leaves the gateway, because
/// a copy would outlast an erasure.
pub(super) const KEY_ROLE: &str = "key";

/// A record in the ledger.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "LedgerRecord")]
pub(super) struct Record {
    /// The number of its entry in the ledger.
    entry: u64,
    /// `decision:ID` or `model:NAME/VERSION`.
    subject: String,
    /// Its kind, such as `decision`.
    kind: String,
    /// The time at which the ledger recorded it, in RFC 3339.
    recorded: String,
    /// The actor whose token wrote it.
    actor: String,
    /// Its permanent fields. Persons are pseudonyms, and fractions are decimal strings.
    fields: Map<String, Value>,
    /// The roles of its contents, erased or not. `texts` holds the erasable fields.
    contents: Vec<String>,
    /// Whether the gateway has verified it against a signed checkpoint.
    sealed: bool,
    /// Whether it was retracted. It then counts in no figure or verdict.
    retracted: bool,
}

impl Record {
    /// Returns `None` for an entry that is no record.
    fn new(entry: &Entry, sealed: bool) -> Option<Self> {
        let Body::RecordAdd(record) = &entry.body else {
            return None;
        };

        let roles = record.content.keys().filter(|role| *role != KEY_ROLE);
        Some(Self {
            entry: entry.seq.0,
            subject: names::display_subject(&entry.subject),
            kind: record.kind.clone(),
            recorded: entry.time.to_string(),
            actor: entry.actor.clone(),
            fields: names::display_fields(&record.kind, &record.record),
            contents: roles.cloned().collect(),
            sealed,
            retracted: false,
        })
    }

    /// Returns the records among entries, each of which comes with whether it is sealed.
    pub(super) async fn from_entries(
        client: &Client,
        entries: &[(&Entry, bool)],
    ) -> Result<Vec<Self>, Error> {
        let candidates: Vec<_> = entries.iter().map(|(entry, _)| *entry).collect();
        let retracted = client.retracted_among(&candidates).await?;

        let records = entries.iter().filter_map(|(entry, sealed)| {
            Some(Self {
                retracted: retracted.contains(&entry.seq),
                ..Self::new(entry, *sealed)?
            })
        });
        Ok(records.collect())
    }

    /// Describes a record that the caller has just added.
    pub(super) fn from_recorded(recorded: &Recorded) -> Option<Self> {
        Self::new(&recorded.entry, recorded.sealed.is_some())
    }
}

/// Returns a text field of a record's entry.
pub(super) fn field<'e>(entry: &'e Entry, name: &str) -> Option<&'e str> {
    match &entry.body {
        Body::RecordAdd(record) => record.record.get(name)?.as_str(),
        _ => None,
    }
}
