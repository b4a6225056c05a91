//! Finds what the ledger would reject in a record, while its sender can still get the error.

use candor_client::internal::NewRecordExt as _;
use candor_client::{Client, NewRecord};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::internal::{name_problem, record_problem};
use candor_records::record::schema::RecordKind;
use candor_records::record::typed;
use candor_records::{Verdict, Violation, check_text, parse_subject, schema_of};

/// The most that the SDK sends for one record, less room for encryption.
const MAX_CONTENT_BYTES: usize = (8 << 20) - (128 << 10);

/// Builds a record without contents under the default schema of its kind, and checks it as the SDK
/// and the nodes will. `content_bytes` is the size of the contents that it will get.
///
/// A violation's field is `subject`, `kind`, `contents`, `fields`, or `fields.` and a path.
pub(crate) fn validated(
    client: &Client,
    subject: &str,
    kind: &str,
    fields: &str,
    content_bytes: usize,
) -> Result<NewRecord, Vec<Violation>> {
    let subject = parse_subject(subject).map_err(|problem| single_violation("subject", problem))?;
    if let Some(problem) = name_problem(kind) {
        return Err(single_violation("kind", problem));
    }

    let record = NewRecord::new(subject, kind, &schema_of(kind), fields)
        .map_err(|error| field_violation(&error))?;
    let stored = client.ledger_fields(&record);
    if let Verdict::Differs(mut violations) = check_text(kind, &record.schema, &stored.to_text()) {
        record.explain_missing(&mut violations);
        for violation in &mut violations {
            violation.field = match violation.field.as_str() {
                "record" => "fields".to_owned(),
                path => format!("fields.{path}"),
            };
        }
        return Err(violations);
    }

    if let Some(problem) = record_problem(&stored) {
        return Err(single_violation("fields", problem));
    }

    // The fields are valid, so only a model's event can still fail, by its subject.
    if kind == RecordKind::Model {
        record
            .validate(client.privacy_policy())
            .map_err(|error| single_violation("subject", format!("a record {}", error.problem)))?;
    }

    let erasable = record.contents.iter().map(|content| content.value.len());
    let total = content_bytes + erasable.sum::<usize>();
    if total > MAX_CONTENT_BYTES {
        let problem = format!("have {total} bytes, more than the limit of {MAX_CONTENT_BYTES}");
        return Err(single_violation("contents", problem));
    }
    Ok(record)
}

/// Returns a list with one violation.
pub(crate) fn single_violation(
    field: impl Into<String>,
    problem: impl Into<String>,
) -> Vec<Violation> {
    let field = field.into();
    let problem = problem.into();
    vec![Violation { field, problem }]
}

fn field_violation(error: &FieldError) -> Vec<Violation> {
    let field = match typed::rejected_field(&error.problem) {
        Some(name) => format!("fields.{name}"),
        None => "fields".to_owned(),
    };
    single_violation(field, format!("the record {}", error.problem))
}
