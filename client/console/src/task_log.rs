//! Records the tasks that users do in the console.

use candor_client::{ChangeOptions, Client, NewRecord, Recorded};
use candor_ledger::entry::Subject;
use serde_json::Value;

/// The decision ID under which changes of settings and retention runs are recorded.
pub(crate) const TASKS_CASE: &str = "console-tasks";

/// The kind under which changes of settings and retention runs are recorded.
const KIND: &str = "console_task";

/// Records a task under the client's actor. All fields are permanent.
pub(crate) async fn record_task(
    client: &Client,
    task: &str,
    mut fields: Value,
) -> anyhow::Result<Recorded> {
    let mut names = Vec::new();
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("task".to_owned(), task.into());
        names.extend(fields.keys().cloned());
    }

    let subject = Subject::Decision(TASKS_CASE.to_owned());
    let schema = candor_records::schema_of(KIND);
    let record = NewRecord::new(subject, KIND, &schema, &fields.to_string())?;
    let client = client.clone().with_permanent_fields(&names);
    Ok(client.add_record(record, ChangeOptions::default()).await?)
}
