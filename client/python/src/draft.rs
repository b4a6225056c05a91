//! A record that is parsed once, for its warnings, its validation and its way to the ledger.

use candor_client::internal::{GivenRecord, ParsedRecord};
use candor_client::{Error, NewContent, PrivacyPolicy};
use candor_journal::SpoolRecord;
use candor_ledger::entry::Subject;
use pyo3::prelude::*;

use crate::errors::field_error;

/// A record as Python passes it: subject, kind, schema, fields as JSON, and the role, media type
/// and bytes of each content.
pub(crate) type RawRecord = (
    String,
    String,
    String,
    String,
    Vec<(String, String, Vec<u8>)>,
);

/// A record that is not added yet.
///
/// A call takes a clone, because its thread must hold no Python object when the process forks.
#[pyclass(frozen, from_py_object, module = "candor")]
#[derive(Clone)]
pub(crate) struct Draft {
    #[pyo3(get)]
    subject: String,
    #[pyo3(get)]
    kind: String,
    schema: String,
    /// The fields as JSON, which is how a spool stores them.
    #[pyo3(get)]
    fields: String,
    contents: Vec<NewContent>,
    /// Whether it reports something that has happened already, so that a mistake in it is mended.
    pub(crate) is_decided: bool,
    /// An error is reported when the record is added, in its place among the outcomes.
    pub(crate) parsed: Result<ParsedRecord, Error>,
}

#[pymethods]
impl Draft {
    /// The record as it was passed.
    #[getter]
    fn raw(&self) -> RawRecord {
        let [subject, kind, schema, fields] = self.texts();
        let contents = self.contents.iter().cloned();
        let contents =
            contents.map(|content| (content.role, content.media_type, content.value.into()));
        (subject, kind, schema, fields, contents.collect())
    }

    /// Returns the warnings of the intake, except that the field `permanent` is stored permanently.
    #[pyo3(signature = (permanent = None))]
    fn warnings(&self, permanent: Option<&str>) -> Vec<String> {
        let Ok(parsed) = &self.parsed else {
            return Vec::new();
        };

        let mut warnings: Vec<_> = parsed
            .warnings
            .iter()
            .filter(|warning| {
                permanent.is_none() || warning.permanent_field.as_deref() != permanent
            })
            .map(|warning| warning.text.clone())
            .collect();
        if self.is_decided {
            warnings.extend(parsed.mended_mistakes());
        }
        warnings
    }

    /// Returns the reason why the record is invalid, if it is.
    fn find_problem(&self) -> Option<String> {
        match &self.parsed {
            Ok(parsed) => Some(Error::from(parsed.validate().err()?).to_string()),
            Err(error) => Some(error.to_string()),
        }
    }
}

impl Draft {
    pub(crate) fn new(raw: RawRecord, policy: &PrivacyPolicy, is_decided: bool) -> Self {
        let (subject, kind, schema, fields, contents) = raw;
        let contents: Vec<_> = contents
            .into_iter()
            .map(|(role, media_type, value)| NewContent {
                role,
                media_type,
                value: value.into(),
            })
            .collect();

        let parsed = parse_subject(&subject).and_then(|subject| {
            let given = GivenRecord {
                subject,
                kind: &kind,
                schema: &schema,
                fields: GivenRecord::parse_fields(&fields)?,
                contents: contents.clone(),
            };
            Ok(ParsedRecord::new(given, policy)?)
        });
        Self {
            subject,
            kind,
            schema,
            fields,
            contents,
            is_decided,
            parsed,
        }
    }

    fn texts(&self) -> [String; 4] {
        [&self.subject, &self.kind, &self.schema, &self.fields].map(String::clone)
    }

    pub(crate) fn to_spool_record(&self, deduplicate: bool) -> SpoolRecord {
        let [subject, kind, schema, fields] = self.texts();
        let mut record = SpoolRecord::new(subject, kind, schema, fields);
        record.deduplicate = deduplicate;
        for content in self.contents.iter().cloned() {
            record = record.with(content.role, content.media_type, &content.value);
        }
        record
    }
}

/// Parses a subject. A bare ID means a decision.
pub(crate) fn parse_subject(text: &str) -> Result<Subject, Error> {
    let subject = if text.starts_with("fingerprint:") {
        Subject::parse(text).map_err(|error| error.to_string())
    } else {
        candor_records::parse_subject(text)
    };
    subject.map_err(|error| field_error("subject", format!("is invalid: {error}")))
}
