//! A record between the intake and the wire: its fields are read once, and divided by the client's
//! privacy policy.

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::canonical::Object;
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::FieldError;
use candor_records::import::intake::{self, Intake};
use candor_records::record::credentials;
use candor_records::record::privacy::{PrivacyPolicy, intake_policy};
use candor_records::record::warnings::Warning;
use candor_records::value::json::{self, ExactMembers};

use super::record::{NewContent, NewRecord, invalid};

/// A record as a way in hands it over, with its fields as the caller wrote them. Unstable.
#[derive(Clone, Debug)]
pub struct GivenRecord<'r> {
    /// The decision or model that the record is about.
    pub subject: Subject,
    /// The record kind.
    pub kind: &'r str,
    /// The schema that the record follows.
    pub schema: &'r str,
    /// All fields, whether they become permanent or erasable.
    pub fields: ExactMembers,
    /// The caller's own contents.
    pub contents: Vec<NewContent>,
}

/// The result of the intake. Pass it only to a client with the policy that it was made for. Unstable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedRecord {
    /// The record after the policy, and before pseudonyms and encryption.
    pub record: NewRecord,
    /// The fields that are not stored as the caller may expect.
    pub warnings: Vec<Warning>,
    /// By role, contents that are compressed already. A packer checks each before it uses it.
    pub compressed: BTreeMap<String, Bytes>,
    /// The permanent fields that earlier releases stored for the same call, where they differ.
    pub(crate) released_fields: Vec<Object>,
}

impl GivenRecord<'_> {
    /// Parses a record's fields.
    ///
    /// # Errors
    /// [`FieldError`] if the text is not a JSON object.
    pub fn parse_fields(text: &str) -> Result<ExactMembers, FieldError> {
        json::parse_fields(text).map_err(invalid)
    }
}

impl ParsedRecord {
    /// Runs the intake.
    ///
    /// # Errors
    /// [`FieldError`] if the ledger cannot store the fields.
    pub fn new(given: GivenRecord<'_>, policy: &PrivacyPolicy) -> Result<Self, FieldError> {
        let stated = (given.kind, given.schema);
        let (kind, schema) = intake::kind_and_schema(&given.subject, stated, &given.fields);
        let mut intake = Intake::from_fields(kind, schema, given.fields).map_err(invalid)?;
        let mut record = NewRecord::from_intake(given.subject, kind, schema, &intake)?;
        record.contents.extend(given.contents);

        intake.fill_vacated_fields();
        Ok(Self::finish(record, intake, policy))
    }

    /// Completes the intake of a record from the public API, which a program may have edited.
    pub fn from_public(record: &NewRecord, policy: &PrivacyPolicy) -> Self {
        Self::finish(record.without_originals(), record.resume_intake(), policy)
    }

    fn finish(mut record: NewRecord, mut intake: Intake<'_>, policy: &PrivacyPolicy) -> Self {
        let must_divide = record.is_changed_by(&intake, policy);

        // The erasable fields can be large, and their names mostly show that none matters.
        let mut has_erasable = intake.has_erasable();
        if !has_erasable
            && (must_divide || record.has_typed_erasable_field(&intake))
            && let Some(fields) = record.erasable_fields()
        {
            intake.resume_erasable(fields);
            has_erasable = true;
        }

        let mut released_fields = Vec::from_iter(intake.released_fields(policy));
        if must_divide {
            // Without `permanent_fields`, those left the fields as the intake has divided them.
            released_fields.push(intake.permanent());
            released_fields.extend(intake.released_fields(&intake_policy()));
        }

        let mut warnings = intake.permanent_warnings(policy);
        warnings.extend(intake.kind_warning(&record.subject));
        if must_divide {
            if has_erasable {
                record.remove_erasable_fields();
            }
            record = record.divided(&mut intake, policy);
        }
        warnings.extend(intake.erasable_warnings(policy));

        if record.mask_credentials() {
            warnings.push(Warning::new(credentials::REPLACED));
        }

        Self {
            warnings,
            released_fields,
            ..Self::unchecked(record)
        }
    }

    /// Takes a record as it is.
    pub(crate) fn unchecked(record: NewRecord) -> Self {
        Self {
            record,
            warnings: Vec::new(),
            released_fields: Vec::new(),
            compressed: BTreeMap::new(),
        }
    }

    /// Returns the part by which an earlier copy is recognised.
    pub(crate) fn without_contents(&self) -> Self {
        let NewRecord { kind, schema, .. } = &self.record;
        let subject = self.record.subject.clone();
        let record = NewRecord::exact(subject, kind, schema, self.record.record.clone());
        Self {
            released_fields: self.released_fields.clone(),
            ..Self::unchecked(record)
        }
    }
}

impl NewRecord {
    /// Returns what a client with this policy would warn of: a field of the schema that becomes
    /// erasable, a time without a zone, or a permanent field that an earlier release kept erasable.
    pub fn warnings(&self, policy: &PrivacyPolicy) -> Vec<String> {
        let warnings = ParsedRecord::from_public(self, policy).warnings;
        warnings.into_iter().map(|warning| warning.text).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    const FIELDS: [&str; 24] = [
        r#""action":"was seen late""#,
        r#""agent":"Help Desk""#,
        r#""confidence":"91 %""#,
        r#""email":"ann@example.com""#,
        r#""features":{"a":[3.50,null],"b":null}"#,
        r#""inputFeatures":{"c":1e-7}"#,
        r#""latency_ms":"1,234 s""#,
        r#""model":"my model""#,
        r#""modelVersion":3.10"#,
        r#""nothing":null"#,
        r#""occurred":"some day soon""#,
        r#""own":{"a":4.0,"b":null}"#,
        r#""person":["Anna B",17.0]"#,
        r#""prediction":" manual review ""#,
        r#""rate":0.10"#,
        r#""reason":"they asked""#,
        r#""requested_tools":"['a', 'b c']""#,
        r#""riskTier":"very high""#,
        r#""score":0.50"#,
        r#""serial":20260301000000000000001"#,
        r#""status":"timed out""#,
        r#""step_name":7"#,
        r#""timestamp":"2024-05-14 10:00""#,
        r#""truth":1"#,
    ];

    #[test]
    fn a_record_is_the_same_whether_or_not_it_passes_through_the_public_type() {
        let listed = ["own", "reason", "email"].map(str::to_owned);
        let erasable = ["agent", "score", "step_name"].map(str::to_owned);
        let policies = [
            PrivacyPolicy::default(),
            PrivacyPolicy::default().with_erasable(&erasable),
            PrivacyPolicy::strict(&listed),
        ];

        for (position, first) in FIELDS.iter().enumerate() {
            for second in FIELDS.iter().skip(position + 1) {
                let text = format!("{{{first},{second}}}");
                for kind in ["decision", "inference", "outcome"] {
                    for policy in &policies {
                        assert_ways_agree(kind, &text, policy);
                    }
                }
            }
        }
    }

    fn assert_ways_agree(kind: &str, text: &str, policy: &PrivacyPolicy) {
        let subject = Subject::Decision("1".to_owned());
        let schema = &candor_records::schema_of(kind);
        let public = NewRecord::new(subject.clone(), kind, schema, text).unwrap();
        let given = GivenRecord {
            subject,
            kind,
            schema,
            fields: GivenRecord::parse_fields(text).unwrap(),
            contents: Vec::new(),
        };

        let direct = ParsedRecord::new(given, policy).unwrap();
        assert_eq!(direct, ParsedRecord::from_public(&public, policy), "{text}");
        assert_eq!(direct.record, public.with_policy(policy), "{text}");
    }
}
