//! Finds what the ledger would reject in a record, while its sender is still there to be told.

use candor_client::{Client, NewRecord};
use candor_ledger::entry::record_problem;
use candor_ledger::entry::tenant::{KEY_FIELD, PERSONS_FIELD};
use candor_ledger::fingerprint::{FieldError, name_problem};
use candor_records::{Verdict, Violation, check_text, parse_subject, persons, schema_of};

/// The most that the SDK sends for one record, less room for encryption.
const MAX_CONTENT_BYTES: usize = (8 << 20) - (128 << 10);

/// Builds a record without contents under the default schema of its kind, and checks it as the SDK
/// and the nodes will. `content_bytes` is the size of the contents that it will get.
///
/// A violation's field is `subject`, `kind`, `contents`, `fields`, or `fields.` and a path.
pub(crate) fn validated(
    client: &Client,
    (subject, kind): (&str, &str),
    fields: &str,
    content_bytes: usize,
) -> Result<NewRecord, Vec<Violation>> {
    let subject = parse_subject(subject).map_err(|problem| one("subject", problem))?;
    if let Some(problem) = name_problem(kind) {
        return Err(one("kind", problem));
    }

    let record = NewRecord::new(subject, kind, &schema_of(kind), fields);
    let record = record.map_err(|error| in_fields(&error))?;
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
        return Err(one("fields", problem));
    }

    // The fields are valid, so only a model's event can still fail, by its subject.
    if kind == "model" {
        let checked = record.validate(client.privacy_policy());
        checked.map_err(|error| one("subject", format!("a record {}", error.problem)))?;
    }

    let erasable = record.contents.iter().map(|content| content.value.len());
    let total = content_bytes + erasable.sum::<usize>();
    if total > MAX_CONTENT_BYTES {
        let problem = format!("have {total} bytes, more than the limit of {MAX_CONTENT_BYTES}");
        return Err(one("contents", problem));
    }
    Ok(record)
}

/// Returns a list with one violation.
pub(crate) fn one(field: impl Into<String>, problem: impl Into<String>) -> Vec<Violation> {
    let field = field.into();
    let problem = problem.into();
    vec![Violation { field, problem }]
}

/// The SDK names these fields only in its message.
fn in_fields(error: &FieldError) -> Vec<Violation> {
    let mut names = [KEY_FIELD, PERSONS_FIELD, persons::FIELD].into_iter();
    let found = names.find(|name| error.problem.contains(&format!("`{name}`")));
    let field = found.map_or_else(|| "fields".to_owned(), |name| format!("fields.{name}"));
    one(field, format!("the record {}", error.problem))
}
