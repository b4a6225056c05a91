//! The wording that pages and terminals share. Reports depend on it, as on that of a timeline.

use std::collections::BTreeMap;

use candor_ledger::entry::Entry;
use candor_ledger::escape::escaped;

use super::model::{Block, Part, Speaker, Tool, ToolResult};
use crate::case::Case;
use crate::record::layout::Layout;
use crate::record::names;
use crate::record::schema::{ServedFrom, Status, field};
use crate::record::view::{Record, seconds};

/// The ledger's facts about a turn or a tool.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Caption {
    pub time: String,
    /// The model that answered, and the like.
    pub facts: Vec<String>,
    pub tokens: Option<String>,
    pub warnings: Vec<String>,
    /// Why the answer may lack its end, if it may.
    pub cut_by: Option<String>,
}

impl Caption {
    /// Returns its warnings in a sentence, such as that the answer lacks its end.
    pub fn note(&self) -> Option<String> {
        match (&self.cut_by, self.warnings.as_slice()) {
            (Some(cause), _) => Some(format!(
                "This call did not finish ({cause}), so any answer may be cut off."
            )),
            (None, []) => None,
            (None, warnings) => Some(format!("This record is marked: {}.", warnings.join("; "))),
        }
    }
}

/// The captions of a case's records.
#[derive(Clone, Debug)]
pub struct Captions(BTreeMap<u64, Caption>);

impl Captions {
    pub fn new(entries: &[&Entry]) -> Self {
        Self::under(Layout::default(), entries)
    }

    pub fn under(layout: Layout, entries: &[&Entry]) -> Self {
        let case = Case::new(entries.iter().copied());
        let mut captions = BTreeMap::new();
        for record in case.entries().filter_map(Record::of) {
            let mut caption = Caption::new(layout, record);
            if let Some(seq) = case.retracted().get(&record.entry.seq) {
                caption.warnings.push(format!("retracted by entry {seq}"));
            }
            captions.insert(record.entry.seq.0, caption);
        }
        Self(captions)
    }

    pub fn get(&self, entry: u64) -> Option<&Caption> {
        self.0.get(&entry)
    }
}

impl Caption {
    fn new(layout: Layout, record: Record<'_>) -> Self {
        let display = |name| names::display(name).into_owned();
        let mut facts = Vec::new();
        match (
            record.get(field::OBSERVED_MODEL),
            record.get(field::MODEL),
            record.get(field::MODEL_VERSION),
        ) {
            (None, Some(name), Some(version)) => {
                facts.push(format!("{} {}", display(name), display(version)));
            }
            (observed, requested, _) => facts.extend(observed.or(requested).map(display)),
        }
        facts.extend(
            record
                .get(field::MCP_SERVER)
                .map(|name| format!("on {}", display(name))),
        );
        if record
            .get(field::SERVED_FROM)
            .is_some_and(|source| source != ServedFrom::Fresh)
        {
            facts.push("from the cache".to_owned());
        }

        let mut warnings = Vec::new();
        match (record.get(field::STATUS), record.get(field::ERROR_TYPE)) {
            (None | Some(Status::Ok), _) => {}
            // Most APIs have no way to say whether a tool succeeded.
            (Some(Status::Unknown), None) => facts.push("outcome unknown".to_owned()),
            (Some(status), None) => warnings.push(status.to_string()),
            (Some(status), Some(error)) => warnings.push(format!("{status}: {}", display(error))),
        }

        let reasons = record.get(field::FINISH_REASONS).unwrap_or_default();
        let mut reasons = reasons.iter().filter_map(|reason| reason.as_str());
        if reasons.clone().any(is_length_limit) {
            warnings.push("the response reached its length limit".to_owned());
        }
        if layout >= Layout::V5 && reasons.any(is_filter) {
            warnings.push("the provider's filter stopped the response".to_owned());
        }

        let cut_by = match record.get(field::STATUS) {
            Some(status @ (Status::Incomplete | Status::Timeout | Status::Error)) => Some(
                record
                    .get(field::ERROR_TYPE)
                    .unwrap_or(status.name())
                    .to_owned(),
            ),
            _ => warnings.last().cloned(),
        };
        if record.has(field::CONTENTS) {
            // Size is only one cause: a crash of the gateway loses the answer too.
            let warning = if layout >= Layout::V6 {
                "not stored completely"
            } else {
                "too large to be stored completely"
            };
            warnings.push(warning.to_owned());
        }

        let tokens = record
            .get(field::TOKENS_INPUT)
            .zip(record.get(field::TOKENS_OUTPUT));
        Self {
            time: seconds(record.occurred()),
            facts,
            tokens: tokens.map(|(input, output)| format!("{input} tokens in, {output} out")),
            warnings,
            cut_by,
        }
    }
}

