//! How a case or a model version ended, as far as the entries in a file show.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::case::Case;
use candor_records::judge::mandate::Approvals;
use candor_records::record::names;
use candor_records::record::schema::{ModelEvent, RecordKind, field};
use candor_records::record::view::Record;
use serde_json::{Value, json};

/// The state of a case or a model version after the last entry that a file has of it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Ending {
    /// The case or the model version.
    pub subject: Subject,
    /// The state in words, such as "declined, then overridden to approved". It is not escaped.
    pub text: String,
    /// The number of entries before that last one which the file leaves out.
    pub missing: u64,
    /// The entries that override or retract a decision, or that fail or withdraw a model.
    pub(crate) reversals: BTreeSet<Seq>,
    last: Seq,
    /// The case as JSON, if no entry is missing.
    case: Option<Value>,
}

impl Ending {
    /// Reads one subject's entries, oldest first. `approvals` is `None` if the file lacks them.
    pub(crate) fn new(entries: &[&Entry], approvals: Option<&Approvals>) -> Option<Self> {
        let last = entries.last()?;
        let missing = count_missing(entries);
        let mut case = Case::new(entries.iter().copied());
        if let Some(approvals) = approvals {
            case = case.under(approvals);
        }

        let (text, reversals, json) = match last.subject {
            Subject::Decision(_) => {
                let json = (missing == 0).then(|| case_json(&case, approvals));
                (case.ending()?, case_reversals(&case), json)
            }
            Subject::Model(_) => {
                let events: Vec<_> = case.records_of(RecordKind::Model).collect();
                (describe_model(&events)?, model_reversals(&events), None)
            }
            _ => return None,
        };

        Some(Self {
            subject: last.subject.clone(),
            text,
            missing,
            reversals,
            last: last.seq,
            case: json,
        })
    }

    /// Returns the form that a verdict in JSON has.
    pub fn to_json(&self) -> Value {
        json!({
            "subject": self.subject.to_string(),
            "ending": self.text,
            "last_entry": self.last.0,
            "missing_entries": self.missing,
            "case": self.case,
        })
    }

    /// Returns the subject and its state, escaped.
    pub fn describe(&self) -> String {
        let subject = names::display_subject(&self.subject);
        format!("{} {}", escaped(&subject), self.predicate())
    }

    /// Returns the words that follow the subject. A part of a case does not show how it ended.
    fn predicate(&self) -> String {
        let text = escaped(&self.text);
        match self.missing {
            0 => format!("ends here as: {text}"),
            _ => format!("is shown only in part: {text}"),
        }
    }
}

/// Warns the sender of a file if the ledger has since overturned what it shows. `entries` are all
/// that one subject has today, and `shown` are those in the file.
pub fn later_change_warning(entries: &[&Entry], shown: &BTreeSet<Seq>) -> Option<String> {
    let today = Ending::new(entries, None)?;
    let mut later = today.reversals.range(shown.first()?..);
    let mut change = later.rfind(|seq| !shown.contains(seq)).copied();

    // Deciding again, or a review that restores the model's result, changes a case too.
    let case = Case::new(entries.iter().copied());
    let part = Case::new(case.entries().filter(|entry| shown.contains(&entry.seq)));
    if change.is_none() && part.decision().is_some() && part.result() != case.result() {
        let record = case.final_reviews().pop().map(|review| review.record);
        change = Some(record.or(case.decision())?.entry.seq);
    }

    Some(format!(
        "the file does not show entry {}, which changed `{}`: {}",
        change?,
        escaped(&names::display_subject(&today.subject)),
        escaped(&today.text)
    ))
}

/// Counts the entries that are absent before the last. A subject's entries are numbered from 1.
pub(crate) fn count_missing(entries: &[&Entry]) -> u64 {
    let present = u64::try_from(entries.len()).unwrap_or(u64::MAX);
    entries
        .last()
        .map_or(0, |last| last.n.saturating_sub(present))
}

fn case_json(case: &Case<'_>, approvals: Option<&Approvals>) -> Value {
    if let Some(approvals) = approvals {
        return case.to_json(approvals);
    }

    // Without the mandate, a case that awaits a review would pass for one that needs none.
    let mut json = case.to_json(&Approvals::default());
    for key in ["due", "review_state"] {
        if let Some(value) = json.get_mut(key) {
            *value = Value::Null;
        }
    }
    json
}

fn case_reversals(case: &Case<'_>) -> BTreeSet<Seq> {
    case.reviews()
        .iter()
        .filter(|review| review.is_override())
        .map(|review| review.record.entry.seq)
        .chain(case.retracted().values().copied())
        .collect()
}

fn model_reversals(events: &[Record<'_>]) -> BTreeSet<Seq> {
    events
        .iter()
        .filter(|event| {
            event
                .get(field::MODEL_EVENT)
                .is_some_and(ModelEvent::is_withdrawal)
                || event.evaluations().any(|(_, passed)| !passed)
        })
        .map(|event| event.entry.seq)
        .collect()
}

/// Names a model's latest stage. No later event hides a withdrawal or a failed evaluation.
fn describe_model(events: &[Record<'_>]) -> Option<String> {
    let stages = events
        .iter()
        .filter_map(|event| event.get(field::MODEL_EVENT))
        .filter(|event| {
            !matches!(
                event,
                ModelEvent::DocumentAdded | ModelEvent::EvaluationCompleted
            )
        });
    let withdrawal = stages.clone().rfind(|event| event.is_withdrawal());
    let mut named: Vec<_> = withdrawal
        .into_iter()
        .chain(stages.rev().take(1))
        .map(|event| event.name().replace('_', " "))
        .collect();
    named.dedup();

    // The latest result of each metric that has ever failed.
    let mut failed = BTreeMap::new();
    for (metric, passed) in events.iter().copied().flat_map(Record::evaluations) {
        if !passed || failed.contains_key(metric) {
            failed.insert(metric, passed);
        }
    }

    let mut clauses = Vec::new();
    if !named.is_empty() {
        clauses.push(named.join(", then "));
    }
    for (metric, has_passed_since) in failed {
        let sequel = if has_passed_since {
            ", then passed it"
        } else {
            ""
        };
        clauses.push(format!("failed the evaluation of {metric}{sequel}"));
    }
    (!clauses.is_empty()).then(|| clauses.join("; "))
}
