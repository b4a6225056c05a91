//! A binary encoding: a sequence of numbers, strings and byte strings.
//!
//! Numbers are big-endian, strings and byte strings have a u32 length prefix, and optional values
//! have a 0 or 1 prefix. Decoding is strict: two values are equal if and only if their bytes are,
//! which the state digest relies on. Files that only one node reads use little-endian numbers and
//! varints (LEB128) instead, through the methods with `_le` or `varint` in their names.

use super::time::Micros;

/// A decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what}: {problem} at byte `{at}`")]
pub struct Malformed {
    /// The type that was being decoded.
    pub what: &'static str,
    /// A description of the error.
    pub problem: &'static str,
    /// The byte offset, from 0.
    pub at: usize,
}

/// An encoder that appends values to a byte buffer.
#[derive(Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// Creates a writer with capacity for this many bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        Self(Vec::with_capacity(bytes))
    }

    /// Creates an empty writer that reuses the buffer's allocation.
    pub(crate) fn reusing(mut buffer: Vec<u8>) -> Self {
        buffer.clear();
        Self(buffer)
    }

    /// Returns the bytes written so far.
    pub(crate) fn written(&self) -> &[u8] {
        &self.0
    }

    /// Returns all written bytes.
    pub fn finish(self) -> Vec<u8> {
        self.0
    }

    /// Writes one byte.
    pub fn u8(&mut self, number: u8) -> &mut Self {
        self.raw(&[number])
    }

    /// Writes a big-endian `u16`.
    pub fn u16(&mut self, number: u16) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    /// Writes a big-endian `u32`.
    pub fn u32(&mut self, number: u32) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    /// Writes a big-endian `u64`.
    pub fn u64(&mut self, number: u64) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    /// Writes a boolean as a byte, 0 or 1.
    pub fn flag(&mut self, flag: bool) -> &mut Self {
        self.u8(u8::from(flag))
    }

    /// Writes bytes without a length prefix.
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Writes an item count as a `u32`.
    pub fn count(&mut self, count: usize) -> &mut Self {
        self.u32(u32::try_from(count).expect("invariant: what is written is far below 4 GiB"))
    }

    /// Writes length-prefixed bytes.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.count(bytes.len()).raw(bytes)
    }

    /// Writes a length-prefixed string.
    pub fn text(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes())
    }

    /// Writes a name for use in a key. It ends with a zero byte, which no name contains, so sort
    /// order is preserved.
    pub fn name(&mut self, name: &str) -> &mut Self {
        self.raw(name.as_bytes()).u8(0)
    }

    /// Writes 0 for `None`, or 1 and the value.
    pub fn option<T>(
        &mut self,
        value: Option<T>,
        write: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => write(self.u8(1), value),
            None => self.u8(0),
        }
    }

    /// Writes a little-endian `u32`.
    pub fn u32_le(&mut self, number: u32) -> &mut Self {
        self.raw(&number.to_le_bytes())
    }

    /// Writes a little-endian `u64`.
    pub fn u64_le(&mut self, number: u64) -> &mut Self {
        self.raw(&number.to_le_bytes())
    }

    /// Writes bytes with a little-endian `u32` length prefix.
    pub fn bytes_le(&mut self, bytes: &[u8]) -> &mut Self {
        let len = u32::try_from(bytes.len()).expect("invariant: what is written is below 4 GiB");
        self.u32_le(len).raw(bytes)
    }

    /// Writes a varint: seven bits per byte, lowest first, with the high bit set in all but the
    /// last byte.
    pub fn varint(&mut self, mut number: u64) -> &mut Self {
        while number > 0x7f {
            let [.., low] = number.to_be_bytes();
            self.u8(low | 0x80);
            number >>= 7;
        }

        let [.., last] = number.to_be_bytes();
        self.u8(last)
    }

    /// Writes an item count as a varint.
    pub fn varint_count(&mut self, count: usize) -> &mut Self {
        self.varint(u64::try_from(count).expect("invariant: a usize has at most 64 bits"))
    }

    /// Writes bytes with a varint length prefix.
    pub fn varint_bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.varint_count(bytes.len()).raw(bytes)
    }
}

/// A decoder for the output of a [`Writer`].
///
/// Each method fails with [`Malformed`] if the input ends early or is invalid.
#[derive(Debug)]
pub struct Reader<'a> {
    what: &'static str,
    total_len: usize,
    rest: &'a [u8],
}

