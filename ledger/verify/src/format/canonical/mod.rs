//! Canonical JSON (RFC 8785, JCS) over a subset of JSON in which every text has one meaning.
//!
//! Ordinary JSON libraries silently round integers above 2^53, keep the last of two duplicate keys
//! and replace lone surrogates. Two parties could then hash the same bytes and read different
//! values. This parser therefore checks the tokens before it builds any value:
//!
//! - UTF-8 without a byte order mark, nothing after the value;
//! - no duplicate keys in an object, compared after unescaping;
//! - integers only, without fraction, exponent or `-0`, at most [`INT_MAX`] in magnitude;
//! - no lone surrogate, neither escaped nor as raw bytes;
//! - at most [`DEPTH_MAX`] levels of nested arrays and objects.
//!
//! Strings are compared and stored unchanged, without Unicode normalisation.

use core::cmp::Ordering;
use core::fmt::{self, Write as _};
use std::sync::Arc;

mod parser;
pub(crate) mod view;

/// Maximum nesting depth of arrays and objects: more than any of our formats needs, and low enough
/// for a recursive parser.
pub const DEPTH_MAX: usize = 8;

/// Maximum magnitude of an integer: 2^53 - 1, the largest that every JSON parser represents exactly
/// (RFC 8785 section 3.2.2.3, RFC 7493 section 2.2).
pub const INT_MAX: i64 = (1 << 53) - 1;

/// Maximum number of characters of a key or number that a [`JsonError`] quotes.
pub const QUOTED_CHARS_MAX: usize = 80;

/// The initial capacity for the text of a record, a request or an entry.
pub(crate) const TEXT_LEN_USUAL: usize = 1_280;

/// A JSON value without fractions.
///
/// [`parse`] produces only values within [`INT_MAX`] and [`DEPTH_MAX`]. A hand-built value beyond
/// these limits can be encoded but not parsed again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// An integer of at most [`INT_MAX`] in magnitude.
    Int(i64),
    /// A string of Unicode scalar values.
    Str(String),
    /// A list.
    Array(Vec<Value>),
    /// An object without duplicate keys.
    Object(Object),
}

/// A JSON object, kept in the order JCS writes it: keys ascending by UTF-16 code units.
#[derive(Clone)]
pub struct Object(Members);

#[derive(Clone)]
enum Members {
    Plain(Vec<(String, Value)>),
    /// With their canonical form. Clones share both, and a change makes the object plain again.
    Encoded(Arc<(Vec<(String, Value)>, String)>),
}

/// Parses one JSON value. Any valid whitespace, key order and escapes are accepted.
///
/// Cost: linear in the input, apart from sorting each object's keys. Memory is at most about 40
/// times the input (for a list of digits); the caller must limit the input's size.
///
/// # Errors
/// The first violation of this module's rules, with its position.
pub fn parse(bytes: &[u8]) -> Result<Value, JsonError> {
    parser::parse(bytes).map(|parsed| parsed.value)
}

/// Parses one JSON value and requires the bytes to be its canonical form.
///
/// # Errors
/// The same as [`parse`], and [`JsonError::NotCanonical`] for a valid value in another encoding.
pub fn parse_canonical(bytes: &[u8]) -> Result<Value, JsonError> {
    let parser::Parsed { value, is_plain } = parser::parse(bytes)?;
    if is_plain {
        return Ok(value);
    }

    let mut canonical = String::with_capacity(bytes.len());
    value.write(&mut canonical);
    let canonical = canonical.as_bytes();
    if canonical == bytes {
        return Ok(value);
    }

    let common_prefix = canonical.iter().zip(bytes).take_while(|(a, b)| a == b);
    Err(JsonError::NotCanonical {
        at: common_prefix.count(),
    })
}

