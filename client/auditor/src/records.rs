//! Validates records against their schemas. This is separate from tamper detection: a record that
//! violates its schema was not modified, and its proof is still valid.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Entry, Op, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::replay::{ReadEntry, RecordText};
use candor_records::record::schema::{RecordKind, field};
use candor_records::{Verdict, check_model_event, check_text};
use serde_json::{Value, json};

use crate::args::Output;
use crate::report::{TextReport, count};

/// The maximum length of each list in text output. JSON output is not limited.
const LISTED_MAX: usize = 10;

/// The validation results so far.
pub(crate) struct Records {
    valid: u64,
    not_checked: u64,
    invalid: EntryList,
    erased: EntryList,
    /// The lifecycle events of each model. Only the last occurrence of a repeated event matters.
    model_events: BTreeMap<ModelKey, Vec<String>>,
}

/// A tenant and one of its models.
type ModelKey = (String, Subject);

/// The result of checking one record or erasure in isolation, which can be done on any thread.
pub(crate) enum RecordCheck {
    Fits,
    UnknownSchema,
    Differs(String),
    /// A model lifecycle event. It is valid if it may follow the model's earlier events.
    ModelEvent(Box<(ModelKey, String)>),
    /// A description of an erasure: digest, approver and reason.
    Erasure(String),
}

impl RecordCheck {
    pub(crate) fn from_entry(entry: &Entry) -> Option<Self> {
        match &entry.body {
            Body::RecordAdd(_) => Some(Self::from_record(&RecordText::of(entry)?, || {
                model_event(entry)
            })),
            Body::Erase(erase) => {
                let digest = TaggedDigest::sha3(erase.digest);
                let reason = escaped(&erase.reason);
                let approver = escaped(&erase.approver);
                let description = format!("{digest}, approved by {approver}, reason: {reason}");
                Some(Self::Erasure(description))
            }
            _ => None,
        }
    }

    /// Checks the records and erasures among `entries`, and returns each result with its index.
    pub(crate) fn from_entries(entries: &[ReadEntry]) -> Vec<(u64, Self)> {
        let checked = |(index, read)| Some((index, Self::from_read_entry(read)?));
        (0..).zip(entries).filter_map(checked).collect()
    }

    /// Like [`RecordCheck::from_entry`], but usually avoids building the full entry.
    fn from_read_entry(read: &ReadEntry) -> Option<Self> {
        match read.op()? {
            Op::RecordAdd => Some(Self::from_record(&read.record()?, || {
                model_event(&*read.entry()?)
            })),
            Op::ValueErase => Self::from_entry(&*read.entry()?),
            _ => None,
        }
    }

    fn from_record(record: &RecordText<'_>, as_model_event: impl FnOnce() -> Option<Self>) -> Self {
        match check_text(record.kind, record.schema, &record.json) {
            Verdict::Fits if record.kind == RecordKind::Model => {
                as_model_event().unwrap_or(Self::Fits)
            }
            Verdict::Fits => Self::Fits,
            Verdict::NotChecked => Self::UnknownSchema,
            Verdict::Differs(problems) => {
                let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
                Self::Differs(problems.join("; "))
            }
        }
    }
}

fn model_event(entry: &Entry) -> Option<RecordCheck> {
    let Body::RecordAdd(body) = &entry.body else {
        return None;
    };
    let event = field::MODEL_EVENT.text().read(&body.record)?.to_owned();
    let model = (entry.tenant.clone(), entry.subject.clone());
    Some(RecordCheck::ModelEvent(Box::new((model, event))))
}

impl Records {
    /// Creates an empty summary that stores only as much as `output` prints.
    pub(crate) fn new(output: Output) -> Self {
        Self {
            valid: 0,
            not_checked: 0,
            invalid: EntryList::new(output),
            erased: EntryList::new(output),
            model_events: BTreeMap::new(),
        }
    }

    /// Adds the result for the next entry.
    pub(crate) fn add(&mut self, seq: Seq, checked: RecordCheck) {
        match checked {
            RecordCheck::Fits => self.valid += 1,
            RecordCheck::UnknownSchema => self.not_checked += 1,
            RecordCheck::Differs(problems) => self.invalid.push(seq, problems),
            RecordCheck::ModelEvent(model_event) => {
                let (model, event) = *model_event;
                self.add_model_event(seq, model, event);
            }
            RecordCheck::Erasure(description) => self.erased.push(seq, description),
        }
    }

    /// Adds the results of [`RecordCheck::from_entries`] for entries starting at `replayed.start`,
    /// ignoring those that the replay did not reach.
    pub(crate) fn add_each(&mut self, replayed: Range<TreeSize>, results: Vec<(u64, RecordCheck)>) {
        for (index, checked) in results {
            let seq = Seq(replayed.start.0 + index);
            if replayed.end.covers(seq) {
                self.add(seq, checked);
            }
        }
    }

    /// Returns the remarks for a summary.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let remarks = [
            ("records that do not fit their schema", self.invalid.count),
            ("erasures of contents", self.erased.count),
        ];
        remarks
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .map(|(remark, count)| format!("{remark}: {count}"))
    }

    pub(crate) fn to_text(&self) -> String {
        let mut page = TextReport::default();
        if self.valid + self.not_checked > 0 || self.invalid.count > 0 {
            page.gap();
            let line = format!(
                "{} valid, {} invalid, {} not checked (unknown schema)",
                count(self.valid, "record"),
                self.invalid.count,
                self.not_checked
            );
            page.line("records", line);
            self.invalid.write(&mut page, "");
        }

        if self.erased.count > 0 {
            page.gap();
            self.erased.write(&mut page, "erased");
        }
        page.text
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "fit": self.valid,
            "not_checked": self.not_checked,
            "differ": self.invalid.to_json("problem"),
            "erased": self.erased.to_json("what"),
        })
    }

    fn add_model_event(&mut self, seq: Seq, model: ModelKey, event: String) {
        let events = self.model_events.entry(model).or_default();
        match check_model_event(events.iter().map(String::as_str), &event) {
            Ok(()) => self.valid += 1,
            Err(error) => self.invalid.push(seq, error),
        }

        events.retain(|earlier| *earlier != event);
        events.push(event);
    }
}

/// A bounded list of entries, each with a message.
struct EntryList {
    count: usize,
    items: Vec<(Seq, String)>,
    limit: usize,
}

impl EntryList {
    fn new(output: Output) -> Self {
        let limit = match output {
            Output::Text => LISTED_MAX,
            Output::Json => usize::MAX,
        };
        Self {
            count: 0,
            items: Vec::new(),
            limit,
        }
    }

    fn push(&mut self, seq: Seq, text: String) {
        self.count += 1;
        if self.count <= self.limit {
            self.items.push((seq, text));
        }
    }

    fn write(&self, page: &mut TextReport, label: &str) {
        for (index, (seq, text)) in self.items.iter().enumerate() {
            page.line(
                if index == 0 { label } else { "" },
                format_args!("entry {seq}: {text}"),
            );
        }

        let more = self.count - self.items.len();
        if more > 0 {
            page.line(
                "",
                format_args!("and {more} more (use --output json to list all)"),
            );
        }
    }

    fn to_json(&self, name: &str) -> Value {
        self.items
            .iter()
            .map(|(seq, text)| json!({ "seq": seq.0, name: text }))
            .collect()
    }
}
