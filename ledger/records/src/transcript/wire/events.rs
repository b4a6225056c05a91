//! Splits a response stream into complete events, without changing any byte.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};

/// The size above which an unfinished event is emitted in parts.
const MAX_EVENT_BYTES: usize = 16 << 20;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The way in which a stream separates its events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Framing {
    /// Server-sent events, each ended by a blank line.
    #[default]
    Sse,
    /// One JSON value on each line.
    Lines,
    /// The objects of one JSON array. The punctuation before an object belongs to its event.
    Array,
    /// Amazon's binary messages, each of which begins with its length.
    Messages,
}

impl Framing {
    /// Returns `None` unless the media type by itself says that a body is a stream.
    pub fn from_media_type(media_type: &str) -> Option<Self> {
        match base_media_type(media_type).as_str() {
            "text/event-stream" => Some(Self::Sse),
            "application/x-ndjson" | "application/ndjson" => Some(Self::Lines),
            "application/vnd.amazon.eventstream" => Some(Self::Messages),
            _ => None,
        }
    }
}

/// An incremental splitter for a stream of events.
#[derive(Debug, Default)]
pub struct EventSplitter {
    framing: Framing,
    rest: BytesMut,
    /// The length of the prefix of `rest` that is known to contain no event boundary.
    scanned: usize,
    nesting: Nesting,
}

/// The position of a scan within JSON text.
#[derive(Debug, Default)]
struct Nesting {
    open_objects: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// Advances by one byte, and returns whether that byte closes an outermost object.
    fn closes_object(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => self.is_escaped = byte == b'\\',
            b'{' => self.open_objects += 1,
            b'}' if self.open_objects > 0 => {
                self.open_objects -= 1;
                return self.open_objects == 0;
            }
            _ => {}
        }
        false
    }
}

impl EventSplitter {
    pub fn new(framing: Framing) -> Self {
        Self {
            framing,
            ..Self::default()
        }
    }

    /// Appends a chunk and returns the events that it completes, each with its separator.
    pub fn take(&mut self, chunk: &[u8]) -> Vec<Bytes> {
        self.rest.extend_from_slice(chunk);

        let mut complete = Vec::new();
        while let Some(end) = self.find_event_end() {
            complete.push(self.rest.split_to(end).freeze());
            self.scanned = 0;
        }

        if self.rest.len() > MAX_EVENT_BYTES {
            complete.push(self.rest.split().freeze());
            self.scanned = 0;
        }
        complete
    }

    /// Returns the bytes after the last complete event.
    pub fn rest(self) -> Bytes {
        self.rest.freeze()
    }

    /// Finds the end of the first buffered event.
    fn find_event_end(&mut self) -> Option<usize> {
        let mut unscanned = self.rest.get(self.scanned..)?.iter();
        let last = match self.framing {
            Framing::Sse => return self.end_of_blank_line(),
            Framing::Messages => return self.end_of_message(),
            Framing::Lines => unscanned.position(|byte| *byte == b'\n'),
            Framing::Array => unscanned.position(|byte| self.nesting.closes_object(*byte)),
        };

        let end = last.map(|last| self.scanned + last + 1);
        self.scanned = self.rest.len();
        end
    }

    fn end_of_message(&self) -> Option<usize> {
        const EMPTY_MESSAGE_BYTES: usize = 16;

        let len = usize::try_from(u32::from_be_bytes(*self.rest.first_chunk()?)).ok()?;
        // What follows an impossible length cannot be split.
        let len = if len < EMPTY_MESSAGE_BYTES {
            self.rest.len()
        } else {
            len
        };
        (len <= self.rest.len()).then_some(len)
    }

    fn end_of_blank_line(&mut self) -> Option<usize> {
        let mut from = self.scanned;
        while let Some(offset) = memchr::memchr(b'\n', self.rest.get(from..)?) {
            let next_line = from + offset + 1;
            match self.rest.get(next_line..).unwrap_or_default() {
                [b'\n', ..] => return Some(next_line + 1),
                [b'\r', b'\n', ..] => return Some(next_line + 2),
                // Only the next chunk can tell whether this is a boundary.
                [] | [b'\r'] => {
                    self.scanned = next_line - 1;
                    return None;
                }
                _ => from = next_line,
            }
        }

        self.scanned = self.rest.len();
        None
    }
}