impl Value {
    /// The canonical form (RFC 8785), as bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.to_text().into_bytes()
    }

    /// The canonical form (RFC 8785), as text.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    /// Converts a ledger number. Ledger numbers never exceed 2^53 - 1; a larger one produces JSON
    /// that the parser rejects.
    pub(crate) fn number(number: u64) -> Self {
        Self::Int(i64::try_from(number).unwrap_or(i64::MAX))
    }

    /// The string, if this is one.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Str(text) => Some(text),
            _ => None,
        }
    }

    /// The integer, if this is one.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// The integer, if this is one and not negative.
    pub fn as_u64(&self) -> Option<u64> {
        self.as_int().and_then(|number| u64::try_from(number).ok())
    }

    /// The boolean, if this is one.
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(boolean) => Some(*boolean),
            _ => None,
        }
    }

    /// The list, if this is one.
    pub fn as_array(&self) -> Option<&[Value]> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    /// The object, if this is one.
    pub fn as_object(&self) -> Option<&Object> {
        match self {
            Self::Object(object) => Some(object),
            _ => None,
        }
    }

    /// Describes the value's type for messages: `null`, `a boolean`, `an integer` and so on.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Int(_) => "an integer",
            Self::Str(_) => "a string",
            Self::Array(_) => "a list",
            Self::Object(_) => "an object",
        }
    }

    /// Like [`Object::text_len`].
    fn text_len(&self) -> usize {
        match self {
            Self::Null => "null".len(),
            Self::Bool(true) => "true".len(),
            Self::Bool(false) => "false".len(),
            Self::Int(number) => number.to_string().len(),
            Self::Str(text) => string_len(text),
            Self::Array(items) => list_len(items.len(), items.iter().map(Self::text_len).sum()),
            Self::Object(object) => object.text_len(),
        }
    }

    fn write(&self, out: &mut String) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(boolean) => out.push_str(if *boolean { "true" } else { "false" }),
            Self::Int(number) => _ = write!(out, "{number}"),
            Self::Str(text) => write_string(text, out),
            Self::Array(items) => write_list(items, ('[', ']'), out, Value::write),
            Self::Object(object) => object.write(out),
        }
    }
}

impl Object {
    /// Creates an empty object.
    pub fn new() -> Self {
        Self::default()
    }

    /// Like [`parse`], but an object keeps its canonical form, as after [`Object::encoded`]. Text
    /// that is evidently canonical is kept as it is.
    ///
    /// # Errors
    /// The same as [`parse`].
    pub(crate) fn parse_encoded(text: &str) -> Result<Value, JsonError> {
        let parser::Parsed { value, is_plain } = parser::parse(text.as_bytes())?;
        Ok(match value {
            Value::Object(object) if is_plain => object.with_text(text.to_owned()).into(),
            Value::Object(object) => object.encoded().into(),
            other => other,
        })
    }

    /// Reads an object from its canonical form, which it keeps. Returns `None` for any other text.
    pub(crate) fn from_canonical(text: &str) -> Option<Self> {
        match parse_canonical(text.as_bytes()) {
            Ok(Value::Object(object)) => Some(object.with_text(text.to_owned())),
            _ => None,
        }
    }

    /// Encodes the object now. Until it is changed, writing it only copies that text, and cloning
    /// it copies nothing.
    #[must_use]
    pub(crate) fn encoded(self) -> Self {
        let mut text = String::with_capacity(self.text_len());
        self.write(&mut text);
        self.with_text(text)
    }

    fn with_text(self, canonical: String) -> Self {
        Self(Members::Encoded(Arc::new((self.into_members(), canonical))))
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&Value> {
        let at = self.position(key).ok()?;
        self.members().get(at).map(|(_, value)| value)
    }

    /// Sets a key and returns its previous value.
    pub fn insert(&mut self, key: String, value: Value) -> Option<Value> {
        let position = self.position(&key);
        self.change(|members| match position {
            Ok(at) => members
                .get_mut(at)
                .map(|(_, existing)| core::mem::replace(existing, value)),
            Err(at) => {
                members.insert(at, (key, value));
                None
            }
        })
    }

    /// Removes a key and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<Value> {
        let at = self.position(key).ok()?;
        Some(self.change(|members| members.remove(at).1))
    }

