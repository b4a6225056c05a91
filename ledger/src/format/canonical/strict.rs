//! A second reader, for text that is canonical already: one pass, and strings stay where they are.
//!
//! It knows no errors. Whatever it does not take is read again by [`super::parse`], which says what
//! is wrong and where.

use core::cmp::Ordering;
use std::borrow::Cow;

use super::{DEPTH_MAX, INT_MAX, Object, Value, utf16_order};

/// As [`Value`], borrowed from the text where that has the string without an escape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Part<'a> {
    Null,
    False,
    True,
    Int(i64),
    Str(Cow<'a, str>),
    Array(Vec<Part<'a>>),
    /// Members in canonical order.
    Object(Vec<(Cow<'a, str>, Part<'a>)>),
}

/// Reads text that is the canonical form of a value, and nothing else.
pub(super) fn read(bytes: &[u8]) -> Option<Part<'_>> {
    let text = core::str::from_utf8(bytes).ok()?;
    let mut reader = Reader { text, at: 0 };
    let part = reader.part(0)?;
    (reader.at == text.len()).then_some(part)
}

/// The length of the canonical object that a text begins with, if it has at most so many levels.
pub(crate) fn object_len(text: &str, levels: usize) -> Option<usize> {
    let mut reader = Reader { text, at: 0 };
    let part = reader.part(DEPTH_MAX.saturating_sub(levels))?;
    matches!(part, Part::Object(_)).then_some(reader.at)
}

/// A member as it stands in an object, and its key without quotation marks and with its escapes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawMember<'a> {
    pub(crate) key: &'a str,
    pub(crate) whole: &'a str,
}

/// The members of an object in canonical form, and those of the object under one of its keys. `None` for other
/// bytes.
pub(crate) fn raw_members<'a>(object: &'a [u8], inner: &str) -> Option<[Vec<RawMember<'a>>; 2]> {
    let text = core::str::from_utf8(object).ok()?;
    let mut reader = Reader { text, at: 0 };
    let (mut members, mut within) = (Vec::with_capacity(MEMBERS), Vec::with_capacity(MEMBERS));
    reader.each(&mut |reader, key| {
        if key == inner {
            return reader.each(&mut |reader, key| {
                within.push(reader.raw_member(key)?);
                Some(())
            });
        }
        members.push(reader.raw_member(key)?);
        Some(())
    })?;
    (reader.at == text.len()).then_some([members, within])
}

impl Part<'_> {
    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Str(text) => Some(text),
            _ => None,
        }
    }

    /// As [`Value::kind`].
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::False | Self::True => "a boolean",
            Self::Int(_) => "an integer",
            Self::Str(_) => "a string",
            Self::Array(_) => "a list",
            Self::Object(_) => "an object",
        }
    }
}

impl From<Part<'_>> for Value {
    fn from(part: Part<'_>) -> Self {
        match part {
            Part::Null => Self::Null,
            Part::False => Self::Bool(false),
            Part::True => Self::Bool(true),
            Part::Int(number) => Self::Int(number),
            Part::Str(text) => Self::Str(text.into_owned()),
            Part::Array(items) => Self::Array(items.into_iter().map(Self::from).collect()),
            Part::Object(members) => {
                let members = members.into_iter();
                let owned = members.map(|(key, part)| (key.into_owned(), Self::from(part)));
                Self::Object(Object(owned.collect()))
            }
        }
    }
}

impl From<Value> for Part<'_> {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(false) => Self::False,
            Value::Bool(true) => Self::True,
            Value::Int(number) => Self::Int(number),
            Value::Str(text) => Self::Str(Cow::Owned(text)),
            Value::Array(items) => Self::Array(items.into_iter().map(Self::from).collect()),
            Value::Object(Object(members)) => {
                let members = members.into_iter();
                let parts = members.map(|(key, value)| (Cow::Owned(key), Self::from(value)));
                Self::Object(parts.collect())
            }
        }
    }
}

