//! Validates records before they are sent.

use std::collections::BTreeMap;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::fingerprint::FieldError;

use crate::client::Client;
use crate::error::Error;
use crate::request::record::{NewRecord, Search};

/// The record kind for model lifecycle events.
const MODEL: &str = "model";

/// Validates a record against the schema that it names. Unknown schemas are not checked.
///
/// # Errors
/// [`FieldError`] lists the invalid fields.
#[cfg(feature = "schemas")]
pub(crate) fn check(record: &NewRecord, text: &str) -> Result<(), FieldError> {
    use candor_records::Verdict;

    let fields = serde_json::from_str(text).map_err(|error| invalid(error.to_string()))?;
    match candor_records::check(&record.kind, &record.schema, &fields) {
        Verdict::Fits | Verdict::NotChecked => Ok(()),
        Verdict::Differs(problems) => {
            let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
            let (schema, problems) = (&record.schema, problems.join("; "));
            Err(invalid(format!(
                "does not match schema `{schema}`: {problems}"
            )))
        }
    }
}

/// The lifecycle events of each model that the records of one call refer to.
#[derive(Default)]
pub(crate) struct ModelLifecycles(BTreeMap<Subject, Vec<String>>);

impl ModelLifecycles {
    /// Checks that a model event may follow the earlier ones, and adds it. Other records pass
    /// unchecked.
    ///
    /// # Errors
    /// Fails if the event is out of order or the earlier events cannot be read.
    pub(crate) async fn admit(&mut self, client: &Client, record: &NewRecord) -> Result<(), Error> {
        let is_known = record.schema == candor_records::schema_of(MODEL);
        let (true, Some(event)) = (is_known, event_of(&record.record)) else {
            return Ok(());
        };
        let Subject::Model(model) = &record.subject else {
            let problem =
                "of kind `model` must have the subject `model:<name>/<version>`, not a decision";
            return Err(invalid(problem.to_owned()).into());
        };
        if !self.0.contains_key(&record.subject) {
            let search = Search {
                model: Some(model.name.clone()),
                model_version: Some(model.version.clone()),
                kind: Some(MODEL.to_owned()),
                ..Search::default()
            };
            let events = read_events(client, &record.subject, &search).await?;
            self.0.insert(record.subject.clone(), events);
        }
        let events = self.0.entry(record.subject.clone()).or_default();
        candor_records::check_model_event(events.iter().map(String::as_str), &event)
            .map_err(invalid)?;
        events.push(event);
        Ok(())
    }
}

/// Reads a model's lifecycle events from the ledger, oldest first.
async fn read_events(
    client: &Client,
    subject: &Subject,
    search: &Search,
) -> Result<Vec<String>, Error> {
    let (mut page, mut events) = (client.find_records(search).await?, Vec::new());
    loop {
        for item in page.entries {
            match item.entry.body {
                Body::RecordAdd(record) if item.entry.subject == *subject => {
                    events.extend(event_of(&record.record));
                }
                _ => {}
            }
        }
        match &page.next {
            Some(next) => page = client.find_more(next).await?,
            None => break,
        }
    }
    events.reverse();
    Ok(events)
}

fn event_of(record: &Object) -> Option<String> {
    record
        .get("event")
        .and_then(Value::as_str)
        .map(str::to_owned)
}

fn invalid(problem: String) -> FieldError {
    let field = "record";
    FieldError { field, problem }
}