#[expect(clippy::missing_errors_doc, reason = "documented once, on the type")]
impl<'a> Reader<'a> {
    /// Creates a reader. `what` names the decoded type in errors.
    pub fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Self {
            what,
            total_len: bytes.len(),
            rest: bytes,
        }
    }

    /// Fails if any bytes remain.
    pub fn finish(self) -> Result<(), Malformed> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(self.refused("trailing bytes"))
        }
    }

    /// Returns an error at the current offset.
    pub fn refused(&self, problem: &'static str) -> Malformed {
        Malformed {
            what: self.what,
            problem,
            at: self.total_len.saturating_sub(self.rest.len()),
        }
    }

    /// Reads `len` bytes.
    pub fn raw(&mut self, len: usize) -> Result<&'a [u8], Malformed> {
        let split = self.rest.split_at_checked(len);
        let (taken, rest) = split.ok_or_else(|| self.refused("unexpected end of input"))?;
        self.rest = rest;
        Ok(taken)
    }

    /// Returns the number of remaining bytes.
    pub fn left(&self) -> usize {
        self.rest.len()
    }

    /// Reads all remaining bytes.
    pub fn rest(&mut self) -> &'a [u8] {
        core::mem::take(&mut self.rest)
    }

    /// Reads a fixed-size array.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let bytes = self.raw(N)?;
        Ok(bytes
            .try_into()
            .expect("invariant: exactly N bytes were taken"))
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> Result<u8, Malformed> {
        self.array().map(u8::from_be_bytes)
    }

    /// Reads a big-endian `u16`.
    pub fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_be_bytes)
    }

    /// Reads a big-endian `u32`.
    pub fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a big-endian `u64`.
    pub fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a time or duration in microseconds.
    pub fn micros(&mut self) -> Result<Micros, Malformed> {
        self.u64().map(Micros)
    }

    /// Reads a boolean byte, 0 or 1.
    pub fn flag(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.refused("invalid boolean")),
        }
    }

    /// Reads length-prefixed bytes.
    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.u32()?;
        self.sized(u64::from(len))
    }

    /// Reads a length-prefixed string.
    pub fn text(&mut self) -> Result<String, Malformed> {
        let bytes = self.bytes()?;
        self.utf8(bytes)
    }

    /// Reads a zero-terminated name from a key.
    pub fn name(&mut self) -> Result<String, Malformed> {
        let end = self.rest.iter().position(|byte| *byte == 0);
        let bytes = self.raw(end.ok_or_else(|| self.refused("unterminated name"))?)?;
        self.raw(1)?;
        self.utf8(bytes)
    }

    /// Reads 0 as `None`, or 1 and a value.
    pub fn option<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Option<T>, Malformed> {
        if self.flag()? {
            read(self).map(Some)
        } else {
            Ok(None)
        }
    }

    /// Reads a list. A forged count allocates nothing, because reading stops at the end of the
    /// input.
    pub fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = self.u32()?;
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(read(self)?);
        }
        Ok(items)
    }

    /// Reads a string and converts it with `parse`.
    pub fn parsed<T>(
        &mut self,
        problem: &'static str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, Malformed> {
        let text = self.text()?;
        parse(&text).ok_or_else(|| self.refused(problem))
    }

    /// Reads a little-endian `u32`.
    pub fn u32_le(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    pub fn u64_le(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads bytes with a little-endian `u32` length prefix.
    pub fn bytes_le(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.u32_le()?;
        self.sized(u64::from(len))
    }

    /// Reads a varint, which must be in its shortest form.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, Malformed> {
        // Fast path: most varints have one byte.
        if let [byte @ ..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(u64::from(*byte));
        }
        self.long_varint()
    }

    fn long_varint(&mut self) -> Result<u64, Malformed> {
        let mut number = 0_u64;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.u8()?;
            let low = u64::from(byte & 0x7f);
            let shifted = low << shift;
            let overflows = shifted >> shift != low;
            let is_padded = byte == 0 && shift > 0;
            if overflows || is_padded {
                break;
            }

            number |= shifted;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(self.refused("invalid varint"))
    }

    /// Reads bytes with a varint length prefix.
    pub fn varint_bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.varint()?;
        self.sized(len)
    }

    /// Reads a string with a varint length prefix.
    pub fn varint_text(&mut self) -> Result<String, Malformed> {
        let bytes = self.varint_bytes()?;
        self.utf8(bytes)
    }

    /// Decodes bytes as UTF-8, reporting errors at the current offset.
    pub fn utf8(&self, bytes: &[u8]) -> Result<String, Malformed> {
        core::str::from_utf8(bytes)
            .map(str::to_owned)
            .map_err(|_| self.refused("invalid UTF-8"))
    }

    /// Reads `len` bytes. A length beyond `usize` fails like any other that exceeds the input.
    fn sized(&mut self, len: u64) -> Result<&'a [u8], Malformed> {
        self.raw(usize::try_from(len).unwrap_or(usize::MAX))
    }
}
