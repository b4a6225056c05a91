//! Finds what is new in a request, by comparing its history with what the earlier calls had.
//!
//! In doubt a message counts as new: showing it twice is a smaller fault than losing it.

use std::collections::{HashMap, HashSet, VecDeque};

use super::display::excerpt;
use super::model::{Block, Part, Speaker};
use super::tools::normalize_arguments;

/// The histories that a request may continue: those of other agents, and abandoned branches.
const THREADS_MAX: usize = 32;

/// The places of a repeated message that are tried.
const CANDIDATES_MAX: usize = 16;

const EXCERPT_CHARS_MAX: usize = 40;

/// Stands for all blocks that say the same.
type BlockId = usize;

#[derive(Default)]
pub(super) struct History {
    ids: HashMap<Block, BlockId>,
    /// The words by which a remark refers to each block.
    descriptions: Vec<String>,
    /// The latest comes first.
    threads: VecDeque<Thread>,
}

/// The messages of one call, and then its response.
struct Thread {
    entry: u64,
    blocks: Vec<BlockId>,
    request_len: usize,
    positions: HashMap<BlockId, Vec<usize>>,
}

/// A block of a request, of a kind that clients send again.
#[derive(Clone, Copy)]
pub(super) struct Message {
    id: BlockId,
    is_from_user: bool,
}

impl Message {
    fn new(id: BlockId, block: &Block) -> Self {
        Self {
            id,
            is_from_user: block.speaker == Speaker::User,
        }
    }
}

impl History {
    pub(super) fn has(&self, block: &Block) -> bool {
        self.ids.contains_key(&normalize(block))
    }

    /// Returns the messages among the blocks, or `None` if one of them is new.
    pub(super) fn find_all(&self, blocks: &[Block]) -> Option<Vec<Message>> {
        let find = |block| Some(Message::new(*self.ids.get(&normalize(block))?, block));
        blocks
            .iter()
            .filter(|block| is_echoed(block))
            .map(find)
            .collect()
    }

    pub(super) fn intern(&mut self, block: &Block) -> BlockId {
        *self.ids.entry(normalize(block)).or_insert_with(|| {
            self.descriptions.push(describe(block));
            self.descriptions.len() - 1
        })
    }

    /// Adds a request, whose `blocks` follow the `repeated` messages. Returns the new blocks, after
    /// any remark on its history.
    pub(super) fn add_request(
        &mut self,
        entry: u64,
        repeated: Vec<Message>,
        blocks: Vec<Block>,
        has_history: bool,
    ) -> Vec<Block> {
        let mut messages = repeated;
        let repeated_len = messages.len();
        for block in blocks.iter().filter(|block| is_echoed(block)) {
            messages.push(Message::new(self.intern(block), block));
        }

        let mut shown = Vec::new();
        let mut matches = Vec::new();
        if has_history && !self.threads.is_empty() {
            let remark;
            (matches, remark) = self.continue_thread(&messages);
            shown.extend(remark.map(Block::remark));
        }

        // Whatever comes after the model's last words is this turn's own.
        let last_response = blocks
            .iter()
            .rposition(|block| block.speaker == Speaker::Assistant);
        let mut matches = matches.into_iter().skip(repeated_len);
        for (position, mut block) in blocks.into_iter().enumerate() {
            let is_known = if is_echoed(&block) {
                matches.next().flatten().is_some()
            } else {
                self.has(&block)
            };
            if !is_known {
                self.intern(&block);
                block.is_from_history = Some(position) <= last_response;
                shown.push(block);
            }
        }

        if !messages.is_empty() {
            self.threads.push_front(Thread::new(entry, &messages));
            self.threads.truncate(THREADS_MAX);
        }
        shown
    }

    /// Adds the response to the latest request.
    pub(super) fn add_response(&mut self, response: &[Block]) {
        for block in response {
            let id = self.intern(block);
            if is_echoed(block)
                && let Some(thread) = self.threads.front_mut()
            {
                thread.push(id);
            }
        }
    }

