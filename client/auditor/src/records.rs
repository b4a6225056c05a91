//! Whether records say what their schemas ask for. It is a verdict of its own: a record that does not follow its
//! schema was not changed, and its proof holds.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Entry, Op, Subject};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::replay::{ReadEntry, RecordText};
use candor_ledger::shown::shown;
use candor_records::{Verdict, check_text, follows};
use serde_json::{Value, json};

use crate::args::Output;
use crate::report::{Page, count};

/// How many of each the text form lists; the JSON form has them all.
const SHOWN_MAX: usize = 10;

/// What was found in the records so far.
pub(crate) struct Records {
    fit: u64,
    not_checked: u64,
    differ: Listed,
    erased: Listed,
    /// The steps in the life of each model. Of a repeated step, only the last time matters.
    lives: BTreeMap<Life, Vec<String>>,
}

/// A tenant and its model.
type Life = (String, Subject);

/// What a record or an erasure shows by itself, in any order and on any thread.
pub(crate) enum Checked {
    Fits,
    UnknownSchema,
    Differs(String),
    /// A step in the life of a model. It fits if it can follow those before it.
    Step(Box<(Life, String)>),
    /// Digest, reason and approver in words.
    Erasure(String),
}

impl Checked {
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        match &entry.body {
            Body::RecordAdd(_) => Some(Self::of_record(&RecordText::of(entry)?, || step(entry))),
            Body::Erase(erase) => {
                let digest = TaggedDigest::sha3(erase.digest);
                let (reason, approver) = (shown(&erase.reason), shown(&erase.approver));
                let words = format!("{digest}, approved by {approver}, because: {reason}");
                Some(Self::Erasure(words))
            }
            _ => None,
        }
    }

    /// Of the records and erasures among entries, by their index.
    pub(crate) fn each(entries: &[ReadEntry]) -> Vec<(u64, Self)> {
        let checked = |(index, read)| Some((index, Self::of_read(read)?));
        (0..).zip(entries).filter_map(checked).collect()
    }

    /// As [`Checked::of`], mostly without building the entry.
    fn of_read(read: &ReadEntry) -> Option<Self> {
        match read.op()? {
            Op::RecordAdd => Some(Self::of_record(&read.record()?, || step(&*read.entry()?))),
            Op::ValueErase => Self::of(&*read.entry()?),
            _ => None,
        }
    }

    fn of_record(record: &RecordText<'_>, step: impl FnOnce() -> Option<Self>) -> Self {
        match check_text(record.kind, record.schema, &record.json) {
            Verdict::Fits if record.kind == "model" => step().unwrap_or(Self::Fits),
            Verdict::Fits => Self::Fits,
            Verdict::NotChecked => Self::UnknownSchema,
            Verdict::Differs(problems) => {
                let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
                Self::Differs(problems.join("; "))
            }
        }
    }
}

fn step(entry: &Entry) -> Option<Checked> {
    let Body::RecordAdd(body) = &entry.body else {
        return None;
    };
    let event = body.record.get("event")?.as_str()?.to_owned();
    let life = (entry.tenant.clone(), entry.subject.clone());
    Some(Checked::Step(Box::new((life, event))))
}

impl Records {
    /// Keeps no more than this form of output shows.
    pub(crate) fn new(output: Output) -> Self {
        Self {
            fit: 0,
            not_checked: 0,
            differ: Listed::new(output),
            erased: Listed::new(output),
            lives: BTreeMap::new(),
        }
    }

    /// Takes what the next entry shows.
    pub(crate) fn take(&mut self, seq: Seq, checked: Checked) {
        match checked {
            Checked::Fits => self.fit += 1,
            Checked::UnknownSchema => self.not_checked += 1,
            Checked::Differs(problems) => self.differ.push(seq, problems),
            Checked::Step(step) => self.take_step(seq, *step),
            Checked::Erasure(words) => self.erased.push(seq, words),
        }
    }

    /// Takes [`Checked::each`] of the entries from `replayed.start` on, as far as the replay came.
    pub(crate) fn take_each(&mut self, replayed: Range<TreeSize>, each: Vec<(u64, Checked)>) {
        for (index, checked) in each {
            let seq = Seq(replayed.start.0 + index);
            if replayed.end.covers(seq) {
                self.take(seq, checked);
            }
        }
    }

    pub(crate) fn to_text(&self) -> String {
        let mut page = Page::default();
        if self.fit + self.not_checked > 0 || self.differ.count > 0 {
            page.gap();
            let line = format!(
                "{} by their schema, {} not; {} not checked, for want of the schema",
                count(self.fit, "record"),
                self.differ.count,
                self.not_checked
            );
            page.line("records", line);
            self.differ.write(&mut page, "");
        }
        if self.erased.count > 0 {
            page.gap();
            self.erased.write(&mut page, "erased");
        }
        page.text
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "fit": self.fit,
            "not_checked": self.not_checked,
            "differ": self.differ.to_json("problem"),
            "erased": self.erased.to_json("what"),
        })
    }

    fn take_step(&mut self, seq: Seq, (life, step): (Life, String)) {
        let life = self.lives.entry(life).or_default();
        match follows(life.iter().map(String::as_str), &step) {
            Ok(()) => self.fit += 1,
            Err(problem) => self.differ.push(seq, problem),
        }
        life.retain(|earlier| *earlier != step);
        life.push(step);
    }
}

/// Entries that the report names, each with what it says of them.
struct Listed {
    count: usize,
    kept: Vec<(Seq, String)>,
    kept_max: usize,
}

impl Listed {
    fn new(output: Output) -> Self {
        let kept_max = match output {
            Output::Text => SHOWN_MAX,
            Output::Json => usize::MAX,
        };
        Self {
            count: 0,
            kept: Vec::new(),
            kept_max,
        }
    }

    fn push(&mut self, seq: Seq, text: String) {
        self.count += 1;
        if self.count <= self.kept_max {
            self.kept.push((seq, text));
        }
    }

    fn write(&self, page: &mut Page, label: &str) {
        for (at, (seq, text)) in self.kept.iter().enumerate() {
            page.line(
                if at == 0 { label } else { "" },
                format_args!("entry {seq}: {text}"),
            );
        }
        let more = self.count - self.kept.len();
        if more > 0 {
            page.line(
                "",
                format_args!("and {more} more: --output json lists them all"),
            );
        }
    }

    fn to_json(&self, name: &str) -> Value {
        let kept = self.kept.iter();
        kept.map(|(seq, text)| json!({ "seq": seq.0, name: text }))
            .collect()
    }
}
