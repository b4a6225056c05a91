//! A recursive descent parser over valid UTF-8, at most [`DEPTH_MAX`] calls deep.

use super::{
    DEPTH_MAX, Found, INT_MAX, JsonError, Members, NumberProblem, Object, QUOTED_CHARS_MAX, Value,
    utf16_order,
};

pub(super) struct Parsed {
    pub(super) value: Value,
    /// Whether the text has no white space between tokens, no escape and no key out of order. The
    /// grammar leaves no other choice of spelling, so such a text is canonical.
    pub(super) is_plain: bool,
}

pub(super) fn parse(bytes: &[u8]) -> Result<Parsed, JsonError> {
    if bytes.starts_with("\u{feff}".as_bytes()) {
        return Err(JsonError::ByteOrderMark);
    }

    let text = core::str::from_utf8(bytes).map_err(|error| {
        let at = error.valid_up_to();
        let byte = *bytes.get(at).expect("invariant: an error has a place");
        JsonError::InvalidUtf8 { at, byte }
    })?;

    let mut parser = Parser {
        text,
        at: 0,
        is_plain: true,
    };
    parser.skip_space();
    let value = parser.value(0)?;
    parser.skip_space();

    match parser.found() {
        Found::End => Ok(Parsed {
            value,
            is_plain: parser.is_plain,
        }),
        found @ Found::Char(_) => Err(JsonError::Trailing {
            at: parser.at,
            found,
        }),
    }
}

/// The parser's state. `at` is always on a character boundary: it only advances over ASCII
/// characters and over runs that end before one.
struct Parser<'a> {
    text: &'a str,
    at: usize,
    /// See [`Parsed::is_plain`].
    is_plain: bool,
}

/// An object member in input order, before sorting.
struct ParsedMember {
    at: usize,
    key: String,
    value: Value,
}

impl<'a> Parser<'a> {
    /// Parses a value at nesting level `depth`.
    fn value(&mut self, depth: usize) -> Result<Value, JsonError> {
        match self.peek() {
            Some(b'{') => self.object(depth).map(Value::Object),
            Some(b'[') => self.array(depth).map(Value::Array),
            Some(b'"') => self.string().map(Value::Str),
            Some(b'-' | b'0'..=b'9') => self.integer().map(Value::Int),
            Some(b't') => self.word("true", "`true`", Value::Bool(true)),
            Some(b'f') => self.word("false", "`false`", Value::Bool(false)),
            Some(b'n') => self.word("null", "`null`", Value::Null),
            _ => Err(self.unexpected("a value")),
        }
    }

    fn object(&mut self, depth: usize) -> Result<Object, JsonError> {
        self.open('{', depth)?;
        let mut members = Vec::new();
        if self.take(b'}') {
            return Ok(Object::new());
        }

        loop {
            members.push(self.member(depth)?);
            if self.take(b'}') {
                return self.sort_members(members);
            }
            if !self.take(b',') {
                return Err(self.unexpected("`,` or `}`"));
            }
            self.skip_space();
        }
    }

    /// Sorts members by key. The sort is stable, so the later duplicate is the one reported.
    fn sort_members(&mut self, mut members: Vec<ParsedMember>) -> Result<Object, JsonError> {
        let order = |left: &ParsedMember, right: &ParsedMember| utf16_order(&left.key, &right.key);
        if !members.is_sorted_by(|left, right| order(left, right).is_le()) {
            self.is_plain = false;
            members.sort_by(order);
        }

        if let Some([_, duplicate]) = members
            .array_windows()
            .find(|[left, right]| left.key == right.key)
        {
            return Err(JsonError::DuplicateKey {
                at: duplicate.at,
                key: excerpt(&duplicate.key),
            });
        }

        let pairs = members.into_iter().map(|member| (member.key, member.value));
        Ok(Object(Members::Plain(pairs.collect())))
    }

    fn member(&mut self, depth: usize) -> Result<ParsedMember, JsonError> {
        let at = self.at;
        if self.peek() != Some(b'"') {
            return Err(self.unexpected("a key"));
        }

        let key = self.string()?;
        self.skip_space();
        if !self.take(b':') {
            return Err(self.unexpected("`:`"));
        }

        self.skip_space();
        let value = self.value(depth + 1)?;
        self.skip_space();
        Ok(ParsedMember { at, key, value })
    }

    fn array(&mut self, depth: usize) -> Result<Vec<Value>, JsonError> {
        self.open('[', depth)?;
        let mut items = Vec::new();
        if self.take(b']') {
            return Ok(items);
        }

        loop {
            items.push(self.value(depth + 1)?);
            self.skip_space();
            if self.take(b']') {
                return Ok(items);
            }
            if !self.take(b',') {
                return Err(self.unexpected("`,` or `]`"));
            }
            self.skip_space();
        }
    }