    /// Returns the place of each message in the closest thread, and a remark unless the messages
    /// simply continue it.
    fn continue_thread(&mut self, messages: &[Message]) -> (Vec<Option<usize>>, Option<String>) {
        let count = |matches: &[Option<usize>]| matches.iter().flatten().count();
        // Among equals, `max_by_key` takes the last, which is the latest thread.
        let closest = self
            .threads
            .iter()
            .enumerate()
            .rev()
            .map(|(index, thread)| (index, thread, thread.align(messages)))
            .max_by_key(|(_, _, matches)| count(matches))
            .filter(|(_, _, matches)| count(matches) > 0);
        let Some((index, thread, matches)) = closest else {
            return (
                Vec::new(),
                Some("This request has none of the earlier messages.".to_owned()),
            );
        };

        let entry = thread.entry;
        let sent: HashSet<_> = matches.iter().flatten().copied().collect();
        let omitted: Vec<_> = (0..thread.blocks.len())
            .filter(|position| !sent.contains(position))
            .collect();
        let first_omitted = omitted
            .first()
            .and_then(|position| self.descriptions.get(*thread.blocks.get(*position)?));

        let remark = if matches
            .iter()
            .copied()
            .eq((0..thread.request_len).map(Some))
        {
            Some(format!("The messages of entry {entry} were sent again."))
        } else if let Some(first) = first_omitted {
            let others = match omitted.len() - 1 {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            Some(format!(
                "The history was changed after entry {entry}: this request leaves out {first}{others}."
            ))
        } else if index > 0 {
            Some(format!("This continues from entry {entry}."))
        } else {
            None
        };

        // The new thread will have all of it.
        if omitted.is_empty() {
            self.threads.remove(index);
        }
        (matches, remark)
    }
}

impl Thread {
    fn new(entry: u64, request: &[Message]) -> Self {
        let mut thread = Self {
            entry,
            blocks: Vec::new(),
            request_len: request.len(),
            positions: HashMap::new(),
        };
        for message in request {
            thread.push(message.id);
        }
        thread
    }

    fn push(&mut self, id: BlockId) {
        self.positions
            .entry(id)
            .or_default()
            .push(self.blocks.len());
        self.blocks.push(id);
    }

    /// Returns the position of each message that the thread has. The positions ascend.
    fn align(&self, messages: &[Message]) -> Vec<Option<usize>> {
        let mut matches = Vec::new();
        let mut cursor = 0;
        while let Some(rest @ [message, ..]) = messages.get(matches.len()..) {
            let follows_match = matches.last().is_none_or(Option::is_some);
            // A user may well say "yes" again, so their words alone prove no repetition.
            let is_certain = |(start, len): &(usize, usize)| {
                *len > 1 || !message.is_from_user || (*start == cursor && follows_match)
            };

            if let Some((start, len)) = self.longest_run(rest, cursor).filter(is_certain) {
                cursor = start + len;
                matches.extend((start..cursor).map(Some));
            } else {
                matches.push(None);
            }
        }
        matches
    }

    /// Returns the start and length of the longest run, from `cursor` on, that `messages` begin with.
    fn longest_run(&self, messages: &[Message], cursor: usize) -> Option<(usize, usize)> {
        let positions = self.positions.get(&messages.first()?.id)?;
        let passed = positions.partition_point(|position| *position < cursor);
        let run = |start: &usize| {
            let pairs = self.blocks.iter().skip(*start).zip(messages);
            (
                *start,
                pairs.take_while(|(id, message)| **id == message.id).count(),
            )
        };
        let candidates = positions.get(passed..)?.iter().take(CANDIDATES_MAX);
        candidates.rev().map(run).max_by_key(|(_, len)| *len)
    }
}

/// Whether clients send such a block back. Most drop reasoning, citations and the like.
fn is_echoed(block: &Block) -> bool {
    !matches!(
        (&block.speaker, &block.part),
        (Speaker::Transcript | Speaker::Error, _)
            | (Speaker::Assistant, Part::Reasoning(_) | Part::Data { .. })
    )
}

/// Removes what clients change when they send a block back.
fn normalize(block: &Block) -> Block {
    match &block.part {
        Part::Text(text) => Block::new(block.speaker.clone(), Part::Text(text.trim().to_owned())),
        Part::Tool(tool) => {
            let mut tool = tool.clone();
            if let Some(arguments) = &mut tool.arguments {
                *arguments = normalize_arguments(arguments);
                tool.id.clear();
            }
            Block::new(Speaker::Tool, Part::Tool(tool))
        }
        part => Block::new(block.speaker.clone(), part.clone()),
    }
}

/// A remark stays in a person's report, so it never quotes what may be a system prompt.
fn describe(block: &Block) -> String {
    match (&block.speaker, &block.part) {
        (Speaker::User | Speaker::Assistant, Part::Text(text)) => {
            format!("“{}”", excerpt(text, EXCERPT_CHARS_MAX))
        }
        (Speaker::System, _) => "a system message".to_owned(),
        (_, Part::Tool(tool)) if tool.arguments.is_some() => format!("a call of {}", tool.name),
        (_, Part::Tool(_)) => "a tool's result".to_owned(),
        (_, Part::File { .. } | Part::Reference(_)) => "a file".to_owned(),
        _ => "a message".to_owned(),
    }
}