/// Returns the non-empty values of the field `name` in a server-sent event.
pub fn field<'e>(event: &'e [u8], name: &str) -> impl Iterator<Item = &'e [u8]> {
    let event = event.strip_prefix(BYTE_ORDER_MARK).unwrap_or(event);
    event.split(|byte| *byte == b'\n').filter_map(move |line| {
        let value = line.strip_prefix(name.as_bytes())?.strip_prefix(b":")?;
        Some(value.trim_ascii()).filter(|value| !value.is_empty())
    })
}

/// Returns the data of a server-sent event, which may be spread over several lines.
pub fn data(event: &[u8]) -> Option<Cow<'_, [u8]>> {
    let mut lines = field(event, "data");
    let mut data = Cow::Borrowed(lines.next()?);
    for line in lines {
        data.to_mut().push(b'\n');
        data.to_mut().extend_from_slice(line);
    }
    Some(data)
}

/// Checks whether an event has an `id:` line. After one, clients misread a comment as an empty
/// event.
pub fn has_id(event: &[u8]) -> bool {
    let mut lines = event.split(|byte| *byte == b'\n');
    lines.any(|line| line.starts_with(b"id:"))
}

/// Checks whether a piece of a streamed tool call continues the latest call with its index. Servers
/// differ: some repeat the ID in every piece, some give every call index 0, and some send no IDs.
pub fn continues_call(call_id: Option<&str>, piece_id: Option<&str>, piece_has_name: bool) -> bool {
    match piece_id {
        Some(_) => call_id == piece_id,
        None => call_id.is_some() || !piece_has_name,
    }
}

/// Returns a media type in lower case and without parameters.
pub fn base_media_type(media_type: &str) -> String {
    let name = media_type.split(';').next().unwrap_or_default();
    name.trim().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_split_the_same_way_for_any_chunk_size() {
        let stream = b"data: a\n\n:\n\nid: 1\r\ndata: b\r\n\r\ndata: [DONE]\n\ndata: cut";
        let complete = EventSplitter::default().take(stream);
        let expected: [&[u8]; 4] = [
            b"data: a\n\n",
            b":\n\n",
            b"id: 1\r\ndata: b\r\n\r\n",
            b"data: [DONE]\n\n",
        ];
        assert_eq!(complete, expected);
        for len in 1..stream.len() {
            let mut events = EventSplitter::default();
            let split: Vec<Bytes> = stream
                .chunks(len)
                .flat_map(|chunk| events.take(chunk))
                .collect();
            assert_eq!(split, expected, "{len} bytes at a time");
            assert_eq!(events.rest(), "data: cut");
        }

        let ids: Vec<_> = complete.iter().map(|event| has_id(event)).collect();
        assert_eq!(ids, [false, false, true, false]);
        assert_eq!(data(b":\n\n"), None);
        let joined = data(b"\xef\xbb\xbfdata: a\r\nid: 1\r\ndata:b\r\n\r\n");
        assert_eq!(joined.as_deref(), Some(b"a\nb".as_slice()));
    }

    #[test]
    fn lines_and_array_elements_are_split_the_same_way_for_any_chunk_size() {
        let lines = ["{\"a\": 1}\n", "{}\r\n", "{\"cut"];
        let array = [r#"[{"a": "}\"}\\", "b": [{}]}"#, "\n,\r\n{}", "\n]"];
        for (framing, parts) in [(Framing::Lines, lines), (Framing::Array, array)] {
            let stream = parts.concat();
            for len in 1..=stream.len() {
                let mut events = EventSplitter::new(framing);
                let chunks = stream.as_bytes().chunks(len);
                let mut split: Vec<Bytes> = chunks.flat_map(|chunk| events.take(chunk)).collect();
                split.push(events.rest());
                assert_eq!(split, parts, "{len} bytes at a time");
            }
        }
    }
}