    /// Skips an opening bracket and the whitespace after it.
    fn open(&mut self, found: char, depth: usize) -> Result<(), JsonError> {
        if depth >= DEPTH_MAX {
            return Err(JsonError::TooDeep { at: self.at, found });
        }
        self.at += 1;
        self.skip_space();
        Ok(())
    }

    fn word(
        &mut self,
        word: &str,
        expected: &'static str,
        value: Value,
    ) -> Result<Value, JsonError> {
        for byte in word.bytes() {
            if !self.take(byte) {
                return Err(self.unexpected(expected));
            }
        }
        Ok(value)
    }

    fn integer(&mut self) -> Result<i64, JsonError> {
        let start = self.at;
        let negative = self.take(b'-');
        let digits_at = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }

        let digits = self.since(digits_at);
        let problem = match (digits, self.peek()) {
            ("", _) => return Err(self.unexpected("a digit")),
            (_, Some(b'.')) => NumberProblem::Fraction,
            (_, Some(b'e' | b'E')) => NumberProblem::Exponent,
            ("0", _) if negative => NumberProblem::NegativeZero,
            ("0", _) => return Ok(0),
            (zero, _) if zero.starts_with('0') => NumberProblem::LeadingZero,
            (plain, _) => match plain.parse::<i64>() {
                Ok(number) if number <= INT_MAX => {
                    return Ok(if negative { -number } else { number });
                }
                _ => NumberProblem::OutOfRange,
            },
        };

        Err(JsonError::Number {
            at: start,
            found: excerpt(self.since(start)),
            problem,
        })
    }

    fn string(&mut self) -> Result<String, JsonError> {
        self.at += 1;
        let mut string = String::new();
        loop {
            let start = self.at;
            while self
                .peek()
                .is_some_and(|byte| !matches!(byte, b'"' | b'\\' | 0..=0x1f))
            {
                self.at += 1;
            }

            string.push_str(self.since(start));
            match self.peek() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(string);
                }
                Some(b'\\') => string.push(self.escape()?),
                Some(byte) => return Err(JsonError::ControlCharacter { at: self.at, byte }),
                None => return Err(self.unexpected("the end of the string")),
            }
        }
    }

    /// Parses an escape, including both halves of a surrogate pair.
    fn escape(&mut self) -> Result<char, JsonError> {
        self.is_plain = false;
        let at = self.at;
        self.at += 1;
        let plain = match self.peek() {
            Some(b'"') => '"',
            Some(b'\\') => '\\',
            Some(b'/') => '/',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            _ => {
                self.at = at;
                return self.escaped_char();
            }
        };

        self.at += 1;
        Ok(plain)
    }

    fn escaped_char(&mut self) -> Result<char, JsonError> {
        let at = self.at;
        let unit = self.code_unit()?;
        let mut units = vec![unit];
        let is_high_surrogate = (0xd800..0xdc00).contains(&unit);
        if is_high_surrogate && self.rest().starts_with("\\u") {
            units.push(self.code_unit()?);
        }

        let mut chars = char::decode_utf16(units);
        match (chars.next(), chars.next()) {
            (Some(Ok(char)), None) => Ok(char),
            _ => Err(JsonError::LoneSurrogate { at, unit }),
        }
    }

    /// Reads `\u` and its four hexadecimal digits.
    fn code_unit(&mut self) -> Result<u16, JsonError> {
        let at = self.at;
        let digits = self
            .rest()
            .strip_prefix("\\u")
            .and_then(|rest| rest.get(..4));
        let unit = digits
            .filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .and_then(|digits| u16::from_str_radix(digits, 16).ok());
        let Some(unit) = unit else {
            let found = self.rest().chars().skip(1).take(5).collect();
            return Err(JsonError::Escape { at, found });
        };

        self.at += "\\u0000".len();
        Ok(unit)
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.is_plain = false;
            self.at += 1;
        }
    }

    /// Consumes the next byte if it is this one, and returns whether it was.
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn rest(&self) -> &'a str {
        self.text
            .get(self.at..)
            .expect("invariant: `at` is a boundary of a character")
    }

    fn since(&self, start: usize) -> &'a str {
        self.text
            .get(start..self.at)
            .expect("invariant: `start` and `at` are boundaries of characters")
    }

    fn found(&self) -> Found {
        self.rest().chars().next().map_or(Found::End, Found::Char)
    }

    fn unexpected(&self, expected: &'static str) -> JsonError {
        JsonError::Unexpected {
            at: self.at,
            expected,
            found: self.found(),
        }
    }
}

/// Truncates quoted input, because errors are sent in responses.
fn excerpt(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}