/// `at` is always the boundary of a character, as in [`super::parser`].
struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Reader<'a> {
    /// Reads a value that `depth` arrays and objects enclose.
    fn part(&mut self, depth: usize) -> Option<Part<'a>> {
        match self.peek()? {
            b'"' => self.string().map(Part::Str),
            b'-' | b'0'..=b'9' => self.integer().map(Part::Int),
            b'{' if depth < DEPTH_MAX => self.object(depth),
            b'[' if depth < DEPTH_MAX => self.array(depth),
            b't' => self.word("true", Part::True),
            b'f' => self.word("false", Part::False),
            b'n' => self.word("null", Part::Null),
            _ => None,
        }
    }

    fn object(&mut self, depth: usize) -> Option<Part<'a>> {
        self.at += 1;
        let mut members: Vec<(Cow<'a, str>, Part<'a>)> = Vec::new();
        if self.take(b'}') {
            return Some(Part::Object(members));
        }
        members.reserve(if depth < 2 { MEMBERS } else { MEMBERS / 4 });
        loop {
            if self.peek() != Some(b'"') {
                return None;
            }
            let key = self.string()?;
            let last = members.last();
            if last.is_some_and(|(last, _)| utf16_order(last, &key) != Ordering::Less) {
                return None;
            }
            if !self.take(b':') {
                return None;
            }
            members.push((key, self.part(depth + 1)?));
            if self.take(b'}') {
                return Some(Part::Object(members));
            }
            if !self.take(b',') {
                return None;
            }
        }
    }

    fn array(&mut self, depth: usize) -> Option<Part<'a>> {
        self.at += 1;
        let mut items = Vec::new();
        if self.take(b']') {
            return Some(Part::Array(items));
        }
        loop {
            items.push(self.part(depth + 1)?);
            if self.take(b']') {
                return Some(Part::Array(items));
            }
            if !self.take(b',') {
                return None;
            }
        }
    }

    fn word(&mut self, word: &str, part: Part<'a>) -> Option<Part<'a>> {
        let there = self.rest().starts_with(word.as_bytes());
        self.at += word.len();
        there.then_some(part)
    }

    fn integer(&mut self) -> Option<i64> {
        let negative = self.take(b'-');
        let (start, mut number) = (self.at, 0_i64);
        while let Some(digit @ b'0'..=b'9') = self.peek() {
            number = number * 10 + i64::from(digit - b'0');
            if number > INT_MAX {
                return None;
            }
            self.at += 1;
        }
        match (self.at - start, number) {
            (0, _) => None,
            (1, 0) => (!negative).then_some(0),
            // A zero leads.
            (digits, number) if digits != decimal_digits(number) => None,
            _ => Some(if negative { -number } else { number }),
        }
    }

    /// Reads a string from its quotation mark on.
    fn string(&mut self) -> Option<Cow<'a, str>> {
        self.at += 1;
        let start = self.at;
        self.at += plain_len(self.rest())?;
        let plain = self.text.get(start..self.at)?;
        if self.take(b'"') {
            return Some(Cow::Borrowed(plain));
        }
        let mut string = plain.to_owned();
        loop {
            string.push(self.escape()?);
            let start = self.at;
            self.at += plain_len(self.rest())?;
            string.push_str(self.text.get(start..self.at)?);
            if self.take(b'"') {
                return Some(Cow::Owned(string));
            }
        }
    }

    /// Reads an escape of those that [`Value::to_text`] writes.
    fn escape(&mut self) -> Option<char> {
        let (char, len) = match self.rest() {
            [b'\\', b'"', ..] => ('"', 2),
            [b'\\', b'\\', ..] => ('\\', 2),
            [b'\\', b'b', ..] => ('\u{8}', 2),
            [b'\\', b't', ..] => ('\t', 2),
            [b'\\', b'n', ..] => ('\n', 2),
            [b'\\', b'f', ..] => ('\u{c}', 2),
            [b'\\', b'r', ..] => ('\r', 2),
            [b'\\', b'u', b'0', b'0', high @ (b'0' | b'1'), low, ..] => {
                let low = match low {
                    b'0'..=b'9' => low - b'0',
                    b'a'..=b'f' => low - b'a' + 10,
                    _ => return None,
                };
                let code = (high - b'0') * 16 + low;
                if matches!(code, 0x8 | 0x9 | 0xa | 0xc | 0xd) {
                    return None;
                }
                (char::from(code), 6)
            }
            _ => return None,
        };
        self.at += len;
        Some(char)
    }

    /// Steps over an object; `take` steps over the value of each key.
    fn each(&mut self, take: &mut dyn FnMut(&mut Self, &'a str) -> Option<()>) -> Option<()> {
        if !self.take(b'{') {
            return None;
        }
        if self.take(b'}') {
            return Some(());
        }
        loop {
            let key_at = self.at;
            self.skip()?;
            let key = self.text.get(key_at + 1..self.at - 1)?;
            if !self.take(b':') {
                return None;
            }
            take(self, key)?;
            if self.take(b'}') {
                return Some(());
            }
            if !self.take(b',') {
                return None;
            }
        }
    }

    /// Steps over the value of a key that was read last.
    fn raw_member(&mut self, key: &'a str) -> Option<RawMember<'a>> {
        let at = self.at;
        self.skip()?;
        // The key, its quotation marks and a colon.
        let whole = self.text.get(at - key.len() - 3..self.at)?;
        Some(RawMember { key, whole })
    }

    /// Steps over a value: a string, or all up to the next comma or bracket that is not inside.
    fn skip(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        loop {
            match self.peek()? {
                b'"' => {
                    self.at += 1;
                    self.at += plain_len(self.rest())?;
                    while !self.take(b'"') {
                        self.escape()?;
                        self.at += plain_len(self.rest())?;
                    }
                }
                b'{' | b'[' => {
                    depth += 1;
                    self.at += 1;
                    continue;
                }
                b'}' | b']' if depth > 0 => {
                    depth -= 1;
                    self.at += 1;
                }
                b',' | b':' if depth > 0 => {
                    self.at += 1;
                    continue;
                }
                b'}' | b']' | b',' | b':' => return None,
                _ => {
                    let len = self
                        .rest()
                        .iter()
                        .position(|b| matches!(b, b',' | b'}' | b']'));
                    self.at += len?;
                }
            }
            if depth == 0 {
                return Some(());
            }
        }
    }

    fn take(&mut self, byte: u8) -> bool {
        let taken = self.peek() == Some(byte);
        self.at += usize::from(taken);
        taken
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }
}

/// Room for the members of an entry, which are 13, and of most bodies.
const MEMBERS: usize = 16;

fn decimal_digits(number: i64) -> usize {
    let more = number.checked_ilog10().unwrap_or(0);
    usize::try_from(more)
        .unwrap_or(usize::MAX)
        .saturating_add(1)
}

/// How many bytes stand before the next quotation mark, backslash or control character; `None`
/// without one.
pub(crate) fn plain_len(bytes: &[u8]) -> Option<usize> {
    let (words, rest) = bytes.as_chunks();
    for (number, word) in words.iter().enumerate() {
        let ends = ends_in(u64::from_le_bytes(*word));
        if ends != 0 {
            let within = usize::try_from(ends.trailing_zeros() / 8).ok()?;
            return Some(number * 8 + within);
        }
    }
    let ends = |byte: &u8| matches!(byte, 0..=0x1f | b'"' | b'\\');
    let within = rest.iter().position(ends)?;
    Some(bytes.len() - rest.len() + within)
}

/// The highest bit of each of eight bytes that ends a plain text; exact up to the first of them.
///
/// A byte is below `n` where taking `n` away borrows from its highest bit, and equal to another
/// where both together are below 1.
fn ends_in(word: u64) -> u64 {
    const EACH: u64 = u64::MAX / 0xff;
    let below = |word: u64, limit: u8| word.wrapping_sub(EACH * u64::from(limit)) & !word;
    let equal = |char: u8| below(word ^ (EACH * u64::from(char)), 1);
    (below(word, b' ') | equal(b'"') | equal(b'\\')) & (EACH << 7)
}
