//! Values as bytes: numbers, texts and byte strings, one after the other.
//!
//! Numbers are big-endian, texts and byte strings follow a u32 length, and what may be missing
//! follows a 0 or a 1. Reading is strict: equal values have equal bytes and the other way round, and
//! the digest of a state rests on it. Files that only one node reads have little-endian numbers and
//! varints (LEB128) instead: the methods that say so in their names.

use super::time::Micros;

/// Bytes that are not what they were read as.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what}: {problem} at byte `{at}`")]
pub struct Malformed {
    /// What they were read as.
    pub what: &'static str,
    /// What is wrong.
    pub problem: &'static str,
    /// Where, counted from 0.
    pub at: usize,
}

/// Appends values to bytes.
#[derive(Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// With room for so many bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        Self(Vec::with_capacity(bytes))
    }

    /// In place of what these bytes were, whose room is used again.
    pub(crate) fn within(mut room: Vec<u8>) -> Self {
        room.clear();
        Self(room)
    }

    /// What was written so far.
    pub(crate) fn written(&self) -> &[u8] {
        &self.0
    }

    /// All that was written.
    pub fn finish(self) -> Vec<u8> {
        self.0
    }

    /// One byte.
    pub fn u8(&mut self, number: u8) -> &mut Self {
        self.raw(&[number])
    }

    /// Two bytes.
    pub fn u16(&mut self, number: u16) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    /// Four bytes.
    pub fn u32(&mut self, number: u32) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    /// Eight bytes.
    pub fn u64(&mut self, number: u64) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    /// A byte 0 or 1.
    pub fn flag(&mut self, flag: bool) -> &mut Self {
        self.u8(u8::from(flag))
    }

    /// Bytes whose length the reader knows.
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// How many follow, a u32.
    pub fn count(&mut self, count: usize) -> &mut Self {
        self.u32(u32::try_from(count).expect("invariant: what is written is far below 4 GiB"))
    }

    /// A length and the bytes.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.count(bytes.len()).raw(bytes)
    }

    /// A length and the text.
    pub fn text(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes())
    }

    /// A name in a key: ended by a zero byte, which no name holds, so that order is kept.
    pub fn name(&mut self, name: &str) -> &mut Self {
        self.raw(name.as_bytes()).u8(0)
    }

    /// A 0, or a 1 and the value.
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

    /// Four bytes, little-endian.
    pub fn u32_le(&mut self, number: u32) -> &mut Self {
        self.raw(&number.to_le_bytes())
    }

    /// Eight bytes, little-endian.
    pub fn u64_le(&mut self, number: u64) -> &mut Self {
        self.raw(&number.to_le_bytes())
    }

    /// A little-endian u32 length and the bytes.
    pub fn bytes_le(&mut self, bytes: &[u8]) -> &mut Self {
        let len = u32::try_from(bytes.len()).expect("invariant: what is written is below 4 GiB");
        self.u32_le(len).raw(bytes)
    }

    /// Seven bits a byte, the lowest first; all but the last byte have the highest bit set.
    pub fn varint(&mut self, mut number: u64) -> &mut Self {
        while number > 0x7f {
            let [.., low] = number.to_be_bytes();
            self.u8(low | 0x80);
            number >>= 7;
        }
        let [.., last] = number.to_be_bytes();
        self.u8(last)
    }

    /// How many follow, a varint.
    pub fn varint_count(&mut self, count: usize) -> &mut Self {
        self.varint(u64::try_from(count).expect("invariant: a usize has at most 64 bits"))
    }

    /// A varint length and the bytes.
    pub fn varint_bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.varint_count(bytes.len()).raw(bytes)
    }
}

/// Takes values off the front of bytes, as a [`Writer`] has put them there.
///
/// Each method fails with [`Malformed`] when the bytes end too early or have no such value.
#[derive(Debug)]
pub struct Reader<'a> {
    what: &'static str,
    whole: usize,
    rest: &'a [u8],
}

