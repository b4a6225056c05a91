//! Canonical number, hex and base64 encodings for signed text, and lenient decoding of unsigned
//! text files saved by editors.

use base64::prelude::{BASE64_STANDARD, Engine as _};

/// An error from decoding a text file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The file is not valid UTF-8.
    #[error("invalid UTF-8 after byte {valid_len}: save it as UTF-8")]
    NotUtf8 {
        /// Length of the valid prefix.
        valid_len: usize,
    },
    /// The file has a zero byte, as text in UTF-16 does.
    #[error("the file is UTF-16 or binary: save it as UTF-8")]
    Utf16,
}

/// Decodes a hand-edited file, such as a policy, settings or a key. Removes the byte-order mark,
/// trailing whitespace and trailing empty lines, and ends every line with LF.
///
/// A saved checkpoint or export is restored to its signed form, because none of its lines ends in
/// whitespace. Data from a node never goes through this function: there, any differing byte is an
/// error.
///
/// # Errors
/// [`TextError`] for other encodings.
pub fn read(bytes: &[u8]) -> Result<String, TextError> {
    if bytes.contains(&0) {
        return Err(TextError::Utf16);
    }

    let text = core::str::from_utf8(bytes).map_err(|error| TextError::NotUtf8 {
        valid_len: error.valid_up_to(),
    })?;

    // Allocate once: reallocating would leave copies of a secret in memory.
    let mut cleaned = String::with_capacity(text.len() + 1);
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);

    // A browser does not ignore a no-break space, which at the end of a line disables a style rule.
    let is_page = text.trim_start().starts_with('<');
    let is_blank =
        |char: char| matches!(char, ' ' | '\t' | '\r' | '\n') || (!is_page && char.is_whitespace());
    for line in text.trim_end_matches(is_blank).lines() {
        cleaned.push_str(line.trim_end_matches(is_blank));
        cleaned.push('\n');
    }
    Ok(cleaned)
}

/// Drops the byte-order mark that some editors put before UTF-8.
pub(crate) fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
}

/// Parses a decimal number without sign or leading zeros.
pub(crate) fn parse_decimal(text: &str) -> Option<u64> {
    let number: u64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

/// Encodes padded base64 (RFC 4648 section 4).
pub(crate) fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Decodes base64 (RFC 4648 section 4), requiring padding and zero trailing bits.
pub(crate) fn parse_base64(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

/// Decodes lower-case hex of exactly `N` bytes.
pub(crate) fn parse_hex<const N: usize>(text: impl AsRef<[u8]>) -> Option<[u8; N]> {
    let text = text.as_ref();
    // The library also takes capitals and `0x`. Without an early exit, this check is vectorized.
    let is_foreign = |byte: &u8| byte.is_ascii_uppercase() || *byte == b'x';
    if text
        .iter()
        .fold(false, |found, byte| found | is_foreign(byte))
    {
        return None;
    }
    hex::decode_to_array(text).ok()
}

/// Decodes base64 of exactly 32 bytes.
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
    fn numbers_and_bytes_have_one_encoding() {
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
