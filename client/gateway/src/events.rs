//! Splits a stream of server-sent events into complete events, without changing any byte.

use bytes::{Bytes, BytesMut};

/// The size above which an unfinished event is emitted in parts.
const MAX_EVENT_BYTES: usize = 16 << 20;

/// An incremental splitter for server-sent events.
#[derive(Debug, Default)]
pub(crate) struct Events {
    rest: BytesMut,
    /// The length of the prefix of `rest` that is known to contain no event boundary.
    scanned: usize,
}

impl Events {
    /// Appends a chunk and returns the events that it completes, each with its trailing blank line.
    pub(crate) fn take(&mut self, chunk: &[u8]) -> Vec<Bytes> {
        self.rest.extend_from_slice(chunk);
        let mut complete = Vec::new();
        while let Some(end) = self.end() {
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
    pub(crate) fn rest(self) -> Bytes {
        self.rest.freeze()
    }

    /// Finds the end of the first buffered event.
    fn end(&mut self) -> Option<usize> {
        let mut from = self.scanned;
        while let Some(at) = self
            .rest
            .get(from..)?
            .iter()
            .position(|byte| *byte == b'\n')
        {
            let next = from + at + 1;
            match self.rest.get(next..).unwrap_or_default() {
                [b'\n', ..] => return Some(next + 1),
                [b'\r', b'\n', ..] => return Some(next + 2),
                // Only the next chunk can tell whether this is a boundary.
                [] | [b'\r'] => {
                    self.scanned = next - 1;
                    return None;
                }
                _ => from = next,
            }
        }
        self.scanned = self.rest.len();
        None
    }
}

/// Returns the first non-empty `data:` line of an event. No provider sends more than one.
pub(crate) fn data(event: &[u8]) -> Option<&str> {
    let mut lines = event.split(|byte| *byte == b'\n');
    lines.find_map(|line| {
        let data = std::str::from_utf8(line)
            .ok()?
            .strip_prefix("data:")?
            .trim();
        (!data.is_empty()).then_some(data)
    })
}

/// Checks whether an event has an `id:` line. After one, clients misread a comment as an empty
/// event.
pub(crate) fn has_id(event: &[u8]) -> bool {
    let mut lines = event.split(|byte| *byte == b'\n');
    lines.any(|line| line.starts_with(b"id:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_split_the_same_way_for_any_chunk_size() {
        let stream = b"data: a\n\n:\n\nid: 1\r\ndata: b\r\n\r\ndata: [DONE]\n\ndata: cut";
        let complete = Events::default().take(stream);
        let expected: [&[u8]; 4] = [
            b"data: a\n\n",
            b":\n\n",
            b"id: 1\r\ndata: b\r\n\r\n",
            b"data: [DONE]\n\n",
        ];
        assert_eq!(complete, expected);
        for len in 1..stream.len() {
            let mut events = Events::default();
            let split: Vec<Bytes> = stream
                .chunks(len)
                .flat_map(|chunk| events.take(chunk))
                .collect();
            assert_eq!(split, expected, "{len} bytes at a time");
            assert_eq!(events.rest(), "data: cut");
        }
        let parsed: Vec<_> = complete
            .iter()
            .map(|event| (data(event), has_id(event)))
            .collect();
        assert_eq!(
            parsed,
            [
                (Some("a"), false),
                (None, false),
                (Some("b"), true),
                (Some("[DONE]"), false)
            ]
        );
    }
}
