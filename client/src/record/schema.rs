//! Holding records against their schemas before they are sent.

use std::collections::BTreeMap;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::fingerprint::FieldError;

use crate::client::Client;
use crate::error::Error;
use crate::request::record::{NewRecord, Search};

/// The kind of record that tells the life of a model.
const MODEL: &str = "model";

/// Whether a record follows the schema that it names; one that is not known here is not checked.
///
/// # Errors
/// Names the members at fault.
#[cfg(feature = "schemas")]
pub(crate) fn check(record: &NewRecord, text: &str) -> Result<(), FieldError> {
    use candor_records::Verdict;

    let said = serde_json::from_str(text).map_err(|problem| refused(problem.to_string()))?;
    match candor_records::check(&record.kind, &record.schema, &said) {
        Verdict::Fits | Verdict::NotChecked => Ok(()),
        Verdict::Differs(problems) => {
            let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
            let (schema, problems) = (&record.schema, problems.join("; "));
            Err(refused(format!("does not follow `{schema}`: {problems}")))
        }
    }
}

/// What has happened to the models that the records of one call tell of.
#[derive(Default)]
pub(crate) struct Lives(BTreeMap<Subject, Vec<String>>);

impl Lives {
    /// Takes a record that is to be sent.
    ///
    /// # Errors
    /// For a step that cannot follow those before it, and when those cannot be read.
    pub(crate) async fn admit(&mut self, client: &Client, record: &NewRecord) -> Result<(), Error> {
        let is_known = record.schema == candor_records::schema_of(MODEL);
        let (true, Some(step)) = (is_known, step_of(&record.record)) else {
            return Ok(());
        };
        let Subject::Model(model) = &record.subject else {
            let problem = "of kind `model` is about `model:<name>/<version>`, not a decision";
            return Err(refused(problem.to_owned()).into());
        };
        if !self.0.contains_key(&record.subject) {
            let search = Search {
                model: Some(model.name.clone()),
                model_version: Some(model.version.clone()),
                kind: Some(MODEL.to_owned()),
                ..Search::default()
            };
            let steps = steps_found(client, &record.subject, &search).await?;
            self.0.insert(record.subject.clone(), steps);
        }
        let steps = self.0.entry(record.subject.clone()).or_default();
        candor_records::follows(steps.iter().map(String::as_str), &step).map_err(refused)?;
        steps.push(step);
        Ok(())
    }
}

/// Oldest first.
async fn steps_found(
    client: &Client,
    subject: &Subject,
    search: &Search,
) -> Result<Vec<String>, Error> {
    let (mut page, mut steps) = (client.find_records(search).await?, Vec::new());
    loop {
        for found in page.entries {
            match found.entry.body {
                Body::RecordAdd(record) if found.entry.subject == *subject => {
                    steps.extend(step_of(&record.record));
                }
                _ => {}
            }
        }
        match &page.next {
            Some(next) => page = client.find_more(next).await?,
            None => break,
        }
    }
    steps.reverse();
    Ok(steps)
}

fn step_of(record: &Object) -> Option<String> {
    record
        .get("event")
        .and_then(Value::as_str)
        .map(str::to_owned)
}

fn refused(problem: String) -> FieldError {
    let field = "record";
    FieldError { field, problem }
}