    /// Adds a member if `value` is `Some`.
    #[must_use]
    pub(crate) fn with(mut self, key: &str, value: Option<Value>) -> Self {
        if let Some(value) = value {
            self.insert(key.to_owned(), value);
        }
        self
    }

    /// Adds all members of another object.
    #[must_use]
    pub(crate) fn and(mut self, more: Self) -> Self {
        for (key, value) in more.into_members() {
            self.insert(key, value);
        }
        self
    }

    /// The members in canonical order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> {
        self.members()
            .iter()
            .map(|(key, value)| (key.as_str(), value))
    }

    /// Returns the members in canonical order.
    pub(crate) fn into_members(self) -> Vec<(String, Value)> {
        match self.0 {
            Members::Plain(members) => members,
            Members::Encoded(encoded) => Arc::unwrap_or_clone(encoded).0,
        }
    }

    fn members(&self) -> &[(String, Value)] {
        match &self.0 {
            Members::Plain(members) => members,
            Members::Encoded(encoded) => &encoded.0,
        }
    }

    /// The only way to change the members, so that no outdated text is kept.
    fn change<T>(&mut self, change: impl FnOnce(&mut Vec<(String, Value)>) -> T) -> T {
        let mut members = core::mem::take(self).into_members();
        let result = change(&mut members);
        self.0 = Members::Plain(members);
        result
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.members().len()
    }

    /// Whether the object has no members.
    pub fn is_empty(&self) -> bool {
        self.members().is_empty()
    }

    /// The canonical form (RFC 8785), as text.
    pub fn to_text(&self) -> String {
        let mut text = String::with_capacity(TEXT_LEN_USUAL);
        self.write(&mut text);
        text
    }

    /// Appends the canonical form.
    pub(crate) fn write(&self, out: &mut String) {
        match &self.0 {
            Members::Plain(_) => self.write_members(out, |_, value, out| value.write(out)),
            Members::Encoded(encoded) => out.push_str(&encoded.1),
        }
    }

    /// Appends the canonical form, with the value that `write` appends in place of that of `key`. A
    /// large value is thus not copied into the object first.
    pub(crate) fn write_with(&self, key: &str, write: impl Fn(&mut String), out: &mut String) {
        self.write_members(out, |name, value, out| {
            if name == key {
                write(out);
            } else {
                value.write(out);
            }
        });
    }

    fn write_members(&self, out: &mut String, write: impl Fn(&str, &Value, &mut String)) {
        write_list(self.members(), ('{', '}'), out, |(key, value), out| {
            write_string(key, out);
            out.push(':');
            write(key, value, out);
        });
    }

    /// Returns the length in bytes of the canonical form.
    pub(crate) fn text_len(&self) -> usize {
        if let Members::Encoded(encoded) = &self.0 {
            return encoded.1.len();
        }

        let members = self.members().iter();
        let len = members.map(|(key, value)| string_len(key) + 1 + value.text_len());
        list_len(self.len(), len.sum())
    }

    /// Returns the key's position, or its insertion point as the error.
    fn position(&self, key: &str) -> Result<usize, usize> {
        self.members()
            .binary_search_by(|(existing, _)| utf16_order(existing, key))
    }
}

impl Default for Object {
    fn default() -> Self {
        Self(Members::Plain(Vec::new()))
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.members() == other.members()
    }
}

impl Eq for Object {}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Object").field(&self.members()).finish()
    }
}

/// Compares keys as in RFC 8785 section 3.2.3. This differs from UTF-8 byte order when a character
/// above U+FFFF is compared with one from U+E000 to U+FFFF.
pub(crate) fn utf16_order(left: &str, right: &str) -> Ordering {
    match left.bytes().zip(right.bytes()).find(|(l, r)| l != r) {
        None => left.len().cmp(&right.len()),
        // ASCII sorts first in both encodings.
        Some((l, r)) if l.is_ascii() || r.is_ascii() => l.cmp(&r),
        Some(_) => left.encode_utf16().cmp(right.encode_utf16()),
    }
}

