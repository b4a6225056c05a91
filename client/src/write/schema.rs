//! Validates records before they are sent.

use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::FieldError;
use candor_records::record::privacy::PrivacyPolicy;
use candor_records::record::schema::field;

use crate::request::parsed::ParsedRecord;
use crate::request::record::NewRecord;

/// Validates a record against the schema that it names. Unknown schemas are not checked.
///
/// # Errors
/// [`FieldError`] lists the invalid fields.
#[cfg(feature = "schemas")]
pub(crate) fn check(record: &NewRecord, text: &str) -> Result<(), FieldError> {
    use candor_records::Verdict;

    match candor_records::check_text(&record.kind, &record.schema, text) {
        Verdict::Fits | Verdict::NotChecked => Ok(()),
        Verdict::Differs(mut problems) => {
            record.explain_missing(&mut problems);
            let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
            let schema = &record.schema;
            let problems = problems.join("; ");
            Err(invalid(format!(
                "does not match schema `{schema}`: {problems}"
            )))
        }
    }
}

/// Checks that a model event is about a model. Its order among other events is not checked: what
/// happened is recorded, and timelines and audits flag an irregular order.
pub(crate) fn check_subject(record: &NewRecord) -> Result<(), FieldError> {
    let is_event = record.schema == "candor.model/1"
        && field::MODEL_EVENT.raw().read(&record.record).is_some();
    if is_event && !matches!(record.subject, Subject::Model(_)) {
        return Err(invalid(
            "of kind `model` needs the subject `model:<name>/<version>`".to_owned(),
        ));
    }
    Ok(())
}

impl NewRecord {
    /// Validates the record as a client with this policy would before sending it. Its schema is
    /// checked only with the feature `schemas`.
    ///
    /// # Errors
    /// [`FieldError`] lists the invalid fields.
    pub fn validate(&self, policy: &PrivacyPolicy) -> Result<(), FieldError> {
        let parsed = ParsedRecord::from_public(self, policy);
        super::permanence::warn_once(policy, &parsed);
        parsed.validate()
    }
}

impl ParsedRecord {
    /// Like [`NewRecord::validate`], but logs no warning.
    ///
    /// # Errors
    /// [`FieldError`] lists the invalid fields.
    pub fn validate(&self) -> Result<(), FieldError> {
        check_subject(&self.record)?;
        #[cfg(feature = "schemas")]
        self.record.check_permanent_fields()?;
        Ok(())
    }
}

#[cfg(feature = "schemas")]
impl NewRecord {
    fn check_permanent_fields(&self) -> Result<(), FieldError> {
        let fields = crate::record::conceal::normalize_fields(
            &self.kind,
            self.record.clone(),
            candor_records::record::names::Folding::Addresses,
        );
        let fields = crate::record::conceal::conceal(
            self,
            fields,
            None,
            candor_records::record::digests::Keyed::All,
        );
        check(
            self,
            &candor_ledger::canonical::Value::Object(fields).to_text(),
        )
    }

    /// Gives the true cause where a required field is missing only because it became erasable.
    pub(crate) fn explain_missing(&self, violations: &mut [candor_records::Violation]) {
        let role = candor_records::record::privacy::ERASABLE_FIELDS_ROLE;
        let content = self.contents.iter().find(|content| content.role == role);
        let erasable: serde_json::Value = content
            .and_then(|content| serde_json::from_slice(&content.value).ok())
            .unwrap_or_default();

        for violation in violations
            .iter_mut()
            .filter(|violation| violation.is_missing())
        {
            if self.record.get(&violation.field).is_some()
                || erasable.get(&violation.field).is_some()
            {
                "is permanent, but its value looks like personal data or prose: use a code or an ID"
                    .clone_into(&mut violation.problem);
            }
        }
    }
}

fn invalid(problem: String) -> FieldError {
    let field = "record";
    FieldError { field, problem }
}
