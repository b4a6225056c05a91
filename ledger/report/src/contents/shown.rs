//! The contents of a file, as a verdict lists them.

use candor_ledger::contents::Contents;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::evidence::Evidence;
use candor_ledger::internal::base64;
use candor_records::judge::timeline::describe_content;
use candor_records::transcript::{Caption, Captions, Part, visible};
use serde::Serialize;

use super::case::CaseContents;
use super::counts::ContentCounts;
use super::results::{self, ShownResult};

/// The contents of all cases in a file.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct ShownContents {
    #[serde(flatten)]
    pub counts: ContentCounts,
    /// Case by case, the conversation, the other contents, and a note on each erased one.
    pub texts: Vec<ShownText>,
    /// For a fingerprint, its results, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<ShownResult>,
    /// Whether a receipt shows that the texts without proof are as the issuer stated them.
    #[serde(skip)]
    pub is_issued: bool,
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

impl ShownText {
    /// Returns the lines of the text, without characters that could hide or reorder it.
    pub fn visible_lines(&self) -> impl Iterator<Item = String> {
        self.text.lines().map(visible)
    }
}

impl ShownContents {
    /// Adds the results that `entries`, the events of a fingerprint, write.
    pub(crate) fn add_results(
        &mut self,
        evidence: &Evidence,
        entries: &[&Entry],
        proved: &Contents,
    ) {
        for told in results::tell(evidence, entries, proved) {
            for (label, text, base64) in told.texts {
                self.texts.push(ShownText {
                    subject: evidence.subject.clone(),
                    entry: told.result.entry,
                    label: label.to_owned(),
                    text,
                    base64,
                    is_proved: true,
                });
            }

            match told.result.missing {
                None => self.counts.proved += 1,
                Some(_) if told.is_erased => self.counts.erased += 1,
                Some(_) => self.counts.left_out += 1,
            }
            self.results.push(told.result);
        }
    }

    pub(crate) fn add(&mut self, subject: &Subject, entries: &[&Entry], case: &CaseContents) {
        let counts = case.counts();
        self.counts += counts;
        let captions = case.transcript.as_ref().map(|_| Captions::new(entries));

        for turn in case
            .transcript
            .iter()
            .flat_map(|transcript| &transcript.turns)
        {
            for block in &turn.blocks {
                for (label, part) in block.labelled_parts() {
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

            let caption = captions
                .as_ref()
                .and_then(|captions| captions.get(turn.entry));
            if let Some(text) = caption.and_then(Caption::note) {
                self.texts.push(ShownText {
                    subject: subject.to_string(),
                    entry: turn.entry,
                    label: "Note".to_owned(),
                    text,
                    base64: None,
                    is_proved: true,
                });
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
