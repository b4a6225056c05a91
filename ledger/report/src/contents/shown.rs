//! The contents of a file, as a verdict counts and lists them.

use std::ops::AddAssign;

use candor_ledger::entry::Subject;
use candor_ledger::text::base64;
use candor_ledger::verify::{Fault, Finding, Outcome, Report};
use candor_records::timeline::describe_content;
use candor_records::transcript::{Block, Part, visible};
use serde::Serialize;

use super::case::CaseContents;
use crate::page::count;

/// The number of a file's contents in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ContentCounts {
    pub proved: usize,
    /// Those that are shown on the sender's word.
    pub unproved: usize,
    /// Those that the entries name, and that are neither shown nor erased.
    pub left_out: usize,
    pub erased: usize,
}

/// The contents of all cases in a file.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct ShownContents {
    #[serde(flatten)]
    pub counts: ContentCounts,
    /// Case by case, the conversation, the other contents, and a note on each erased one.
    pub texts: Vec<ShownText>,
}

/// One part of a message, or one other content. Nothing in it is escaped.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ShownText {
    pub subject: String,
    pub entry: u64,
    /// The speaker, or the name of the content or field.
    pub label: String,
    pub text: String,
    /// The bytes of a file, such as an image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    #[serde(rename = "proved")]
    pub is_proved: bool,
}

impl ContentCounts {
    /// Whether the file shows any content.
    pub fn has_texts(self) -> bool {
        self.proved + self.unproved > 0
    }

    /// Returns the sentence for a verdict's answer, unless the records have no contents.
    pub(crate) fn describe(self) -> Option<String> {
        let states = [
            (self.proved, "proved"),
            (self.unproved, "shown but NOT proved"),
            (self.left_out, "not in this file"),
            (self.erased, "erased"),
        ];
        let parts: Vec<_> = states
            .into_iter()
            .filter(|(number, _)| *number > 0)
            .map(|(number, state)| format!("{number} {state}"))
            .collect();
        (!parts.is_empty()).then(|| format!("Contents: {}", parts.join(", ")))
    }

    /// Fails a successful verdict unless every content is proved or erased.
    pub fn require_in(self, report: &mut Report) {
        if report.outcome == Outcome::Proved
            && let Some(finding) = self.require_all()
        {
            report.add_unmet(finding);
        }
    }

    pub(super) fn require_all(self) -> Option<Finding> {
        self.refuse_unproved().or(self.refuse_left_out())
    }

    pub(crate) fn refuse_unproved(self) -> Option<Finding> {
        let problem = format!("it shows {} without proof", count(self.unproved, "content"));
        (self.unproved > 0).then(|| unmet("contents-not-proved", problem))
    }

    pub(super) fn refuse_left_out(self) -> Option<Finding> {
        let problem = format!(
            "it lacks {} that no entry has erased",
            count(self.left_out, "content")
        );
        (self.left_out > 0).then(|| unmet("contents-missing", problem))
    }
}

impl AddAssign for ContentCounts {
    fn add_assign(&mut self, other: Self) {
        self.proved += other.proved;
        self.unproved += other.unproved;
        self.left_out += other.left_out;
        self.erased += other.erased;
    }
}

impl ShownText {
    /// Returns the lines of the text, without characters that could hide or reorder it.
    pub fn visible_lines(&self) -> impl Iterator<Item = String> {
        self.text.lines().map(visible)
    }
}

impl ShownContents {
    pub(crate) fn add(&mut self, subject: &Subject, case: &CaseContents) {
        let counts = case.counts();
        self.counts += counts;

        for turn in case
            .transcript
            .iter()
            .flat_map(|transcript| &transcript.turns)
        {
            for block in &turn.blocks {
                for (label, part) in labelled_parts(block) {
                    let text = part.to_text();
                    let base64 = match part {
                        Part::File { base64, .. } => Some(base64),
                        _ => None,
                    };
                    self.texts.push(ShownText {
                        subject: subject.to_string(),
                        entry: turn.entry,
                        label,
                        text,
                        base64,
                        // The transcripts of layout 3 have no marks, and nothing in them is proved.
                        is_proved: counts.proved > 0 && !block.is_unproved,
                    });
                }
            }
        }

        let others = case
            .by_record
            .keys()
            .flat_map(|seq| case.outside_transcript(*seq));
        for content in others {
            let bytes = &content.value.0;
            let is_text = std::str::from_utf8(bytes).is_ok();
            for (label, text) in describe_content(&content.role, &content.media_type, bytes) {
                self.texts.push(ShownText {
                    subject: subject.to_string(),
                    entry: content.seq,
                    label,
                    text,
                    base64: (!is_text).then(|| base64(bytes)),
                    is_proved: content.is_proved,
                });
            }
        }

        for ((seq, role), erasure) in &case.erased {
            self.texts.push(ShownText {
                subject: subject.to_string(),
                entry: seq.0,
                label: "Erased".to_owned(),
                text: format!("Its content `{role}` was erased in entry {erasure}."),
                base64: None,
                is_proved: true,
            });
        }
    }
}

/// Takes a block apart, so that a tool's result does not pass for the words of its caller.
fn labelled_parts(block: &Block) -> Vec<(String, Part)> {
    let speaker = block.heading();
    let tool = match &block.part {
        Part::Tool(tool) => tool,
        Part::Reasoning(_) => return vec![(format!("{speaker}, reasoning"), block.part.clone())],
        part => return vec![(speaker, part.clone())],
    };

    let name = tool.label();
    let mut parts = Vec::new();
    if let Some(arguments) = &tool.arguments {
        parts.push((
            format!("{speaker}, call of the tool {name}"),
            Part::Text(arguments.clone()),
        ));
    }
    for result in &tool.results {
        let label = format!("{} of the tool {name}", result.label(0));
        parts.extend(
            result
                .parts
                .iter()
                .map(|part| (label.clone(), part.clone())),
        );
    }
    parts
}

fn unmet(code: &'static str, problem: String) -> Finding {
    Finding::new(Fault::PolicyNotMet, code, "the file", problem)
}