fn write_list<T>(
    items: impl IntoIterator<Item = T>,
    (open, close): (char, char),
    out: &mut String,
    write: impl Fn(T, &mut String),
) {
    out.push(open);
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        write(item, out);
    }
    out.push(close);
}

/// Writes a string as in RFC 8785 section 3.2.2.2: the shortest escape where JSON requires one, and
/// everything else unchanged.
fn write_string(text: &str, out: &mut String) {
    out.push('"');
    let is_plain = !has_escape(text);
    let mut rest = text;

    // Every character that needs an escape is a single byte that no other character contains.
    while !is_plain && let Some(at) = rest.bytes().position(needs_escape) {
        let (plain, from) = rest.split_at(at);
        out.push_str(plain);

        let mut chars = from.chars();
        if let Some(char) = chars.next() {
            write_escape(char, out);
        }
        rest = chars.as_str();
    }

    out.push_str(rest);
    out.push('"');
}

/// Returns the length of [`write_list`]'s output for `items` items of `bytes` bytes in total.
fn list_len(items: usize, bytes: usize) -> usize {
    // The items, the commas between them, and two brackets.
    bytes + items.saturating_sub(1) + 2
}

/// Returns the length of [`write_string`]'s output.
fn string_len(text: &str) -> usize {
    if !has_escape(text) {
        return text.len() + 2;
    }

    // Besides the two quotes, each escape adds a backslash, and `\u00XX` four more bytes.
    let escaped = text.bytes().filter(|byte| needs_escape(*byte)).count();
    let is_long = |byte: &u8| *byte < b' ' && !matches!(byte, 0x8 | b'\t' | b'\n' | 0xc | b'\r');
    let long = text.bytes().filter(is_long).count();
    text.len() + escaped + 4 * long + 2
}

/// Has no early exit, so that the compiler tests many bytes at once.
fn has_escape(text: &str) -> bool {
    let bytes = text.bytes();
    bytes.fold(false, |found, byte| found | needs_escape(byte))
}

fn needs_escape(byte: u8) -> bool {
    byte < b' ' || byte == b'"' || byte == b'\\'
}

fn write_escape(char: char, out: &mut String) {
    match char {
        '"' => out.push_str("\\\""),
        '\\' => out.push_str("\\\\"),
        '\u{8}' => out.push_str("\\b"),
        '\t' => out.push_str("\\t"),
        '\n' => out.push_str("\\n"),
        '\u{c}' => out.push_str("\\f"),
        '\r' => out.push_str("\\r"),
        control => {
            let code = u32::from(control);
            out.push_str("\\u00");
            out.extend(char::from_digit(code >> 4, 16));
            out.extend(char::from_digit(code & 0xf, 16));
        }
    }
}

impl FromIterator<(String, Value)> for Object {
    /// The last of duplicate keys wins, as with [`Object::insert`].
    fn from_iter<I: IntoIterator<Item = (String, Value)>>(members: I) -> Self {
        let members = members.into_iter();
        let mut object = Self(Members::Plain(Vec::with_capacity(members.size_hint().0)));
        for (key, value) in members {
            object.insert(key, value);
        }
        object
    }
}

impl<const N: usize> From<[(&str, Value); N]> for Object {
    fn from(members: [(&str, Value); N]) -> Self {
        members
            .into_iter()
            .map(|(key, value)| (key.to_owned(), value))
            .collect()
    }
}

impl From<bool> for Value {
    fn from(boolean: bool) -> Self {
        Self::Bool(boolean)
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Int(i64::from(number))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Str(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Str(text)
    }
}

impl From<Vec<Value>> for Value {
    fn from(items: Vec<Value>) -> Self {
        Self::Array(items)
    }
}

impl From<Object> for Value {
    fn from(object: Object) -> Self {
        Self::Object(object)
    }
}

impl TryFrom<u64> for Value {
    type Error = IntTooLarge;

