//! Records what people do about findings, and reads it back from the replica.

use candor_client::{ChangeOptions, Client, NewRecord, Recorded};
use candor_ledger::entry::{Entry, Model, Subject};
use candor_records::judge::findings::{
    Action, DECISION, KIND, NOTE_ROLE, Remedy, Step, UNVERSIONED,
};
use candor_records::value::json::to_canonical;
use serde_json::{Map, Value};

use super::store::Facts;
use crate::replica::Snapshot;

/// The fields of a step. All are permanent, whatever the client's list of permanent fields.
const FIELDS: [&str; 8] = [
    "finding",
    "finding_kind",
    "step",
    "basis",
    "assignee",
    "remedy",
    "summary",
    "month",
];

/// The longest text that a permanent field can have, in characters.
const SUMMARY_MAX: usize = 200;

/// The most characters of a note.
pub(crate) const NOTE_MAX: usize = 10_000;

/// A step that is yet to be recorded.
#[derive(Clone)]
pub(crate) struct StepDraft {
    pub(crate) action: Action,
    pub(crate) owner: Option<String>,
    pub(crate) remedy: Option<Remedy>,
    /// It is stored as erasable content.
    pub(crate) note: Option<String>,
}

/// Records steps under the client's actor, and returns the outcome of each.
pub(crate) async fn record(
    client: &Client,
    steps: &[(Facts, StepDraft)],
) -> anyhow::Result<Vec<Result<Recorded, candor_client::Error>>> {
    let records = steps
        .iter()
        .map(|(facts, draft)| draft.to_record(facts))
        .collect::<anyhow::Result<_>>()?;
    let client = client
        .clone()
        .with_permanent_fields(&FIELDS.map(String::from));
    Ok(client.add_records(records, ChangeOptions::default()).await)
}

impl StepDraft {
    fn to_record(&self, facts: &Facts) -> anyhow::Result<NewRecord> {
        let summary: String = facts.summary.chars().take(SUMMARY_MAX).collect();
        let values = [
            Some(facts.id.as_str()),
            Some(facts.kind.name()),
            Some(self.action.name()),
            Some(facts.basis.as_str()),
            self.owner.as_deref(),
            self.remedy.map(Remedy::name),
            Some(&summary),
            facts.month.as_deref(),
        ];
        let fields = FIELDS
            .into_iter()
            .zip(values)
            .map(|(name, value)| (name.to_owned(), Value::from(value)));

        let schema = candor_records::schema_of(KIND);
        let mut record = NewRecord::new(step_subject(facts), KIND, &schema, "{}")?;
        record.record = to_canonical(&fields.collect::<Map<_, _>>());
        Ok(match &self.note {
            Some(note) => record.with(NOTE_ROLE, "text/plain; charset=utf-8", note.clone()),
            None => record,
        })
    }
}

/// A step is stored with what it is about, so that evidence, holds and erasures cover it.
fn step_subject(facts: &Facts) -> Subject {
    if let Some(case) = &facts.case {
        return Subject::Decision(case.clone());
    }

    let placeholder = facts.shared.as_ref().map(|_| UNVERSIONED.to_owned());
    let version = facts.version.clone().or(placeholder);
    if let Some((name, version)) = facts.model.clone().zip(version) {
        // A record can name a model that is not valid as a subject.
        let model = Subject::Model(Model { name, version });
        if Subject::parse(&model.to_string()).is_ok() {
            return model;
        }
    }
    Subject::Decision(DECISION.to_owned())
}

/// Returns the steps from the entry `next` on.
pub(super) fn since(snapshot: &Snapshot, next: u64) -> anyhow::Result<Vec<Step>> {
    let mut steps = Vec::new();
    for part in snapshot.parts().filter(|part| part.seqs.end > next) {
        part.each_line(&[KIND], |line| {
            let step = Step::of(&Entry::parse(line.as_bytes())?);
            steps.extend(step.filter(|step| step.seq.0 >= next));
            Ok(())
        })?;
    }
    Ok(steps)
}