fn is_filter(finish_reason: &str) -> bool {
    const REASONS: [&str; 9] = [
        "blocklist",
        "content_filter",
        "content_filtered",
        "guardrail_intervened",
        "prohibited_content",
        "recitation",
        "refusal",
        "safety",
        "spii",
    ];
    let reason = finish_reason.to_ascii_lowercase().replace('-', "_");
    REASONS.iter().any(|end| reason.ends_with(end))
}

fn is_length_limit(finish_reason: &str) -> bool {
    let reason = finish_reason.to_ascii_lowercase();
    ["length", "_tokens", "window_exceeded"]
        .iter()
        .any(|end| reason.ends_with(end))
}

impl Block {
    /// Takes the block apart, so that a tool's result does not pass for the words of its caller.
    pub fn labelled_parts(&self) -> Vec<(String, Part)> {
        let speaker = self.heading();
        let tool = match &self.part {
            Part::Tool(tool) => tool,
            Part::Reasoning(_) => {
                return vec![(format!("{speaker}, reasoning"), self.part.clone())];
            }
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

    /// Returns the heading of the message that starts with this block.
    pub fn heading(&self) -> String {
        let speaker = match &self.speaker {
            Speaker::System => "System prompt",
            Speaker::User => "User",
            Speaker::Assistant => "Assistant",
            Speaker::Tool => "Tool",
            Speaker::Error => "Error",
            Speaker::Other(role) => &format!("Role \"{role}\""),
            Speaker::Settings => "Settings",
            Speaker::Request => "Request",
            Speaker::Transcript => "Note",
        };
        if self.is_from_history {
            return format!("{speaker}, as quoted in the request");
        }
        speaker.to_owned()
    }
}

impl Part {
    /// Returns all of it as plain text, which is not escaped.
    pub fn to_text(&self) -> String {
        match self {
            Self::Text(text) | Self::Reasoning(text) | Self::Reference(text) => text.clone(),
            Self::Data { label, text } => format!("{label}: {text}"),
            Self::File { label, .. } => format!("A file that is not shown here: {label}"),
            Self::Tool(tool) => {
                let results = tool.results.iter().flat_map(|result| &result.parts);
                let mut lines = vec![tool.label().to_owned()];
                lines.extend(tool.arguments.clone());
                lines.extend(results.map(Self::to_text));
                lines.join("\n")
            }
        }
    }
}

impl Tool {
    /// Returns the name, or the ID of a result whose call is not in the transcript.
    pub fn label(&self) -> &str {
        if self.name.is_empty() {
            &self.id
        } else {
            &self.name
        }
    }
}

impl ToolResult {
    /// Returns the label of the result at `index` in a tool's list.
    pub fn label(&self, index: usize) -> String {
        let label = if self.is_error { "Error" } else { "Result" };
        match self.entry {
            Some(entry) if index > 0 => format!("{label} as entry {entry} has it"),
            _ => label.to_owned(),
        }
    }
}

/// Escapes the characters of a line that could move the cursor, reorder text or hide it. Those
/// that ordinary writing needs stay: tabs, wide spaces, and the joiners of emoji and of scripts.
pub fn visible(line: &str) -> String {
    let mut shown = String::with_capacity(line.len());
    let mut previous = ' ';
    for char in line.chars() {
        // A run of joiners could carry a hidden text.
        let follows_symbol = !previous.is_ascii() && !matches!(previous, '\u{200c}' | '\u{200d}');
        match char {
            ' '..='~' | '\t' | '\u{a0}' | '\u{202f}' | '\u{3000}' => shown.push(char),
            '\u{200c}' | '\u{200d}' | '\u{fe0f}' if follows_symbol && char != previous => {
                shown.push(char);
            }
            _ => shown.push_str(&escaped(char.encode_utf8(&mut [0; 4])).to_string()),
        }
        previous = char;
    }
    shown
}

/// Returns the start of a text, on one line.
pub fn excerpt(text: &str, chars_max: usize) -> String {
    let mut chars = text.trim().chars();
    let start: String = chars.by_ref().take(chars_max).collect();
    let ellipsis = if chars.next().is_some() { "…" } else { "" };
    start.split_whitespace().collect::<Vec<_>>().join(" ") + ellipsis
}

/// Returns the media type of an image that has only pixels, and so can neither run nor load anything.
pub fn image_type(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0x89, b'P', b'N', b'G', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        [b'G', b'I', b'F', b'8', ..] => Some("image/gif"),
        [
            b'R',
            b'I',
            b'F',
            b'F',
            _,
            _,
            _,
            _,
            b'W',
            b'E',
            b'B',
            b'P',
            ..,
        ] => Some("image/webp"),
        _ => None,
    }
}
