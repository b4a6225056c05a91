//! Records as they are stored on disk, and their conversion to the SDK's records.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::internal::{ClientExt as _, GivenRecord, ParsedRecord};
use candor_client::{Client, NewContent, NewRecord};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::internal::name_problem;
use candor_ledger::rules::ID_FIELDS;
use candor_ledger::time::Micros;
use candor_records::Verdict;
use candor_records::packing::KEY_ROLE;
use candor_records::record::privacy::ERASABLE_FIELDS_ROLE;
use candor_records::record::{persons, typed};
use candor_records::value::json::Exact;
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

use crate::content;

/// The maximum size of a spooled record's contents in base64. Nodes accept messages of up to 10 MiB.
const MAX_CONTENT_BYTES: usize = 8 << 20;

/// The kind of the record that stands in the ledger for a rejected one.
pub(crate) const DEAD_LETTER_KIND: &str = "unfit";
const DEAD_LETTER_SCHEMA: &str = "candor.unfit/1";

/// Integers from this one on are not exact in every JSON parser.
const EXACT_INTEGER_LIMIT: u64 = 1 << 53;

/// A record that is waiting to be added to the ledger. Its fields are the stored format.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct PendingRecord {
    /// A decision ID or a full subject.
    pub subject: String,
    /// The record's kind, such as `decision`.
    pub kind: String,
    /// The record's fields, as a JSON object.
    pub record: String,
    /// The role, media type and base64 value of each content.
    pub contents: Vec<(String, String, String)>,
}

/// A record for [`Spool::append`](crate::Spool::append).
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SpoolRecord {
    pub(crate) record: PendingRecord,
    pub(crate) schema: String,
    /// Skips the record if the ledger already has one with the same subject, kind and fields. Such a
    /// record gets no number, because skipping it would leave a gap.
    pub deduplicate: bool,
}

/// The versions of the record that stands in the ledger for a rejected one. They are tried in order,
/// because the contents, the size, the persons or the subject may be the reason for the rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StandIn {
    /// Has the original's fields and contents, both as contents.
    Complete,
    /// Has the original's fields as a content.
    WithoutContents,
    /// Has no contents, and names only the first person.
    IdentifiersOnly,
    /// Also replaces the subject with the original's digest.
    WithoutSubject,
}

impl StandIn {
    /// Returns the version to try if the ledger rejects this one.
    pub(crate) fn smaller(self) -> Option<Self> {
        match self {
            Self::Complete => Some(Self::WithoutContents),
            Self::WithoutContents => Some(Self::IdentifiersOnly),
            Self::IdentifiersOnly => Some(Self::WithoutSubject),
            Self::WithoutSubject => None,
        }
    }

    fn has_original(self) -> bool {
        matches!(self, Self::Complete | Self::WithoutContents)
    }
}

impl SpoolRecord {
    /// Creates a record from its fields as a JSON object.
    ///
    /// The spool numbers it in `source`, `source_seq` and `capture`. Fields that it has under these
    /// names get the prefix `stated_`.
    pub fn new(subject: String, kind: String, schema: String, fields: String) -> Self {
        Self {
            record: PendingRecord {
                subject,
                kind,
                record: fields,
                contents: Vec::new(),
            },
            schema,
            deduplicate: false,
        }
    }

    /// Adds a content.
    #[must_use]
    pub fn with(mut self, role: String, media_type: String, value: &[u8]) -> Self {
        self.record
            .contents
            .push((role, media_type, STANDARD.encode(value)));
        self
    }

    /// Runs the checks that need neither the cluster nor encryption, on the result of its intake.
    pub(crate) fn validate(
        &self,
        parsed: &ParsedRecord,
        client: &Client,
    ) -> Result<(), FieldError> {
        let record = &parsed.record;
        checked_subject(&self.record.subject, &record.kind, &record.schema)?;
        if self.record.content_bytes() > MAX_CONTENT_BYTES {
            // The caller knows the size before base64.
            let limit = MAX_CONTENT_BYTES / 4 * 3;
            return Err(invalid(
                "contents",
                format!("exceed the limit of {limit} bytes"),
            ));
        }

        let roles = record.contents.iter().map(|content| &content.role);
        let has_clash = roles.filter(|role| *role == ERASABLE_FIELDS_ROLE).count() > 1;
        for (role, ..) in &self.record.contents {
            if role == KEY_ROLE || (role == ERASABLE_FIELDS_ROLE && has_clash) {
                return Err(invalid(
                    "contents",
                    format!("cannot use the reserved role `{role}`"),
                ));
            }
            if let Some(problem) = name_problem(role) {
                return Err(invalid("contents", format!("have a role that {problem}")));
            }
        }

        let fields = client.parsed_ledger_fields(parsed).to_text();
        match candor_records::check_text(&record.kind, &record.schema, &fields) {
            Verdict::Fits | Verdict::NotChecked => Ok(()),
            Verdict::Differs(violations) => {
                let violations: Vec<_> = violations.iter().map(ToString::to_string).collect();
                let schema = &record.schema;
                let violations = violations.join("; ");
                Err(invalid(
                    "record",
                    format!("does not match `{schema}`: {violations}"),
                ))
            }
        }
    }
}