    fn try_from(number: u64) -> Result<Self, IntTooLarge> {
        match i64::try_from(number) {
            Ok(int) if int <= INT_MAX => Ok(Self::Int(int)),
            _ => Err(IntTooLarge(number)),
        }
    }
}

/// A number that is too large for canonical JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` exceeds 2^53 - 1, the largest integer in canonical JSON")]
pub struct IntTooLarge(pub u64);

/// An error from parsing JSON. `at` is a byte offset from 0.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The input starts with U+FEFF.
    #[error("byte 0: unexpected byte order mark")]
    ByteOrderMark,
    /// A string contains an unescaped control character.
    #[error("byte {at}: control character 0x{byte:02x} is not escaped")]
    ControlCharacter {
        /// The character's offset.
        at: usize,
        /// The character, 0x00 to 0x1f.
        byte: u8,
    },
    /// A key occurs twice in one object, possibly with different escapes.
    #[error("byte {at}: duplicate key {key:?}")]
    DuplicateKey {
        /// The offset of the later occurrence.
        at: usize,
        /// The key, unescaped and truncated to [`QUOTED_CHARS_MAX`].
        key: String,
    },
    /// An escape sequence is invalid.
    #[error("byte {at}: invalid escape `\\{found}`")]
    Escape {
        /// The backslash's offset.
        at: usize,
        /// Up to 5 characters after the backslash.
        found: String,
    },
    /// The input is not valid UTF-8. This includes raw surrogates.
    #[error("byte {at}: invalid UTF-8 byte 0x{byte:02x}")]
    InvalidUtf8 {
        /// The offset of the first invalid byte.
        at: usize,
        /// Its value.
        byte: u8,
    },
    /// An escape encodes an unpaired surrogate.
    #[error("byte {at}: unpaired surrogate `\\u{unit:04x}`")]
    LoneSurrogate {
        /// The backslash's offset.
        at: usize,
        /// The code unit.
        unit: u16,
    },
    /// The value is valid, but not encoded as RFC 8785 requires.
    #[error("byte {at}: the JSON is not in canonical form (RFC 8785)")]
    NotCanonical {
        /// The first byte that differs from the canonical form.
        at: usize,
    },
    /// A number is not allowed in this format.
    #[error("byte {at}: number `{found}` {problem}")]
    Number {
        /// The number's offset.
        at: usize,
        /// The characters read so far, truncated to [`QUOTED_CHARS_MAX`].
        found: String,
        /// The reason.
        problem: NumberProblem,
    },
    /// Arrays and objects are nested more than [`DEPTH_MAX`] levels deep.
    #[error("byte {at}: `{found}` is nested more than {DEPTH_MAX} levels deep")]
    TooDeep {
        /// The bracket's offset.
        at: usize,
        /// The bracket.
        found: char,
    },
    /// The input continues after the value.
    #[error("byte {at}: unexpected {found} after the end of the value")]
    Trailing {
        /// The offset of the extra input.
        at: usize,
        /// The first extra character.
        found: Found,
    },
    /// The input violates the JSON grammar.
    #[error("byte {at}: expected {expected}, found {found}")]
    Unexpected {
        /// The error's offset.
        at: usize,
        /// A description of the expected token.
        expected: &'static str,
        /// The actual token.
        found: Found,
    },
}

/// The reason that a number was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberProblem {
    /// An `e` or `E` follows the digits.
    Exponent,
    /// A `.` follows the digits.
    Fraction,
    /// A digit follows a leading 0.
    LeadingZero,
    /// The number is `-0`.
    NegativeZero,
    /// Its magnitude is above [`INT_MAX`].
    OutOfRange,
}

impl fmt::Display for NumberProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Exponent => "has an exponent: write fractions and large numbers as strings",
            Self::Fraction => "has a fraction: write it as a string",
            Self::LeadingZero => "has a leading zero",
            Self::NegativeZero => "must be written 0",
            Self::OutOfRange => "exceeds 2^53 - 1: write it as a string",
        })
    }
}

/// An unexpected token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// A character, printed escaped.
    Char(char),
    /// The end of the input.
    End,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Char(char) => write!(f, "`{}`", char.escape_debug()),
            Self::End => f.write_str("the end of the input"),
        }
    }
}

#[cfg(test)]
mod tests;
