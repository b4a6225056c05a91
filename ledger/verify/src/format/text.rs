//! Spellings that every signed text shares: one for each value, or none. And texts that nobody signs,
//! as editors save them.

use base64::prelude::{BASE64_STANDARD, Engine as _};

/// Bytes that are no text here.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// Another encoding.
    #[error("invalid UTF-8 after byte {valid_len}: save it as UTF-8")]
    NotUtf8 {
        /// Length of the valid start.
        valid_len: usize,
    },
    /// Its mark, or a zero byte, which UTF-8 text has not.
    #[error("the file is UTF-16 or binary: save it as UTF-8")]
    Utf16,
}

/// Reads a file that people edit, such as a policy, settings or a key: without byte-order mark, with
/// LF at the end of each line, and without blanks before it or empty lines at the end.
///
/// A checkpoint or an export that somebody kept comes out as it was signed, because no line of it ends
/// with a blank. What comes from a node is never read by this: there any other byte is a fault.
///
/// # Errors
/// [`TextError`] for other encodings.
pub fn read(bytes: &[u8]) -> Result<String, TextError> {
    if UTF_16_MARKS.iter().any(|mark| bytes.starts_with(mark)) || bytes.contains(&0) {
        return Err(TextError::Utf16);
    }
    let text = core::str::from_utf8(bytes).map_err(|error| TextError::NotUtf8 {
        valid_len: error.valid_up_to(),
    })?;
    // Room for everything from the start: growing would leave copies of a secret behind.
    let mut read = String::with_capacity(text.len() + 1);
    let text = text.strip_prefix(MARK).unwrap_or(text);
    for line in text.trim_end().lines() {
        read.push_str(line.trim_end());
        read.push('\n');
    }
    Ok(read)
}

/// The byte-order mark.
const MARK: char = '\u{feff}';

/// The same in UTF-16, of both orders.
const UTF_16_MARKS: [[u8; 2]; 2] = [[0xff, 0xfe], [0xfe, 0xff]];

/// Decimal without sign or leading zeros.
pub(crate) fn parse_decimal(text: &str) -> Option<u64> {
    let number: u64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

/// RFC 4648 section 4 with padding.
#[doc(hidden)]
pub fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// RFC 4648 section 4 with padding and zero trailing bits, nothing else.
#[doc(hidden)]
pub fn parse_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

/// Lower-case hex of exactly `N` bytes.
#[doc(hidden)]
pub fn parse_hex<const N: usize>(text: impl AsRef<[u8]>) -> Option<[u8; N]> {
    let text = text.as_ref();
    if text.len() != 2 * N {
        return None;
    }
    let (mut bytes, mut all) = ([0; N], 0);
    for (to, from) in bytes.chunks_mut(HEX_CHUNK / 2).zip(text.chunks(HEX_CHUNK)) {
        let mut digits = [b'0'; HEX_CHUNK];
        let (taken, _) = digits.split_at_mut(from.len());
        taken.copy_from_slice(from);
        for digit in &mut digits {
            *digit = hex_digit(*digit);
            all |= *digit;
        }
        let (pairs, _) = digits.as_chunks();
        for (to, [high, low]) in to.iter_mut().zip(pairs) {
            *to = high << 4 | low;
        }
    }
    (all < 16).then_some(bytes)
}

/// Digits that are looked at in one go: the compiler does so where their number is fixed and nothing
/// ends early.
const HEX_CHUNK: usize = 32;

/// Above 15 for anything but a digit.
fn hex_digit(char: u8) -> u8 {
    let (digit, letter) = (char.wrapping_sub(b'0'), char.wrapping_sub(b'a'));
    let digit_or_none = if digit < 10 { digit } else { u8::MAX };
    if letter < 6 {
        letter + 10
    } else {
        digit_or_none
    }
}

/// Base64 of exactly 32 bytes.
pub(crate) fn parse_base64_32(text: &str) -> Option<[u8; 32]> {
    parse_base64(text)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_however_an_editor_saved_it() {
        for saved in [
            "a b\n\nc\n",
            "a b\n\nc",
            "a b\r\n\r\nc\r\n",
            "\u{feff}a b \n\t\nc  ",
            "a b\n\nc\n\n \n",
        ] {
            assert_eq!(read(saved.as_bytes()).as_deref(), Ok("a b\n\nc\n"));
        }
        assert_eq!(read(b"").as_deref(), Ok(""));
        for utf_16 in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0\n\0"] {
            assert_eq!(read(utf_16), Err(TextError::Utf16));
        }
        assert_eq!(read(b"caf\xe9"), Err(TextError::NotUtf8 { valid_len: 3 }));
    }

    #[test]
    fn numbers_and_bytes_have_one_spelling() {
        assert_eq!(parse_decimal("0"), Some(0));
        assert_eq!(parse_decimal("18446744073709551615"), Some(u64::MAX));
        for text in [
            "",
            "00",
            "01",
            "+1",
            "-1",
            " 1",
            "1 ",
            "18446744073709551616",
            "1e3",
        ] {
            assert_eq!(parse_decimal(text), None, "{text:?}");
        }
        assert_eq!(parse_base64("AQI=").as_deref(), Some(&[1, 2][..]));
        for text in ["AQI", "AQJ=", "AQI==", "AQI=\n", " AQI=", "AQ-_", "=AQI"] {
            assert_eq!(parse_base64(text), None, "{text:?}");
        }
        assert_eq!(parse_base64_32("AQI="), None);
        assert_eq!(parse_hex("09af"), Some([0x09, 0xaf]));
        for text in [
            "", "09a", "09af0", "09af00", "09aF", "09ag", "0/:`", "+9af", "é9a",
        ] {
            assert_eq!(parse_hex::<2>(text), None, "{text:?}");
        }
    }
}