impl From<NewRecord> for PendingRecord {
    fn from(record: NewRecord) -> Self {
        Self {
            subject: record.subject.to_string(),
            record: record.record.to_text(),
            contents: record.contents.iter().map(stored_content).collect(),
            kind: record.kind,
        }
    }
}

impl PendingRecord {
    /// Builds the record of a call without an outcome, from the fields with which it began.
    pub(crate) fn incomplete(source: &str, call: u64, initial_fields: &str, cause: &str) -> Self {
        let mut fields: Map<_, _> = serde_json::from_str(initial_fields).unwrap_or_default();
        // All fields are missing if the line is damaged.
        let mut take = |name: &str, default: &str| match fields.remove(name) {
            Some(serde_json::Value::String(text)) => text,
            _ => default.to_owned(),
        };
        let subject = take("decision", "unknown");
        let kind = take("kind", "inference");

        fields.entry("source").or_insert(source.into());
        if kind == "inference" {
            fields.entry("model").or_insert("unknown".into());
        }

        fields.insert("source_seq".to_owned(), call.into());
        fields.insert("status".to_owned(), "incomplete".into());
        fields.insert("error_type".to_owned(), cause.into());

        Self {
            subject,
            kind,
            record: serde_json::Value::Object(fields).to_string(),
            contents: Vec::new(),
        }
    }

    /// Gives the record its place in the numbering of a spool or a gateway.
    pub(crate) fn assign_number(&mut self, source: &str, number: u64) -> Result<(), FieldError> {
        let record = &mut self.record;
        let mut fields = GivenRecord::parse_fields(record)?;

        for (name, value) in [
            ("capture", json!("sdk")),
            ("source", json!(source)),
            ("source_seq", json!(number)),
        ] {
            // A field of the caller moves to `stated_<name>`, where it may displace another.
            let mut name = name.to_owned();
            let mut value = Exact::from(value);
            while let Some(displaced) = fields.insert(name.clone(), value.clone()) {
                if displaced == Exact::Null || (name == "capture" && displaced == value) {
                    break;
                }
                name = format!("stated_{name}");
                value = displaced;
            }
        }

        *record = Exact::Object(fields).to_string();
        Ok(())
    }

    /// Returns the record that uses up a number whose request was a repeat. It is in no case that
    /// has decisions, and of a kind that no report takes for one.
    pub(crate) fn repeated_request(source: &str, number: u64) -> Self {
        let fields = json!({"capture": "sdk", "source": source, "source_seq": number});
        Self {
            subject: format!("{source}-repeated-requests"),
            kind: "log".to_owned(),
            record: fields.to_string(),
            contents: Vec::new(),
        }
    }

    /// Returns the time in the field `occurred`.
    pub(crate) fn occurred(&self) -> Option<Micros> {
        let fields: serde_json::Value = serde_json::from_str(&self.record).ok()?;
        Micros::parse(fields.get("occurred")?.as_str()?).ok()
    }

    /// Moves the contents, if there are any, to a further record.
    pub(crate) fn take_contents(&mut self) -> Option<Self> {
        if self.contents.is_empty() {
            return None;
        }

        let mut fields = Exact::parse_members(&self.record)?;
        fields.insert("contents".to_owned(), Exact::Text("partial".to_owned()));
        self.record = Exact::Object(fields).to_string();

        Some(Self {
            contents: std::mem::take(&mut self.contents),
            ..self.remainder(&[])
        })
    }

