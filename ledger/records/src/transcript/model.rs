//! The parts of a transcript. Their text is as recorded, so escape it for display.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;
use serde::{Deserialize, Serialize};

/// The bytes of a case's raw requests and responses that a file carries beside the transcript. Each
/// request repeats the history, so those of a long conversation would not fit.
pub const RAW_LEN_MAX: usize = 8 << 20;

/// The conversation of one case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Transcript {
    pub turns: Vec<Turn>,
    /// The roles of the contents that it was made from, by entry.
    pub sources: BTreeMap<u64, BTreeSet<String>>,
}

/// The blocks that one record adds to the conversation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Turn {
    pub entry: u64,
    /// The entry of the same call, if this is a second observer's report of it.
    pub copy_of: Option<u64>,
    pub blocks: Vec<Block>,
}

/// One part of a message, with its speaker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Block {
    pub speaker: Speaker,
    pub part: Part,
    /// True if only the caller's history says that this was said.
    pub is_from_history: bool,
    /// True if a file shows it without the content that it comes from. No file can set this.
    #[serde(skip)]
    pub is_unproved: bool,
}

/// The source of a block.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Speaker {
    System,
    User,
    Assistant,
    Tool,
    /// The body of an HTTP error, which is not the model's.
    Error,
    /// A role that no known API has.
    Other(String),
    /// The members of a request that are no messages.
    Settings,
    /// A request that is not divided into messages.
    Request,
    /// Candor's own remark.
    Transcript,
}

/// A piece of a message or of a tool's result.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum Part {
    Text(String),
    Reasoning(String),
    /// An embedded file. The label is the sender's word, so it never decides how the file is shown.
    File {
        label: String,
        base64: String,
    },
    /// The address or ID of a file that the record does not have.
    Reference(String),
    /// Anything else, usually as JSON.
    Data {
        label: String,
        text: String,
    },
    Tool(Tool),
}

/// A call of a tool, its result, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Tool {
    pub id: String,
    pub name: String,
    /// `None` for a result without its call.
    pub arguments: Option<String>,
    /// Several, if observers differ.
    pub results: Vec<ToolResult>,
    /// The tool's own records.
    pub entries: Vec<u64>,
}

/// The output of a tool.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ToolResult {
    pub parts: Vec<Part>,
    pub is_error: bool,
    /// The tool's record that has it. `None` for the result that the model got.
    pub entry: Option<u64>,
}

impl Transcript {
    /// Returns whether it shows a content, so that a timeline need not.
    pub fn covers(&self, seq: Seq, role: &str) -> bool {
        let roles = self.sources.get(&seq.0);
        roles.is_some_and(|roles| roles.contains(role))
    }
}

impl Turn {
    pub fn empty(entry: u64) -> Self {
        Self {
            entry,
            copy_of: None,
            blocks: Vec::new(),
        }
    }

    /// Returns whether this is the record of a tool that no recorded model call asked for.
    pub fn is_tool_record(&self) -> bool {
        self.blocks.iter().any(|block| match &block.part {
            Part::Tool(tool) => tool.entries.contains(&self.entry),
            _ => false,
        })
    }

    /// Groups the blocks into messages.
    pub fn messages(&self) -> impl Iterator<Item = &[Block]> {
        self.blocks.chunk_by(|previous, next| {
            previous.speaker == next.speaker
                && previous.is_from_history == next.is_from_history
                && previous.is_unproved == next.is_unproved
        })
    }
}

impl Block {
    pub(crate) fn new(speaker: Speaker, part: Part) -> Self {
        Self {
            speaker,
            part,
            is_from_history: false,
            is_unproved: false,
        }
    }

    pub(super) fn remark(text: impl Into<String>) -> Self {
        Self::new(Speaker::Transcript, Part::Text(text.into()))
    }
}