#[expect(clippy::missing_errors_doc, reason = "said once, above")]
impl<'a> Reader<'a> {
    /// Reads bytes as what an error shall name.
    pub fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        let (whole, rest) = (bytes.len(), bytes);
        Self { what, whole, rest }
    }

    /// Refuses bytes that are left over.
    pub fn finish(self) -> Result<(), Malformed> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(self.refused("trailing bytes"))
        }
    }

    /// The error for a problem at this place.
    pub fn refused(&self, problem: &'static str) -> Malformed {
        Malformed {
            what: self.what,
            problem,
            at: self.whole.saturating_sub(self.rest.len()),
        }
    }

    /// So many bytes.
    pub fn raw(&mut self, len: usize) -> Result<&'a [u8], Malformed> {
        let split = self.rest.split_at_checked(len);
        let (taken, rest) = split.ok_or_else(|| self.refused("unexpected end of input"))?;
        self.rest = rest;
        Ok(taken)
    }

    /// How many bytes are left.
    pub fn left(&self) -> usize {
        self.rest.len()
    }

    /// All bytes that are left.
    pub fn rest(&mut self) -> &'a [u8] {
        core::mem::take(&mut self.rest)
    }

    /// As many bytes as the array has.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let bytes = self.raw(N)?;
        Ok(bytes
            .try_into()
            .expect("invariant: exactly N bytes were taken"))
    }

    /// One byte.
    pub fn u8(&mut self) -> Result<u8, Malformed> {
        self.array().map(u8::from_be_bytes)
    }

    /// Two bytes.
    pub fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_be_bytes)
    }

    /// Four bytes.
    pub fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_be_bytes)
    }

    /// Eight bytes.
    pub fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_be_bytes)
    }

    /// A moment or a span of time.
    pub fn micros(&mut self) -> Result<Micros, Malformed> {
        self.u64().map(Micros)
    }

    /// A byte 0 or 1.
    pub fn flag(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.refused("invalid boolean")),
        }
    }

    /// A length and that many bytes.
    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.u32()?;
        self.sized(u64::from(len))
    }

    /// A length and that much text.
    pub fn text(&mut self) -> Result<String, Malformed> {
        let bytes = self.bytes()?;
        self.utf8(bytes)
    }

    /// A name in a key, which ends with a zero byte.
    pub fn name(&mut self) -> Result<String, Malformed> {
        let end = self.rest.iter().position(|byte| *byte == 0);
        let bytes = self.raw(end.ok_or_else(|| self.refused("unterminated name"))?)?;
        self.raw(1)?;
        self.utf8(bytes)
    }

    /// A 0, or a 1 and a value.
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

    /// A list; a count that lies costs no memory, for it ends where the bytes do.
    pub fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let (count, mut items) = (self.u32()?, Vec::new());
        for _ in 0..count {
            items.push(read(self)?);
        }
        Ok(items)
    }

    /// A text in the one spelling that `parse` accepts.
    pub fn parsed<T>(
        &mut self,
        problem: &'static str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, Malformed> {
        let text = self.text()?;
        parse(&text).ok_or_else(|| self.refused(problem))
    }

    /// Four bytes, little-endian.
    pub fn u32_le(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_le_bytes)
    }

    /// Eight bytes, little-endian.
    pub fn u64_le(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_le_bytes)
    }

    /// A little-endian u32 length and that many bytes.
    pub fn bytes_le(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.u32_le()?;
        self.sized(u64::from(len))
    }

    /// A varint in its shortest form.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, Malformed> {
        // Most have one byte, and need no call.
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
            let placed = low << shift;
            if placed >> shift != low || (byte == 0 && shift > 0) {
                break;
            }
            number |= placed;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(self.refused("invalid varint"))
    }

    /// A varint length and that many bytes.
    pub fn varint_bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let len = self.varint()?;
        self.sized(len)
    }

    /// A varint length and that much text.
    pub fn varint_text(&mut self) -> Result<String, Malformed> {
        let bytes = self.varint_bytes()?;
        self.utf8(bytes)
    }

    /// Bytes as text, for an error of this reader.
    pub fn utf8(&self, bytes: &[u8]) -> Result<String, Malformed> {
        let text = core::str::from_utf8(bytes);
        text.map(str::to_owned)
            .map_err(|_| self.refused("invalid UTF-8"))
    }

    fn sized(&mut self, len: u64) -> Result<&'a [u8], Malformed> {
        self.raw(usize::try_from(len).unwrap_or(usize::MAX))
    }
}