    /// Returns the record that stands in the ledger for this one if the ledger rejects it.
    pub(crate) fn stand_in(&self, version: StandIn) -> NewRecord {
        let original = self.original();
        let digest = self.digest().to_string();
        let fallback = Subject::Decision(digest.trim_start_matches("sha3-256:").to_owned());
        let mut fields = self.identifying_fields();

        // Every record that has contents names all persons, so that each can erase them.
        if let Some(serde_json::Value::Array(persons)) = fields.get_mut(persons::FIELD)
            && !version.has_original()
        {
            persons.truncate(1);
        }

        fields.insert("original".to_owned(), digest.as_str().into());
        fields.insert("source_id".to_owned(), digest.into());
        let fields = serde_json::Value::Object(fields).to_string();
        let mut record = NewRecord::new(fallback, DEAD_LETTER_KIND, DEAD_LETTER_SCHEMA, &fields)
            .expect("invariant: a record with only names and digests is valid");
        record.contents.clear();
        if version != StandIn::WithoutSubject
            && let Ok(subject) = candor_records::parse_subject(&self.subject)
        {
            record.subject = subject;
        }

        if version.has_original() {
            record = record.with("original", "application/json", original);
        }
        if version == StandIn::Complete && !self.contents.is_empty() {
            let contents = self
                .contents
                .iter()
                .map(|(role, media_type, value)| {
                    json!([role, media_type, content::to_plain(value)])
                })
                .collect::<serde_json::Value>()
                .to_string();
            record = record.with("contents", "application/json", contents);
        }
        record
    }

    /// Returns the digest by which a stand-in refers to this record. The SDK keys it.
    pub(crate) fn digest(&self) -> TaggedDigest {
        TaggedDigest::sha3(sha3_256(self.original().as_bytes()))
    }

    fn original(&self) -> String {
        json!({ "subject": self.subject, "kind": self.kind, "record": self.record }).to_string()
    }

    /// Returns a record with some of this one's contents, which the ledger did not take.
    pub(crate) fn remainder(&self, contents: &[NewContent]) -> Self {
        let mut fields = self.identifying_fields();
        let digest = TaggedDigest::sha3(sha3_256(self.record.as_bytes()));
        fields.insert("source_id".to_owned(), digest.to_string().into());

        Self {
            subject: self.subject.clone(),
            kind: DEAD_LETTER_KIND.to_owned(),
            record: serde_json::Value::Object(fields).to_string(),
            contents: contents.iter().map(stored_content).collect(),
        }
    }

    /// Returns the fields by which erasures find a record, its call's IDs, and its place in the
    /// numbering of a gateway or a spool. Values that the ledger might reject are left out.
    fn identifying_fields(&self) -> Map<String, serde_json::Value> {
        let schema = candor_records::schema_of(&self.kind);
        let mut fields = typed::parse(&self.kind, &schema, &self.record)
            .or_else(|_| serde_json::from_str(&self.record))
            .unwrap_or_default();
        candor_records::apply_aliases(&self.kind, &mut fields);
        typed::normalise(&self.kind, &schema, &mut fields);

        fields.retain(|name, value| match (name.as_str(), &*value) {
            ("person", value) => persons::of(value).is_some(),
            ("capture", value) => value == "sdk",
            ("source_seq", value) => value
                .as_u64()
                .is_some_and(|number| number < EXACT_INTEGER_LIMIT),
            (name, serde_json::Value::String(text)) => {
                (name == "source" || ID_FIELDS.contains(&name)) && name_problem(text).is_none()
            }
            _ => false,
        });
        fields
    }

    fn content_bytes(&self) -> usize {
        self.contents.iter().map(|(_, _, value)| value.len()).sum()
    }
}

/// Parses a record's subject, and checks its other names.
pub(crate) fn checked_subject(
    subject: &str,
    kind: &str,
    schema: &str,
) -> Result<Subject, FieldError> {
    let subject = candor_records::parse_subject(subject);
    let subject = subject.map_err(|error| invalid("subject", format!("is invalid: {error}")))?;

    // The search for duplicates would fail on an invalid kind, for the entire round.
    for (field, name) in [("kind", kind), ("schema", schema)] {
        if let Some(problem) = name_problem(name) {
            return Err(invalid(field, problem));
        }
    }
    Ok(subject)
}

pub(crate) fn decode_contents(
    stored: &[(String, String, String)],
) -> Result<Vec<NewContent>, FieldError> {
    let mut contents = Vec::new();
    for (role, media_type, value) in stored {
        let value = content::decode(value)
            .ok_or_else(|| invalid("contents", "have invalid base64".to_owned()))?;
        contents.push(NewContent {
            role: role.clone(),
            media_type: media_type.clone(),
            value: value.into(),
        });
    }
    Ok(contents)
}

fn stored_content(content: &NewContent) -> (String, String, String) {
    let role = content.role.clone();
    let media_type = content.media_type.clone();
    (role, media_type, STANDARD.encode(&content.value))
}

fn invalid(field: &'static str, problem: String) -> FieldError {
    FieldError { field, problem }
}
