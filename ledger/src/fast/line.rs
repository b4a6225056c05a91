//! A cursor for entries whose members are known in advance.

use super::json::plain_len;
use candor_verify::canonical::INT_MAX;
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::RequestId;
use candor_verify::internal::{RequestIdExt as _, name_problem, parse_hex};

/// The unread remainder of an entry.
pub(super) struct LineCursor<'a>(pub(super) &'a [u8]);

#[expect(
    clippy::inline_always,
    reason = "returning a digest costs as much as reading it"
)]
impl<'a> LineCursor<'a> {
    /// Consumes exactly these bytes.
    pub(super) fn consume<const N: usize>(&mut self, expected: &[u8; N]) -> Option<&mut Self> {
        let (found, rest) = self.0.split_first_chunk()?;
        if found != expected {
            return None;
        }
        self.0 = rest;
        Some(self)
    }

    pub(super) fn take_bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (part, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(part)
    }

    /// Reads a string without escapes, and its closing quote.
    #[inline(always)]
    pub(super) fn text(&mut self) -> Option<&'a [u8]> {
        let text = self.take_bytes(plain_len(self.0)?)?;
        self.consume(b"\"")?;
        Some(text)
    }

    /// Reads a string including its quotes. Escapes are skipped, not validated.
    pub(super) fn quoted(&mut self) -> Option<&'a [u8]> {
        let start = self.0;
        self.consume(b"\"")?;
        // `text` consumes the plain part even when it fails, and so stops at a backslash.
        while self.text().is_none() {
            self.consume(b"\\")?.take_bytes(1)?;
        }
        self.since(start)
    }

    /// Returns the bytes consumed since the remainder was `start`.
    pub(super) fn since(&self, start: &'a [u8]) -> Option<&'a [u8]> {
        start.get(..start.len().checked_sub(self.0.len())?)
    }

    /// Reads a SHA3-256 digest and its closing quote.
    #[inline(always)]
    pub(super) fn digest(&mut self) -> Option<[u8; 32]> {
        let digest = parse_hex(self.consume(b"sha3-256:")?.take_bytes(64)?)?;
        self.consume(b"\"")?;
        Some(digest)
    }

    /// Reads a fingerprint subject and its closing quote.
    #[inline(always)]
    pub(super) fn fingerprint(&mut self) -> Option<Fingerprint> {
        self.consume(b"fingerprint:")?.digest().map(Fingerprint)
    }

    pub(super) fn request_id(&mut self) -> Option<RequestId> {
        let text: &[u8; 36] = self.take_bytes(36)?.try_into().ok()?;
        RequestId::read(text)
    }

    /// Reads an unsigned integer of at most [`INT_MAX`], without leading zeros.
    #[inline(always)]
    pub(super) fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        let mut len = 0;
        // One more digit than the largest valid number has.
        for digit in self
            .0
            .iter()
            .take(17)
            .take_while(|char| char.is_ascii_digit())
        {
            number = number * 10 + u64::from(digit - b'0');
            len += 1;
        }

        let is_canonical = !matches!(self.take_bytes(len)?, [] | [b'0', _, ..]);
        (is_canonical && number <= INT_MAX.cast_unsigned()).then_some(number)
    }
}

/// Returns the text if it is a valid name.
pub(super) fn parse_name(text: &[u8]) -> Option<String> {
    let name = core::str::from_utf8(text).ok()?;
    name_problem(name).is_none().then(|| name.to_owned())
}

/// Returns copies of the line with each byte in turn removed, doubled or replaced.
#[cfg(test)]
pub(super) fn mutations(line: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    line.iter().enumerate().flat_map(move |(at, byte)| {
        let others = b"0129afzA\"\\{},:- \n\x80".iter().map(|other| vec![*other]);
        others
            .chain([vec![], vec![*byte, *byte]])
            .map(move |replacement| {
                let mut changed = line.to_vec();
                changed.splice(at..=at, replacement);
                changed
            })
    })
}
