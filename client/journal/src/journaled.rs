//! Records that were read from the journal. The steps before the ledger share one parse of their fields.

use std::sync::OnceLock;

use candor_client::PrivacyPolicy;
use candor_client::internal::{GivenRecord, ParsedRecord};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::time::Micros;
use candor_records::value::json::Exact;
use serde_json::{Map, Value};

use crate::content;
use crate::record::{PendingRecord, checked_subject, decode_contents};

/// The records that are pending under one sequence number.
#[derive(Clone, Debug)]
pub(crate) struct PendingBatch {
    pub(crate) number: u64,
    pub(crate) origin: Origin,
    /// The time at which the batch was written.
    pub(crate) since: Micros,
    /// The schema of the records, or `None` for the default of each kind.
    pub(crate) schema: Option<String>,
    pub(crate) records: Vec<JournaledRecord>,
}

/// The way in which a batch arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A proxied call.
    Call,
    /// A program, which hands over each record once.
    Program,
    /// A source that may have delivered the records before.
    Redelivered,
    /// A dead letter that the operator has queued again.
    Retry,
}

/// A record between the journal and the ledger. Unstable.
#[derive(Clone, Debug)]
pub struct JournaledRecord {
    /// A decision ID or a full subject.
    pub subject: String,
    /// The record's kind, such as `decision`.
    pub kind: String,
    fields: Fields,
    /// The length of its fields in the journal.
    pub(crate) stored_len: usize,
    /// As in [`PendingRecord`].
    pub(crate) contents: Vec<(String, String, String)>,
}

#[derive(Clone, Debug)]
enum Fields {
    /// The text counts, because only it has the caller's spelling of numbers.
    Stored {
        text: String,
        parsed: OnceLock<Map<String, Value>>,
    },
    /// Resolvers change only the records that the gateway itself has made.
    Changed(Map<String, Value>),
}

impl JournaledRecord {
    /// Creates a record without contents, for a resolver to add.
    pub fn new(subject: String, kind: String, fields: Map<String, Value>) -> Self {
        Self {
            subject,
            kind,
            fields: Fields::Changed(fields),
            stored_len: 0,
            contents: Vec::new(),
        }
    }

    /// Returns the fields, or none if their text is not a JSON object.
    pub fn fields(&self) -> &Map<String, Value> {
        match &self.fields {
            Fields::Stored { text, parsed } => {
                parsed.get_or_init(|| serde_json::from_str(text).unwrap_or_default())
            }
            Fields::Changed(fields) => fields,
        }
    }

    /// Replaces the fields.
    pub fn set_fields(&mut self, fields: Map<String, Value>) {
        self.fields = Fields::Changed(fields);
    }

    /// Drops the content with this role, if there is one.
    pub fn remove_content(&mut self, role: &str) {
        self.contents.retain(|(own, ..)| own != role);
    }

    /// Runs the intake.
    pub(crate) fn parse(
        &self,
        schema: &str,
        policy: &PrivacyPolicy,
    ) -> Result<ParsedRecord, FieldError> {
        let subject = checked_subject(&self.subject, &self.kind, schema)?;
        let fields = match &self.fields {
            Fields::Stored { text, .. } => GivenRecord::parse_fields(text)?,
            Fields::Changed(fields) => fields
                .iter()
                .map(|(name, value)| (name.clone(), Exact::from(value.clone())))
                .collect(),
        };

        let given = GivenRecord {
            subject,
            kind: &self.kind,
            schema,
            fields,
            contents: decode_contents(&self.contents)?,
        };
        let mut parsed = ParsedRecord::new(given, policy)?;
        for (role, _, value) in &self.contents {
            if let Some(piece) = content::piece(value) {
                parsed.compressed.insert(role.clone(), piece.into());
            }
        }
        Ok(parsed)
    }

    /// Returns the stored format, from which stand-ins and dead letters are made.
    pub(crate) fn to_pending(&self) -> PendingRecord {
        PendingRecord {
            subject: self.subject.clone(),
            kind: self.kind.clone(),
            record: match &self.fields {
                Fields::Stored { text, .. } => text.clone(),
                Fields::Changed(fields) => Value::Object(fields.clone()).to_string(),
            },
            contents: self.contents.clone(),
        }
    }
}

impl From<PendingRecord> for JournaledRecord {
    fn from(pending: PendingRecord) -> Self {
        Self {
            subject: pending.subject,
            kind: pending.kind,
            stored_len: pending.record.len(),
            fields: Fields::Stored {
                text: pending.record,
                parsed: OnceLock::new(),
            },
            contents: pending.contents,
        }
    }
}
