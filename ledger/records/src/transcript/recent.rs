//! Skips the messages that a request repeats byte for byte from a recent one.
//!
//! Each request has the conversation so far, so parsing all of it each time would take time that is
//! quadratic in the conversation's length.

use std::collections::VecDeque;
use std::ops::Range;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Deserializer, Value};

use super::body::{MESSAGES, Request};
use super::content::Content;
use super::history::{History, Message};
use super::message;
use super::model::{Block, Speaker};

/// The histories that can alternate and still be skipped: those of other agents and observers.
const REQUESTS_MAX: usize = 4;

/// The last request of each history, the latest first.
#[derive(Default)]
pub(super) struct RecentRequests(VecDeque<IndexedRequest>);

/// A request, with the places of its messages.
#[derive(Default)]
struct IndexedRequest {
    bytes: Vec<u8>,
    /// The offset of the first item after the system prompt.
    history_start: Option<usize>,
    messages: Vec<Message>,
    /// The items with which a list can start, and still read the same.
    starts: Vec<Start>,
}

#[derive(Clone)]
struct Start {
    bytes: Range<usize>,
    earlier_messages: usize,
}

impl RecentRequests {
    /// Reads a request. The messages that it skips are in [`Request::repeated`].
    pub(super) fn read(&self, content: Content<'_>) -> Request {
        self.read_end(content)
            .unwrap_or_else(|| content.read_request())
    }

    fn read_end(&self, content: Content<'_>) -> Option<Request> {
        let (index, start) = self.closest(content.bytes)?;
        let earlier = self.0.get(index)?;
        let head = content.bytes.get(..earlier.history_start?)?;
        let tail = content.bytes.get(start.bytes.start..)?;

        let mut request = content.with_bytes(&[head, tail].concat()).read_request();
        request.repeated = earlier.messages.get(..start.earlier_messages)?.to_vec();
        (request.has_history && !request.is_cut).then_some(request)
    }

    /// Remembers a request whose messages were added to `history`.
    pub(super) fn add(&mut self, bytes: &[u8], history: &History) {
        if let Some(request) = self.index(bytes, history)
            && !request.starts.is_empty()
        {
            self.0.push_front(request);
            self.0.truncate(REQUESTS_MAX);
        }
    }

    fn index(&mut self, bytes: &[u8], history: &History) -> Option<IndexedRequest> {
        let mut request = IndexedRequest::default();
        let mut list = Cursor { bytes, position: 0 };
        if let Some((index, start)) = self.closest(bytes) {
            request = self.0.remove(index)?;
            request.messages.truncate(start.earlier_messages);
            request
                .starts
                .retain(|other| other.bytes.start < start.bytes.start);
            list.position = start.bytes.start;
        } else {
            list.enter_messages()?;
        }

        request.add_items(list, history)?;
        request.bytes = bytes.to_vec();
        Some(request)
    }

    /// Returns the request that starts like `bytes` for longest, and the last item that both have.
    fn closest(&self, bytes: &[u8]) -> Option<(usize, Start)> {
        let last_shared = |(index, earlier): (usize, &IndexedRequest)| {
            let is_shared = |start: &Start| {
                bytes.get(..start.bytes.end) == earlier.bytes.get(..start.bytes.end)
            };
            let last = earlier.starts.partition_point(is_shared).checked_sub(1)?;
            Some((index, earlier.starts.get(last)?.clone()))
        };
        let candidates = self.0.iter().enumerate().filter_map(last_shared);
        candidates.max_by_key(|(_, start)| start.bytes.end)
    }
}

impl IndexedRequest {
    /// Reads the rest of the list. Returns `None` if it has a message that `history` lacks, because
    /// skipping that later would hide it.
    fn add_items(&mut self, mut list: Cursor<'_>, history: &History) -> Option<()> {
        let is_system = |block: &Block| block.speaker == Speaker::System;
        let mut chunks = Vec::new();
        loop {
            let start = list.position;
            let item: Value = list.value()?;
            let blocks = message::read(&item, &Speaker::User);
            if !blocks.iter().all(is_system) {
                self.history_start.get_or_insert(start);
            }

            if message::is_chunk(&item) {
                chunks.push(item);
            } else if self.history_start.is_some() {
                let joined = message::read(&std::mem::take(&mut chunks).into(), &Speaker::User);
                self.messages.extend(history.find_all(&joined)?);

                if message::is_message(&item) && blocks.first().is_some_and(|b| !is_system(b)) {
                    self.starts.push(Start {
                        bytes: start..list.position,
                        earlier_messages: self.messages.len(),
                    });
                }
                self.messages.extend(history.find_all(&blocks)?);
            }

            if list.skip(b',').is_none() {
                return Some(());
            }
        }
    }
}

/// A position in JSON text.
struct Cursor<'b> {
    bytes: &'b [u8],
    position: usize,
}

impl Cursor<'_> {
    /// Moves from the start of a request to the first item in its list of messages.
    fn enter_messages(&mut self) -> Option<()> {
        if self.skip(b'[').is_some() {
            return Some(());
        }

        self.skip(b'{')?;
        loop {
            let name: String = self.value()?;
            self.skip(b':')?;
            if MESSAGES.contains(&name.as_str()) {
                return self.skip(b'[');
            }
            self.value::<IgnoredAny>()?;
            self.skip(b',')?;
        }
    }

    fn value<T: DeserializeOwned>(&mut self) -> Option<T> {
        let mut values = Deserializer::from_slice(self.bytes.get(self.position..)?).into_iter();
        let value = values.next()?.ok()?;
        self.position += values.byte_offset();
        Some(value)
    }

    /// Moves past a punctuation mark, if that comes next.
    fn skip(&mut self, mark: u8) -> Option<()> {
        let rest = self.bytes.get(self.position..)?.trim_ascii_start();
        self.position = self.bytes.len() - rest.strip_prefix(&[mark])?.len();
        Some(())
    }
}
