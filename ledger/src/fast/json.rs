//! Finds where a canonical JSON object ends, without building its value.

use std::borrow::Cow;
use std::cmp::Ordering;

use candor_verify::canonical::{DEPTH_MAX, INT_MAX};
use candor_verify::internal::utf16_order;

/// Returns the length of the canonical object that `text` starts with, if it is at most `levels` deep.
pub(super) fn object_len(text: &str, levels: usize) -> Option<usize> {
    let mut scanner = Scanner { text, at: 0 };
    if scanner.peek()? != b'{' {
        return None;
    }
    scanner.skip_value(DEPTH_MAX.saturating_sub(levels))?;
    Some(scanner.at)
}

/// Returns the text of the values of these members of a canonical object.
pub(super) fn members<'a, const N: usize>(
    text: &'a str,
    names: [&str; N],
) -> Option<[Option<&'a str>; N]> {
    let mut found = [None; N];
    Scanner { text, at: 0 }.skip_list(b'}', |scanner| {
        let key = scanner.read_string()?;
        if !scanner.consume(b':') {
            return None;
        }

        let start = scanner.at;
        scanner.skip_value(1)?;
        if let Some((_, value)) = names.iter().zip(&mut found).find(|(name, _)| **name == key) {
            *value = text.get(start..scanner.at);
        }
        Some(())
    })?;
    Some(found)
}

/// A cursor over JSON text. `at` is always on a character boundary.
struct Scanner<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Scanner<'a> {
    /// Skips a value that `depth` arrays and objects enclose.
    fn skip_value(&mut self, depth: usize) -> Option<()> {
        match self.peek()? {
            b'"' => self.read_string().map(drop),
            b'-' | b'0'..=b'9' => self.read_integer().map(drop),
            b'{' if depth < DEPTH_MAX => self.skip_object(depth),
            b'[' if depth < DEPTH_MAX => {
                self.skip_list(b']', |scanner| scanner.skip_value(depth + 1))
            }
            b't' => self.skip_word("true"),
            b'f' => self.skip_word("false"),
            b'n' => self.skip_word("null"),
            _ => None,
        }
    }

    /// Skips an object, whose keys must be strictly ascending in canonical order.
    fn skip_object(&mut self, depth: usize) -> Option<()> {
        let mut previous_key: Option<Cow<'a, str>> = None;
        self.skip_list(b'}', |scanner| {
            if scanner.peek() != Some(b'"') {
                return None;
            }

            let key = scanner.read_string()?;
            let order = previous_key
                .as_ref()
                .map(|previous_key| utf16_order(previous_key, &key));
            if order.is_some_and(Ordering::is_ge) || !scanner.consume(b':') {
                return None;
            }

            previous_key = Some(key);
            scanner.skip_value(depth + 1)
        })
    }

    /// Skips an opening bracket, comma-separated items and the closing bracket.
    fn skip_list(
        &mut self,
        close: u8,
        mut item: impl FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        self.at += 1;
        if self.consume(close) {
            return Some(());
        }

        loop {
            item(self)?;
            if !self.consume(b',') {
                return self.consume(close).then_some(());
            }
        }
    }

    fn skip_word(&mut self, word: &str) -> Option<()> {
        let found = self.rest().starts_with(word.as_bytes());
        self.at += word.len();
        found.then_some(())
    }

    fn read_integer(&mut self) -> Option<i64> {
        let negative = self.consume(b'-');
        let start = self.at;
        let mut number = 0_i64;
        while let Some(digit @ b'0'..=b'9') = self.peek() {
            number = number * 10 + i64::from(digit - b'0');
            if number > INT_MAX {
                return None;
            }
            self.at += 1;
        }

        match (self.at - start, number) {
            // No digits.
            (0, _) => None,
            // `-0` is not canonical.
            (1, 0) => (!negative).then_some(0),
            // Leading zero.
            (digits, number) if digits != decimal_digits(number) => None,
            _ => Some(if negative { -number } else { number }),
        }
    }

    /// Reads a string, starting at its opening quote.
    fn read_string(&mut self) -> Option<Cow<'a, str>> {
        self.at += 1;
        let start = self.at;
        self.at += plain_len(self.rest())?;
        let plain = self.text.get(start..self.at)?;
        if self.consume(b'"') {
            return Some(Cow::Borrowed(plain));
        }

        let mut string = plain.to_owned();
        loop {
            string.push(self.read_escape()?);
            let start = self.at;
            self.at += plain_len(self.rest())?;
            string.push_str(self.text.get(start..self.at)?);
            if self.consume(b'"') {
                return Some(Cow::Owned(string));
            }
        }
    }

    /// Reads one of the escapes that [`Value::to_text`] writes.
    fn read_escape(&mut self) -> Option<char> {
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
                // These have short escapes, which the canonical form requires.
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

    /// Skips `byte` if it is next, and returns whether it was.
    fn consume(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }
}

fn decimal_digits(number: i64) -> usize {
    let exponent = number.checked_ilog10().unwrap_or(0);
    usize::try_from(exponent)
        .unwrap_or(usize::MAX)
        .saturating_add(1)
}

/// Returns the number of bytes before the next quote, backslash or control character, or `None` if
/// there is none.
pub(super) fn plain_len(bytes: &[u8]) -> Option<usize> {
    let (words, rest) = bytes.as_chunks();
    for (word_index, word) in words.iter().enumerate() {
        let ends = string_end_mask(u64::from_le_bytes(*word));
        if ends != 0 {
            let within = usize::try_from(ends.trailing_zeros() / 8).ok()?;
            return Some(word_index * 8 + within);
        }
    }

    let ends = |byte: &u8| matches!(byte, 0..=0x1f | b'"' | b'\\');
    let within = rest.iter().position(ends)?;
    Some(bytes.len() - rest.len() + within)
}

/// Sets the high bit of each of the eight bytes that ends a plain string. The result is exact up to
/// the first such byte.
///
/// A byte is below `n` if subtracting `n` borrows from its high bit, and equals another if their
/// XOR is below 1.
fn string_end_mask(word: u64) -> u64 {
    const ONE_PER_BYTE: u64 = u64::MAX / 0xff;
    let below = |word: u64, limit: u8| word.wrapping_sub(ONE_PER_BYTE * u64::from(limit)) & !word;
    let equal = |char: u8| below(word ^ (ONE_PER_BYTE * u64::from(char)), 1);
    (below(word, b' ') | equal(b'"') | equal(b'\\')) & (ONE_PER_BYTE << 7)
}

#[cfg(test)]
mod tests {
    use candor_verify::canonical::{Value, parse_canonical};

    use super::*;
    use crate::fast::line::mutations;

    #[test]
    fn the_scanner_accepts_exactly_the_objects_that_the_parser_accepts() {
        let text = r#"{"":[],"a":[0,-10,9007199254740991,null,{"\n":true,"z":false}],"f":"é\"\u001f","😀":{},"ﬁ":1}"#;
        assert_eq!(object_len(text, DEPTH_MAX), Some(text.len()));
        for bytes in mutations(text.as_bytes()) {
            let Ok(text) = str::from_utf8(&bytes) else {
                continue;
            };
            let is_object = matches!(parse_canonical(&bytes), Ok(Value::Object(_)));
            let is_accepted = object_len(text, DEPTH_MAX) == Some(text.len());
            assert_eq!(is_accepted, is_object, "{text}");
        }
    }
}
